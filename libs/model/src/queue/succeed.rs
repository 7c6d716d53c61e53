//! Going on after another cluster, from what is left of it.
//!
//! Messages, their order and attempts, and what is remembered of producers and ids stay. Leases do not: of a
//! cluster that is gone nobody can say which of them were extended or settled after the last that is known.
//! What was leased is delivered again.
//!
//! Invariant: no number that a partition gives afterwards was given before, also not after the last known
//! moment, up to [`GAP`] of them; so a receipt of the earlier cluster names nothing.

use super::Queues;

/// By how much numbers are raised at least, for those that were given later than what is known.
pub(super) const GAP: u64 = 1 << 40;

impl Queues {
    /// The queues of the shard that goes on after this one, with numbers that are raised by `gap`.
    pub(crate) fn successor(&self, gap: u64) -> Self {
        let mut next = self.clone();
        let consumers: Vec<_> = next.consumers.iter().map(|(at, _)| *at).collect();
        for (partition, consumer) in consumers {
            next.release_consumer(partition, consumer);
        }
        let partitions: Vec<_> = next.partitions.iter().map(|(id, _)| *id).collect();
        for id in partitions {
            let core = next.partition(id);
            core.last_sequence.0 += gap;
            core.last_consumer.0 += gap;
            core.last_producer.0 += gap;
            core.last_move.0 += gap;
        }
        next.restore_retention();
        // There is nobody yet whom an effect could concern.
        next.touched.clear();
        next.effects.clear();
        next
    }
}
