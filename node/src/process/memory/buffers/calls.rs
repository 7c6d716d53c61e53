//! Bounds the gRPC calls and session streams of a node whose memory is nearly used up.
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

/// Counts a call or a session's stream until it is dropped.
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
        let few = match self.0.is_exhausted() {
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
}
