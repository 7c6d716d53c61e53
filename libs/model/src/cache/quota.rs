//! Keeps a namespace within its limit in one shard, although agents write without asking the home.
//!
//! Invariant: a line grows only by spending credit, and the home grants credit only while committed bytes and
//! outstanding credit together stay within the limit ([`Ledger`]).
//!
//! An agent has a [`Quota`] for each limited namespace and shard. It sends the home a [`Report`] of the credit that it
//! holds, spent or not, until what it has written is committed. Nothing here is replicated: a new home learns it all
//! from the next reports.

mod ledger;
#[cfg(test)]
mod tests;

pub use ledger::Ledger;

use std::collections::{BTreeMap, BTreeSet};

use super::{
    id::{BootTime, CacheKey, CacheValue},
    operation::Store,
};
use crate::types::id::Millis;

/// How long an agent keeps unspent credit. Near the limit, a writer on another node waits for that long.
const CREDIT_LIFE: Millis = Millis(200);

/// What a namespace's limit counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Counted {
    /// All keys and values.
    Stored,
    /// Those that its Redis may lack, which any write can add to.
    Unsaved,
}

/// What an agent tells the home, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Credit that is unspent, or spent on writes that are not committed.
    pub held: u64,
    /// What the first write needs that the agent has no credit for.
    pub needed: u64,
    /// What all such writes need.
    pub wanted: u64,
    /// What uncommitted writes and deletions will free.
    pub freed: u64,
}

/// The home's answer to a [`Report`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Credit {
    /// More bytes to spend.
    pub granted: u64,
    /// A write that needs more than this is refused. None while the home cannot tell.
    pub free: Option<u64>,
    /// True if a write waits somewhere: delayed writes should be committed now.
    pub is_contended: bool,
}

/// What one step of a line may spend, and what it did spend.
#[derive(Clone, Debug)]
pub struct Allowance {
    counted: Counted,
    key_bytes: u64,
    credit: u64,
    free: Option<u64>,
    change: Change,
    /// What the write needs that has to wait.
    lacks: Option<u64>,
}

/// Whether a write fits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fit {
    Yes,
    NotYet,
    No,
}

/// What a line is like after a step.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stepped {
    /// It has sent a write, so the one before is committed.
    pub has_sent: bool,
    /// It has writes that are not committed.
    pub is_dirty: bool,
    /// Some of them wait for the write-back delay.
    pub has_unsent: bool,
    /// Its calls wait for the line itself.
    pub is_away: bool,
}

/// By how many bytes writes have made keys larger and smaller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Change {
    grown: u64,
    shrunk: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub struct Quota {
    credit: u64,
    granted_at: BootTime,
    /// Of each line: the write under way, and the next.
    uncommitted: BTreeMap<CacheKey, [Change; 2]>,
    /// The sum of these.
    total: Change,
    unsent: BTreeSet<CacheKey>,
    /// Lines that wait for credit and what they need, by their ticket.
    waiting: BTreeMap<u64, (CacheKey, u64)>,
    tickets: BTreeMap<CacheKey, u64>,
    last_ticket: u64,
    /// The sum of what they need.
    wanted: u64,
    /// The last ticket and the uncommitted shrinkage, when the latest report was made.
    reported: (u64, u64),
    /// Lines up to this ticket are refused above so many bytes. Later ones may follow a deletion that it misses.
    refusal: Option<(u64, u64)>,
    /// True while the home counts something of this agent.
    is_on_ledger: bool,
}

impl Allowance {
    /// Spends credit on a write, if it needs any.
    pub(super) fn charge(&mut self, before: Option<&CacheValue>, store: &Store) -> Fit {
        let size = |value: &CacheValue| self.key_bytes + value.as_bytes().len() as u64;
        let before = before.map_or(0, size);
        let after = match store {
            Store::Keep => return Fit::Yes,
            Store::Put(value) => size(value),
            Store::Remove => 0,
        };
        let needed = match self.counted {
            Counted::Stored => {
                self.change.shrunk += before.saturating_sub(after);
                after.saturating_sub(before)
            }
            Counted::Unsaved if after < before => 0,
            Counted::Unsaved => after,
        };
        if needed <= self.credit {
            self.credit -= needed;
            self.change.grown += needed;
            Fit::Yes
        } else if self.free.is_some_and(|free| needed > free) {
            Fit::No
        } else {
            self.lacks = Some(needed);
            Fit::NotYet
        }
    }
}

impl Quota {
    /// For the next step of a line. [`Self::settle`] has to follow.
    #[must_use]
    pub fn allow(&self, key: &CacheKey, counted: Counted) -> Allowance {
        let refusal = self.refusal.zip(self.tickets.get(key));
        Allowance {
            counted,
            key_bytes: key.name().len() as u64,
            credit: self.credit,
            free: refusal.and_then(|((last, free), ticket)| (*ticket <= last).then_some(free)),
            change: Change::default(),
            lacks: None,
        }
    }

    /// A line has taken its step.
    pub fn settle(&mut self, key: &CacheKey, allowance: &Allowance, line: Stepped) {
        // Small writes must not use up what a large one waits for.
        self.credit = allowance.lacks.map_or(allowance.credit, |_| 0);
        if !line.is_away {
            let ticket = self.stop_waiting(key);
            if let Some(needed) = allowance.lacks {
                self.wait(key, needed, ticket.filter(|_| allowance.change.grown == 0));
            }
        }
        let [mut sent, mut next] = self.uncommitted.remove(key).unwrap_or_default();
        self.total.grown -= sent.grown + next.grown;
        self.total.shrunk -= sent.shrunk + next.shrunk;
        if line.has_sent {
            sent = std::mem::take(&mut next);
        }
        next.grown += allowance.change.grown;
        next.shrunk += allowance.change.shrunk;
        let is_counted = line.is_dirty && [sent, next] != [Change::default(); 2];
        if is_counted {
            self.total.grown += sent.grown + next.grown;
            self.total.shrunk += sent.shrunk + next.shrunk;
            self.uncommitted.insert(key.clone(), [sent, next]);
        }
        if is_counted && line.has_unsent {
            self.unsent.insert(key.clone());
        } else {
            self.unsent.remove(key);
        }
    }

    fn wait(&mut self, key: &CacheKey, needed: u64, ticket: Option<u64>) {
        let ticket = ticket.unwrap_or_else(|| {
            self.last_ticket += 1;
            self.last_ticket
        });
        self.wanted += needed;
        self.tickets.insert(key.clone(), ticket);
        self.waiting.insert(ticket, (key.clone(), needed));
    }

    /// A line waits no more. Its ticket, if it did.
    pub fn stop_waiting(&mut self, key: &CacheKey) -> Option<u64> {
        let ticket = self.tickets.remove(key)?;
        let (_, needed) = self.waiting.remove(&ticket)?;
        self.wanted -= needed;
        Some(ticket)
    }

    /// True if the credit is too little for the waiting writes.
    #[must_use]
    pub const fn lacks_credit(&self) -> bool {
        self.wanted > self.credit
    }

    /// True if neither side has anything to remember: it can be dropped.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.credit == 0
            && self.uncommitted.is_empty()
            && self.waiting.is_empty()
            && !self.is_on_ledger
    }

    /// What to tell the home now. One report is under way at a time.
    pub fn report(&mut self, now: BootTime) -> Report {
        if now.since(self.granted_at) >= CREDIT_LIFE {
            self.credit = 0;
        }
        self.reported = (self.last_ticket, self.total.shrunk);
        // The home evicts for what is wanted, so a write must not be able to go on before it is granted that. A write that
        // has its credit and waits for its line asks for no more, and credit that is too little for the next goes back.
        let (mut covered, mut needed) = (0, 0);
        for (_, bytes) in self.waiting.values() {
            if covered + bytes > self.credit {
                (self.credit, needed) = (covered, *bytes);
                break;
            }
            covered += bytes;
        }
        let report = Report {
            held: self.credit + self.total.grown,
            needed,
            wanted: self.wanted - covered,
            freed: self.total.shrunk,
        };
        self.is_on_ledger = report != Report::default();
        report
    }

    /// The home has answered. The lines that are to take a step and flush, in order.
    pub fn receive(&mut self, now: BootTime, credit: Credit) -> Vec<CacheKey> {
        if credit.granted > 0 {
            self.credit = self.credit.saturating_add(credit.granted);
            self.granted_at = now;
        }
        // What was deleted here, and acknowledged, is as good as free.
        let (last, shrunk) = self.reported;
        self.refusal = credit.free.map(|free| (last, free.saturating_add(shrunk)));
        let (mut left, mut lines) = (self.credit, Vec::new());
        for (ticket, (key, needed)) in &self.waiting {
            let is_refused = |(last, free)| *ticket <= last && *needed > free;
            match left.checked_sub(*needed) {
                Some(rest) => left = rest,
                None if self.refusal.is_some_and(is_refused) => {}
                None => break,
            }
            lines.push(key.clone());
        }
        if credit.is_contended {
            lines.extend(std::mem::take(&mut self.unsent));
        }
        lines
    }
}
