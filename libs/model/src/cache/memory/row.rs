//! One key's state, and what follows from it.
//!
//! Invariants: a row holds a value or answers that are still remembered, or else it is none; and the index
//! says of each row what the row says.

use super::{Due, Index, Memory, REPEAT_LIFE, Usage, define::AT_ONCE};
use crate::{
    cache::{
        content::Answers,
        id::{CacheKey, Kind, Version},
    },
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields, put},
    types::{body::BodyRef, id::ShardTime},
};

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub(super) version: Version,
    pub(super) body: Option<BodyRef>,
    /// [`Kind::Bytes`] without a value.
    pub(super) kind: Kind,
    /// When the value is too old.
    pub(super) expires: Option<ShardTime>,
    pub(super) remembered: Option<Box<Remembered>>,
}

/// What its writers were told.
#[derive(Clone, Debug)]
pub(super) struct Remembered {
    pub(super) answers: Answers,
    pub(super) until: ShardTime,
}

impl Row {
    pub(super) fn answers(&self) -> Answers {
        let remembered = self.remembered.as_ref();
        remembered.map_or_else(Answers::default, |it| it.answers.clone())
    }

    pub(super) fn is_loading(&self) -> bool {
        let remembered = self.remembered.as_ref();
        self.body.is_none() && remembered.is_some_and(|it| it.answers.is_loading(self.version))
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
        self.body.is_none() && self.remembered.is_none()
    }
}

impl Memory {
    /// Gives a key another row. What is left of an empty one is that versions go on above it.
    pub(super) fn replace(&mut self, key: CacheKey, row: Row) {
        if let Some(before) = self.rows.get(&key) {
            self.index.note(&key, before, false);
        }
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
        let Some(body) = row.body else { return };
        let bodies = self.bodies.entry(body.index).or_default();
        let usage = self.usage.entry(key.namespace()).or_default();
        let bytes = key.name().len() as u64 + u64::from(body.length);
        if is_in {
            *bodies += 1;
            usage.keys += 1;
            usage.bytes += bytes;
            return;
        }
        *bodies -= 1;
        if *bodies == 0 {
            self.bodies.remove(&body.index);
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
        (Some(body), Kind::Bytes) => put(out, 1, &[&body]),
        (Some(body), Kind::Hash) => put(out, 2, &[&body]),
    }
}

/// Reads what [`put_body`] wrote.
pub(super) fn take_body(input: &mut Reader<'_>) -> Result<(Option<BodyRef>, Kind), DecodeError> {
    let kind = match input.byte()? {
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
            body,
            kind,
            expires,
            remembered,
        } = self;
        version.encode_into(out);
        put_body(out, *body, *kind);
        expires.encode_into(out);
        remembered.is_some().encode_into(out);
        if let Some(remembered) = remembered {
            remembered.encode_into(out);
        }
    }
}

impl Decode for Row {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let (version, (body, kind), expires) = (
            Decode::decode_from(input)?,
            take_body(input)?,
            Decode::decode_from(input)?,
        );
        let remembered = if bool::decode_from(input)? {
            Some(Box::new(Remembered::decode_from(input)?))
        } else {
            None
        };
        Ok(Self {
            version,
            body,
            kind,
            expires,
            remembered,
        })
    }
}
