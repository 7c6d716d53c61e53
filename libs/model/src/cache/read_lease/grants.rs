//! A leader's side of the read leases of its term.
//!
//! Invariants: a lease ends here after it has ended for its holder. A holder owes a receipt for every entry that was first
//! sent, to any follower, after its lease began.

use std::collections::BTreeMap;

use super::READ_LEASE;
use crate::{
    cache::{
        id::{AgentId, BootTime},
        lease::Timing,
    },
    types::id::{LogIndex, Millis, NodeId},
};

/// A holder is slow while its receipts come so long after their commits: ten times a commit across zones.
const SLOW: Millis = Millis(25);
/// For how long a node gets no lease after it has lost one for being slow. So it delays writes for a twentieth of the time at most.
const BACKOFF: Millis = Millis(10_000);

/// One opening of a follower's replica. The next has none of its marks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HolderId {
    /// Of its node.
    pub agent: AgentId,
    /// Differs between the openings.
    pub replica: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Grants {
    pub(super) term: u64,
    /// The last entry of this term that is known to be committed; 0 before the first.
    committed: LogIndex,
    /// No later entry has left this node.
    sent: LogIndex,
    /// The last entry that has changed keys, and when it was applied.
    last_change: (LogIndex, BootTime),
    /// When the leases of earlier terms are surely over, unless they are already.
    earlier_end: Option<BootTime>,
    holders: BTreeMap<HolderId, Holder>,
    backoffs: BTreeMap<NodeId, BootTime>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Holder {
    end: BootTime,
    floor: LogIndex,
    received: LogIndex,
    /// The first change that waits for its receipt, and since when.
    owed: Option<(LogIndex, BootTime)>,
    was_slow: bool,
}

impl Holder {
    fn is_slow(&self, now: BootTime) -> bool {
        self.was_slow || self.owed.is_some_and(|(_, since)| now.since(since) > SLOW)
    }
}

impl Grants {
    pub(super) fn new(now: BootTime, term: u64) -> Self {
        Self {
            term,
            committed: LogIndex(0),
            sent: LogIndex(0),
            last_change: (LogIndex(0), now),
            earlier_end: Some(now.plus(Timing::surely(READ_LEASE))),
            holders: BTreeMap::new(),
            backoffs: BTreeMap::new(),
        }
    }

    pub(super) fn send(&mut self, last: LogIndex) {
        self.sent = self.sent.max(last);
    }

    pub(super) fn commit(&mut self, index: LogIndex) {
        self.committed = self.committed.max(index);
    }

    pub(super) const fn end_earlier(&mut self) {
        self.earlier_end = None;
    }

    pub(super) fn await_receipts(&mut self, now: BootTime, index: LogIndex) {
        self.last_change = (index, now);
        for holder in self.holders.values_mut().filter(|it| it.received < index) {
            holder.owed.get_or_insert((index, now));
        }
    }

    pub(super) fn is_held_by(&self, now: BootTime, node: NodeId) -> bool {
        let mut holders = self.holders.iter();
        holders.any(|(id, holder)| id.agent.node == node && now < holder.end)
    }

    pub(super) fn take_receipt(&mut self, now: BootTime, node: NodeId, index: LogIndex) {
        let holders = self.holders.iter_mut();
        for (_, holder) in holders.filter(|(id, _)| id.agent.node == node) {
            holder.received = holder.received.max(index);
            if let Some((_, since)) = holder.owed.filter(|(owed, _)| *owed <= index) {
                holder.was_slow = now.since(since) > SLOW;
                holder.owed = Some(self.last_change).filter(|(changed, _)| index < *changed);
            }
            holder.was_slow &= index <= self.committed;
        }
    }

    /// The lease's floor. None before the first commit of the term: until then, nobody knows what earlier terms have shown.
    pub(super) fn grant(&mut self, now: BootTime, id: HolderId) -> Option<LogIndex> {
        self.backoffs.retain(|_, end| now < *end);
        if self.committed == LogIndex(0) || self.backoffs.contains_key(&id.agent.node) {
            return None;
        }
        let floor = self.sent.max(self.committed);
        let holder = self.holders.entry(id).or_insert(Holder {
            end: now,
            floor,
            received: floor,
            owed: None,
            was_slow: false,
        });
        (!holder.is_slow(now)).then(|| {
            holder.end = now.plus(Timing::surely(READ_LEASE));
            holder.floor
        })
    }

    pub(super) fn release(&mut self, is_gone: impl Fn(&HolderId) -> bool) {
        self.holders.retain(|id, _| !is_gone(id));
    }

    /// Drops the leases that are over, and returns up to where entries are visible.
    pub(super) fn visible(&mut self, now: BootTime) -> LogIndex {
        self.holders.retain(|id, holder| {
            if now >= holder.end && holder.is_slow(holder.end) {
                self.backoffs.insert(id.agent.node, now.plus(BACKOFF));
            }
            now < holder.end
        });
        self.earlier_end = self.earlier_end.filter(|end| now < *end);
        if self.earlier_end.is_some() {
            return LogIndex(0);
        }
        let received = self.holders.values().map(|holder| holder.received);
        received.fold(self.committed, LogIndex::min)
    }

    pub(super) fn next_end(&self) -> Option<BootTime> {
        let ends = self.holders.values().map(|holder| holder.end);
        ends.chain(self.earlier_end).min()
    }
}
