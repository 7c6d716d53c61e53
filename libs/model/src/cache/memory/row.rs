//! One key's state, and what follows from it.
//!
//! Invariants: a row holds a value or answers that are still remembered, or else it is none; and the index
//! says of each row what the row says.

use super::{Due, Index, Memory, REPEAT_LIFE, Usage, define::AT_ONCE};
use crate::{
    cache::{
        collection::Collection,
        content::Answers,
        id::{CacheKey, Kind, Version},
    },
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields, put},
    types::{
        body::BodyRef,
        id::{LogIndex, ShardTime},
    },
};

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) version: Version,
    pub(super) value: Option<Stored>,
    /// When the value is too old.
    pub(super) expires: Option<ShardTime>,
    pub(super) remembered: Option<Box<Remembered>>,
}

/// The tag of a collection, beside those of [`put_body`].
pub(super) const COLLECTION: u8 = 3;

/// A key's value.
#[derive(Clone, Debug)]
pub(super) enum Stored {
    /// Bytes in the log.
    Bytes(BodyRef),
    /// A hash in the log, as it is stored below cluster version 4.
    LegacyHash(BodyRef),
    /// With the entry that changed it last.
    Collection(Collection, LogIndex),
}

impl Stored {
    pub(super) fn in_log(body: BodyRef, kind: Kind) -> Self {
        match kind == Kind::Hash {
            true => Self::LegacyHash(body),
            false => Self::Bytes(body),
        }
    }

    /// What it counts towards limits.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Bytes(body) | Self::LegacyHash(body) => body.length.into(),
            Self::Collection(collection, _) => collection.bytes(),
        }
    }

    pub(super) const fn written_at(&self) -> LogIndex {
        match self {
            Self::Bytes(body) | Self::LegacyHash(body) => body.index,
            Self::Collection(_, index) => *index,
        }
    }

    pub(super) fn into_collection(self) -> Option<Collection> {
        match self {
            Self::Bytes(_) | Self::LegacyHash(_) => None,
            Self::Collection(collection, _) => Some(collection),
        }
    }
}

/// What its writers were told.
#[derive(Clone, Debug)]
pub(super) struct Remembered {
    pub(super) answers: Answers,
    pub(super) until: ShardTime,
}

impl Row {
    pub(super) const fn body(&self) -> Option<BodyRef> {
        match &self.value {
            Some(Stored::Bytes(body) | Stored::LegacyHash(body)) => Some(*body),
            Some(Stored::Collection(..)) | None => None,
        }
    }

    pub(super) const fn collection(&self) -> Option<&Collection> {
        match &self.value {
            Some(Stored::Collection(collection, _)) => Some(collection),
            Some(Stored::Bytes(_) | Stored::LegacyHash(_)) | None => None,
        }
    }

    /// [`Kind::Bytes`] without a value.
    pub(super) fn kind(&self) -> Kind {
        match &self.value {
            Some(Stored::Bytes(_)) | None => Kind::Bytes,
            Some(Stored::LegacyHash(_)) => Kind::Hash,
            Some(Stored::Collection(collection, _)) => collection.kind(),
        }
    }

    pub(super) fn answers(&self) -> Answers {
        let remembered = self.remembered.as_ref();
        remembered.map_or_else(Answers::default, |it| it.answers.clone())
    }

    pub(super) fn is_loading(&self) -> bool {
        let remembered = self.remembered.as_ref();
        self.value.is_none() && remembered.is_some_and(|it| it.answers.is_loading(self.version))
    }

    /// Keeps more answers, and all of them longer.
    pub(super) fn remember(&mut self, answers: &Answers, now: ShardTime) {
        if answers.is_empty() {
            return;
        }
        let until = now.plus(REPEAT_LIFE);
        let remembered = self.remembered.get_or_insert_with(|| {
            let answers = Answers::default();
            Box::new(Remembered { answers, until })
        });
        remembered.answers.merge(answers);
        remembered.until = until;
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.value.is_none() && self.remembered.is_none()
    }
}

impl Memory {
    /// Gives a key another row. What is left of an empty one is that versions go on above it.
    pub(super) fn replace(&mut self, key: CacheKey, row: Row) {
        if let Some(before) = self.rows.get(&key) {
            self.index.note(&key, before, false);
            self.retire(before.value.clone());
        }
        self.put_row(key, row);
    }

    /// As [`Self::replace`], where the index has nothing of the key.
    pub(super) fn put_row(&mut self, key: CacheKey, row: Row) {
        if row.is_empty() {
            self.floor = self.floor.max(row.version);
            self.rows.remove(&key);
            let namespace = key.namespace();
            if self.gone.contains(namespace.0) && !self.has_left(namespace) {
                self.index.set_due(AT_ONCE, Due::Sweep(namespace), false);
            }
        } else {
            self.index.note(&key, &row, true);
            self.rows.insert(key, row);
        }
    }
}

impl Index {
    /// A row is there, or is not any more.
    pub(super) fn note(&mut self, key: &CacheKey, row: &Row, is_in: bool) {
        if let Some(expires) = row.expires {
            let age = (expires, key.clone());
            if is_in {
                self.ages.insert(age);
            } else {
                self.ages.remove(&age);
            }
        }
        if let Some(remembered) = &row.remembered {
            self.set_due(remembered.until, Due::Answers(key.clone()), is_in);
        }
        if let Some(body) = row.body() {
            let bodies = self.bodies.entry(body.index).or_default();
            *bodies = if is_in { *bodies + 1 } else { *bodies - 1 };
            if *bodies == 0 {
                self.bodies.remove(&body.index);
            }
        }
        let Some(value) = &row.value else { return };
        let usage = self.usage.entry(key.namespace()).or_default();
        let bytes = key.name().len() as u64 + value.bytes();
        if is_in {
            usage.keys += 1;
            usage.bytes += bytes;
            return;
        }
        usage.keys -= 1;
        usage.bytes -= bytes;
        if *usage == Usage::default() {
            self.usage.remove(&key.namespace());
        }
    }

    pub(super) fn set_due(&mut self, at: ShardTime, due: Due, is_in: bool) {
        if is_in {
            self.due.insert((at, due));
        } else {
            self.due.remove(&(at, due));
        }
    }
}

fields!(Remembered { answers, until });

/// Appends where a value is, and its kind. Unless it is a hash, that is the encoding of the option alone.
pub(super) fn put_body(out: &mut dyn Sink, body: Option<BodyRef>, kind: Kind) {
    match (body, kind) {
        (None, _) => out.push(0),
        (Some(body), Kind::Hash) => put(out, 2, &[&body]),
        (Some(body), _) => put(out, 1, &[&body]),
    }
}

/// Reads what [`put_body`] wrote, after its tag.
pub(super) fn take_body(
    tag: u8,
    input: &mut Reader<'_>,
) -> Result<(Option<BodyRef>, Kind), DecodeError> {
    let kind = match tag {
        0 => return Ok((None, Kind::Bytes)),
        1 => Kind::Bytes,
        2 => Kind::Hash,
        tag => {
            let what = "kind of a value";
            return Err(DecodeError::UnknownTag { what, tag });
        }
    };
    Ok((Some(Decode::decode_from(input)?), kind))
}

impl Encode for Row {
    fn encode_into(&self, out: &mut dyn Sink) {
        let Self {
            version,
            value,
            expires,
            remembered,
        } = self;
        version.encode_into(out);
        match value {
            Some(Stored::Collection(collection, index)) => {
                put(out, COLLECTION, &[collection, index]);
            }
            Some(Stored::Bytes(_) | Stored::LegacyHash(_)) | None => {
                put_body(out, self.body(), self.kind());
            }
        }
        expires.encode_into(out);
        remembered.is_some().encode_into(out);
        if let Some(remembered) = remembered {
            remembered.encode_into(out);
        }
    }
}

impl Decode for Row {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let version = Decode::decode_from(input)?;
        let value = match input.byte()? {
            COLLECTION => {
                let (collection, index) = Decode::decode_from(input)?;
                Some(Stored::Collection(collection, index))
            }
            tag => {
                let (body, kind) = take_body(tag, input)?;
                body.map(|body| Stored::in_log(body, kind))
            }
        };
        let expires = Decode::decode_from(input)?;
        let remembered = if bool::decode_from(input)? {
            Some(Box::new(Remembered::decode_from(input)?))
        } else {
            None
        };
        Ok(Self {
            version,
            value,
            expires,
            remembered,
        })
    }
}
