//! A leader whose log contradicts what a replica knows to be committed. Raft rules that out, unless a disk has lost what it
//! had synced. openraft does not check it, and would build on a state that the leader does not have.
//!
//! Invariant: the replica keeps its committed entries, which may be the only copy.

use openraft::raft::AppendEntriesRequest;

use super::types::{LogId, TypeConfig};

/// The last entry that the replica knows to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the leader lacks entries up to {0} that this replica knows to be committed, so the replica does not follow it. Was a node put back on an older copy of its disk? To keep these entries, stop all nodes and run `lockstepctl recover` with this node's directory; to give them up, replace this node"
)]
pub struct CommittedConflict(pub LogId);

impl CommittedConflict {
    /// Finds an entry of a later leader in the place of a committed one.
    #[must_use]
    pub fn find(
        committed: Option<LogId>,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<Self> {
        let committed = committed?;
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let named = request.prev_log_id.into_iter().chain(entries);
        let mut overlap = named.take_while(|id| id.index <= committed.index);
        overlap.any(|id| id > committed).then_some(Self(committed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::{Entry, Payload, Vote};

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
            let entry = |at: &(u64, u64)| Entry {
                log_id: id(*at),
                payload: Payload::Blank,
            };
            let request = AppendEntriesRequest {
                vote: Vote::new_committed(3, 1),
                prev_log_id: Some(id(before)),
                entries: entries.iter().map(entry).collect(),
                leader_commit: None,
            };
            let found = CommittedConflict::find(Some(id((2, 5))), &request);
            assert_eq!(found.is_some(), is_conflict, "{before:?} {entries:?}");
        }
    }
}
