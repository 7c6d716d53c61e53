//! Whether this node's directory is an older copy of the one that it had: restored from a snapshot of its volume, say.
//! Its replicas have forgotten votes that they gave and entries that they acknowledged, and might help to elect a second
//! leader, or one that lacks what was acknowledged.
//!
//! Leaders know how far each follower's log reached when it last answered. So after its start a node neither follows
//! another, nor votes for it, nor asks for its vote, until that one has said what it knows. No other node is waited for,
//! so any majority can start alone. A node that leads nothing, or has restarted since, knows nothing.
//!
//! Invariant: a directory that has all that was acknowledged from it is never taken for a copy. What a peer says is
//! judged only while this process has acknowledged nothing to it, and against the directory as it was at the start.

use std::collections::{BTreeMap, BTreeSet};

use lockstep_model::ShardId;
use lockstep_proto::raft::v2 as pb;
use parking_lot::RwLock;

use crate::storage::Ends;

/// Which peers have found nothing wrong with this node's directory.
#[derive(Debug, Default)]
pub struct CopyCheck(RwLock<State>);

#[derive(Debug, Default)]
struct State {
    /// Of the replicas at the start; none until they are read. One that cannot be read stays closed by itself.
    ends: Option<BTreeMap<ShardId, Ends>>,
    admitted: BTreeSet<u64>,
    /// What is wrong with the directory and what to do, if it is an older copy.
    verdict: Option<String>,
}

/// True if a replica lacks what it has acknowledged. A leader whose successor the replica has followed proves nothing:
/// the successor may have replaced the entries.
fn is_forgotten(acknowledged: &pb::Acknowledged, ends: &Ends) -> bool {
    let term = ends.vote.map_or(0, |vote| vote.leader_id.term);
    term < acknowledged.term || (term == acknowledged.term && ends.reach < Some(acknowledged.index))
}

impl CopyCheck {
    /// Notes how far the replicas had come, before any is opened. `verdict` is that of an earlier process.
    pub fn start(&self, ends: BTreeMap<ShardId, Ends>, verdict: Option<String>) {
        let mut state = self.0.write();
        (state.ends, state.verdict) = (Some(ends), verdict);
    }

    /// Judges the directory by all that this node has acknowledged to a peer, unless that was done.
    pub fn judge(&self, peer: u64, name: &str, acknowledged: &[pb::Acknowledged]) {
        let mut state = self.0.write();
        let is_open = state.verdict.is_none() && !state.admitted.contains(&peer);
        let Some(ends) = state.ends.as_ref().filter(|_| is_open) else {
            return;
        };
        let forgotten = acknowledged.iter().find(|acknowledged| {
            let ends = ends.get(&ShardId(acknowledged.shard));
            ends.is_some_and(|ends| is_forgotten(acknowledged, ends))
        });
        let Some(pb::Acknowledged { shard, index, .. }) = forgotten else {
            state.admitted.insert(peer);
            return;
        };
        state.admitted.clear();
        state.verdict = Some(format!(
            "this node's data directory is an older copy: it lacks entry {index} of shard {shard}, which it has \
             acknowledged to {name}. A node that has forgotten its votes must not vote again: put the latest \
             directory back, or have the node removed from the cluster, empty the directory, and start it again: it \
             then joins as a new node and fetches everything from its peers"
        ));
    }

    /// Checks that this node may exchange Raft's messages with a peer.
    ///
    /// # Errors
    /// Why not.
    pub fn admits(&self, peer: u64) -> Result<(), &'static str> {
        let state = self.0.read();
        match (state.admitted.contains(&peer), &state.verdict) {
            (true, _) => Ok(()),
            (false, Some(_)) => Err("the node's data directory is an older copy"),
            (false, None) => Err(
                "the node has started, and has not checked its data directory with this peer yet",
            ),
        }
    }

    /// What is wrong with the directory and what to do, if it is an older copy.
    #[must_use]
    pub fn verdict(&self) -> Option<String> {
        self.0.read().verdict.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::Vote;

    const ACKNOWLEDGED: pb::Acknowledged = pb::Acknowledged {
        shard: 1,
        term: 4,
        index: 10,
    };

    fn ends(term: u64, reach: Option<u64>) -> Ends {
        Ends {
            vote: Some(Vote::new_committed(term, 2)),
            reach,
        }
    }

    #[test]
    fn a_replica_that_lacks_what_it_acknowledged_is_found_and_no_other() {
        for older in [
            Ends::default(),
            ends(3, Some(99)),
            ends(4, None),
            ends(4, Some(9)),
        ] {
            assert!(is_forgotten(&ACKNOWLEDGED, &older), "{older:?}");
        }
        for right in [ends(4, Some(10)), ends(4, Some(11)), ends(5, Some(9))] {
            assert!(!is_forgotten(&ACKNOWLEDGED, &right), "{right:?}");
        }
    }

    #[test]
    fn each_peer_is_judged_once_and_a_late_one_can_end_it_for_all() {
        let check = CopyCheck::default();
        check.judge(2, "two", &[]);
        assert!(check.admits(2).is_err(), "the directory was not read yet");
        check.start(BTreeMap::from([(ShardId(1), ends(4, Some(9)))]), None);
        check.judge(2, "two", &[]);
        assert!(check.admits(2).is_ok() && check.admits(3).is_err());
        // This process has acknowledged it.
        check.judge(2, "two", &[ACKNOWLEDGED]);
        assert_eq!(check.verdict(), None);

        check.judge(3, "three", &[ACKNOWLEDGED]);
        assert!(check.verdict().unwrap().contains("to three"));
        check.judge(4, "four", &[]);
        assert!((2..=4).all(|peer| check.admits(peer).is_err()));
    }
}
