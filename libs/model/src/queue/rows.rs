//! The rows of a shard's messages, in chunks of neighbouring sequences. Those that backlogs consist of (delayed, failed
//! and dead ones) need no allocation and no key of their own.
//!
//! Invariants: no chunk is empty, and each is ascending. Packing loses nothing, and the encoding is that of a map from
//! messages to rows.

use std::{borrow::Cow, ops::Bound, sync::Arc};

use super::{
    command::{DeathReason, MoveCause},
    id::{MessagePriority, MoveNumber, PartitionId, QueueId, Sequence},
    row::{MessageAt, Row, Standing},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, put_count},
    collections::cow_map::CowMap,
    types::{body::BodyRef, id::ShardTime},
};

/// The bits in which the sequences of a chunk differ. Few, because the first change of a chunk during a snapshot copies
/// it, and messages with keys are consumed all over a queue.
const OFFSET_BITS: u32 = 5;
/// The sequences of a chunk.
const SPAN: usize = 1 << OFFSET_BITS;

/// A partition, and the sequences of a chunk without their last [`OFFSET_BITS`].
type ChunkAt = (PartitionId, u64);

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rows {
    chunks: CowMap<ChunkAt, Vec<PackedRow>>,
    len: usize,
}

/// A row, with the last [`OFFSET_BITS`] of its sequence as `offset`.
#[derive(Clone, Debug)]
enum PackedRow {
    /// Without a key, a TTL or an origin. It stays inline on its way to a dead-letter queue, which may be full.
    Inline {
        offset: u8,
        body: BodyRef,
        since: ShardTime,
        attempts: u32,
        priority: MessagePriority,
        standing: StandingTag,
        /// When a delay ends, or the number of a move.
        detail: u64,
        /// Where it moves.
        to: QueueId,
    },
    /// The copies of its chunk share it.
    Boxed { offset: u8, row: Arc<Row> },
}

/// A [`Standing`] without its numbers.
#[derive(Clone, Copy, Debug)]
enum StandingTag {
    Ready,
    Delayed,
    Retrying,
    Dead(DeathReason),
    Moving(DeathReason),
}

/// A message's chunk, and its offset there.
const fn split((id, sequence): MessageAt) -> (ChunkAt, u8) {
    (
        (id, sequence.0 >> OFFSET_BITS),
        (sequence.0 % SPAN as u64) as u8,
    )
}

fn join((id, high): ChunkAt, offset: u8) -> MessageAt {
    (id, Sequence((high << OFFSET_BITS) | u64::from(offset)))
}

fn search(chunk: &[PackedRow], offset: u8) -> Result<usize, usize> {
    chunk.binary_search_by_key(&offset, PackedRow::offset)
}

impl PackedRow {
    fn new(offset: u8, row: Row) -> Self {
        let nowhere = QueueId(0);
        let packed = match row.standing {
            Standing::Ready => Some((StandingTag::Ready, 0, nowhere)),
            Standing::Delayed(due) => Some((StandingTag::Delayed, due.0, nowhere)),
            Standing::Retrying(due) => Some((StandingTag::Retrying, due.0, nowhere)),
            Standing::Dead(reason) => Some((StandingTag::Dead(reason), 0, nowhere)),
            Standing::Moving {
                number,
                to,
                cause: MoveCause::Dead { reason, attempts },
            } if attempts == row.attempts => Some((StandingTag::Moving(reason), number.0, to)),
            Standing::Holding(_) | Standing::Blocking(_) | Standing::Moving { .. } => None,
        };
        let Some((standing, detail, to)) = packed.filter(|_| row.is_small()) else {
            let row = Arc::new(row);
            return Self::Boxed { offset, row };
        };
        Self::Inline {
            offset,
            body: row.body,
            since: row.since,
            attempts: row.attempts,
            priority: row.priority,
            standing,
            detail,
            to,
        }
    }

    const fn offset(&self) -> u8 {
        match self {
            Self::Inline { offset, .. } | Self::Boxed { offset, .. } => *offset,
        }
    }

    fn unpack(&self) -> Cow<'_, Row> {
        match self {
            Self::Boxed { row, .. } => Cow::Borrowed(row),
            &Self::Inline {
                offset: _,
                body,
                since,
                attempts,
                priority,
                standing,
                detail,
                to,
            } => Cow::Owned(Row {
                body,
                key: None,
                priority,
                since,
                attempts,
                expires: None,
                origin: None,
                standing: match standing {
                    StandingTag::Ready => Standing::Ready,
                    StandingTag::Delayed => Standing::Delayed(ShardTime(detail)),
                    StandingTag::Retrying => Standing::Retrying(ShardTime(detail)),
                    StandingTag::Dead(reason) => Standing::Dead(reason),
                    StandingTag::Moving(reason) => Standing::Moving {
                        number: MoveNumber(detail),
                        to,
                        cause: MoveCause::Dead { reason, attempts },
                    },
                },
            }),
        }
    }
}

impl Rows {
    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn contains_key(&self, at: &MessageAt) -> bool {
        self.find(*at).is_some()
    }

    pub(crate) fn get(&self, at: &MessageAt) -> Option<Cow<'_, Row>> {
        self.find(*at).map(PackedRow::unpack)
    }

    fn find(&self, at: MessageAt) -> Option<&PackedRow> {
        let (key, offset) = split(at);
        let chunk = self.chunks.get(&key)?;
        chunk.get(search(chunk, offset).ok()?)
    }

    pub(crate) fn insert(&mut self, at: MessageAt, row: Row) {
        let (key, offset) = split(at);
        let (chunk, row) = (
            self.chunks.get_or_default(&key),
            PackedRow::new(offset, row),
        );
        match search(chunk, offset) {
            Ok(place) => {
                if let Some(old) = chunk.get_mut(place) {
                    *old = row;
                }
            }
            Err(place) => {
                let len = chunk.len();
                // Doubling would waste up to half of a chunk in which only some messages have rows.
                if len == chunk.capacity() {
                    chunk.reserve_exact((len / 4 + 1).min(SPAN - len));
                }
                chunk.insert(place, row);
                self.len += 1;
            }
        }
    }

    pub(crate) fn remove(&mut self, at: &MessageAt) -> Option<Row> {
        let (key, offset) = split(*at);
        let chunk = self.chunks.get_mut(&key)?;
        let place = search(chunk, offset).ok()?;
        let removed = chunk.remove(place);
        self.len -= 1;
        if chunk.is_empty() {
            self.chunks.remove(&key);
        } else if chunk.len() < chunk.capacity() / 2 {
            chunk.shrink_to_fit();
        }
        Some(match removed {
            PackedRow::Boxed { row, .. } => Arc::unwrap_or_clone(row),
            inline @ PackedRow::Inline { .. } => inline.unpack().into_owned(),
        })
    }

    /// The messages of a partition that have a row, from this one on.
    pub(crate) fn keys_from(&self, first: MessageAt) -> impl Iterator<Item = MessageAt> + '_ {
        let (first_key, offset) = split(first);
        let chunks = self.chunks.range_from(Bound::Included(&first_key));
        let chunks = chunks.take_while(move |(key, _)| key.0 == first.0);
        chunks.flat_map(move |(key, chunk)| {
            let least = if *key == first_key { offset } else { 0 };
            let (Ok(skipped) | Err(skipped)) = search(chunk, least);
            let rows = chunk.iter().skip(skipped);
            rows.map(move |row| join(*key, row.offset()))
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (MessageAt, Cow<'_, Row>)> {
        self.chunks.iter().flat_map(|(key, chunk)| {
            let rows = chunk.iter();
            rows.map(move |row| (join(*key, row.offset()), row.unpack()))
        })
    }

    /// See [`CowMap::merge`].
    pub(crate) fn merge(&mut self) {
        self.chunks.merge();
    }

    /// See [`CowMap::freeze`].
    pub(crate) fn freeze(&mut self) -> Self {
        Self {
            chunks: self.chunks.freeze(),
            len: self.len,
        }
    }
}

impl Encode for Rows {
    fn encode_into(&self, out: &mut dyn Sink) {
        put_count(out, self.len);
        for (at, row) in self.iter() {
            at.encode_into(out);
            row.encode_into(out);
        }
    }
}

impl Decode for Rows {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (mut rows, mut last) = (Self::default(), None);
        for _ in 0..input.count()? {
            let at = <(PartitionId, Sequence)>::decode_from(input)?;
            if last.replace(at) >= Some(at) {
                return Err(DecodeError::NotAscending);
            }
            rows.insert(at, Row::decode_from(input)?);
        }
        Ok(rows)
    }
}

#[cfg(test)]
mod tests;
