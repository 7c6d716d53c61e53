//! Leasing ready messages to those who have room.
//!
//! Invariants: an offer is counted once; nobody gets more than was offered for it in this command, or
//! than the queue lets one consumer have; what is not used is said to be unused.

use std::collections::BTreeMap;

use super::{
    Definition, Delivery, Offered, Oldest, QueueEffect, QueueRefusal, QueueReply, Queues,
    command::{Head, MAX_MESSAGES, Offer, SqsConsumers, SqsMode},
    id::{ConsumerEpoch, OrderingKey, PartitionId, Rank, Sequence},
    partition::{Partition, Round},
    row::MessageAt,
};
use crate::types::id::{ShardTime, Timestamp};

/// The message that is next.
struct Pick {
    sequence: Sequence,
    rank: Rank,
    /// As whose first; none for a message without a key.
    key: Option<OrderingKey>,
    /// True if it is the turn of the plain messages with keys.
    is_plain_round: bool,
}

impl Queues {
    pub(super) fn offer(
        &mut self,
        id: PartitionId,
        head: Head,
        offers: &[Offer],
        sqs: Option<&SqsConsumers>,
    ) -> Result<QueueReply, QueueRefusal> {
        let definition = self.definition(id)?;
        self.touched.insert(id);
        let mut room = BTreeMap::new();
        let counted: Vec<_> = offers
            .iter()
            .map(|offer| self.count_offer(id, &definition, offer, &mut room))
            .collect();
        let given = self.assign(id, &definition, head, room, sqs);
        let answers = offers.iter().zip(counted).map(|(offer, counted)| {
            let given = given.get(&offer.consumer).map_or(0, Vec::len);
            // At most MAX_MESSAGES.
            let given = u32::try_from(given).unwrap_or(u32::MAX);
            match counted {
                Offered::Counted { .. } => Offered::Counted {
                    unused: offer.credit.saturating_sub(given),
                },
                other @ (Offered::Stale | Offered::NoConsumer) => other,
            }
        });
        let answers = answers.collect();
        for (consumer, deliveries) in given {
            self.effects.push(QueueEffect::Deliver {
                partition: id,
                consumer,
                deliveries,
            });
        }
        Ok(QueueReply::Offered(answers))
    }

    /// Says whether an offer counts, and adds the room that its consumer has.
    fn count_offer(
        &mut self,
        id: PartitionId,
        definition: &Definition,
        offer: &Offer,
        room: &mut BTreeMap<ConsumerEpoch, u32>,
    ) -> Offered {
        let Offer {
            consumer,
            number,
            credit,
        } = *offer;
        let active = self.first_consumer(id);
        let Some(known) = self.consumers.get_mut(&(id, consumer)) else {
            return Offered::NoConsumer;
        };
        // Once in a command, so that its answer is about one offer.
        if number <= known.last_offer || room.contains_key(&consumer) {
            return Offered::Stale;
        }
        known.last_offer = number;
        let most = definition.max_in_flight.saturating_sub(known.in_flight);
        let is_served = !definition.single_active || active == Some(consumer);
        room.insert(consumer, if is_served { credit.min(most) } else { 0 });
        self.hear_of(id, consumer);
        Offered::Counted { unused: credit }
    }

    /// Leases messages to those who have room, in turn, beginning after the one who was served last.
    fn assign(
        &mut self,
        id: PartitionId,
        definition: &Definition,
        head: Head,
        room: BTreeMap<ConsumerEpoch, u32>,
        sqs: Option<&SqsConsumers>,
    ) -> BTreeMap<ConsumerEpoch, Vec<Delivery>> {
        let mut given: BTreeMap<ConsumerEpoch, Vec<Delivery>> = BTreeMap::new();
        if definition.paused || self.is_outbox_full(id) {
            return given;
        }
        let deadline = self.entry.at.plus(definition.first_lease());
        let served = self.partitions.get(&id).map(|core| core.served);
        let served = served.unwrap_or_default();
        let has_room = room.into_iter().filter(|(_, room)| *room > 0);
        let (mut turns, after): (Vec<_>, Vec<_>) =
            has_room.partition(|(consumer, _)| *consumer > served);
        turns.extend(after);
        let mut next_in_batch = None;
        for _ in 0..MAX_MESSAGES {
            let Some((consumer, left)) = turns.first_mut().filter(|_| self.admits_lease(id)) else {
                break;
            };
            let Some(pick) = next_in_batch.take().or_else(|| self.pick(id)) else {
                break;
            };
            let at = (id, pick.sequence);
            if self.drop_if_expired(at) || self.give_up_if_exhausted(definition, at) {
                continue;
            }
            let consumer = *consumer;
            *left -= 1;
            let is_full = *left == 0 || head == Head::Suspect;
            if !self.fits(id, &pick, head) {
                break;
            }
            self.take_turn(id, &pick);
            let receive = sqs.and_then(|sqs| Some((*sqs.modes.get(&consumer)?, sqs.wall)));
            self.note_receive(definition, at, receive.map(|(_, wall)| wall));
            let Some(delivery) = self.lease(at, consumer, deadline) else {
                break;
            };
            if head == Head::Suspect {
                self.failures.oldest.insert(at, Oldest::Alone);
            }
            given.entry(consumer).or_default().push(delivery);
            if is_full {
                turns.remove(0);
                continue;
            }
            if matches!(receive, Some((SqsMode::Fifo, _))) {
                next_in_batch = self.pick_after(id, pick);
            }
            if next_in_batch.is_none() {
                turns.rotate_left(1);
            }
        }
        given
    }

    /// A message is about to be leased; `wall` is the time, if that is for a client of Amazon SQS.
    fn note_receive(&mut self, definition: &Definition, at: MessageAt, wall: Option<Timestamp>) {
        if let Some(wall) = wall.filter(|_| self.first_received(at).is_none()) {
            self.first_received.insert(at, wall);
        }
        if definition.retry.attempt_timeout.is_some() {
            self.set_lease_start(at, self.entry.at);
        }
    }

    /// The next message of the same key, unless it has to be delivered alone, or may not be leased.
    fn pick_after(&self, id: PartitionId, pick: Pick) -> Option<Pick> {
        let key = pick.key.as_ref()?.hash();
        let sequence = self.index.keys.next((id, pick.sequence), key)?;
        let at = (id, sequence);
        let is_admitted = self.lease_limits.admit_plain(id) || self.rows.contains_key(&at);
        (is_admitted && !self.is_isolated(at, self.entry.at)).then_some(Pick { sequence, ..pick })
    }

    /// True if a receive has nothing to wait for: no message can be delivered, is about to be ready, or is on its way to
    /// another queue, where the caller may look next.
    #[must_use]
    pub fn is_idle(&self, id: PartitionId, now: ShardTime) -> bool {
        let core = self.partitions.get(&id);
        self.head(id, now).is_none()
            && core.is_none_or(|core| core.counts.moving == 0)
            && !self.index.has_overdue(id, now)
    }

    /// True if credit for this kind of message may take the next one.
    fn fits(&self, id: PartitionId, pick: &Pick, head: Head) -> bool {
        let is_isolated = self.is_isolated((id, pick.sequence), self.entry.at);
        match head {
            Head::Plain => !is_isolated,
            Head::Urgent(least) => !is_isolated && pick.rank <= least.rank(),
            Head::Suspect => is_isolated,
        }
    }

    /// What the message is that could be delivered next; none if there is none, or the partition delivers nothing.
    #[must_use]
    pub fn head(&self, id: PartitionId, now: ShardTime) -> Option<Head> {
        let definition = self.definition(id).ok().filter(|it| !it.paused)?;
        let pick = self.pick(id).filter(|_| !self.is_outbox_full(id))?;
        let at = (id, pick.sequence);
        Some(if self.is_isolated(at, now) {
            Head::Suspect
        } else if pick.rank == Rank::LAST || definition.partitions == 1 {
            Head::Plain
        } else {
            Head::Urgent(self.rows.get(&at)?.priority)
        })
    }

    fn pick(&self, id: PartitionId) -> Option<Pick> {
        let partition = self.partitions.get(&id)?;
        let keys = &self.index.keys;
        let plain = keys.unkeyed(id).unwrap_or(&partition.ready).first();
        let plain = plain.filter(|_| self.lease_limits.admit_plain(id));
        let plain = plain.map(|sequence| (Rank::LAST, Sequence(sequence)));
        let row = self.index.first_unkeyed(id);
        let unkeyed = [plain, row].into_iter().flatten().min();
        let keyed = self.pick_keyed(id, partition);
        let is_keyed = match (unkeyed, keyed.as_ref().map(|pick| pick.rank)) {
            (None, None) => return None,
            (Some(_), None) => false,
            (None, Some(_)) => true,
            (Some((unkeyed, _)), Some(keyed)) if unkeyed != keyed => keyed < unkeyed,
            (Some((rank, _)), Some(_)) => {
                let round = partition.rounds.get(&rank);
                round.is_none_or(|round| round.keyed)
            }
        };
        if is_keyed {
            return keyed;
        }
        unkeyed.map(|(rank, sequence)| Pick {
            sequence,
            rank,
            key: None,
            is_plain_round: false,
        })
    }

    /// The next message among those with keys.
    fn pick_keyed(&self, id: PartitionId, partition: &Partition) -> Option<Pick> {
        let (keys, round) = (&self.index.keys, &partition.plain_round);
        let of_rows = keys.first_open_rank(id);
        let plain = round.left.first();
        let plain = plain.or_else(|| keys.open_plain(id)?.first());
        if let Some(sequence) = plain.map(Sequence)
            && self.lease_limits.admit_plain(id)
            && of_rows.is_none_or(|rank| rank == Rank::LAST && !round.yields)
        {
            return Some(Pick {
                sequence,
                rank: Rank::LAST,
                key: self.hashes.get((id, sequence)).map(OrderingKey::of_hash),
                is_plain_round: true,
            });
        }
        let rank = of_rows?;
        let last = partition.rounds.get(&rank).map(|round| round.last.hash());
        let sequence = keys.open_row_after(id, rank, last)?;
        Some(Pick {
            sequence,
            rank,
            key: self.rows.get(&(id, sequence))?.key.clone(),
            is_plain_round: false,
        })
    }

    /// Whose turn it is after this message.
    fn take_turn(&mut self, id: PartitionId, pick: &Pick) {
        let partition = self.partitions.get_or_default(&id);
        match (&pick.key, partition.rounds.get_mut(&pick.rank)) {
            (Some(_), Some(round)) if pick.is_plain_round => round.keyed = false,
            (Some(key), _) => {
                let (last, keyed) = (key.clone(), false);
                partition.rounds.insert(pick.rank, Round { last, keyed });
            }
            (None, Some(round)) => round.keyed = true,
            (None, None) => {}
        }
        let round = &mut partition.plain_round;
        if pick.key.is_some() && pick.rank == Rank::LAST {
            round.yields = pick.is_plain_round;
        }
        if pick.is_plain_round && round.left.len() == 0 {
            round.left = self.index.keys.open_plain(id).cloned().unwrap_or_default();
        }
    }
}
