//! The agents, the home of their keys, and what is between them.
//!
//! Invariants: what lines, leases, homes and the memory do is the model's own code; what a node does around
//! them is done here as `lockstep_model::cache` says it.

mod agent;
mod home;
mod steps;
mod transactions;

use std::{collections::BTreeSet, sync::Arc};

use lockstep_model::{
    NodeId,
    cache::{
        id::{AgentId, BootTime, LeaseNumber, RequestNumber, Term},
        lease::Link,
        line::{Line, LineEvent},
        message::{ToAgent, ToHome},
        operation::{Call, CallReply},
    },
};

use super::{
    Coherence,
    client::{self, Client, Deed, Wait},
    setting::{Faults, KEYS, Policy},
    store::{Count, Store},
};
use crate::piece::Piece;
pub use agent::Agent;
pub use home::Site;

/// A message that was sent, and may arrive at any later time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Message {
    /// From an agent.
    ToHome {
        /// To the home of this term.
        term: Term,
        /// The sender.
        from: AgentId,
        /// Under which lease.
        lease: LeaseNumber,
        /// The message.
        message: ToHome,
    },
    /// From a home.
    ToAgent {
        /// Of this term.
        term: Term,
        /// The recipient.
        to: AgentId,
        /// Under which lease.
        lease: LeaseNumber,
        /// The message.
        message: ToAgent,
    },
}

impl Message {
    /// What goes over one connection, in one direction.
    fn channel(&self) -> (bool, Term, AgentId, LeaseNumber) {
        match *self {
            Self::ToHome {
                term, from, lease, ..
            } => (true, term, from, lease),
            Self::ToAgent {
                term, to, lease, ..
            } => (false, term, to, lease),
        }
    }
}

/// What must never happen and cannot be told from a state alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Wrong {
    /// An answer was older than what was there before it was asked for.
    Old,
    /// Somebody was told of what was not committed.
    Uncommitted,
    /// Two additions came to the same number.
    Twice,
    /// The outcome of an operation was forgotten too early.
    Unknown,
    /// The memory refused what a home proposed.
    Refused,
    /// What was acknowledged was lost, and its owner lives.
    Lost,
    /// A value expired that was not due.
    NotDue,
}

/// What has to happen in some state, for the check to mean something.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mark {
    /// A repeated operation was answered from what was kept.
    Repeated,
    /// What was acknowledged at once was lost with its owner.
    LocalLost,
    /// A value expired.
    Expired,
    /// An agent was dismissed.
    Dismissed,
    /// A transaction was applied.
    Transacted,
    /// One saw the writes of another that was not committed yet.
    Pipelined,
}

/// A state.
#[derive(Clone, Debug, PartialEq, Hash)]
pub struct World {
    /// How often time has passed.
    pub now: u64,
    /// One on each node.
    pub agents: Vec<Piece<Agent>>,
    /// The present home, or the one that has died and has no successor yet.
    pub home: Piece<Site>,
    /// The home before, as long as it does not know that it is none any more, and what it reads.
    pub deposed: Option<(Piece<Site>, Piece<Store>)>,
    /// What is committed.
    pub store: Piece<Store>,
    /// What may still arrive.
    pub sent: Piece<Vec<Arc<Message>>>,
    /// Who uses the cache.
    pub clients: Piece<Vec<Client>>,
    /// The numbers that clients have counted to, as bits, for each key.
    pub counted: [u32; KEYS],
    /// How many writes changed nothing, as their clients were told.
    pub refused: [u8; KEYS],
    /// How many transactions were applied. Each has added 1 to every key.
    pub transacted: u8,
    /// The latest that was shown to anybody; only where writes are acknowledged at once.
    pub shown: [Count; KEYS],
    /// What may still go wrong.
    pub left: Faults,
    /// What went wrong that must not.
    pub wrongs: BTreeSet<Wrong>,
    /// What was seen.
    pub marks: BTreeSet<Mark>,
}

impl World {
    /// Agents with leases from the first home, and empty lines.
    #[must_use]
    pub fn new(model: &Coherence) -> Self {
        let nodes = (1..=model.setting.nodes as u64).map(NodeId);
        let agent = |node| Agent {
            id: AgentId {
                node,
                incarnation: 1,
            },
            link: Link::new(LeaseNumber(0)),
            requests: RequestNumber(0),
            lines: vec![Line::default(); KEYS],
        };
        let mut world = Self {
            now: 0,
            agents: nodes.map(agent).map(Piece::new).collect(),
            home: Piece::new(Site::new(model, Term(1), BootTime(0), BTreeSet::new())),
            deposed: None,
            store: Piece::new(Store::new()),
            sent: Piece::new(Vec::new()),
            clients: Piece::new(vec![Client::default(); model.setting.clients.len()]),
            counted: [0; KEYS],
            refused: [0; KEYS],
            transacted: 0,
            shown: [Count::default(); KEYS],
            left: model.setting.faults,
            wrongs: BTreeSet::new(),
            marks: BTreeSet::new(),
        };
        if model.setting.begins_admitted {
            let quick = model.quick();
            for at in 0..model.setting.nodes {
                world.join(&quick, at);
                world.apply_all(&quick);
                world.join(&quick, at);
            }
        }
        if let Some(owner) = model.setting.owner {
            // Nobody that is judged.
            let call = client::call(model.setting.clients.len(), 0, 0, Deed::Read(0));
            world.line(model, owner, 0, LineEvent::Call(call));
            world.settle(&model.quick());
        }
        world
    }

    pub(super) fn send(&mut self, model: &Coherence, message: Message) {
        let channel = message.channel();
        self.sent.change(|sent| {
            let at = if model.setting.in_order {
                sent.partition_point(|other| other.channel() <= channel)
            } else {
                sent.partition_point(|other| **other < message)
            };
            if sent.get(at).is_none_or(|other| **other != message) {
                sent.insert(at, Arc::new(message));
            }
        });
    }

    /// What may arrive next.
    pub fn next_letters(&self, model: &Coherence) -> impl Iterator<Item = &Arc<Message>> {
        let in_order = model.setting.in_order;
        let before = [None].into_iter().chain(self.sent.iter().map(Some));
        let pairs = self.sent.iter().zip(before);
        pairs.filter_map(move |(message, before)| {
            let is_first = before.is_none_or(|before| before.channel() != message.channel());
            (is_first || !in_order).then_some(message)
        })
    }

    /// Forgets what nobody would listen to, now or ever.
    fn drop_dead_letters(&mut self, model: &Coherence) {
        let is_heard = |message: &Arc<Message>| match &**message {
            Message::ToHome {
                term,
                from,
                lease,
                message,
            } => self.site(*term).is_some_and(|site| match message {
                ToHome::Renew(..) => true,
                ToHome::Line(..) => site
                    .home
                    .is_leased(site.time(model, self.now), *from, *lease),
            }),
            Message::ToAgent {
                term, to, lease, ..
            } => self.agents.iter().any(|agent| {
                (agent.id, agent.link.term(), agent.link.lease()) == (*to, *term, *lease)
            }),
        };
        if !self.sent.iter().all(is_heard) {
            let heard = self.sent.iter().filter(|it| is_heard(it)).cloned();
            self.sent = Piece::new(heard.collect());
        }
    }

    /// A client is answered, if it still waits for that.
    fn answered(&mut self, model: &Coherence, call: &Call, reply: &CallReply) {
        let Some(at) = usize::try_from(call.client.0 - 1).ok() else {
            return;
        };
        let waits = self
            .clients
            .get(at)
            .and_then(|it| Some((it.done, it.wait?)));
        let Some((done, wait)) = waits else { return };
        let Some(deed) = model.deed(at, done) else {
            return;
        };
        if client::call(at, done, wait.repeats, deed).id != call.id {
            return;
        }
        self.judge(model, deed, wait, reply);
        self.clients.change(|clients| {
            if let Some(client) = clients.get_mut(at) {
                *client = Client {
                    done: done + 1,
                    wait: None,
                };
            }
        });
    }

    fn judge(&mut self, model: &Coherence, deed: Deed, wait: Wait, reply: &CallReply) {
        let committed = self.store.count(model.key(deed.key()));
        let (told, is_old) = match reply {
            CallReply::Value { value, version } => {
                let told = Count::of(*version, value.as_ref());
                let is_old = told.version < wait.since.version || told.number < wait.since.number;
                (told, is_old)
            }
            CallReply::Number { number, version } => {
                let (number, version) = (*number, *version);
                let is_old = version <= wait.since.version || number <= wait.since.number;
                self.count_to(deed.key(), number, wait);
                (Count { version, number }, is_old)
            }
            CallReply::Written { version } => {
                let (number, version) = (2, *version);
                self.count_to(deed.key(), number, wait);
                (Count { version, number }, version <= wait.since.version)
            }
            CallReply::Unchanged { version } => {
                if let Some(refused) = self.refused.get_mut(deed.key()) {
                    *refused += 1;
                }
                let told = Count {
                    version: *version,
                    ..wait.since
                };
                (told, *version < wait.since.version)
            }
            CallReply::NotANumber { .. }
            | CallReply::UnknownOutcome
            | CallReply::NotDone
            | CallReply::WrongType
            | CallReply::NoRoom => {
                self.wrongs.insert(Wrong::Unknown);
                return;
            }
        };
        // Numbers begin anew where a value expired.
        if is_old && !self.marks.contains(&Mark::Expired) {
            self.wrongs.insert(Wrong::Old);
        }
        match model.setting.policy {
            Policy::Back | Policy::Through if told.version > committed.version => {
                self.wrongs.insert(Wrong::Uncommitted);
            }
            Policy::Back | Policy::Through => {}
            Policy::BackLocal => self.show(deed.key(), told),
        }
    }

    /// A client was told the number that it counted to.
    fn count_to(&mut self, key: usize, number: i64, wait: Wait) {
        let bit = u32::try_from(number).map_or(0, |number| 1 << number);
        if let Some(counted) = self.counted.get_mut(key) {
            if *counted & bit != 0 && !self.marks.contains(&Mark::Expired) {
                self.wrongs.insert(Wrong::Twice);
            }
            *counted |= bit;
        }
        if wait.repeats > 0 {
            self.marks.insert(Mark::Repeated);
        }
    }

    fn show(&mut self, key: usize, told: Count) {
        if let Some(shown) = self.shown.get_mut(key) {
            *shown = (*shown).max(told);
        }
    }

    /// Where writes are acknowledged at once: what was shown, and what was lost of that. It may be lost when the
    /// owner dies, or its lease runs out.
    fn judge_local(&mut self, model: &Coherence, may_lose: bool) {
        for key in 0..KEYS {
            let committed = self.store.count(model.key(key));
            let shown = self.shown.get(key).copied().unwrap_or_default();
            if shown.version <= committed.version {
                self.show(key, committed);
                continue;
            }
            let keeps_all = model.setting.keeps_local_writes();
            let has_it = |agent: &Piece<Agent>| {
                let line = agent.lines.get(key);
                agent.writes(model, self.now, key)
                    || (keeps_all && line.is_some_and(Line::has_acknowledged))
            };
            if self.agents.iter().any(has_it) {
                continue;
            }
            if may_lose && !keeps_all {
                self.marks.insert(Mark::LocalLost);
            } else {
                self.wrongs.insert(Wrong::Lost);
            }
            self.forget_shown(key, committed);
        }
    }

    fn forget_shown(&mut self, key: usize, committed: Count) {
        if let (Some(shown), Some(counted)) = (self.shown.get_mut(key), self.counted.get_mut(key)) {
            *shown = committed;
            let above = u32::try_from(committed.number + 1).unwrap_or(0);
            *counted &= !(u32::MAX << above);
        }
        self.clients.change(|clients| {
            for wait in clients.iter_mut().filter_map(|it| it.wait.as_mut()) {
                wait.since = wait.since.min(committed);
            }
        });
    }

    /// How often clients have begun to add to a key, and were not told that it did not grow; and how often transactions
    /// have added to it.
    #[must_use]
    pub fn begun(&self, model: &Coherence, key: usize) -> i64 {
        let begun = |(at, client): (usize, &Client)| {
            let all = 0..client.done + usize::from(client.wait.is_some());
            let deeds = all.filter_map(|done| model.deed(at, done));
            let writes = deeds.filter(|deed| *deed != Deed::Read(key) && deed.key() == key);
            writes.count()
        };
        let sum: usize = self.clients.iter().enumerate().map(begun).sum();
        let refused = self.refused.get(key).copied().unwrap_or(0);
        i64::try_from(sum).unwrap_or(i64::MAX) - i64::from(refused) + i64::from(self.transacted)
    }

    /// The home of a term, if it is there.
    #[must_use]
    pub fn site(&self, term: Term) -> Option<&Piece<Site>> {
        let deposed = self.deposed.iter().map(|(site, _)| site);
        let mut sites = [&self.home].into_iter().chain(deposed);
        sites.find(|site| site.home.term() == term && !site.is_down)
    }

    /// True if a client waits, or an agent has something to do for one.
    #[must_use]
    pub fn is_busy(&self) -> bool {
        let mut lines = self.agents.iter().flat_map(|agent| &agent.lines);
        self.clients.iter().any(|client| client.wait.is_some())
            || lines.any(Line::is_busy)
            || self.home.reserving.is_some()
    }
}
