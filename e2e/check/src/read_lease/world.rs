//! Three replicas of one key, and the messages between them.
//!
//! A value is the index of the entry that has written it. Reading changes nothing, so whatever can be read counts as shown.
//!
//! Invariant: a message arrives at any later time, or never; holders' clocks are as slow as they may be.

#![expect(
    clippy::indexing_slicing,
    reason = "there is no input: a panic is a finding of the check"
)]

use std::collections::BTreeSet;

use lockstep_model::{
    LogIndex, NodeId,
    cache::{
        id::{AgentId, BootTime, NamespaceId},
        lease::Timing,
        read_lease::{Announcement, Changed, HolderId, READ_LEASE, ReadLease, ReadLeases},
    },
};

use super::{Budget, Mistake, ReplicaReads};

const KEY: Changed<'static> = Changed::Key(NamespaceId(1), b"key");
/// The leader of each term, from 1. The two followers are alike, so only the first is elected.
const LEADERS: [usize; 2] = [0, 1];

/// Something that happens. Numbers are replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Half of a lease goes by.
    TimePasses,
    /// The leader appends a write.
    Writes,
    /// The leader sends a follower what that lacks, if anything, and tells it what is committed and visible.
    Sends(usize),
    /// The leader applies what a follower has stored.
    Commits,
    /// A follower asks the last leader that it has heard for a lease.
    Asks(usize),
    /// A follower's replica is opened anew, with what it has applied.
    Reopens(usize),
    /// The lead is handed over.
    Elects,
    /// A message arrives.
    Arrives(Message),
}

/// What one replica tells another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Message {
    from: usize,
    to: usize,
    term: u64,
    content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Content {
    /// The leader's whole log, of which the entries after `previous` are sent.
    Append {
        log: Vec<Entry>,
        previous: usize,
        committed: usize,
        announcement: Announcement,
    },
    Receipt(LogIndex),
    Ask(HolderId, BootTime),
    Grant(u8, BootTime, ReadLease),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct Entry {
    term: u64,
    is_write: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Replica {
    term: u64,
    /// The entry with index 1 comes first.
    log: Vec<Entry>,
    applied: usize,
    opening: u8,
    leases: ReadLeases,
}

/// One state of the model: the replicas, the messages on their way, and what readers may have seen.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    mistake: Option<Mistake>,
    budget: Budget,
    passed: u64,
    term: u64,
    replicas: [Replica; 3],
    network: BTreeSet<Message>,
    /// The latest value that anybody may have seen.
    shown: usize,
}

const fn index(position: usize) -> LogIndex {
    LogIndex(position as u64)
}

const fn node(replica: usize) -> NodeId {
    NodeId(replica as u64)
}

fn leader_of(term: u64) -> usize {
    LEADERS[usize::from(term > 1)]
}

fn spend(budget: &mut u8) -> Option<()> {
    *budget = budget.checked_sub(1)?;
    Some(())
}

impl Replica {
    fn value(&self) -> usize {
        let last = self.log[..self.applied].iter().rposition(|it| it.is_write);
        last.map_or(0, |at| at + 1)
    }

    fn common_prefix(&self, other: &[Entry]) -> usize {
        let pairs = self.log.iter().zip(other);
        pairs.take_while(|(own, other)| own == other).count()
    }
}

impl World {
    /// The first leader has committed its first entry, and everybody knows that.
    pub(super) fn new(setting: &ReplicaReads) -> Self {
        let (term, is_write) = (1, false);
        let replica = Replica {
            term,
            log: vec![Entry { term, is_write }],
            applied: 0,
            opening: 0,
            leases: ReadLeases::new(1),
        };
        let mut world = Self {
            mistake: setting.mistake,
            budget: setting.budget,
            passed: 0,
            term,
            replicas: [replica.clone(), replica.clone(), replica],
            network: BTreeSet::new(),
            shown: 0,
        };
        (0..3).for_each(|at| world.apply(at, 1));
        (world.replicas[0].leases).end_earlier_leases(BootTime(0), term);
        world
    }

    fn is_mistaken(&self, mistake: Mistake) -> bool {
        self.mistake == Some(mistake)
    }

    const fn leader_clock(&self) -> BootTime {
        BootTime(self.passed * Timing::surely(READ_LEASE).0 / 2)
    }

    const fn holder_clock(&self) -> BootTime {
        BootTime(self.passed * READ_LEASE.0 / 2)
    }

    pub(super) fn actions(&self, actions: &mut Vec<Action>) {
        actions.extend([
            Action::TimePasses,
            Action::Writes,
            Action::Commits,
            Action::Elects,
        ]);
        for follower in (0..3).filter(|at| *at != leader_of(self.term)) {
            let own = [Action::Sends, Action::Asks, Action::Reopens];
            actions.extend(own.map(|action| action(follower)));
        }
        actions.extend(self.network.iter().cloned().map(Action::Arrives));
    }

    pub(super) fn next(&self, action: Action) -> Option<Self> {
        let mut world = self.clone();
        world.step(action)?;
        let readable = (0..3).filter_map(|at| world.readable(at));
        world.shown = readable.fold(world.shown.max(world.acknowledged()), usize::max);
        Some(world)
    }

    fn step(&mut self, action: Action) -> Option<()> {
        let (term, leader) = (self.term, leader_of(self.term));
        match action {
            Action::TimePasses => {
                spend(&mut self.budget.passes)?;
                self.passed += 1;
                let now = self.leader_clock();
                self.replicas.iter_mut().for_each(|it| it.leases.tick(now));
            }
            Action::Writes => {
                spend(&mut self.budget.writes)?;
                let is_write = true;
                self.replicas[leader].log.push(Entry { term, is_write });
            }
            Action::Sends(to) => self.send(to)?,
            Action::Commits => {
                let own = &self.replicas[leader];
                let others = (0..3).filter(|at| *at != leader);
                let stored = others.map(|at| self.replicas[at].common_prefix(&own.log));
                let last = stored.max().filter(|last| *last > own.applied)?;
                (own.log[last - 1].term == term).then(|| self.apply(leader, last))?;
            }
            Action::Asks(from) => self.ask(from)?,
            Action::Reopens(at) => {
                spend(&mut self.budget.reopenings)?;
                let replica = &mut self.replicas[at];
                replica.leases = ReadLeases::new(1);
                replica.leases.install(index(replica.applied));
                replica.opening += 1;
            }
            Action::Elects => self.elect()?,
            Action::Arrives(message) => {
                self.network.remove(&message);
                self.deliver(message)?;
            }
        }
        Some(())
    }

    fn send(&mut self, to: usize) -> Option<()> {
        spend(&mut self.budget.appends)?;
        let (term, from, now) = (self.term, leader_of(self.term), self.leader_clock());
        let (log, committed) = (self.replicas[from].log.clone(), self.replicas[from].applied);
        let own = (log[committed - 1].term == term).then_some(index(committed));
        let leases = &mut self.replicas[from].leases;
        let content = Content::Append {
            announcement: leases.announce(now, (term, node(to)), index(log.len()), own),
            previous: self.replicas[to].common_prefix(&log),
            log,
            committed,
        };
        self.post((from, to), term, content);
        Some(())
    }

    fn ask(&mut self, from: usize) -> Option<()> {
        spend(&mut self.budget.asks)?;
        let Replica { term, opening, .. } = self.replicas[from];
        let holder = HolderId {
            agent: AgentId {
                node: node(from),
                incarnation: u64::from(opening),
            },
            replica: 0,
        };
        let content = Content::Ask(holder, self.holder_clock());
        self.post((from, leader_of(term)), term, content);
        Some(())
    }

    /// The old leader hands over only to a follower that has all that is committed.
    fn elect(&mut self) -> Option<()> {
        spend(&mut self.budget.elections)?;
        let [old, new, _] = &mut self.replicas;
        (new.common_prefix(&old.log) >= old.applied).then_some(())?;
        self.term += 1;
        let (term, is_write) = (self.term, false);
        (old.term, new.term) = (term, term);
        new.log.push(Entry { term, is_write });
        if self.is_mistaken(Mistake::NewLeaderDoesNotWait) {
            let now = self.leader_clock();
            self.replicas[1].leases.end_earlier_leases(now, term);
        }
        Some(())
    }

    fn post(&mut self, (from, to): (usize, usize), term: u64, content: Content) {
        self.network.insert(Message {
            from,
            to,
            term,
            content,
        });
    }

    fn deliver(&mut self, message: Message) -> Option<()> {
        let (from, to, term) = (message.from, message.to, message.term);
        let now = self.leader_clock();
        match message.content {
            Content::Append {
                log,
                previous,
                committed,
                announcement,
            } => {
                if self.mark((to, term), &log, previous, announcement) {
                    self.post((to, from), term, Content::Receipt(index(log.len())));
                }
                self.store((to, term), log, committed);
            }
            Content::Receipt(last) => {
                (self.replicas[to].leases).take_receipt(now, (term, node(from)), last);
            }
            Content::Ask(mut holder, sent) => {
                (term == self.term || self.is_mistaken(Mistake::DeposedLeaderGrants))
                    .then_some(())?;
                let opening = u8::try_from(holder.agent.incarnation).ok()?;
                if self.is_mistaken(Mistake::ReopensUnderOldId) {
                    holder.agent.incarnation = 0;
                }
                let lease = self.replicas[to].leases.grant(now, term, holder)?;
                self.post((to, from), term, Content::Grant(opening, sent, lease));
            }
            Content::Grant(opening, mut sent, mut lease) => {
                (opening == self.replicas[to].opening).then_some(())?;
                if self.is_mistaken(Mistake::CountsFromAnswer) {
                    sent = self.holder_clock();
                }
                if self.is_mistaken(Mistake::IgnoresFloor) {
                    lease.floor = LogIndex(0);
                }
                self.replicas[to].leases.hold(sent, lease);
            }
        }
        Some(())
    }

    /// True if a receipt is due.
    fn mark(
        &mut self,
        (at, term): (usize, u64),
        log: &[Entry],
        previous: usize,
        announcement: Announcement,
    ) -> bool {
        let marks = !self.is_mistaken(Mistake::ReceiptWithoutMarks);
        let leases = &mut self.replicas[at].leases;
        leases.hear_visible(announcement.visible);
        let skipped = match announcement.wants_receipt {
            true => previous,
            false => log.len(),
        };
        let changes = log[skipped..].iter();
        let changes = changes.map(|entry| (entry.is_write && marks).then_some(KEY));
        leases.receive(term, index(skipped), changes) && announcement.wants_receipt
    }

    fn store(&mut self, (at, term): (usize, u64), log: Vec<Entry>, committed: usize) {
        let shows_committed = self.is_mistaken(Mistake::FollowerShowsCommitted);
        let replica = &mut self.replicas[at];
        if term < replica.term {
            return;
        }
        replica.term = term;
        if replica.common_prefix(&log) < log.len() {
            replica.log = log;
        }
        if shows_committed {
            replica.leases.hear_visible(index(committed));
        }
        self.apply(at, committed);
    }

    fn apply(&mut self, at: usize, last: usize) {
        let now = self.leader_clock();
        let replica = &mut self.replicas[at];
        while replica.applied < last {
            let Entry { term, is_write } = replica.log[replica.applied];
            replica.applied += 1;
            let own_term = (leader_of(term) == at).then_some(term);
            let (index, changes) = (index(replica.applied), is_write.then_some(KEY));
            replica.leases.apply(now, index, own_term, changes);
        }
    }

    /// The latest write that a present or former leader may acknowledge.
    fn acknowledged(&self) -> usize {
        let is_hasty = self.is_mistaken(Mistake::AcknowledgesAtCommit);
        let leaders = LEADERS.iter().map(|at| &self.replicas[*at]);
        let due = leaders.filter(|it| is_hasty || it.leases.changed() <= it.leases.visible());
        due.map(Replica::value).max().unwrap_or_default()
    }

    /// What a replica answers a read with now; none if it declines.
    fn readable(&self, at: usize) -> Option<usize> {
        let replica = &self.replicas[at];
        let may_read = if at == leader_of(self.term) {
            let has_begun = replica.log[replica.applied - 1].term == self.term;
            let is_hasty = self.is_mistaken(Mistake::LeaderShowsApplied);
            has_begun && (is_hasty || replica.leases.is_visible([KEY]))
        } else {
            replica.leases.covers(self.holder_clock(), [KEY]).is_some()
        };
        may_read.then(|| replica.value())
    }

    pub(super) fn shows_stale_value(&self) -> bool {
        (0..3).any(|at| self.readable(at).is_some_and(|value| value < self.shown))
    }

    pub(super) fn follower_shows_write(&self) -> bool {
        let mut followers = (0..3).filter(|at| *at != leader_of(self.term));
        followers.any(|at| self.readable(at).is_some_and(|value| value > 0))
    }
}
