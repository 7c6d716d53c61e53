//! The log with which a migrated replica begins: its members at index 0, and its whole state at index 1.
//!
//! Each replica converts all of its own old log, so the replicas of a shard may differ: one lags, another has entries that
//! were never committed. Neither new entry is committed, though. Their ids are unique to the replica, and ordered as the
//! ends of the old logs were. So Raft elects a replica whose state has everything that was acknowledged, and that
//! leader's entries replace the others', like any entries that conflict.
//!
//! Invariant: two replicas never have the same id for either entry. Once the state is applied, a snapshot replaces both
//! entries (`replica::log_keeper`), and nothing of the migration is left.

use std::io::{self, Read as _, Write as _};

use flate2::{Compression, read::ZlibDecoder, write::ZlibEncoder};
use lockstep_model::{Machine, NodeId};

use crate::raft::types::{BatchBytes, Entry, LeaderId, LogId, Membership, Payload};

/// The index of the entry with the state.
pub const STATE_INDEX: u64 = 1;
/// Largest compressed state: an entry has to fit into one message between nodes, which has up to 64 MiB.
const MAX_STATE_BYTES: usize = 60 << 20;
/// No bodies, and where a batch has its format version, a byte that never is one.
const STATE_PREFIX: [u8; 5] = [0, 0, 0, 0, 0xfe];

/// Set in the node id of both entries. Below it, the state entry has the old log's last leader and index; and both have
/// the replica's node.
const MIGRATED: u64 = 1 << 63;
const NODE_BITS: u32 = 11;
const INDEX_BITS: u32 = 41;

/// A replica cannot be expressed as two entries.
#[derive(Debug, thiserror::Error)]
pub enum TooLarge {
    /// Its state.
    #[error(
        "its state has {0} bytes when compressed, and at most {MAX_STATE_BYTES} can be migrated: release locks or \
         close sessions on the old release first"
    )]
    State(usize),
    /// A number in its log.
    #[error(
        "only node ids below 2^{NODE_BITS} and log indexes below 2^{INDEX_BITS} can be migrated: restore a backup \
         into a new cluster instead"
    )]
    Id,
}

/// The ids of the entries of a node's replica whose old log ended at `last`.
fn ids(last: LogId, node: NodeId) -> Result<[LogId; 2], TooLarge> {
    let LeaderId { term, node_id } = last.leader_id;
    if node_id.max(node.0) >> NODE_BITS != 0 || last.index >> INDEX_BITS != 0 {
        return Err(TooLarge::Id);
    }
    let end = ((node_id << INDEX_BITS) | last.index) << NODE_BITS;
    let id = |term, node_id, index| LogId {
        leader_id: LeaderId { term, node_id },
        index,
    };
    // A replica that has got only the first entry from a leader must lose against every state.
    Ok([
        id(0, MIGRATED | node.0, 0),
        id(term, MIGRATED | end | node.0, STATE_INDEX),
    ])
}

/// The entries of a node's replica whose old log ended at `last`.
///
/// # Errors
/// If a bound is exceeded.
pub fn make(
    last: LogId,
    node: NodeId,
    members: Membership,
    snapshot: &[u8],
) -> io::Result<[Entry; 2]> {
    let [first, second] = ids(last, node).map_err(io::Error::other)?;
    let mut compressed = ZlibEncoder::new(STATE_PREFIX.to_vec(), Compression::default());
    compressed.write_all(snapshot)?;
    let state = compressed.finish()?;
    if state.len() > MAX_STATE_BYTES {
        return Err(io::Error::other(TooLarge::State(state.len())));
    }
    let entry = |log_id, payload| Entry { log_id, payload };
    Ok([
        entry(first, Payload::Membership(members)),
        entry(second, Payload::Normal(BatchBytes(state.into()))),
    ])
}

/// True for the id of either entry.
#[must_use]
pub const fn is_one(id: &LogId) -> bool {
    id.leader_id.node_id & MIGRATED != 0
}

/// The machine in an entry; none if it is an ordinary one.
#[must_use]
pub fn state_in(payload: &Payload) -> Option<io::Result<Machine>> {
    let Payload::Normal(content) = payload else {
        return None;
    };
    let compressed = content.0.strip_prefix(&STATE_PREFIX)?;
    let mut snapshot = Vec::new();
    let read = ZlibDecoder::new(compressed).read_to_end(&mut snapshot);
    Some(read.and_then(|_| Machine::restore(&snapshot).map_err(io::Error::other)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn end() -> impl Strategy<Value = LogId> {
        let index = prop_oneof![0..3_u64, (1 << INDEX_BITS) - 2..1_u64 << INDEX_BITS];
        let leader = prop_oneof![0..3_u64, Just((1 << NODE_BITS) - 1)];
        (0..3_u64, leader, index).prop_map(|(term, node_id, index)| LogId {
            leader_id: LeaderId { term, node_id },
            index,
        })
    }

    proptest! {
        #[test]
        fn ids_differ_between_replicas_and_keep_the_order_of_the_old_logs(
            one in end(),
            other in end(),
            nodes in prop::sample::select(vec![(1, 2), (2, 1), (2_047, 1), (1, 2_047)]),
        ) {
            let [members, state] = ids(one, NodeId(nodes.0)).unwrap();
            let [other_members, other_state] = ids(other, NodeId(nodes.1)).unwrap();
            prop_assert!(members != other_members && state != other_state);
            prop_assert!(one <= other || state > other_state);
            prop_assert!(members < state && (one.leader_id.term == 0 || other_members < state));
            prop_assert!(is_one(&members) && is_one(&state) && !is_one(&one));
        }
    }

    #[test]
    fn an_id_that_does_not_fit_is_refused() {
        let leader_id = LeaderId {
            term: 1,
            node_id: 1,
        };
        let at = |index| LogId { leader_id, index };
        assert!(ids(at(1 << INDEX_BITS), NodeId(1)).is_err());
        assert!(ids(at(1), NodeId(1 << NODE_BITS)).is_err());
    }
}
