//! Prepares the pages of a backup for another queue, in a cluster that has gone on since.
//!
//! Invariant: a staged page names no queue that is not restored with it, because that id may be another queue's here.

use std::collections::BTreeMap;

use super::{
    Totals,
    export::{Counters, Item, Saved},
    id::{ConsumerEpoch, MoveNumber, ProducerEpoch, QueueId, Sequence},
    window::Numberer,
};

impl Item {
    /// `staged` gives the new id of each queue that is restored. The others get the id of no queue, as if they had been
    /// deleted. Later messages skip `gap` sequences, which the saved queue may have given since.
    pub(crate) fn stage_page(
        items: &mut Vec<Self>,
        staged: impl Fn(QueueId) -> Option<QueueId>,
        gap: u64,
    ) {
        // The only page of a partition that had never been used.
        if items.is_empty() {
            let saved = Saved::Counters(Counters {
                last_sequence: Sequence(0),
                last_consumer: ConsumerEpoch(0),
                last_producer: ProducerEpoch(0),
                last_move: MoveNumber(0),
                rounds: BTreeMap::new(),
                totals: Totals::default(),
            });
            items.push(Self { saved });
        }
        // Producers have gone on too, and must find the queue as new as any other successor of theirs.
        items.retain(|item| {
            let Saved::Window { of, .. } = item.saved else {
                return true;
            };
            matches!(of, Numberer::Source(source) | Numberer::Outbox(source) if staged(source.queue).is_some())
        });
        for item in items {
            item.for_each_queue(|queue| *queue = staged(*queue).unwrap_or_default());
            if let Saved::Counters(counters) = &mut item.saved {
                counters.last_sequence.0 = counters.last_sequence.0.saturating_add(gap);
            }
        }
    }
}
