//! Reads a partition for a backup, page by page, while it changes.
//!
//! Invariant: producers' numbers and message ids are read before the messages. So whatever a restored partition drops
//! as a duplicate is in the backup too, or was consumed. Consumers and their leases are left out.

use std::{collections::BTreeMap, iter, ops::Bound};

use super::{
    PendingFollowUp, Queues, Totals,
    bodies::Plain,
    command::MAX_MESSAGES,
    failure::ErrorText,
    id::{
        ConsumerEpoch, KeyHash, MessageId, MoveNumber, PartitionId, ProducerEpoch, QueueId, Rank,
        Sequence,
    },
    partition::{Partition, Round},
    row::{Row, Standing},
    window::{Numberer, Window},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields, tagged},
    types::{
        body::BodyRef,
        id::{Millis, ShardTime, Timestamp},
        page::MAX_PAGE_BYTES,
    },
};

/// Where a page of a partition ended. The default is before the first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    position: Position,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Position {
    #[default]
    Start,
    Window(Numberer),
    Id(MessageId),
    Message {
        after: Sequence,
        /// Later ones are left out, or busy producers could keep the reading from ending.
        last: Sequence,
    },
    FirstReceived(Sequence),
    FollowUp(MoveNumber),
}

/// A message, or something else that a partition remembers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    pub(super) saved: Saved,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Saved {
    Window {
        of: Numberer,
        window: Window,
    },
    Id {
        id: MessageId,
        until: ShardTime,
    },
    /// An id with the sequence of the message that had it.
    IdOf {
        id: MessageId,
        until: ShardTime,
        sequence: Sequence,
    },
    Plain {
        sequence: Sequence,
        since: ShardTime,
        body: BodyRef,
    },
    /// A plain message with a key, which is unknown if it was in a tail.
    Keyed {
        sequence: Sequence,
        since: ShardTime,
        body: BodyRef,
        key: KeyHash,
    },
    Row {
        sequence: Sequence,
        row: Row,
        error: Option<ErrorText>,
        /// By which it can be cancelled.
        id: Option<MessageId>,
    },
    FollowUp {
        number: MoveNumber,
        pending: PendingFollowUp,
    },
    /// Of a message that came before.
    FirstReceived {
        sequence: Sequence,
        time: Timestamp,
    },
    /// Comes last.
    Counters(Counters),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Counters {
    pub(super) last_sequence: Sequence,
    pub(super) last_consumer: ConsumerEpoch,
    pub(super) last_producer: ProducerEpoch,
    pub(super) last_move: MoveNumber,
    pub(super) rounds: BTreeMap<Rank, Round>,
    pub(super) totals: Totals,
}

impl Item {
    /// Visits the ids of the other queues that it names.
    pub(crate) fn for_each_queue(&mut self, mut visit: impl FnMut(&mut QueueId)) {
        match &mut self.saved {
            Saved::Window {
                of: Numberer::Source(source) | Numberer::Outbox(source),
                ..
            } => visit(&mut source.queue),
            Saved::Row { row, .. } => {
                if let Some(origin) = &mut row.origin {
                    visit(&mut origin.source.queue);
                }
                if let Standing::Moving { to, .. } = &mut row.standing {
                    visit(to);
                }
            }
            Saved::Window { .. }
            | Saved::Id { .. }
            | Saved::IdOf { .. }
            | Saved::Plain { .. }
            | Saved::Keyed { .. }
            | Saved::FollowUp { .. }
            | Saved::FirstReceived { .. }
            | Saved::Counters(_) => {}
        }
    }

    /// Where its body is, if it is a message or a follow-up.
    #[must_use]
    pub const fn body(&self) -> Option<BodyRef> {
        match &self.saved {
            Saved::Plain { body, .. } | Saved::Keyed { body, .. } => Some(*body),
            Saved::Row { row, .. } => Some(row.body),
            Saved::FollowUp { pending, .. } => Some(pending.body),
            Saved::Window { .. }
            | Saved::Id { .. }
            | Saved::IdOf { .. }
            | Saved::FirstReceived { .. }
            | Saved::Counters(_) => None,
        }
    }

    /// When its TTL or its queue's retention ends, if it is a message. Dead and moving ones do not expire.
    pub(crate) fn expiry(&self, retention: Option<Millis>) -> Option<ShardTime> {
        let (since, ttl) = match &self.saved {
            Saved::Plain { since, .. } | Saved::Keyed { since, .. } => (*since, None),
            Saved::Row { row, .. } => match row.standing {
                Standing::Ready
                | Standing::Delayed(_)
                | Standing::Holding(_)
                | Standing::Retrying(_) => (row.since, row.expires),
                Standing::Dead(_) | Standing::Blocking(_) | Standing::Moving { .. } => return None,
            },
            Saved::Window { .. }
            | Saved::Id { .. }
            | Saved::IdOf { .. }
            | Saved::FirstReceived { .. }
            | Saved::FollowUp { .. }
            | Saved::Counters(_) => {
                return None;
            }
        };
        let retained = retention.map(|retention| since.plus(retention));
        ttl.into_iter().chain(retained).min()
    }

    /// When its delay ends, if it is a message that was published for later.
    pub(crate) const fn delay(&self) -> Option<ShardTime> {
        if let Saved::Row { row, .. } = &self.saved
            && let Standing::Delayed(due) | Standing::Holding(due) = row.standing
        {
            return Some(due);
        }
        None
    }
}

impl Queues {
    /// True if a partition's queue requires encryption.
    pub(crate) fn requires_encryption(&self, id: PartitionId) -> bool {
        self.definition(id)
            .is_ok_and(|definition| definition.require_encryption)
    }

    /// The next page of a partition, and where it ends unless it is the last. With their bodies, the items have at most
    /// [`MAX_PAGE_BYTES`], unless there is only one.
    pub(crate) fn export(&self, id: PartitionId, after: &Cursor) -> (Vec<Item>, Option<Cursor>) {
        let (Ok(_), Some(core)) = (self.definition(id), self.partitions.get(&id)) else {
            return (Vec::new(), None);
        };
        let counters = Saved::Counters(Counters {
            last_sequence: core.last_sequence,
            last_consumer: core.last_consumer,
            last_producer: core.last_producer,
            last_move: core.last_move,
            rounds: core.rounds.clone(),
            totals: core.totals,
        });
        let all = self
            .saved_windows(id, &after.position)
            .chain(self.saved_ids(id, &after.position))
            .chain(self.saved_messages(id, core, &after.position))
            .chain(self.saved_first_receives(id, &after.position))
            .chain(self.saved_follow_ups(id, &after.position))
            .chain(iter::once((Position::Start, counters)));
        let (mut items, mut encoded, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut position = Position::Start;
        for (at, saved) in all {
            let item = Item { saved };
            encoded.clear();
            item.encode_into(&mut encoded);
            bytes += encoded.len() + item.body().map_or(0, |body| body.length as usize);
            if items.len() == MAX_MESSAGES || (bytes > MAX_PAGE_BYTES && !items.is_empty()) {
                return (items, Some(Cursor { position }));
            }
            items.push(item);
            position = at;
        }
        (items, None)
    }

    fn saved_windows(
        &self,
        id: PartitionId,
        after: &Position,
    ) -> impl Iterator<Item = (Position, Saved)> {
        let from = match after {
            Position::Start => Some(Bound::Included((id, Numberer::Producer(ProducerEpoch(0))))),
            Position::Window(of) => Some(Bound::Excluded((id, *of))),
            Position::Id(_)
            | Position::Message { .. }
            | Position::FirstReceived(_)
            | Position::FollowUp(_) => None,
        };
        let windows = from.map(|from| self.windows.range_from(from.as_ref()));
        let windows = windows.into_iter().flatten();
        let own = windows.take_while(move |((partition, _), _)| *partition == id);
        own.map(|((_, of), window)| {
            let (of, window) = (*of, window.clone());
            (Position::Window(of), Saved::Window { of, window })
        })
    }

    fn saved_ids(
        &self,
        id: PartitionId,
        after: &Position,
    ) -> impl Iterator<Item = (Position, Saved)> {
        let from = match after {
            Position::Start | Position::Window(_) => {
                let least = MessageId::new("\0").ok();
                least.map(|least| Bound::Included((id, least)))
            }
            Position::Id(last) => Some(Bound::Excluded((id, last.clone()))),
            Position::Message { .. } | Position::FirstReceived(_) | Position::FollowUp(_) => None,
        };
        let ids = from.map(|from| self.ids.range_from(from.as_ref()));
        let ids = ids.into_iter().flatten();
        let own = ids.take_while(move |((partition, _), _)| *partition == id);
        own.map(|((_, id), remembered)| {
            let (id, until) = (id.clone(), remembered.until);
            let position = Position::Id(id.clone());
            match remembered.sequence {
                Some(sequence) => (
                    position,
                    Saved::IdOf {
                        id,
                        until,
                        sequence,
                    },
                ),
                None => (position, Saved::Id { id, until }),
            }
        })
    }

    fn saved_first_receives(
        &self,
        id: PartitionId,
        after: &Position,
    ) -> impl Iterator<Item = (Position, Saved)> {
        let after = match after {
            Position::Start | Position::Window(_) | Position::Id(_) | Position::Message { .. } => {
                Sequence(0)
            }
            Position::FirstReceived(last) => *last,
            Position::FollowUp(_) => Sequence(u64::MAX),
        };
        let all = self
            .first_received
            .range_from(Bound::Excluded(&(id, after)));
        let own = all.take_while(move |((partition, _), _)| *partition == id);
        own.map(|(&(_, sequence), &time)| {
            (
                Position::FirstReceived(sequence),
                Saved::FirstReceived { sequence, time },
            )
        })
    }

    /// They come after the messages: one that is acknowledged in between is then not missing from both.
    fn saved_follow_ups(
        &self,
        id: PartitionId,
        after: &Position,
    ) -> impl Iterator<Item = (Position, Saved)> {
        let after = if let Position::FollowUp(last) = after {
            *last
        } else {
            MoveNumber(0)
        };
        self.follow_ups_after(id, after).map(|(number, pending)| {
            let pending = pending.clone();
            (
                Position::FollowUp(number),
                Saved::FollowUp { number, pending },
            )
        })
    }

    fn saved_messages(
        &self,
        id: PartitionId,
        core: &Partition,
        after: &Position,
    ) -> impl Iterator<Item = (Position, Saved)> {
        let (after, last) = match after {
            Position::Start | Position::Window(_) | Position::Id(_) => {
                (Sequence(0), core.last_sequence)
            }
            Position::Message { after, last } => (*after, *last),
            Position::FirstReceived(_) | Position::FollowUp(_) => {
                (core.last_sequence, core.last_sequence)
            }
        };
        let messages = self.messages_after(id, after);
        let messages = messages.take_while(move |(_, sequence)| *sequence <= last);
        messages.filter_map(move |at| {
            let (_, sequence) = at;
            let saved = match self.rows.get(&at) {
                Some(row) => Saved::Row {
                    sequence,
                    row: row.into_owned(),
                    error: self.last_error(at).cloned(),
                    id: self.delayed_ids.get(&at).cloned(),
                },
                None => {
                    let Plain { body, since } = core.bodies.get(sequence)?;
                    match self.plain_key(at) {
                        Some(key) => Saved::Keyed {
                            sequence,
                            since,
                            body,
                            key,
                        },
                        None => Saved::Plain {
                            sequence,
                            since,
                            body,
                        },
                    }
                }
            };
            let after = sequence;
            Some((Position::Message { after, last }, saved))
        })
    }
}

fields!(Cursor { position });
fields!(Item { saved });
fields!(Counters {
    last_sequence,
    last_consumer,
    last_producer,
    last_move,
    rounds,
    totals
});

tagged!(Position, "position in a partition", {
    1 => Start,
    2 => Window(of),
    3 => Id(id),
    4 => Message { after, last },
    5 => FirstReceived(sequence),
    6 => FollowUp(number),
});

tagged!(Saved, "saved part of a partition", {
    1 => Window { of, window },
    2 => Id { id, until },
    3 => Plain { sequence, since, body },
    4 => Row { sequence, row, error; id: None },
    5 => Counters(counters),
    80 => IdOf { id, until, sequence },
    81 => FirstReceived { sequence, time },
    82 => Keyed { sequence, since, body, key },
    83 => Row { sequence, row, error, id: decode_present },
    84 => FollowUp { number, pending },
});

/// A row without an id has its own tag.
fn decode_present(input: &mut Reader<'_>) -> Result<Option<MessageId>, DecodeError> {
    let what = "a delayed message without its id";
    let id = Option::<MessageId>::decode_from(input)?;
    id.map(Some).ok_or(DecodeError::Inconsistent { what })
}
