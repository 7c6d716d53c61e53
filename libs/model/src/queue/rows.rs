//! The rows of a shard's messages. Those that backlogs consist of, delayed and failed ones, need no allocation of their own.
//!
//! Invariant: packing loses nothing, and is invisible in the encoding.

use std::{borrow::Cow, ops::Bound};

use super::{
    command::DeathReason,
    id::MessagePriority,
    row::{MessageAt, Row, Standing},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink},
    collections::cow_map::CowMap,
    types::{body::BodyRef, id::ShardTime},
};

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rows(CowMap<MessageAt, PackedRow>);

#[derive(Clone, Debug)]
enum PackedRow {
    /// Without a key, a TTL or an origin, and not moving.
    Inline {
        body: BodyRef,
        since: ShardTime,
        due: ShardTime,
        attempts: u32,
        priority: MessagePriority,
        standing: StandingTag,
    },
    Boxed(Box<Row>),
}

/// A [`Standing`] without its time.
#[derive(Clone, Copy, Debug)]
enum StandingTag {
    Ready,
    Delayed,
    Retrying,
    Dead(DeathReason),
}

impl From<Row> for PackedRow {
    fn from(row: Row) -> Self {
        let (standing, due) = match row.standing {
            _ if !row.is_small() => return Self::Boxed(Box::new(row)),
            Standing::Moving { .. } => return Self::Boxed(Box::new(row)),
            Standing::Ready => (StandingTag::Ready, ShardTime(0)),
            Standing::Delayed(due) => (StandingTag::Delayed, due),
            Standing::Retrying(due) => (StandingTag::Retrying, due),
            Standing::Dead(reason) => (StandingTag::Dead(reason), ShardTime(0)),
        };
        Self::Inline {
            body: row.body,
            since: row.since,
            due,
            attempts: row.attempts,
            priority: row.priority,
            standing,
        }
    }
}

impl PackedRow {
    fn unpack(&self) -> Cow<'_, Row> {
        match self {
            Self::Boxed(row) => Cow::Borrowed(row),
            &Self::Inline {
                body,
                since,
                due,
                attempts,
                priority,
                standing,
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
                    StandingTag::Delayed => Standing::Delayed(due),
                    StandingTag::Retrying => Standing::Retrying(due),
                    StandingTag::Dead(reason) => Standing::Dead(reason),
                },
            }),
        }
    }
}

impl Rows {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn contains_key(&self, at: &MessageAt) -> bool {
        self.0.contains_key(at)
    }

    pub(crate) fn get(&self, at: &MessageAt) -> Option<Cow<'_, Row>> {
        self.0.get(at).map(PackedRow::unpack)
    }

    pub(crate) fn insert(&mut self, at: MessageAt, row: Row) {
        self.0.insert(at, row.into());
    }

    pub(crate) fn remove(&mut self, at: &MessageAt) -> Option<Row> {
        Some(match self.0.remove(at)? {
            PackedRow::Boxed(row) => *row,
            inline @ PackedRow::Inline { .. } => inline.unpack().into_owned(),
        })
    }

    /// The first message with a row, from this one on.
    pub(crate) fn first_from(&self, from: Bound<&MessageAt>) -> Option<MessageAt> {
        self.0.range_from(from).next().map(|(at, _)| *at)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&MessageAt, Cow<'_, Row>)> {
        self.0.iter().map(|(at, row)| (at, row.unpack()))
    }

    /// See [`CowMap::freeze`].
    pub(crate) fn freeze(&mut self) -> Self {
        Self(self.0.freeze())
    }
}

impl Encode for PackedRow {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.unpack().encode_into(out);
    }
}

impl Decode for PackedRow {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Row::decode_from(input).map(Self::from)
    }
}

impl Encode for Rows {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.0.encode_into(out);
    }
}

impl Decode for Rows {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Decode::decode_from(input).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packed_row_takes_forty_bytes() {
        assert_eq!(size_of::<PackedRow>(), 40);
    }
}
