//! Bounds the gRPC calls, session streams and their operations on a node whose memory is nearly used up.
//!
//! Invariant: a connection with few of them is never refused one, however many others have.

use std::sync::Arc;

use super::{Buffers, BuffersFull};

/// What each connection may have of each kind on a full node.
const FEW: usize = 256;
/// The same while the node is about to be killed for its memory.
const FEW_WHEN_EXHAUSTED: usize = 16;
/// What a node always admits, however small it is.
const LEAST: usize = 1_024;
/// The share of the node's memory that they may always take, in percent.
const SHARE: usize = 3;
/// What each counts for: a request of this size is not charged to the pool.
const CALL_BYTES: usize = 32 << 10;
/// The slot of a session's stream covers so many unanswered operations.
const FREE_OPERATIONS: usize = 8;
/// It covers none with a longer encoding.
const FREE_OPERATION_BYTES: usize = 1 << 10;

/// Counts a call, a session's stream or one of its operations until it is dropped.
#[derive(Debug)]
pub struct CallSlot {
    _of_connection: Arc<()>,
    _of_node: Arc<()>,
}

impl Buffers {
    /// Counts one more call or session stream. `of_connection` has one clone for each of its kind on its connection.
    ///
    /// # Errors
    /// If the node is full, and both the node and the connection have many.
    pub fn admit_call(&self, of_connection: &Arc<()>) -> Result<CallSlot, BuffersFull> {
        let of_node = &self.pool().calls;
        // The original stands for the new call.
        let (own, all) = (Arc::strong_count(of_connection), Arc::strong_count(of_node));
        let few = match self.0.is_fuse_blown() {
            true => FEW_WHEN_EXHAUSTED,
            false => FEW,
        };
        if own > few && all > LEAST && !self.admits(all * CALL_BYTES, 0, SHARE) {
            return Err(BuffersFull);
        }
        Ok(CallSlot {
            _of_connection: Arc::clone(of_connection),
            _of_node: Arc::clone(of_node),
        })
    }

    /// Counts an operation of so many bytes as a call, unless its stream's slot covers it beside the `unanswered` ones.
    ///
    /// # Errors
    /// As [`Self::admit_call`].
    pub fn admit_operation(
        &self,
        of_connection: &Arc<()>,
        unanswered: usize,
        bytes: usize,
    ) -> Result<Option<CallSlot>, BuffersFull> {
        if unanswered < FREE_OPERATIONS && bytes <= FREE_OPERATION_BYTES {
            return Ok(None);
        }
        self.admit_call(of_connection).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::memory::Memory;

    #[test]
    fn a_full_node_refuses_calls_only_to_connections_that_have_many() {
        let admitted = |percent| {
            let buffers = Memory::using(percent).buffers();
            let open = || -> Vec<CallSlot> {
                let connection = Arc::new(());
                let slots = (0..2_000).map(|_| buffers.admit_call(&connection));
                slots.flatten().collect()
            };
            let (flood, neighbour) = (open(), open());
            let counts = (flood.len(), neighbour.len());
            drop((flood, neighbour));
            assert_eq!(open().len(), counts.0, "calls that have ended do not count");
            counts
        };
        assert_eq!(admitted(79), (2_000, 2_000));
        assert_eq!(admitted(87), (LEAST, FEW));
        assert_eq!(admitted(91), (LEAST, FEW_WHEN_EXHAUSTED));
    }

    #[test]
    fn operations_count_as_calls_beyond_a_few_small_ones() {
        let buffers = Memory::using(87).buffers();
        let stream = |connection: &Arc<()>, bytes: usize| -> Vec<Option<CallSlot>> {
            let admit = |unanswered| buffers.admit_operation(connection, unanswered, bytes).ok();
            (0..4_096).map_while(admit).collect()
        };
        let (greedy, modest) = (Arc::new(()), Arc::new(()));
        let flood = stream(&greedy, 100);
        assert_eq!(flood.len(), FREE_OPERATIONS + LEAST);
        assert_eq!(stream(&greedy, 100).len(), FREE_OPERATIONS);
        assert_eq!(stream(&greedy, FREE_OPERATION_BYTES + 1).len(), 0);
        assert_eq!(stream(&modest, 100).len(), FREE_OPERATIONS + FEW);
        drop(flood);
        assert_eq!(stream(&greedy, 100).len(), FREE_OPERATIONS + LEAST);
    }
}
