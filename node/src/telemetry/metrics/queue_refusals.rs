//! What queues refuse on this node.
//!
//! Invariant: however many queues there are, this stays small.

use std::collections::BTreeMap;

use lockstep_model::queue::id::QueueId;
use parking_lot::Mutex;

/// Refusals that are told apart by queue and reason; beyond, they count for no queue.
const MAX_REFUSALS: usize = 4_096;

/// Counted when it happens.
#[derive(Default)]
pub struct QueueRefusals {
    /// By queue and reason.
    refused: Mutex<BTreeMap<(QueueId, &'static str), u64>>,
}

impl QueueRefusals {
    /// A message was not published.
    pub fn refused(&self, queue: QueueId, reason: &'static str) {
        let mut refused = self.refused.lock();
        let known = refused.contains_key(&(queue, reason)) || refused.len() < MAX_REFUSALS;
        let queue = if known { queue } else { QueueId(0) };
        *refused.entry((queue, reason)).or_default() += 1;
    }

    /// How often, so far.
    #[must_use]
    pub fn refusals(&self) -> BTreeMap<(QueueId, &'static str), u64> {
        self.refused.lock().clone()
    }
}
