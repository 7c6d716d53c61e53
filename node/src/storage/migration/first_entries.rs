//! The log with which a migrated replica begins: its members at index 0, and then its compressed state in pieces.
//!
//! Each replica converts all of its own old log, so the replicas of a shard may differ: one lags, another has entries that
//! were never committed. No new entry is committed, though. Their ids are unique to the replica, and those of the last
//! pieces are ordered as the ends of the old logs were. So Raft elects a replica whose state has everything that was
//! acknowledged, and that leader's entries replace the others', like any entries that conflict.
//!
//! Invariants: two replicas never have the same id for any entry. A log that [ends before the last piece](is_partial)
//! wins no election, and is neither made into a snapshot nor recovered. Once the state is applied, a snapshot replaces
//! all these entries (`replica::log_keeper`), and nothing of the migration is left.

use std::{
    io::{self, Read as _, Write as _},
    iter, mem,
};

use flate2::{Compression, read::ZlibDecoder, write::ZlibEncoder};
use lockstep_model::{Machine, NodeId};

use crate::raft::types::{BatchBytes, Entry, LeaderId, LogId, Membership, Payload};

/// As much as a full batch, for which all bounds on messages, writes and memory are made.
const PIECE_BYTES: usize = 1 << 20;
/// No bodies, and where a batch has its format version, a byte that never is one.
const PIECE_PREFIX: [u8; 5] = [0, 0, 0, 0, 0xfd];
/// The same for the last piece, which may be the only one, and of any size.
const LAST_PREFIX: [u8; 5] = [0, 0, 0, 0, 0xfe];

/// Set in the node id of all these entries. Below it, the last piece has the old log's last leader and index; and all
/// have the replica's node.
const MIGRATED: u64 = 1 << 63;
const NODE_BITS: u32 = 11;
const INDEX_BITS: u32 = 41;

/// The end of an old log does not fit into an entry's id.
#[derive(Debug, thiserror::Error)]
#[error(
    "only node ids below 2^{NODE_BITS} and log indexes below 2^{INDEX_BITS} can be migrated: restore a backup into a \
     new cluster instead"
)]
struct IdTooLarge;

/// The leaders in the ids of a node's replica whose old log ended at `last`: of all entries but the last, and of that one.
fn leaders(last: LogId, node: NodeId) -> Result<[LeaderId; 2], IdTooLarge> {
    let LeaderId { term, node_id } = last.leader_id;
    if node_id.max(node.0) >> NODE_BITS != 0 || last.index >> INDEX_BITS != 0 {
        return Err(IdTooLarge);
    }
    // Never zero, because node ids begin at 1.
    let end = ((node_id << INDEX_BITS) | last.index) << NODE_BITS;
    let leader = |term, end| LeaderId {
        term,
        node_id: MIGRATED | end | node.0,
    };
    Ok([leader(0, 0), leader(term, end)])
}

/// The entries of a node's replica whose old log ended at `last`.
///
/// # Errors
/// If a node's id or the index is too large.
pub fn make(
    last: LogId,
    node: NodeId,
    members: Membership,
    snapshot: &[u8],
) -> io::Result<Vec<Entry>> {
    let [partial, whole] = leaders(last, node).map_err(io::Error::other)?;
    // The cluster is stopped meanwhile, and the result is kept only for seconds.
    let mut compressed = ZlibEncoder::new(Vec::new(), Compression::fast());
    compressed.write_all(snapshot)?;
    let compressed = compressed.finish()?;
    let mut pieces = compressed.chunks(PIECE_BYTES);
    let last_piece = pieces.next_back().unwrap_or_default();
    let payload =
        |prefix: &[u8], piece| Payload::Normal(BatchBytes([prefix, piece].concat().into()));
    let contents = iter::once((partial, Payload::Membership(members)))
        .chain(pieces.map(|piece| (partial, payload(&PIECE_PREFIX, piece))))
        .chain([(whole, payload(&LAST_PREFIX, last_piece))]);
    let entries = (0..)
        .zip(contents)
        .map(|(index, (leader_id, payload))| Entry {
            log_id: LogId { leader_id, index },
            payload,
        });
    Ok(entries.collect())
}

/// True for the id of any of these entries.
#[must_use]
pub const fn is_one(id: &LogId) -> bool {
    id.leader_id.node_id & MIGRATED != 0
}

/// True if a log that ends here has only a part of a migrated state.
#[must_use]
pub const fn is_partial(id: &LogId) -> bool {
    id.leader_id.node_id >> NODE_BITS == MIGRATED >> NODE_BITS
}

/// Puts a state together from the entries of a log, as they are applied.
#[derive(Debug, Default)]
pub struct Assembly {
    compressed: Vec<u8>,
}

impl Assembly {
    /// Takes the next entry, and returns the state if that was its last piece.
    ///
    /// # Errors
    /// If the pieces are not those of a whole state.
    pub fn add(&mut self, entry: &Entry) -> io::Result<Option<Machine>> {
        // Any other entry frees the pieces: a snapshot has taken the place of the rest.
        let mut compressed = mem::take(&mut self.compressed);
        let Payload::Normal(BatchBytes(content)) = &entry.payload else {
            return Ok(None);
        };
        if let Some(piece) = content.strip_prefix(&PIECE_PREFIX) {
            compressed.extend_from_slice(piece);
            self.compressed = compressed;
            return Ok(None);
        }
        let Some(last) = content.strip_prefix(&LAST_PREFIX) else {
            return Ok(None);
        };
        let mut snapshot = Vec::new();
        ZlibDecoder::new(compressed.as_slice().chain(last)).read_to_end(&mut snapshot)?;
        drop(compressed);
        Ok(Some(Machine::restore(&snapshot).map_err(io::Error::other)?))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn end() -> impl Strategy<Value = LogId> {
        let index = prop_oneof![0..3_u64, (1 << INDEX_BITS) - 2..1_u64 << INDEX_BITS];
        let leader = prop_oneof![1..3_u64, Just((1 << NODE_BITS) - 1)];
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
            pieces in (1..100_u64, 1..100_u64),
        ) {
            let ids = |last, node, pieces: u64| {
                let [partial, whole] = leaders(last, NodeId(node)).unwrap();
                (LogId::new(partial, pieces - 1), LogId::new(whole, pieces))
            };
            let (part, state) = ids(one, nodes.0, pieces.0);
            let (other_part, other_state) = ids(other, nodes.1, pieces.1);
            prop_assert!(part.leader_id != other_part.leader_id);
            prop_assert!(state.leader_id != other_state.leader_id);
            prop_assert!(one <= other || state > other_state);
            prop_assert!(part < state && other_part < state);
            prop_assert_eq!([part, state, one].map(|id| is_one(&id)), [true, true, false]);
            prop_assert_eq!([part, state, one].map(|id| is_partial(&id)), [true, false, false]);
        }
    }

    #[test]
    fn an_id_that_does_not_fit_is_refused() {
        let leader_id = LeaderId {
            term: 1,
            node_id: 1,
        };
        let at = |index| LogId { leader_id, index };
        assert!(leaders(at(1 << INDEX_BITS), NodeId(1)).is_err());
        assert!(leaders(at(1), NodeId(1 << NODE_BITS)).is_err());
    }
}
