//! One key's state, and what follows from it.
//!
//! Invariants: a row holds a value or answers that are still remembered, or else it is none; and the index
//! says of each row what the row says.

use super::{
    CacheStore, Due, Index, REPEAT_LIFE, RowRef, Usage,
    commit::Garbage,
    define::AT_ONCE,
    footprint::{self, Footprint, ValueFootprint},
    inline::Inline,
};
use crate::{
    cache::{
        collection::{Collection, Edit, Edits},
        content::Answers,
        id::{CacheKey, Kind, NamespaceId, Version},
        patches::Patches,
    },
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields, put},
    types::{
        body::{BodyRef, BodySource, NoBodies},
        id::{LogIndex, ShardTime},
    },
};

/// A key's state while it is changed. The default is that of a key without a row.
#[derive(Debug, Default)]
pub(super) struct Row {
    pub(super) version: Version,
    pub(super) value: Option<Stored>,
    /// When the value is too old.
    pub(super) expires: Option<ShardTime>,
    pub(super) remembered: Option<Box<KeptAnswers>>,
}

/// The tag of a collection, beside those of [`put_body`].
pub(super) const COLLECTION: u8 = 3;
/// The same for a string with patches.
pub(super) const PATCHED: u8 = 39;

/// A key's value.
#[derive(Clone, Debug)]
pub(super) enum Stored {
    /// Bytes in the log.
    Bytes(BodyRef),
    /// The same, with parts that were overwritten since.
    Patched(BodyRef, Patches),
    /// A hash in the log, as one value.
    FlatHash(BodyRef),
    /// With the entry that changed it last.
    Collection(Collection, LogIndex),
}

impl Stored {
    pub(super) fn in_log(body: BodyRef, kind: Kind) -> Self {
        match kind == Kind::Hash {
            true => Self::FlatHash(body),
            false => Self::Bytes(body),
        }
    }

    /// What it counts towards limits.
    pub(super) fn bytes(&self) -> u64 {
        match self {
            Self::Bytes(body) | Self::FlatHash(body) => body.length.into(),
            Self::Patched(body, patches) => patches.length(body.length as usize) as u64,
            Self::Collection(collection, _) => collection.counted_bytes(),
        }
    }

    pub(super) const fn written_at(&self) -> LogIndex {
        match self {
            Self::Bytes(body) | Self::Patched(body, _) | Self::FlatHash(body) => body.index,
            Self::Collection(_, index) => *index,
        }
    }

    pub(super) fn into_collection(self) -> Option<Collection> {
        match self {
            Self::Bytes(_) | Self::Patched(..) | Self::FlatHash(_) => None,
            Self::Collection(collection, _) => Some(collection),
        }
    }

    /// Applies the edits of [`super::commit::Origin::Patch`]. They leave another kind as it is.
    pub(super) fn patch(self, edits: &Edits) -> Self {
        let (body, mut patches) = match self {
            Self::Bytes(body) => (body, Patches::default()),
            Self::Patched(body, patches) => (body, patches),
            Self::FlatHash(_) | Self::Collection(..) => return self,
        };
        for edit in edits.iter() {
            if let Edit::Replace { rank, name } = edit {
                patches.write(rank, name);
            }
        }
        match patches.0.is_empty() {
            true => Self::Bytes(body),
            false => Self::Patched(body, patches),
        }
    }
}

/// What its writers were told.
#[derive(Clone, Debug)]
pub(super) struct KeptAnswers {
    pub(super) answers: Answers,
    pub(super) until: ShardTime,
}

impl Row {
    pub(super) const fn body(&self) -> Option<BodyRef> {
        match &self.value {
            Some(Stored::Bytes(body) | Stored::Patched(body, _) | Stored::FlatHash(body)) => {
                Some(*body)
            }
            Some(Stored::Collection(..)) | None => None,
        }
    }

    fn indexed(&self, name: &[u8]) -> Indexed {
        if self.is_empty() {
            return Indexed::default();
        }
        if let Some(remembered) = self.as_tombstone() {
            return Indexed::of_tombstone(name, !remembered.answers.is_empty());
        }
        let memory = match &self.value {
            Some(Stored::Bytes(body)) => ValueFootprint::of_string(body.length.into()),
            Some(Stored::Patched(_, patches)) => ValueFootprint::of_patches(patches),
            Some(Stored::Collection(collection, _)) => ValueFootprint::of_collection(collection),
            Some(Stored::FlatHash(_)) | None => ValueFootprint::default(),
        };
        let remembered = self.remembered.as_deref().map(|it| (it, self.version));
        let value_bytes = self.value.as_ref().map(Stored::bytes);
        let indexed = Indexed::new(name, self.expires, remembered, (value_bytes, memory));
        match &self.value {
            Some(Stored::Patched(_, patches)) => indexed.with_patches(patches.bytes()),
            Some(Stored::Collection(collection, _)) => indexed.with_fields(collection),
            Some(Stored::Bytes(_) | Stored::FlatHash(_)) | None => indexed,
        }
    }

    /// Keeps more answers, and all of them longer.
    pub(super) fn remember(&mut self, answers: &Answers, now: ShardTime) {
        if answers.is_empty() {
            return;
        }
        let until = now.plus(REPEAT_LIFE);
        let remembered = self.remembered.get_or_insert_with(|| {
            let answers = Answers::default();
            Box::new(KeptAnswers { answers, until })
        });
        remembered.answers.merge(answers);
        remembered.until = until;
    }

    /// Keeps a row without a value for [`REPEAT_LIFE`], with the answers that it has.
    pub(super) fn keep_version(&mut self, now: ShardTime) {
        let remembered = self.remembered.take();
        self.remembered = Some(Box::new(KeptAnswers {
            answers: remembered.map_or_else(Answers::default, |it| it.answers),
            until: now.plus(REPEAT_LIFE),
        }));
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.value.is_none() && self.remembered.is_none()
    }
}

/// What the index knows of a row.
#[derive(Clone, Copy, Default)]
pub(super) struct Indexed {
    /// None for a tombstone, which has its own index.
    remembered_until: Option<ShardTime>,
    value_bytes: Option<u64>,
    expires: Option<ShardTime>,
    /// When the first of its fields expires.
    field_expires: Option<ShardTime>,
    footprint: Footprint,
    patch_bytes: u64,
}

impl Indexed {
    /// Answers come with the row's version. Of a value, it takes what that counts towards limits, and its memory.
    fn new(
        name: &[u8],
        expires: Option<ShardTime>,
        remembered: Option<(&KeptAnswers, Version)>,
        (value_bytes, memory): (Option<u64>, ValueFootprint),
    ) -> Self {
        let answers =
            remembered.map_or(0, |(it, version)| footprint::of_answers(name, it, version));
        let rows = footprint::of_row(name, memory, expires.is_some()) + answers;
        let is_deleted = value_bytes.is_none()
            && remembered.is_some_and(|(it, version)| !it.answers.is_loading(version));
        Self {
            remembered_until: remembered.map(|(it, _)| it.until),
            value_bytes,
            expires,
            field_expires: None,
            footprint: Footprint {
                rows,
                order: value_bytes.map_or(0, |_| footprint::in_order(name)),
                deleted: if is_deleted { rows } else { 0 },
            },
            patch_bytes: 0,
        }
    }

    const fn with_patches(mut self, bytes: u64) -> Self {
        self.patch_bytes = bytes;
        self
    }

    fn with_fields(mut self, collection: &Collection) -> Self {
        self.field_expires = collection.first_expiry();
        self
    }

    fn of_tombstone(name: &[u8], has_answer: bool) -> Self {
        let rows = footprint::of_tombstone(name, has_answer);
        Self {
            footprint: Footprint {
                rows,
                order: 0,
                deleted: if has_answer { rows } else { 0 },
            },
            ..Self::default()
        }
    }
}

impl CacheStore {
    /// Changes a key's row, and the index with it. What is left of an empty one is that versions go on above it.
    pub(super) fn update_row(
        &mut self,
        key: &CacheKey,
        bodies: &dyn BodySource,
        change: impl FnOnce(&mut Row, &mut Garbage),
    ) {
        let mut removed = None;
        let (was, is) = self.rows.update(key, Inline::From(bodies), |key, row| {
            let before = row.indexed(key.name());
            change(row, &mut self.garbage);
            self.index.update(key, before, row.indexed(key.name()));
            removed = row.is_empty().then_some(row.version);
        });
        if let Some(tombstone) = was {
            self.index.tombstones.remove(&tombstone);
        }
        if let Some(tombstone) = is {
            self.index.tombstones.insert(tombstone);
        }
        if let Some(version) = removed {
            self.floor = self.floor.max(version);
            let namespace = key.namespace();
            if self.gone.contains(namespace.0) && !self.has_left(namespace) {
                self.index.set_due(AT_ONCE, Due::Sweep(namespace), false);
            }
        }
    }

    /// Gives a key another row.
    pub(super) fn replace(&mut self, key: &CacheKey, new: Row) {
        self.update_row(key, &NoBodies, |row, garbage| {
            garbage.retire(std::mem::replace(row, new).value);
        });
    }
}

impl Index {
    pub(super) fn update(&mut self, key: &CacheKey, old: Indexed, new: Indexed) {
        if old.remembered_until != new.remembered_until {
            for (until, is_in) in [(old.remembered_until, false), (new.remembered_until, true)] {
                if let Some(until) = until {
                    self.set_due(until, Due::Answers(key.clone()), is_in);
                }
            }
        }
        self.resize(key.namespace(), old.footprint, new.footprint);
        self.patch_bytes = self.patch_bytes - old.patch_bytes + new.patch_bytes;
        if old.expires != new.expires {
            self.move_ttl(key.namespace(), old.expires, new.expires);
        }
        if old.field_expires != new.field_expires {
            if let Some(at) = old.field_expires {
                self.field_ttls.remove(&(at, key.clone()));
            }
            self.field_ttls
                .extend(new.field_expires.map(|at| (at, key.clone())));
        }
        if old.value_bytes == new.value_bytes {
            return;
        }
        let usage = self.usage.entry(key.namespace()).or_default();
        if let Some(bytes) = old.value_bytes {
            usage.keys -= 1;
            usage.bytes -= key.name().len() as u64 + bytes;
        }
        if let Some(bytes) = new.value_bytes {
            usage.keys += 1;
            usage.bytes += key.name().len() as u64 + bytes;
        }
        if *usage == Usage::default() {
            self.usage.remove(&key.namespace());
        }
    }

    fn move_ttl(&mut self, namespace: NamespaceId, old: Option<ShardTime>, new: Option<ShardTime>) {
        let (count, sum) = self.ttls.entry(namespace).or_default();
        let end = |at: Option<ShardTime>| at.map_or(0, |at| u128::from(at.0));
        *count = *count + u64::from(new.is_some()) - u64::from(old.is_some());
        *sum = *sum + end(new) - end(old);
        if *count == 0 {
            self.ttls.remove(&namespace);
        }
    }

    /// Something of a namespace takes another amount of memory.
    pub(super) fn resize(&mut self, namespace: NamespaceId, old: Footprint, new: Footprint) {
        if old == new {
            return;
        }
        let total = self.footprints.entry(namespace).or_default();
        total.rows = total.rows - old.rows + new.rows;
        total.order = total.order - old.order + new.order;
        total.deleted = total.deleted - old.deleted + new.deleted;
        if total.rows == 0 {
            self.footprints.remove(&namespace);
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

fields!(KeptAnswers { answers, until });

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

impl RowRef<'_> {
    /// The length of its string, if that has patches.
    pub(super) fn patched_length(&self) -> Option<u32> {
        let patches = self.patches()?;
        Some(patches.length(self.body?.length as usize) as u32)
    }

    /// What its value counts towards limits.
    pub(super) fn value_bytes(&self) -> Option<u64> {
        let in_log = self.patched_length().or(self.body.map(|it| it.length));
        let in_log = in_log.map(u64::from);
        in_log.or_else(|| self.collection().as_ref().map(Collection::counted_bytes))
    }

    pub(super) fn indexed(&self) -> Indexed {
        if let Some(tombstone) = self.tombstone() {
            return Indexed::of_tombstone(self.name, tombstone.has_answer());
        }
        let (collection, patches) = (self.collection(), self.patches());
        let string = self.body.filter(|_| self.kind == Kind::Bytes);
        let memory = match (&collection, &patches, string) {
            (Some(collection), ..) => ValueFootprint::of_collection(collection),
            (_, Some(patches), _) => ValueFootprint::of_patches(patches),
            (.., Some(body)) => ValueFootprint::of_string(body.length.into()),
            (None, None, None) => ValueFootprint::default(),
        };
        let value = (self.value_bytes(), memory);
        let remembered = self.remembered();
        let remembered = remembered.as_deref().map(|it| (it, self.version));
        let patch_bytes = patches.map_or(0, |it| it.bytes());
        let indexed = Indexed::new(self.name, self.expires, remembered, value);
        match collection {
            Some(collection) => indexed.with_fields(&collection),
            None => indexed.with_patches(patch_bytes),
        }
    }

    /// Appends what a [`Row`] is decoded from.
    pub(super) fn encode_row(&self, out: &mut dyn Sink) {
        self.version.encode_into(out);
        match self.collection().zip(self.written_at) {
            Some((collection, index)) => put(out, COLLECTION, &[&collection, &index]),
            None => match self.body.zip(self.patches()) {
                Some((body, patches)) => put(out, PATCHED, &[&body, &patches]),
                None => put_body(out, self.body, self.kind),
            },
        }
        self.expires.encode_into(out);
        self.remembered().as_deref().encode_into(out);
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
            PATCHED => {
                let (body, patches) = Decode::decode_from(input)?;
                Some(Stored::Patched(body, patches))
            }
            tag => {
                let (body, kind) = take_body(tag, input)?;
                body.map(|body| Stored::in_log(body, kind))
            }
        };
        let expires = Decode::decode_from(input)?;
        let remembered = if bool::decode_from(input)? {
            Some(Box::new(KeptAnswers::decode_from(input)?))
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
