//! Bounds the open streams and long polls of a node whose memory is nearly used up. Consumers, sessions and other calls have
//! bounds of their own.
//!
//! Invariant: a connection with few streams is never refused one, however many others have.

use std::sync::Arc;

use crate::process::memory::{Buffers, BuffersFull};

/// Streams that each connection may always have.
const FEW: usize = 8;
/// Streams that a node always admits, however small it is.
const LEAST: usize = 1_024;
/// The share of the node's memory that streams may always take, in percent.
const SHARE: usize = 3;
/// What an idle stream counts for.
const STREAM_BYTES: usize = 16 << 10;
/// The share that calls of `Receive` may always take, in percent: a full node needs them to drain its queues.
const RECEIVE_SHARE: usize = 5;
/// Such a call has a consumer of its own.
const RECEIVE_BYTES: usize = 100 << 10;

/// Counts a stream or a long poll until it is dropped.
pub(super) struct StreamSlot {
    _of_connection: Option<Arc<()>>,
    _of_node: Arc<()>,
}

impl StreamSlot {
    /// Each counter has one clone for each open stream.
    pub(super) fn take(
        of_connection: &Arc<()>,
        of_node: &Arc<()>,
        buffers: &Buffers,
    ) -> Result<Self, BuffersFull> {
        // The original stands for the new stream.
        let (own, all) = (Arc::strong_count(of_connection), Arc::strong_count(of_node));
        if own > FEW && all > LEAST && !buffers.admits(all * STREAM_BYTES, 0, SHARE) {
            return Err(BuffersFull);
        }
        Ok(Self {
            _of_connection: Some(Arc::clone(of_connection)),
            _of_node: Arc::clone(of_node),
        })
    }

    /// The counter has one clone for each call of `Receive`.
    pub(super) fn for_receive(of_node: &Arc<()>, buffers: &Buffers) -> Result<Self, BuffersFull> {
        if !buffers.admits(Arc::strong_count(of_node) * RECEIVE_BYTES, 0, RECEIVE_SHARE) {
            return Err(BuffersFull);
        }
        Ok(Self {
            _of_connection: None,
            _of_node: Arc::clone(of_node),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::memory::Memory;

    #[test]
    fn only_a_full_node_bounds_long_polls() {
        let admitted = |percent| {
            let (buffers, node) = (Memory::using(percent).buffers(), Arc::new(()));
            let slots = (0..100).map(|_| StreamSlot::for_receive(&node, &buffers));
            let slots: Vec<_> = slots.collect();
            slots.iter().flatten().count()
        };
        assert_eq!([admitted(70), admitted(81)], [100, 51]);
    }

    #[test]
    fn a_full_node_refuses_streams_only_to_connections_that_have_many() {
        let admitted = |percent| {
            let (buffers, node) = (Memory::using(percent).buffers(), Arc::new(()));
            let open = || -> Vec<StreamSlot> {
                let connection = Arc::new(());
                let slots = (0..2_000).map(|_| StreamSlot::take(&connection, &node, &buffers));
                slots.flatten().collect()
            };
            let (first, second) = (open(), open());
            (first.len(), second.len())
        };
        assert_eq!([admitted(70), admitted(81)], [(2_000, 2_000), (LEAST, FEW)]);
    }
}
