//! Prepares the pages of a backup for another queue, in a cluster that has gone on since.
//!
//! Invariant: a staged page names no queue that is not restored with it, because that id may be another queue's here.

use std::collections::BTreeMap;

use super::{
    Queues, Totals,
    bodies::Plain,
    export::{Counters, Item, Saved},
    id::{ConsumerEpoch, MoveNumber, PartitionId, ProducerEpoch, QueueId, QueueName, Sequence},
    row::Row,
    window::Numberer,
};
use crate::types::id::ShardTime;

impl Queues {
    /// No message can be older than its shard. So in a shard that is younger than the retention, those that have outlived it
    /// by `now`, which is in the page's time, get a TTL that is over.
    pub(crate) fn expire_outlived(&self, id: PartitionId, items: &mut [Item], now: ShardTime) {
        let retention = self.definition(id).ok().and_then(|it| it.retention);
        if retention.is_none_or(|retention| retention.0 <= self.entry.at.0) {
            return;
        }
        for item in items {
            let Some(end) = item.expiry(retention).filter(|end| *end <= now) else {
                continue;
            };
            if let Saved::Plain {
                sequence,
                since,
                body,
            }
            | Saved::Keyed {
                sequence,
                since,
                body,
                ..
            } = item.saved
            {
                item.saved = Saved::Row {
                    sequence,
                    row: Row::of_plain(Plain { body, since }, None),
                    error: None,
                    id: None,
                };
            }
            if let Saved::Row { row, .. } = &mut item.saved {
                row.expires = Some(end);
            }
        }
    }
}

impl Item {
    /// The queue that it is for, if it is a follow-up.
    pub(crate) const fn follow_up_queue(&mut self) -> Option<&mut QueueName> {
        if let Saved::FollowUp { pending, .. } = &mut self.saved {
            Some(&mut pending.to)
        } else {
            None
        }
    }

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
