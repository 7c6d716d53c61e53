//! Storing messages.
//!
//! Invariants: a message is stored once, however often its publisher tries, as long as it is
//! remembered; one that is refused is not remembered, so that a later try may do. Retries stay in the
//! partition, which is where it is remembered.

use std::{ops::Bound, sync::Arc};

use super::{
    Definition, MAX_ROWS, Overflow, Published, QueueCommand, QueueRefusal, QueueReply, Queues,
    bodies::Arrival,
    command::{MoveCause, MovedMessage, NewMessage, Numbering},
    effect::Origin,
    id::{
        KeyHash, MessageId, MoveNumber, OrderingKey, PartitionId, ProducerEpoch, ProducerId,
        ProducerSequence, QueueId, Sequence,
    },
    index::Due,
    message::End,
    row::{Row, Standing},
    window::{
        Known, MAX_IDS, MAX_PRODUCERS, MAX_WINDOW, Numberer, PRODUCER_LIFE, PRODUCER_SILENCE,
        RememberedId, Window,
    },
};
use crate::types::{body::BodyRef, id::Millis};

/// What a command stores messages with.
pub(super) struct Storing {
    id: PartitionId,
    definition: Arc<Definition>,
    /// Plain messages that have their sequences, and no place yet.
    arrival: Option<Arrival>,
}

impl Storing {
    /// The queue's limits refuse none of these messages. A queue that drops its oldest ones goes on doing so.
    pub(super) fn lift_limits(&mut self) {
        if self.definition.overflow == Overflow::Reject {
            let definition = Arc::make_mut(&mut self.definition);
            definition.max_length = super::definition::MAX_LENGTH;
            definition.max_bytes = super::definition::MAX_BYTES;
        }
    }
}

impl Queues {
    pub(super) fn publish(
        &mut self,
        id: PartitionId,
        producer: Option<Numbering>,
        messages: Vec<NewMessage>,
    ) -> Result<QueueReply, QueueRefusal> {
        let first = self.count_bodies(messages.len());
        let definition = self.open_definition(id)?;
        let window = producer.map(|numbering| Numberer::Producer(numbering.producer));
        if let Some(Numbering {
            producer,
            answered_below,
        }) = producer
        {
            let of = Numberer::Producer(producer);
            let Some(window) = self.windows.get_mut(&(id, of)) else {
                return Err(QueueRefusal::NoProducer { producer });
            };
            window.raise(answered_below.0);
            self.order.begin(window);
            self.keep_window(id, of);
        }
        let mut storing = self.storing(id, definition);
        let bodies = (first..).zip(messages);
        let published = bodies.map(|(ordinal, message)| {
            self.store_once(&mut storing, ordinal, window, message)
                .inspect_err(|refusal| self.order.refused(refusal))
                .unwrap_or_else(Published::Refused)
        });
        let published = published.collect();
        self.settle_in(&mut storing);
        Ok(QueueReply::Published(published))
    }

    /// The ordinal of the first of so many bodies that the entry has next.
    pub(crate) fn count_bodies(&mut self, count: usize) -> u32 {
        let first = self.bodies;
        // An entry has at most a few million.
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.bodies = first.saturating_add(count);
        first
    }

    fn storing(&mut self, id: PartitionId, definition: Arc<Definition>) -> Storing {
        self.touched.insert(id);
        Storing {
            id,
            definition,
            arrival: None,
        }
    }

    pub(super) fn store_once(
        &mut self,
        storing: &mut Storing,
        ordinal: u32,
        window: Option<Numberer>,
        message: NewMessage,
    ) -> Result<Published, QueueRefusal> {
        let id = storing.id;
        let numbered = match (message.number, window) {
            (None, _) => None,
            (Some(_), None) => return Err(QueueRefusal::NoNumbering),
            (Some(number), Some(of)) => match self.look_up(id, of, number.0) {
                Known::New => Some((of, number)),
                Known::Stored => return Ok(Published::Duplicate),
                Known::Forgotten => return Err(QueueRefusal::DedupForgotten { number }),
                Known::NoRoom => return Err(QueueRefusal::WindowFull { limit: MAX_WINDOW }),
            },
        };
        if let Some(message_id) = &message.id {
            self.forget_id_if_expired(id, message_id);
        }
        let known = |message_id: &MessageId| self.ids.get(&(id, message_id.clone())).copied();
        if let Some(RememberedId { sequence, .. }) = message.id.as_ref().and_then(known) {
            // A stored number lets the producer's next request in, ahead of the message that is blocked.
            if !self.order.is_blocked() {
                self.remember_number(id, numbered);
            }
            return Ok(sequence.map_or(Published::Duplicate, Published::DuplicateOf));
        }
        let length = message.body.length;
        let limit = storing.definition.max_message_bytes;
        if length > storing.definition.max_body_bytes(message.key.as_ref()) {
            return Err(QueueRefusal::TooLarge { length, limit });
        }
        if message.id.is_some() && self.exceeds_shared(self.ids.len() + 1, MAX_IDS) {
            let limit = MAX_IDS as u64;
            return Err(QueueRefusal::TooManyIds { limit });
        }
        let message_id = message.id.clone();
        let sequence = self.store_new(storing, ordinal, message)?;
        self.remember_number(id, numbered);
        if let Some(message_id) = message_id {
            let until = self.entry.at.plus(storing.definition.id_window);
            let due = Due::Id(id, message_id.clone());
            self.index.set_due(until, due, true);
            let sequence = self.is_advanced.then_some(sequence);
            self.ids
                .insert((id, message_id), RememberedId { until, sequence });
        }
        Ok(Published::Stored(sequence))
    }

    /// True if a command publishes only messages that are stored already, so that answering it needs no memory.
    #[must_use]
    pub fn is_repeat(&self, command: &QueueCommand) -> bool {
        let QueueCommand::Publish {
            partition,
            producer,
            messages,
        } = command.unwrapped()
        else {
            return false;
        };
        let of = producer.map(|numbering| Numberer::Producer(numbering.producer));
        messages.iter().all(|message| {
            let numbered = of.zip(message.number);
            let known = numbered.map(|(of, number)| self.look_up(*partition, of, number.0));
            let has_id = |id: &MessageId| self.ids.contains_key(&(*partition, id.clone()));
            known == Some(Known::Stored) || message.id.as_ref().is_some_and(has_id)
        })
    }

    fn look_up(&self, id: PartitionId, of: Numberer, number: u64) -> Known {
        let window = self.windows.get(&(id, of));
        window.map_or(Known::New, |window| window.look_up(number))
    }

    fn remember_number(&mut self, id: PartitionId, numbered: Option<(Numberer, ProducerSequence)>) {
        if let Some((of, number)) = numbered
            && let Some(window) = self.windows.get_mut(&(id, of))
        {
            window.store(number.0);
        }
    }

    fn store_new(
        &mut self,
        storing: &mut Storing,
        ordinal: u32,
        message: NewMessage,
    ) -> Result<Sequence, QueueRefusal> {
        let at = self.entry.at;
        let is_plain = message.key.as_ref().is_none_or(OrderingKey::is_hashed)
            && message.priority.get() == 0
            && message.delay.0 == 0
            && message.ttl.is_none();
        let length = message.body.length;
        self.make_room(storing, length, !is_plain)?;
        if is_plain {
            let key = message.key.as_ref().map(OrderingKey::hash);
            return Ok(self.store_plain(storing, ordinal, length, key));
        }
        let standing = self.first_standing(message.delay, message.key.is_some());
        let row = Row {
            body: self.body(ordinal, length),
            key: message.key,
            priority: message.priority,
            since: at,
            attempts: 0,
            expires: message.ttl.map(|ttl| at.plus(ttl)),
            origin: None,
            standing,
        };
        Ok(self.store_row(storing, row))
    }

    pub(super) fn body(&self, ordinal: u32, length: u32) -> BodyRef {
        BodyRef {
            index: self.entry.index,
            ordinal,
            length,
        }
    }

    /// Refuses a message for which there is no room, or drops the oldest ones.
    fn make_room(
        &mut self,
        storing: &mut Storing,
        length: u32,
        needs_row: bool,
    ) -> Result<(), QueueRefusal> {
        self.order.admit(length, storing.definition.max_bytes)?;
        if needs_row && self.exceeds_shared(self.rows.len() + 1, MAX_ROWS) {
            let limit = MAX_ROWS as u64;
            return Err(QueueRefusal::TooManyRows { limit });
        }
        let Definition {
            max_length,
            max_bytes,
            overflow,
            ..
        } = *storing.definition;
        let length = u64::from(length);
        if length > max_bytes {
            return Err(QueueRefusal::TooManyBytes { limit: max_bytes });
        }
        loop {
            let counts = self.partition(storing.id).counts;
            let refusal = if counts.length() >= max_length {
                QueueRefusal::TooManyMessages { limit: max_length }
            } else if counts.bytes.saturating_add(length) > max_bytes {
                QueueRefusal::TooManyBytes { limit: max_bytes }
            } else {
                return Ok(());
            };
            // What came just now is dropped too, if it is the oldest.
            self.settle_in(storing);
            match (overflow, self.oldest_to_drop(storing.id)) {
                (Overflow::DropOldest, Some(oldest)) => {
                    self.drop_message((storing.id, oldest), End::Dropped);
                }
                (Overflow::Reject, _) | (Overflow::DropOldest, None) => return Err(refusal),
            }
        }
    }

    /// The oldest message that is ready or delayed.
    pub(super) fn oldest_waiting(&self, id: PartitionId) -> Option<Sequence> {
        let row = self.index.first_waiting(id);
        let plain = self.partitions.get(&id)?.ready.first().map(Sequence);
        [row, plain].into_iter().flatten().min()
    }

    fn store_plain(
        &mut self,
        storing: &mut Storing,
        ordinal: u32,
        length: u32,
        key: Option<KeyHash>,
    ) -> Sequence {
        let sequence = self.next_sequence(storing.id);
        if let Some(arrival) = &mut storing.arrival
            && arrival.follows(sequence, ordinal)
        {
            arrival.lengths.push(length);
        } else {
            self.settle_in(storing);
            storing.arrival = Some(Arrival {
                first: sequence,
                index: self.entry.index,
                ordinal,
                since: self.entry.at,
                lengths: vec![length],
            });
        }
        self.add_plain((storing.id, sequence), key, length);
        self.partition(storing.id).totals.published += 1;
        sequence
    }

    fn store_row(&mut self, storing: &Storing, row: Row) -> Sequence {
        let id = storing.id;
        let sequence = self.next_sequence(id);
        let partition = self.partition(id);
        partition.counts.bytes += u64::from(row.body.length);
        partition.totals.published += 1;
        self.place((id, sequence), row);
        sequence
    }

    /// The plain messages that have come get their places.
    pub(super) fn settle_in(&mut self, storing: &mut Storing) {
        if let Some(arrival) = storing.arrival.take() {
            self.partition(storing.id).bodies.append(&arrival);
        }
    }

    /// Begins to store what another partition has numbered.
    pub(super) fn storing_from(
        &mut self,
        id: PartitionId,
        of: Numberer,
        confirmed_below: MoveNumber,
    ) -> Result<Storing, QueueRefusal> {
        let definition = self.open_definition(id)?;
        if !self.windows.contains_key(&(id, of)) {
            self.new_window(id, of, None)?;
        }
        if let Some(window) = self.windows.get_mut(&(id, of)) {
            window.raise(confirmed_below.0);
        }
        self.keep_window(id, of);
        Ok(self.storing(id, definition))
    }

    pub(super) fn receive_moved(
        &mut self,
        id: PartitionId,
        source: PartitionId,
        confirmed_below: MoveNumber,
        messages: Vec<MovedMessage>,
    ) -> Result<QueueReply, QueueRefusal> {
        let first = self.count_bodies(messages.len());
        let mut storing = self.storing_from(id, Numberer::Source(source), confirmed_below)?;
        let bodies = (first..).zip(messages);
        let published = bodies.map(|(ordinal, message)| {
            self.store_moved(&mut storing, ordinal, source, message)
                .inspect_err(|refusal| self.order.refused(refusal))
                .unwrap_or_else(Published::Refused)
        });
        let published = published.collect();
        self.settle_in(&mut storing);
        Ok(QueueReply::Published(published))
    }

    fn store_moved(
        &mut self,
        storing: &mut Storing,
        ordinal: u32,
        source: PartitionId,
        message: MovedMessage,
    ) -> Result<Published, QueueRefusal> {
        let id = storing.id;
        let of = Numberer::Source(source);
        let number = ProducerSequence(message.number.0);
        match self.look_up(id, of, number.0) {
            Known::New => {}
            // The source drops a message only once it is stored.
            Known::Stored | Known::Forgotten => return Ok(Published::Duplicate),
            Known::NoRoom => return Err(QueueRefusal::WindowFull { limit: MAX_WINDOW }),
        }
        let length = message.body.length;
        let origin = match message.cause {
            MoveCause::Dead { .. } => Some(Origin {
                source,
                sequence: message.sequence,
                cause: message.cause,
            }),
            MoveCause::Redrive | MoveCause::Task { .. } => None,
        };
        let standing = match message.cause {
            MoveCause::Task { delay } => self.first_standing(delay, message.key.is_some()),
            MoveCause::Dead { .. } | MoveCause::Redrive => Standing::Ready,
        };
        // Stored entries have given a row to each message without a key, so these still get one.
        let plain_key = message.key.as_ref().filter(|key| {
            key.is_hashed()
                && message.priority.get() == 0
                && origin.is_none()
                && standing == Standing::Ready
        });
        let plain_key = plain_key.map(OrderingKey::hash);
        self.make_room(storing, length, plain_key.is_none())?;
        self.remember_number(id, Some((of, number)));
        if plain_key.is_some() {
            let sequence = self.store_plain(storing, ordinal, length, plain_key);
            return Ok(Published::Stored(sequence));
        }
        let row = Row {
            body: self.body(ordinal, length),
            key: message.key,
            priority: message.priority,
            since: self.entry.at,
            attempts: 0,
            expires: None,
            origin,
            standing,
        };
        Ok(Published::Stored(self.store_row(storing, row)))
    }

    pub(super) fn open_producer(
        &mut self,
        id: PartitionId,
        producer: ProducerId,
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        if let Some(epoch) = self.index.producers.get(&(id, producer)) {
            let producer = *epoch;
            self.keep_window(id, Numberer::Producer(producer));
            return Ok(QueueReply::Producer { producer });
        }
        let epoch = self.partition(id).last_producer.next();
        self.new_window(id, Numberer::Producer(epoch), Some(producer))?;
        self.partition(id).last_producer = epoch;
        self.keep_window(id, Numberer::Producer(epoch));
        self.index.producers.insert((id, producer), epoch);
        Ok(QueueReply::Producer { producer: epoch })
    }

    pub(super) fn close_producer(&mut self, queue: QueueId, producer: ProducerId) -> QueueReply {
        let partitions: Vec<_> = self.partitions_of(queue).collect();
        for id in partitions {
            if let Some(epoch) = self.index.producers.get(&(id, producer)).copied() {
                self.forget_window(id, Numberer::Producer(epoch));
            }
        }
        QueueReply::Done
    }

    pub(super) fn new_window(
        &mut self,
        id: PartitionId,
        of: Numberer,
        producer: Option<ProducerId>,
    ) -> Result<(), QueueRefusal> {
        let limit = MAX_PRODUCERS;
        if self.partition(id).counts.producers >= limit {
            self.forget_silent_producers(id);
        }
        let producers = &mut self.partition(id).counts.producers;
        if *producers >= limit {
            return Err(QueueRefusal::TooManyProducers { limit });
        }
        *producers += 1;
        self.windows.insert((id, of), Window::new(producer));
        Ok(())
    }

    /// Producers that die, or are never closed, would keep others out for [`PRODUCER_LIFE`]. Sources stay: a message
    /// may come from them again after any time.
    fn forget_silent_producers(&mut self, id: PartitionId) {
        const LEFT: Millis = Millis(PRODUCER_LIFE.0 - PRODUCER_SILENCE.0);
        let latest = self.entry.at.plus(LEFT);
        let first = (id, Numberer::Producer(ProducerEpoch(0)));
        let windows = self.windows.range_from(Bound::Included(&first));
        let windows = windows.take_while(|((of, _), _)| *of == id);
        let silent = windows.filter(|(_, window)| window.id.is_some() && window.until <= latest);
        let silent: Vec<_> = silent.map(|((_, of), _)| *of).collect();
        for of in silent {
            self.forget_window(id, of);
        }
    }

    /// A producer was heard of, and is remembered for longer.
    pub(super) fn keep_window(&mut self, id: PartitionId, of: Numberer) {
        let until = self.entry.at.plus(of.life());
        let Some(window) = self.windows.get_mut(&(id, of)) else {
            return;
        };
        let before = std::mem::replace(&mut window.until, until);
        self.index.set_due(before, Due::Window(id, of), false);
        self.index.set_due(until, Due::Window(id, of), true);
    }

    pub(super) fn forget_window(&mut self, id: PartitionId, of: Numberer) {
        let Some(window) = self.windows.remove(&(id, of)) else {
            return;
        };
        self.index.set_due(window.until, Due::Window(id, of), false);
        if let Some(producer) = window.id {
            self.index.producers.remove(&(id, producer));
        }
        let producers = &mut self.partition(id).counts.producers;
        *producers = producers.saturating_sub(1);
    }

    pub(super) fn forget_id(&mut self, id: PartitionId, message: MessageId) {
        let at = (id, message);
        if let Some(remembered) = self.ids.remove(&at) {
            self.index
                .set_due(remembered.until, Due::Id(at.0, at.1), false);
        }
    }
}
