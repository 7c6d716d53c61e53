//! Follow-ups: messages that are published with an acknowledgement. This is the transactional outbox pattern.
//!
//! The entry that ends the lease puts the follow-up into its partition's outbox. It waits there, under the name of its
//! queue, until the leader has stored it in that queue.
//!
//! Invariants: a follow-up exists if and only if its acknowledgement took effect. It leaves its outbox only once it is
//! stored, or with the queue that it came from. Its queue stores it once, and never before an earlier one of that outbox.

use std::{collections::BTreeMap, ops::Bound};

use super::{
    Published, QueueEffect, QueueRefusal, QueueReply, Queues,
    command::{FollowUp, NewMessage},
    id::{ConsumerEpoch, MoveNumber, PartitionId, QueueName},
    message::End,
    window::Numberer,
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields, sections},
    collections::allocation::{entry, shared},
    types::body::BodyRef,
};

/// A partition delivers nothing while so many follow-ups wait in it. They take a third of a MiB.
pub const MAX_FOLLOW_UPS: u64 = 1_024;
/// Most queues that the view of a partition names as those for which follow-ups wait.
const MAX_NAMED: usize = 8;
/// The tag of the outboxes in a snapshot.
const SECTION: u8 = 126;

/// A follow-up that is not known to be stored in its queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingFollowUp {
    /// Its queue.
    pub to: QueueName,
    /// What that is to store.
    pub message: NewMessage,
    /// Where its body is meanwhile.
    pub body: BodyRef,
}

fields!(PendingFollowUp { to, message, body });

impl PendingFollowUp {
    fn memory(&self) -> u64 {
        let id = self.message.id.as_ref();
        entry::<(PartitionId, MoveNumber), Self>()
            + entry::<MoveNumber, ()>()
            + shared(self.to.as_str().len())
            + id.map_or(0, |id| shared(id.as_str().len()))
    }
}

impl Queues {
    pub(super) fn ack_with_follow_ups(
        &mut self,
        id: PartitionId,
        consumer: ConsumerEpoch,
        all: Vec<FollowUp>,
    ) -> Result<QueueReply, QueueRefusal> {
        let first = self.count_bodies(all.len());
        self.definition(id)?;
        if !self.consumers.contains_key(&(id, consumer)) {
            return Err(QueueRefusal::NoConsumer { consumer });
        }
        self.hear_of(id, consumer);
        let counts = (first..).zip(all).map(|(ordinal, one)| {
            let Some(at) = self.leased(id, consumer, one.number) else {
                return 0;
            };
            self.drop_message(at, End::Acked);
            let FollowUp { to, message, .. } = one;
            let body = self.body(ordinal, message.body.length);
            let number = self.next_move(id);
            self.add_follow_up(id, number, PendingFollowUp { to, message, body });
            1
        });
        let counts = counts.collect();
        self.effects.push(QueueEffect::FollowUpsWaiting);
        Ok(QueueReply::Settled(counts))
    }

    pub(super) fn add_follow_up(
        &mut self,
        id: PartitionId,
        number: MoveNumber,
        pending: PendingFollowUp,
    ) {
        let partition = self.partition(id);
        partition.counts.follow_ups += 1;
        partition.follow_up_bytes += u64::from(pending.body.length);
        self.index.count_bytes(id.queue, pending.memory(), true);
        let by_queue = self.index.follow_ups.entry(id).or_default();
        let numbers = by_queue.entry(pending.to.clone()).or_default();
        numbers.insert(number);
        self.follow_ups.insert((id, number), pending);
    }

    /// False if there is none of this number.
    pub(super) fn remove_follow_up(&mut self, id: PartitionId, number: MoveNumber) -> bool {
        let Some(pending) = self.follow_ups.remove(&(id, number)) else {
            return false;
        };
        let partition = self.partition(id);
        partition.counts.follow_ups -= 1;
        partition.follow_up_bytes -= u64::from(pending.body.length);
        self.index.count_bytes(id.queue, pending.memory(), false);
        self.touched.insert(id);
        let by_queue = self.index.follow_ups.entry(id).or_default();
        if let Some(numbers) = by_queue.get_mut(&pending.to)
            && numbers.remove(&number)
            && numbers.is_empty()
        {
            by_queue.remove(&pending.to);
        }
        if by_queue.is_empty() {
            self.index.follow_ups.remove(&id);
        }
        true
    }

    pub(super) fn is_outbox_full(&self, id: PartitionId) -> bool {
        let partition = self.partitions.get(&id);
        partition.is_some_and(|it| it.counts.follow_ups >= MAX_FOLLOW_UPS)
    }

    /// Each partition in which follow-ups wait, with each queue that they wait for. Ascending.
    pub(crate) fn follow_up_routes(&self) -> impl Iterator<Item = (PartitionId, &QueueName)> {
        let all = self.index.follow_ups.iter();
        let alive = all.filter(|(id, _)| self.definitions.contains_key(&id.queue));
        alive.flat_map(|(id, by_queue)| by_queue.keys().map(move |to| (*id, to)))
    }

    /// The follow-ups of a partition for one queue, in their order.
    pub fn follow_ups(
        &self,
        id: PartitionId,
        to: &QueueName,
    ) -> impl Iterator<Item = (MoveNumber, &PendingFollowUp)> {
        let numbers = self.index.follow_ups.get(&id).and_then(|all| all.get(to));
        let numbers = numbers.into_iter().flatten();
        numbers.filter_map(move |number| Some((*number, self.follow_ups.get(&(id, *number))?)))
    }

    /// The follow-ups of a partition after one, whatever their queues.
    pub(super) fn follow_ups_after(
        &self,
        id: PartitionId,
        after: MoveNumber,
    ) -> impl Iterator<Item = (MoveNumber, &PendingFollowUp)> {
        let all = self.follow_ups.range_from(Bound::Excluded(&(id, after)));
        let own = all.take_while(move |(at, _)| at.0 == id);
        own.map(|(at, pending)| (at.1, pending))
    }

    pub(super) fn follow_up_queues(&self, id: PartitionId) -> Vec<QueueName> {
        let all = self.index.follow_ups.get(&id).into_iter();
        let names = all.flat_map(BTreeMap::keys);
        names.take(MAX_NAMED).cloned().collect()
    }

    pub(super) fn receive_follow_ups(
        &mut self,
        id: PartitionId,
        source: PartitionId,
        confirmed_below: MoveNumber,
        messages: Vec<NewMessage>,
    ) -> Result<QueueReply, QueueRefusal> {
        let first = self.count_bodies(messages.len());
        let of = Numberer::Outbox(source);
        let mut storing = self.storing_from(id, of, confirmed_below)?;
        // Each replaces a message of this queue. If they waited for room, it would stop delivering, and so never have any.
        if source.queue == id.queue {
            storing.lift_limits();
        }
        let mut blocked: Option<QueueRefusal> = None;
        let published = (first..).zip(messages).map(|(ordinal, message)| {
            if let Some(refusal) = &blocked {
                return Published::Refused(refusal.clone());
            }
            match self.store_once(&mut storing, ordinal, Some(of), message) {
                Ok(published) => published,
                // The source confirms a follow-up only once it is stored.
                Err(QueueRefusal::DedupForgotten { .. }) => Published::Duplicate,
                Err(refusal) => Published::Refused(blocked.insert(refusal).clone()),
            }
        });
        let published = published.collect();
        self.settle_in(&mut storing);
        Ok(QueueReply::Published(published))
    }

    /// Appends the optional section of a shard's snapshot that holds the outboxes.
    pub fn encode_follow_ups(&self, out: &mut dyn Sink) {
        let all: Vec<_> = self.follow_ups.iter().collect();
        sections::encode(SECTION, &all, out);
    }

    /// Reads what [`Self::encode_follow_ups`] wrote.
    ///
    /// # Errors
    /// If it is malformed, or about other partitions than these.
    pub fn decode_follow_ups(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let all: BTreeMap<(PartitionId, MoveNumber), PendingFollowUp> =
            sections::decode(SECTION, input)?;
        for ((id, number), pending) in all {
            let last = self.partitions.get(&id).map(|it| it.last_move);
            if last.is_none_or(|last| number > last) || !self.is_free_move(id, number) {
                return Err(DecodeError::Inconsistent {
                    what: "a follow-up whose number was not given to it",
                });
            }
            self.add_follow_up(id, number, pending);
        }
        Ok(())
    }

    /// True if no moving message and no follow-up has this number.
    pub(super) fn is_free_move(&self, id: PartitionId, number: MoveNumber) -> bool {
        let at = (id, number);
        !self.index.moving.contains_key(&at) && !self.follow_ups.contains_key(&at)
    }
}
