//! Answering questions, and saying which bodies are alive.
//!
//! Invariant: a page has at most [`MAX_PAGE`] rows, whatever was asked for.

use std::ops::Bound;

use super::{
    Known, QueueAnswer, QueueQuery, Queues,
    id::{ConsumerEpoch, PartitionId, QueueId, Sequence},
    partition::Partition,
    query::{ConsumerView, MessageState, MessageView, PartitionView, QueueView},
    row::{MessageAt, Standing},
};
use crate::types::{
    body::BodyRef,
    id::{LogIndex, ShardTime},
    page::MAX_PAGE,
};

impl Queues {
    /// Answers a question from the present state.
    #[must_use]
    pub fn query(&self, query: &QueueQuery) -> QueueAnswer {
        match query {
            QueueQuery::Describe { queue } => {
                let known = self.definitions.get(queue);
                QueueAnswer::Queue(known.map(|known| self.view_queue(*queue, known)))
            }
            QueueQuery::List { after, limit } => {
                let queues = self.definitions.range_from(Bound::Excluded(after));
                let queues = queues.take(page(*limit));
                let views = queues.map(|(queue, known)| self.view_queue(*queue, known));
                QueueAnswer::Queues(views.collect())
            }
            QueueQuery::Peek {
                partition,
                after,
                limit,
            } => {
                let messages = self.messages_after(*partition, *after);
                let views = messages.filter_map(|at| self.view_message(at));
                QueueAnswer::Messages(views.take(page(*limit)).collect())
            }
            QueueQuery::Inspect {
                partition,
                after,
                limit,
                dead_only,
            } => {
                let inspect = |at| Some((self.view_message(at)?, self.last_error(at).cloned()));
                let limit = page(*limit);
                QueueAnswer::Inspected(if *dead_only {
                    let all = self.dead_letters_after(*partition, *after);
                    all.filter_map(inspect).take(limit).collect()
                } else {
                    let all = self.messages_after(*partition, *after);
                    all.filter_map(inspect).take(limit).collect()
                })
            }
            QueueQuery::Received { queues, source } => {
                let queues = queues.iter().take(page(MAX_PAGE));
                let partitions = queues.flat_map(|queue| self.partitions_of(*queue));
                let counts = partitions.map(|id| (id, self.count_received(id, *source)));
                QueueAnswer::Received(counts.filter(|(_, count)| *count > 0).collect())
            }
            QueueQuery::Attempt { queue, id } => self.view_attempt(*queue, *id),
            QueueQuery::Holds {
                partition,
                consumer,
                number,
            } => QueueAnswer::Holds(self.leased(*partition, *consumer, *number).is_some()),
            QueueQuery::Consumers {
                partition,
                after,
                limit,
            } => QueueAnswer::Consumers(self.view_consumers(*partition, *after, page(*limit))),
        }
    }

    fn count_received(&self, id: PartitionId, source: Option<QueueId>) -> u64 {
        let first = (id, source.unwrap_or(QueueId(0)));
        let last = (id, source.unwrap_or(QueueId(u64::MAX)));
        let counts = self.index.received.range(first..=last);
        counts.map(|(_, count)| count).sum()
    }

    fn view_queue(&self, queue: QueueId, known: &Known) -> QueueView {
        let partitions = self.partitions_of(queue);
        QueueView {
            queue,
            revision: known.revision,
            definition: (*known.definition).clone(),
            now: self.entry.at,
            partitions: partitions
                .filter_map(|id| self.view_partition(id))
                .collect(),
        }
    }

    fn view_partition(&self, id: PartitionId) -> Option<PartitionView> {
        let partition = self.partitions.get(&id)?;
        Some(PartitionView {
            partition: id,
            counts: partition.counts,
            totals: partition.totals,
            last_sequence: partition.last_sequence,
            oldest: self.oldest(id),
            deliverable: self.deliverable(id, partition),
            follow_up_queues: self.follow_up_queues(id),
        })
    }

    fn deliverable(&self, id: PartitionId, partition: &Partition) -> u64 {
        if !self.definition(id).is_ok_and(|it| !it.paused) || self.is_outbox_full(id) {
            return 0;
        }
        let keys = &self.index.keys;
        let unkeyed = keys.unkeyed(id).unwrap_or(&partition.ready).len();
        let known = unkeyed + self.index.unkeyed_count(id) + keys.open_count(id);
        // The keys of a tail are read only for a consumer, so an autoscaler has to start one.
        known.max((partition.tail.len() > 0).into())
    }

    /// When the oldest message was published that is not dead or moving.
    fn oldest(&self, id: PartitionId) -> Option<ShardTime> {
        let waiting = self.oldest_waiting(id);
        let first = (id, Sequence(0));
        let leased = self.leases.range_from(Bound::Included(&first)).next();
        let leased = leased.filter(|(at, _)| at.0 == id).map(|(at, _)| at.1);
        let oldest = [waiting, leased].into_iter().flatten().min()?;
        self.view_message((id, oldest)).map(|view| view.since)
    }

    /// The messages of a partition after one, by sequence.
    pub(super) fn messages_after(
        &self,
        id: PartitionId,
        after: Sequence,
    ) -> impl Iterator<Item = MessageAt> + '_ {
        let core = self.partitions.get(&id);
        let mut after = after;
        std::iter::from_fn(move || {
            let from = (id, after);
            let ready = core.and_then(|core| core.ready.at_or_after(after.0.checked_add(1)?));
            let row = self.rows.keys_from(from).find(|at| *at != from);
            let row = row.map(|at| at.1);
            let leased = self.leases.range_from(Bound::Excluded(&from)).next();
            let leased = leased.filter(|(at, _)| at.0 == id).map(|(at, _)| at.1);
            let all = [ready.map(Sequence), row, leased];
            after = all.into_iter().flatten().min()?;
            Some((id, after))
        })
    }

    fn dead_letters_after(
        &self,
        id: PartitionId,
        after: Sequence,
    ) -> impl Iterator<Item = MessageAt> + '_ {
        let all = &self.index.dead_letters;
        std::iter::successors(all.after((id, after)), move |at| all.after(*at))
    }

    pub(super) fn view_message(&self, at: MessageAt) -> Option<MessageView> {
        let lease = self.leases.get(&at);
        let row = self.row(at)?.into_owned();
        let state = match row.standing {
            Standing::Ready => lease.map_or(MessageState::Ready, |lease| MessageState::Leased {
                consumer: lease.consumer,
                number: lease.number,
                deadline: lease.deadline,
            }),
            Standing::Delayed(due) | Standing::Holding(due) | Standing::Retrying(due) => {
                MessageState::Delayed { due }
            }
            Standing::Dead(reason) | Standing::Blocking(reason) => MessageState::Dead { reason },
            Standing::Moving { to, .. } => MessageState::Moving { to },
        };
        Some(MessageView {
            sequence: at.1,
            body: row.body,
            key: row.key,
            priority: row.priority,
            attempts: row.attempts,
            since: row.since,
            expires: row.expires,
            origin: row.origin,
            state,
        })
    }

    fn view_consumers(
        &self,
        id: PartitionId,
        after: ConsumerEpoch,
        limit: usize,
    ) -> Vec<ConsumerView> {
        let consumers = self.consumers.range_from(Bound::Excluded(&(id, after)));
        let of = consumers.take_while(|((of, _), _)| *of == id);
        let views = of.map(|((_, consumer), known)| ConsumerView {
            consumer: *consumer,
            id: known.id,
            in_flight: known.in_flight,
            next: known.next,
        });
        views.take(limit).collect()
    }

    /// The bodies that entries after `after` brought and that are alive: what a checkpoint copies. By
    /// partition, not by their place.
    pub fn bodies_after(&self, after: LogIndex) -> impl Iterator<Item = BodyRef> + '_ {
        let rows = self.rows.iter().map(|(_, row)| row.body);
        let rows = rows.chain(self.follow_ups.values().map(|pending| pending.body));
        let rows = rows.filter(move |body| body.index > after);
        let plain = self.partitions.iter().flat_map(move |(id, core)| {
            let bodies = core.bodies.after(after);
            let alive = bodies.filter(move |(sequence, _)| {
                let at = (*id, *sequence);
                let is_leased = || self.leases.contains_key(&at) && !self.rows.contains_key(&at);
                core.ready.contains(sequence.0) || is_leased()
            });
            alive.map(|(_, body)| body)
        });
        rows.chain(plain)
    }

    /// Bytes of the bodies that are alive.
    #[must_use]
    pub fn body_bytes(&self) -> u64 {
        self.partitions
            .iter()
            .map(|(_, core)| core.counts.bytes + core.follow_up_bytes)
            .sum()
    }

    /// How many messages there are in all partitions.
    pub(crate) fn message_count(&self) -> u64 {
        let partitions = self.partitions.iter();
        partitions.map(|(_, core)| core.counts.length()).sum()
    }

    /// The first entry of which a body is alive: what all entries before it brought is dead.
    #[must_use]
    pub fn oldest_body(&self) -> Option<LogIndex> {
        let rows = self.rows.iter().map(|(_, row)| row.body.index);
        let plain = self
            .partitions
            .iter()
            .filter_map(|(_, core)| core.bodies.oldest());
        let follow_ups = self.follow_ups.values().map(|pending| pending.body.index);
        rows.chain(plain).chain(follow_ups).min()
    }
}

fn page(limit: u32) -> usize {
    limit.min(MAX_PAGE) as usize
}
