//! The members of a Raft group: a voter that is removed, deletes its log, and is placed again, while another
//! was away and knows nothing of that.
//!
//! Raft in small: elections, logs that are copied entry by entry, joint changes (Ongaro, "Consensus: Bridging
//! Theory and Practice", 2014, chapters 3 and 4), and what a node keeps of a deleted replica: its vote, and the
//! *reach* of its log (`node/src/replica/eligibility.rs`). Messages are not told apart from what they do: who
//! is cut off is who nothing happens with.
//!
//! Invariant: a leader commits only what is stored by a majority of all sets of voters in its log's last
//! change, and only by an entry of its own term.

use std::fmt;

use stateright::{Model, Property};

use crate::run::Subject;

/// What has to hold: nothing that a majority has acknowledged is ever replaced.
pub const NOTHING_LOST: &str = "what was committed stays committed";

/// Nodes: three vote at first, the fourth takes the place of the third.
const NODES: usize = 4;
/// The voters at first, as bits.
const FOUNDERS: u8 = 0b0111;
/// Who is removed, and placed again.
const REMOVED: usize = 2;
/// The voters once the fourth has taken its place.
const HEIRS: u8 = 0b1011;
/// Elections are held in terms up to this one: the first leader's, and one more for each of the others.
const LAST_TERM: u8 = 3;
/// A leader adds nothing to a log of this length: the founding, both halves of the change, and what each
/// leader writes first.
const LONGEST: usize = 5;

/// A mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mistake {
    /// A replica that is placed again votes as if there had been none before.
    ForgetsReach,
    /// It stands for election before it has what the one before had.
    StandsTooSoon,
}

/// A group, with a mistake or none.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    /// What is planted.
    pub mistake: Option<Mistake>,
}

/// Where a log ends: compared as Raft compares logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
struct End {
    term: u8,
    length: usize,
}

/// An entry of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Entry {
    term: u8,
    /// The voters from here on; two sets while a change is under way.
    voters: Option<[u8; 2]>,
}

/// What a node has of the group.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Host {
    /// The last term in which it voted, and for whom.
    vote: (u8, usize),
    /// The greatest end that a deleted replica's log had.
    reach: End,
    /// Its replica's log, if it has one.
    log: Option<Vec<Entry>>,
    /// Whether it leads in the term of its vote.
    leads: bool,
}

/// All of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    hosts: Vec<Host>,
    /// What some leader has committed, the longest of it.
    committed: Vec<Entry>,
    lost: bool,
}

/// Something that happens.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// A node is elected by the votes of these, as bits.
    Elect(usize, u8),
    /// A leader sends a node the next entry that it lacks.
    Copy(usize, usize),
    /// A leader begins the change.
    Change(usize),
    /// A leader ends it.
    Finish(usize),
    /// A node that is no member any more deletes its replica.
    Delete(usize),
    /// It is to have one again.
    Place(usize),
}

impl fmt::Debug for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let node = |at: &usize| at + 1;
        match self {
            Self::Elect(who, by) => {
                let by: Vec<usize> = members(*by).map(|at| at + 1).collect();
                write!(f, "node {} is elected, by {by:?}", node(who))
            }
            Self::Copy(from, to) => write!(f, "node {} sends an entry to {}", node(from), node(to)),
            Self::Change(who) => write!(f, "node {} begins to swap node 3 for 4", node(who)),
            Self::Finish(who) => write!(f, "node {} ends the change", node(who)),
            Self::Delete(who) => write!(f, "node {} deletes its replica", node(who)),
            Self::Place(who) => write!(f, "node {} is to have a replica again", node(who)),
        }
    }
}

/// The nodes of some bits.
fn members(bits: u8) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |at| bits & (1 << at) != 0)
}

fn is_majority(of: u8, votes: u8) -> bool {
    (of & votes).count_ones() * 2 > of.count_ones()
}

fn end(log: &[Entry]) -> End {
    End {
        term: log.last().map_or(0, |entry| entry.term),
        length: log.len(),
    }
}

/// The sets of voters that a log ends with.
fn voters(log: &[Entry]) -> [u8; 2] {
    let last = log.iter().rev().find_map(|entry| entry.voters);
    last.unwrap_or_default()
}

impl State {
    fn host(&self, at: usize) -> Option<&Host> {
        self.hosts.get(at)
    }

    fn log(&self, at: usize) -> &[Entry] {
        let log = self.host(at).and_then(|host| host.log.as_deref());
        log.unwrap_or_default()
    }

    /// The log of a leader.
    fn led(&self, at: usize) -> Option<&[Entry]> {
        self.host(at).filter(|host| host.leads)?;
        Some(self.log(at))
    }

    fn elect(&mut self, group: Group, who: usize, by: u8) -> Option<()> {
        let host = self.host(who)?;
        let (own, term) = (end(host.log.as_deref()?), host.vote.0 + 1);
        let sets = voters(self.log(who));
        let votes = by | (1 << who);
        let may_stand = own >= host.reach || group.mistake == Some(Mistake::StandsTooSoon);
        let is_voter = sets.iter().any(|set| set & (1 << who) != 0);
        let wins = sets.iter().all(|set| is_majority(*set, votes));
        if term > LAST_TERM || !may_stand || !is_voter || !wins {
            return None;
        }
        for other in members(by) {
            let host = self.host(other)?;
            let last = end(host.log.as_deref()?);
            let reaches = own >= host.reach || group.mistake == Some(Mistake::ForgetsReach);
            if host.vote.0 >= term || own < last || !reaches {
                return None;
            }
        }
        for at in members(votes) {
            let host = self.hosts.get_mut(at)?;
            host.vote = (term, who);
            host.leads = at == who;
        }
        // What a leader writes first lets it commit what came before.
        let log = self.hosts.get_mut(who)?.log.as_mut()?;
        log.push(Entry { term, voters: None });
        Some(())
    }

    fn copy(&mut self, from: usize, to: usize) -> Option<()> {
        let leader = self.host(from).filter(|host| host.leads && from != to)?;
        let (vote, log) = (leader.vote, leader.log.clone()?);
        let host = self.hosts.get_mut(to)?;
        let own = host.log.as_mut()?;
        if host.vote.0 > vote.0 || (host.vote.0 == vote.0 && host.vote.1 != vote.1) {
            return None;
        }
        let same = log.iter().zip(own.iter()).take_while(|(a, b)| a == b);
        let same = same.count();
        own.truncate(same);
        own.push(*log.get(same)?);
        host.vote = vote;
        host.leads = false;
        Some(())
    }

    fn append(&mut self, who: usize, voters: [u8; 2]) -> Option<()> {
        let host = self.hosts.get_mut(who)?;
        let term = host.vote.0;
        let log = host.log.as_mut().filter(|log| log.len() < LONGEST)?;
        let voters = Some(voters);
        log.push(Entry { term, voters });
        Some(())
    }

    /// How much of its log a leader has committed.
    fn committed_by(&self, who: usize) -> usize {
        let Some(log) = self.led(who) else { return 0 };
        let term = self.host(who).map_or(0, |host| host.vote.0);
        let sets = voters(log);
        let is_stored = |length: &usize| {
            let has = |at: &usize| self.log(*at).get(..*length) == log.get(..*length);
            let stored = (0..NODES).filter(has).fold(0, |bits, at| bits | (1 << at));
            sets.iter().all(|set| is_majority(*set, stored))
        };
        let own = |length: &usize| {
            let last = length.checked_sub(1).and_then(|at| log.get(at));
            last.is_some_and(|entry| entry.term == term)
        };
        let lengths = (1..=log.len()).rev();
        lengths.filter(own).find(is_stored).unwrap_or(0)
    }

    fn commit(&mut self) {
        for who in 0..NODES {
            let length = self.committed_by(who);
            let new = self.log(who).get(..length).unwrap_or_default().to_vec();
            let common = new.len().min(self.committed.len());
            self.lost |= new.get(..common) != self.committed.get(..common);
            if new.len() > self.committed.len() {
                self.committed = new;
            }
        }
    }
}

impl Model for Group {
    type State = State;
    type Action = Event;

    fn init_states(&self) -> Vec<State> {
        let founding = Entry {
            term: 1,
            voters: Some([FOUNDERS; 2]),
        };
        let host = |at: usize| Host {
            vote: (1, 0),
            reach: End::default(),
            log: (FOUNDERS & (1 << at) != 0).then(|| vec![founding]),
            leads: at == 0,
        };
        vec![State {
            hosts: (0..NODES).map(host).collect(),
            committed: vec![founding],
            lost: false,
        }]
    }

    fn actions(&self, _: &State, events: &mut Vec<Event>) {
        for who in 0..NODES {
            for by in 1..1_u8 << NODES {
                if by & (1 << who) == 0 {
                    events.push(Event::Elect(who, by));
                }
            }
            events.extend((0..NODES).map(|to| Event::Copy(who, to)));
            events.extend([Event::Change(who), Event::Finish(who)]);
            events.extend([Event::Delete(who), Event::Place(who)]);
        }
    }

    fn next_state(&self, last: &State, event: Event) -> Option<State> {
        let mut next = last.clone();
        match event {
            Event::Elect(who, by) => next.elect(*self, who, by)?,
            Event::Copy(from, to) => next.copy(from, to)?,
            Event::Change(who) => {
                let log = last.led(who)?;
                let is_settled = voters(log) == [FOUNDERS; 2] && last.committed_by(who) > 0;
                is_settled.then(|| next.append(who, [FOUNDERS, HEIRS]))??;
            }
            Event::Finish(who) => {
                let log = last.led(who)?;
                let is_joint = voters(log) == [FOUNDERS, HEIRS];
                let is_committed = last.committed_by(who) == log.len();
                (is_joint && is_committed).then(|| next.append(who, [HEIRS; 2]))??;
            }
            Event::Delete(who) => {
                if who != REMOVED || voters(&last.committed) != [HEIRS; 2] {
                    return None;
                }
                let host = next.hosts.get_mut(who)?;
                let log = host.log.take()?;
                host.reach = host.reach.max(end(&log));
                host.leads = false;
            }
            Event::Place(who) => {
                let host = next.hosts.get_mut(who)?;
                if host.log.is_some() {
                    return None;
                }
                host.log = Some(Vec::new());
            }
        }
        next.commit();
        (next != *last).then_some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NOTHING_LOST, |_, state: &State| !state.lost),
            Property::sometimes("a removed voter is placed again", |_, state: &State| {
                let host = state.host(REMOVED);
                host.is_some_and(|host| host.reach > End::default() && host.log.is_some())
            }),
        ]
    }
}

impl Subject for Group {
    fn name(&self) -> &'static str {
        Self::NAME
    }

    fn about(&self) -> &'static str {
        "a voter is swapped out and placed again, while another was away"
    }

    fn planted(&self) -> Option<(String, &'static str)> {
        let mistake = self.mistake?;
        Some((format!("{mistake:?}"), NOTHING_LOST))
    }
}

impl Group {
    /// What it is called.
    pub const NAME: &'static str = "members";

    /// Without a mistake.
    #[must_use]
    pub const fn sound() -> Self {
        Self { mistake: None }
    }

    /// With each mistake.
    #[must_use]
    pub fn planted() -> Vec<Self> {
        let mistakes = [Mistake::ForgetsReach, Mistake::StandsTooSoon];
        let with = |mistake| Self {
            mistake: Some(mistake),
        };
        mistakes.map(with).into()
    }
}
