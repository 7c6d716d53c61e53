//! A leader whose log contradicts what a replica knows to be committed. Raft rules that out, unless a disk has lost what it
//! had synced. openraft does not check it, and would build on a state that the leader does not have.
//!
//! Invariant: the replica keeps its committed entries, which may be the only copy.

use super::types::LogId;

/// The last entry that the replica knows to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the leader lacks entries up to {0} that this replica knows to be committed, so the replica does not follow it. Was a node put back on an older copy of its disk? To keep these entries, stop all nodes and run `lockstepctl recover` with this node's directory; to give them up, replace this node"
)]
pub struct CommittedConflict(pub LogId);

impl CommittedConflict {
    /// Finds an entry of a later leader in the place of a committed one, among ascending ids from a leader's log.
    #[must_use]
    pub fn find(committed: Option<LogId>, named: impl Iterator<Item = LogId>) -> Option<Self> {
        let committed = committed?;
        let mut overlap = named.take_while(|id| id.index <= committed.index);
        overlap.any(|id| id > committed).then_some(Self(committed))
    }

    /// True if the replica still has that entry, and has committed none after it since.
    #[must_use]
    pub fn stands(self, committed: Option<LogId>, log_end: Option<LogId>) -> bool {
        let is_kept = log_end.is_some_and(|end| end >= self.0 && end.index >= self.0.index);
        is_kept && committed <= Some(self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::Vote;

    fn id((term, index): (u64, u64)) -> LogId {
        LogId::new(Vote::new(term, 1).leader_id, index)
    }

    #[test]
    fn only_a_later_leaders_entry_in_a_committed_place_is_a_conflict() {
        for (before, entries, is_conflict) in [
            ((1, 3), &[(2, 4), (2, 5), (3, 6)][..], false),
            ((3, 9), &[], false),
            ((2, 4), &[(3, 5)], true),
            ((3, 4), &[], true),
        ] {
            let named = std::iter::once(before).chain(entries.iter().copied());
            let found = CommittedConflict::find(Some(id((2, 5))), named.map(id));
            assert_eq!(found.is_some(), is_conflict, "{before:?} {entries:?}");
        }
    }

    #[test]
    fn a_conflict_stands_until_the_replica_moves_on_or_is_emptied() {
        for (committed, log_end, stands) in [
            (Some((2, 5)), Some((2, 6)), true),
            // After a restart.
            (Some((2, 4)), Some((2, 5)), true),
            (Some((4, 6)), Some((4, 6)), false),
            (None, None, false),
            (Some((1, 2)), Some((3, 4)), false),
        ] {
            let found = CommittedConflict(id((2, 5))).stands(committed.map(id), log_end.map(id));
            assert_eq!(found, stands, "{committed:?} {log_end:?}");
        }
    }
}
