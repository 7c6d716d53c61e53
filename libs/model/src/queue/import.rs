//! Loads a partition from a backup.
//!
//! Invariants: messages keep their sequences and all that is known of them, whatever limits the queue has by now. What
//! was leased is ready. The pages of a backup without a cut may contradict each other; the state never does.

use super::{
    MAX_IDS, MAX_ROWS, PendingFollowUp, QueueRefusal, Queues,
    bodies::Arrival,
    export::{Counters, Item, Saved},
    failure::ErrorText,
    id::{KeyHash, MessageId, MoveNumber, PartitionId, Sequence},
    index::Due,
    message::Lifted,
    row::{Row, Standing},
    succeed::GAP,
    window::{Numberer, RememberedId, Window},
};
use crate::types::{body::BodyRef, id::ShardTime, number::LAST_COUNT};

/// The greatest number that a backup may hold: leaves room to go on counting.
const MAX_NUMBER: u64 = LAST_COUNT / 2;

impl Queues {
    /// True if an export could have given these items next.
    pub(crate) fn can_import(&self, id: PartitionId, items: &[Item]) -> bool {
        let core = self.partitions.get(&id);
        let mut last = core.map_or(Sequence(0), |core| core.last_sequence);
        let mut follows = |sequence: Sequence| {
            std::mem::replace(&mut last, sequence) < sequence && sequence.0 <= MAX_NUMBER
        };
        items
            .iter()
            .enumerate()
            .all(|(at, item)| match &item.saved {
                Saved::Window { of, window } => match of {
                    Numberer::Producer(epoch) => window.id.is_some() && epoch.0 <= MAX_NUMBER,
                    Numberer::Source(_) | Numberer::Outbox(_) | Numberer::Schedule(_) => {
                        window.id.is_none()
                    }
                },
                Saved::Id { .. } | Saved::IdOf { .. } | Saved::FirstReceived { .. } => true,
                Saved::Plain { sequence, .. } | Saved::Keyed { sequence, .. } => follows(*sequence),
                Saved::Row { sequence, row, .. } => {
                    let order = row.order((id, *sequence));
                    follows(*sequence) && order.is_none_or(|order| order.number.0 <= MAX_NUMBER)
                }
                Saved::FollowUp { number, pending } => {
                    (1..=MAX_NUMBER).contains(&number.0)
                        && pending.body.length == pending.message.body.length
                }
                Saved::Counters(counters) => {
                    let numbers = [
                        counters.last_sequence.0,
                        counters.last_consumer.0,
                        counters.last_producer.0,
                        counters.last_move.0,
                        counters.totals.highest(),
                    ];
                    at + 1 == items.len() && numbers.iter().all(|number| *number <= MAX_NUMBER)
                }
            })
    }

    /// Loads items that passed [`Self::can_import`]. Their bodies begin at `ordinal` of the entry in hand, and `convert`
    /// turns their times into this shard's.
    ///
    /// # Errors
    /// If the partition does not live here, or the shard has no room. Nothing is changed then.
    pub(crate) fn import(
        &mut self,
        id: PartitionId,
        items: Vec<Item>,
        mut ordinal: u32,
        convert: impl Fn(ShardTime) -> ShardTime,
    ) -> Result<(), QueueRefusal> {
        self.definition(id)?;
        self.check_room(&items)?;
        self.touched.insert(id);
        let index = self.entry.index;
        let mut place = |body: BodyRef| {
            let next = ordinal.saturating_add(1);
            BodyRef {
                index,
                ordinal: std::mem::replace(&mut ordinal, next),
                length: body.length,
            }
        };
        let mut arrivals: Vec<Arrival> = Vec::new();
        for item in items {
            self.import_item(id, item.saved, &mut place, &convert, &mut arrivals);
        }
        for arrival in &arrivals {
            self.partition(id).bodies.append(arrival);
        }
        Ok(())
    }

    fn import_item(
        &mut self,
        id: PartitionId,
        saved: Saved,
        place: impl FnOnce(BodyRef) -> BodyRef,
        convert: impl Fn(ShardTime) -> ShardTime,
        arrivals: &mut Vec<Arrival>,
    ) {
        match saved {
            Saved::Window { of, window } => self.import_window(id, of, window),
            Saved::Id { id: message, until } => self.import_id(id, message, convert(until), None),
            Saved::IdOf {
                id: message,
                until,
                sequence,
            } => self.import_id(id, message, convert(until), Some(sequence)),
            Saved::Plain {
                sequence,
                since,
                body,
            } => self.import_plain((id, sequence), None, convert(since), place(body), arrivals),
            Saved::Keyed {
                sequence,
                since,
                body,
                key,
            } => {
                let (at, since) = ((id, sequence), convert(since));
                self.import_plain(at, Some(key), since, place(body), arrivals);
            }
            Saved::Row {
                sequence,
                mut row,
                error,
                id: message,
            } => {
                row.body = place(row.body);
                self.import_row((id, sequence), row, error, convert);
                if let Some(message) = message {
                    self.keep_delayed_id((id, sequence), message);
                }
            }
            Saved::FirstReceived { sequence, time } => {
                self.first_received.insert((id, sequence), time);
                // Leases are not restored.
                self.undo_first_receive((id, sequence));
            }
            Saved::FollowUp { number, pending } => {
                let (number, body) = (self.import_move(id, number), place(pending.body));
                self.add_follow_up(id, number, PendingFollowUp { body, ..pending });
            }
            Saved::Counters(counters) => self.import_counters(id, counters),
        }
    }

    /// The number of a move or a follow-up: its own, unless an earlier page has brought that.
    fn import_move(&mut self, id: PartitionId, number: MoveNumber) -> MoveNumber {
        if !self.is_free_move(id, number) {
            return self.next_move(id);
        }
        let core = self.partition(id);
        core.last_move = core.last_move.max(number);
        number
    }

    fn check_room(&self, items: &[Item]) -> Result<(), QueueRefusal> {
        let count = |is: fn(&Saved) -> bool| items.iter().filter(|item| is(&item.saved)).count();
        let rows = count(|saved| matches!(saved, Saved::Row { .. }));
        if self.exceeds_shared(self.rows.len() + rows, MAX_ROWS) {
            let limit = MAX_ROWS as u64;
            return Err(QueueRefusal::TooManyRows { limit });
        }
        let ids = count(|saved| matches!(saved, Saved::Id { .. } | Saved::IdOf { .. }));
        if self.exceeds_shared(self.ids.len() + ids, MAX_IDS) {
            let limit = MAX_IDS as u64;
            return Err(QueueRefusal::TooManyIds { limit });
        }
        Ok(())
    }

    /// It gets a full life again: a move that the backup caught halfway is repeated, however old the backup is.
    fn import_window(&mut self, id: PartitionId, of: Numberer, mut window: Window) {
        let is_open = |producer| self.index.producers.contains_key(&(id, producer));
        if self.windows.contains_key(&(id, of)) || window.id.is_some_and(is_open) {
            return;
        }
        if let (Numberer::Producer(epoch), Some(producer)) = (of, window.id) {
            self.index.producers.insert((id, producer), epoch);
            let core = self.partition(id);
            core.last_producer = core.last_producer.max(epoch);
        }
        self.partition(id).counts.producers += 1;
        window.until = self.entry.at.plus(of.life());
        self.index.set_due(window.until, Due::Window(id, of), true);
        self.windows.insert((id, of), window);
    }

    fn import_id(
        &mut self,
        id: PartitionId,
        message: MessageId,
        until: ShardTime,
        sequence: Option<Sequence>,
    ) {
        self.forget_id(id, message.clone());
        if until > self.entry.at {
            self.partition(id);
            let due = Due::Id(id, message.clone());
            self.index.set_due(until, due, true);
            self.ids
                .insert((id, message), RememberedId { until, sequence });
        }
    }

    fn import_plain(
        &mut self,
        (id, sequence): (PartitionId, Sequence),
        key: Option<KeyHash>,
        since: ShardTime,
        body: BodyRef,
        arrivals: &mut Vec<Arrival>,
    ) {
        self.add_plain((id, sequence), key, body.length);
        let since = since.min(self.entry.at);
        let core = self.partition(id);
        core.last_sequence = sequence;
        // Plain messages are stored in the order of their times, and each page has read the clocks anew.
        let before = arrivals.last().map(|arrival| arrival.since);
        let before = before.or_else(|| core.bodies.last().map(|(_, since)| since));
        let since = since.max(before.unwrap_or_default());
        match arrivals.last_mut() {
            Some(arrival) if arrival.since == since && arrival.follows(sequence, body.ordinal) => {
                arrival.lengths.push(body.length);
            }
            Some(_) | None => arrivals.push(Arrival {
                first: sequence,
                index: body.index,
                ordinal: body.ordinal,
                since,
                lengths: vec![body.length],
            }),
        }
    }

    fn import_row(
        &mut self,
        at: (PartitionId, Sequence),
        mut row: Row,
        error: Option<ErrorText>,
        convert: impl Fn(ShardTime) -> ShardTime,
    ) {
        let (id, sequence) = at;
        row.since = convert(row.since).min(self.entry.at);
        row.expires = row.expires.map(&convert);
        if let Some(due) = row.standing.due_mut() {
            *due = convert(*due);
        }
        let is_key_busy = row
            .key
            .as_ref()
            .is_some_and(|key| self.index.keys.is_busy(id, key.hash()));
        let standing = match row.standing {
            // An earlier page shows another message of its key in this state. It waits behind that one.
            Standing::Retrying(_) if is_key_busy => Standing::Ready,
            Standing::Moving { number, to, cause } => {
                let number = self.import_move(id, number);
                Standing::Moving { number, to, cause }
            }
            other @ (Standing::Ready
            | Standing::Delayed(_)
            | Standing::Holding(_)
            | Standing::Retrying(_)
            | Standing::Dead(_)
            | Standing::Blocking(_)) => other,
        };
        let core = self.partition(id);
        core.last_sequence = sequence;
        core.counts.bytes += u64::from(row.body.length);
        self.stand(Lifted { at, row }, standing);
        if let Some(error) = error {
            self.note_error(at, error);
        }
    }

    /// The old cluster went on after the backup. Its receipts, producers and moves must name nothing here.
    fn import_counters(&mut self, id: PartitionId, counters: Counters) {
        let core = self.partition(id);
        core.last_sequence = core.last_sequence.max(counters.last_sequence);
        core.last_consumer.0 = core.last_consumer.0.max(counters.last_consumer.0 + GAP);
        core.last_producer.0 = core.last_producer.0.max(counters.last_producer.0 + GAP);
        core.last_move.0 = core.last_move.0.max(counters.last_move.0 + GAP);
        core.rounds = counters.rounds;
        // Those of earlier pages may have expired here already.
        let expired = core.totals.expired.saturating_add(counters.totals.expired);
        core.totals = counters.totals;
        core.totals.expired = expired.min(MAX_NUMBER);
    }
}
