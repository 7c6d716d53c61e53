//! Going on after another cluster, from what is left of it.
//!
//! Messages, their order and attempts, and what is remembered of producers and ids stay. Leases do not: of a
//! cluster that is gone nobody can say which of them were extended or settled after the last that is known.
//! What was leased is delivered again.
//!
//! Invariant: no number that a partition gives afterwards was given before, also not after the last known
//! moment, up to [`GAP`] of them; so a receipt of the earlier cluster names nothing.

use super::Queues;

/// By how much numbers are raised, for those that were given later than what is known.
pub(super) const GAP: u64 = 1 << 40;

impl Queues {
    /// The queues of the shard that goes on after this one.
    pub(crate) fn successor(&self) -> Self {
        let mut next = self.clone();
        let consumers: Vec<_> = next.consumers.iter().map(|(at, _)| *at).collect();
        for (partition, consumer) in consumers {
            next.release_consumer(partition, consumer);
        }
        let partitions: Vec<_> = next.partitions.iter().map(|(id, _)| *id).collect();
        for id in partitions {
            let core = next.partition(id);
            core.last_sequence.0 += GAP;
            core.last_consumer.0 += GAP;
            core.last_producer.0 += GAP;
            core.last_move.0 += GAP;
        }
        next.restore_retention();
        // There is nobody yet whom an effect could concern.
        next.touched.clear();
        next.effects.clear();
        next
    }
}
