//! What is derived from rows, leases, consumers and windows, so that nothing is searched.
//!
//! Invariant: all of it follows from what is encoded, and is rebuilt from it.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    ballast::{Ballast, KEY_ENTRY_BYTES, possible_growth},
    command::MAX_EXPIRED,
    id::{
        ConsumerEpoch, ConsumerId, DeliveryNumber, MessageId, MoveNumber, PartitionId,
        ProducerEpoch, ProducerId, QueueId, QueueName, Rank, Sequence,
    },
    key_order::KeyOrder,
    message_set::MessageSet,
    row::{MessageAt, Row, Standing, State},
    timer::Timers,
    usage::{ID_BYTES, row_bytes},
    window::Numberer,
};
use crate::types::id::ShardTime;

/// Something that is done when its time has come.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Due {
    /// What is left of a removed queue is dropped.
    Sweep(QueueId),
    /// A lease runs out.
    Lease(MessageAt),
    /// A delay is over.
    Delay(MessageAt),
    /// A message is too old.
    Ttl(MessageAt),
    /// A message's id is forgotten.
    Id(PartitionId, MessageId),
    /// A producer is forgotten.
    Window(PartitionId, Numberer),
    /// A consumer is forgotten, if it has no lease.
    Consumer(PartitionId, ConsumerEpoch),
    /// The oldest message that waits has been kept for as long as its queue allows.
    Retention(PartitionId),
}

/// A delivery, by who has it.
pub(crate) type DeliveryAt = (PartitionId, ConsumerEpoch, DeliveryNumber);

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Index {
    /// What is due, except for `timers`.
    due: BTreeSet<(ShardTime, Due)>,
    /// The TTLs and delays of messages.
    pub(crate) timers: Timers,
    /// When each [`Due::Retention`] among them is due.
    pub(crate) retention: BTreeMap<PartitionId, ShardTime>,
    pub(crate) deliveries: BTreeMap<DeliveryAt, Sequence>,
    /// The leases of each receive attempt, by its id.
    pub(crate) attempts: BTreeSet<(QueueId, u64, MessageAt)>,
    pub(crate) consumers: BTreeMap<(PartitionId, ConsumerId), ConsumerEpoch>,
    pub(crate) producers: BTreeMap<(PartitionId, ProducerId), ProducerEpoch>,
    /// Rows that are ready or delayed.
    waiting: MessageSet,
    /// About how much memory each queue's rows, keys and remembered ids take. Never 0.
    pub(crate) bytes: BTreeMap<QueueId, u64>,
    /// Rows that are dead, and ready ones that were given up elsewhere.
    pub(crate) redrivable: BTreeSet<MessageAt>,
    /// Rows that are dead or moving, and those that were given up elsewhere and are not leased.
    pub(crate) dead_letters: MessageSet,
    /// How many waiting rows each partition has of each queue that gave them up. Never 0.
    pub(crate) received: BTreeMap<(PartitionId, QueueId), u64>,
    /// Memory that error texts take.
    pub(crate) error_bytes: usize,
    pub(crate) moving: BTreeMap<(PartitionId, MoveNumber), Sequence>,
    /// The numbers of each partition's follow-ups, by their queue. Never empty.
    pub(crate) follow_ups: BTreeMap<PartitionId, BTreeMap<QueueName, BTreeSet<MoveNumber>>>,
    /// The delayed messages that can be cancelled, by their id.
    pub(crate) delayed_ids: BTreeSet<(QueueId, MessageId, MessageAt)>,
    /// Rows without a key that are ready.
    unkeyed: BTreeSet<(PartitionId, Rank, Sequence)>,
    /// How many of these each partition has. Never 0.
    unkeyed_counts: BTreeMap<PartitionId, u64>,
    pub(crate) keys: KeyOrder,
    /// The partitions that have a tail.
    pub(crate) tails: BTreeSet<PartitionId>,
    /// Rows in a tail that are ready, and have a priority.
    pub(crate) urgent_in_tail: MessageSet,
    /// The [`possible_growth`] of all rows.
    possible_growth: u64,
    pub(super) ballast: Ballast,
}

/// Puts something in or takes it out. False if it was so already.
fn change<T: Ord>(set: &mut BTreeSet<T>, value: T, is_in: bool) -> bool {
    if is_in {
        set.insert(value)
    } else {
        set.remove(&value)
    }
}

fn change_map<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: V, is_in: bool) -> bool {
    if is_in {
        map.insert(key, value).is_none()
    } else {
        map.remove(&key).is_some()
    }
}

/// Adds to a sum or subtracts from it, and keeps none that is 0.
pub(super) fn count<K: Ord + Copy>(sums: &mut BTreeMap<K, u64>, key: K, amount: u64, is_in: bool) {
    let sum = sums.entry(key).or_default();
    *sum = if is_in {
        sum.saturating_add(amount)
    } else {
        sum.saturating_sub(amount)
    };
    if *sum == 0 {
        sums.remove(&key);
    }
}

/// The rank that a row has in its key's order, and whether it keeps the key busy. None if it has no place there.
fn place_in_key(row: &Row, state: State) -> Option<(Option<Rank>, bool)> {
    let rank = Some(row.priority.rank());
    match row.standing {
        Standing::Ready => Some((rank, state == State::Leased)),
        Standing::Holding(_) => Some((None, false)),
        Standing::Retrying(_) | Standing::Blocking(_) => Some((rank, true)),
        Standing::Delayed(_) | Standing::Dead(_) | Standing::Moving { .. } => None,
    }
}

impl Index {
    /// Something is to be done at a time, or is not any more.
    pub(crate) fn set_due(&mut self, at: ShardTime, due: Due, is_in: bool) {
        // A schedule may repeat a message after an outage of any length.
        if matches!(due, Due::Window(_, Numberer::Schedule(_))) || self.timers.set(at, &due, is_in)
        {
            return;
        }
        let id = if let Due::Id(partition, id) = &due {
            Some((partition.queue, ID_BYTES + id.as_str().len() as u64))
        } else {
            None
        };
        if change(&mut self.due, (at, due), is_in)
            && let Some((queue, bytes)) = id
        {
            count(&mut self.bytes, queue, bytes, is_in);
        }
    }

    /// A queue takes so much more memory, or less.
    pub(crate) fn count_bytes(&mut self, queue: QueueId, bytes: u64, is_in: bool) {
        count(&mut self.bytes, queue, bytes, is_in);
    }

    /// What is due first, of any kind.
    pub(crate) fn first_due(&self) -> Option<(ShardTime, Due)> {
        let due = self.due.first().cloned();
        due.into_iter().chain(self.timers.first()).min()
    }

    /// The oldest row of a partition that is ready or delayed.
    pub(crate) fn first_waiting(&self, id: PartitionId) -> Option<Sequence> {
        self.waiting.first(id)
    }

    /// Sets as much memory aside as the entries of the present rows may still take.
    pub(crate) fn resize_ballast(&mut self) {
        let taken = self.keys.open_row_count() as u64 * KEY_ENTRY_BYTES;
        self.ballast
            .resize(self.possible_growth.saturating_sub(taken));
    }

    /// A row is there, or is not any more. False if that contradicts what is known.
    pub(crate) fn note(&mut self, at: MessageAt, row: &Row, state: State, is_in: bool) -> bool {
        if let (Some(key), Some((rank, is_busy))) = (&row.key, place_in_key(row, state)) {
            self.keys.set_row(at, key.hash(), rank, is_busy, is_in);
        }
        self.note_without_key(at, row, state, is_in)
    }

    /// The same for a row in a tail, which has no place in its key's order yet.
    pub(crate) fn note_in_tail(&mut self, at: MessageAt, row: &Row, is_in: bool) {
        if row.standing == Standing::Ready && row.priority.rank() != Rank::LAST {
            self.urgent_in_tail.set(at, is_in);
        }
        let state = row.state(false);
        if place_in_key(row, state).is_some() {
            self.count_growth(KEY_ENTRY_BYTES, is_in);
        }
        self.note_without_key(at, row, state, is_in);
    }

    const fn count_growth(&mut self, bytes: u64, is_in: bool) {
        self.possible_growth = match is_in {
            true => self.possible_growth.saturating_add(bytes),
            false => self.possible_growth.saturating_sub(bytes),
        };
    }

    fn note_without_key(&mut self, at: MessageAt, row: &Row, state: State, is_in: bool) -> bool {
        let (id, sequence) = at;
        let mut is_sound = true;
        count(&mut self.bytes, id.queue, row_bytes(row), is_in);
        self.count_growth(possible_growth(row, state), is_in);
        if matches!(state, State::Ready | State::Delayed) {
            is_sound &= self.waiting.set(at, is_in);
            if let Some(origin) = row.origin {
                count(&mut self.received, (id, origin.source.queue), 1, is_in);
            }
            if let Some(expires) = row.expires {
                self.set_due(expires, Due::Ttl(at), is_in);
            }
        }
        if state == State::Dead || (state == State::Ready && row.origin.is_some()) {
            is_sound &= change(&mut self.redrivable, at, is_in);
        }
        if matches!(state, State::Dead | State::Moving)
            || (state != State::Leased && row.origin.is_some())
        {
            is_sound &= self.dead_letters.set(at, is_in);
        }
        match row.standing {
            Standing::Ready if row.key.is_none() && state == State::Ready => {
                let place = (id, row.priority.rank(), sequence);
                is_sound &= change(&mut self.unkeyed, place, is_in);
                count(&mut self.unkeyed_counts, id, 1, is_in);
            }
            Standing::Ready | Standing::Dead(_) | Standing::Blocking(_) => {}
            Standing::Delayed(due) | Standing::Holding(due) | Standing::Retrying(due) => {
                self.set_due(due, Due::Delay(at), is_in);
            }
            Standing::Moving { number, .. } => {
                is_sound &= change_map(&mut self.moving, (id, number), sequence, is_in);
            }
        }
        is_sound
    }

    /// True if a lease or a delay in a partition is over, and among the next to be ended.
    pub(crate) fn has_overdue(&self, id: PartitionId, now: ShardTime) -> bool {
        let due = self.due.iter().take_while(|(at, _)| *at <= now);
        let timers = self.timers.iter().take_while(|(at, _)| *at <= now);
        let is_its = |due: &Due| matches!(due, Due::Lease(at) | Due::Delay(at) if at.0 == id);
        due.take(MAX_EXPIRED).any(|(_, due)| is_its(due))
            || timers.take(MAX_EXPIRED).any(|(_, due)| is_its(&due))
    }

    /// How many rows without a key are ready.
    pub(crate) fn unkeyed_count(&self, id: PartitionId) -> u64 {
        self.unkeyed_counts.get(&id).copied().unwrap_or_default()
    }

    /// The first of the rows without a key that are ready, by priority.
    pub(crate) fn first_unkeyed(&self, id: PartitionId) -> Option<(Rank, Sequence)> {
        let from = (id, Rank::default(), Sequence(0));
        let (of, rank, sequence) = self.unkeyed.range(from..).next()?;
        (*of == id).then_some((*rank, *sequence))
    }
}
