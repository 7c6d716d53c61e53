//! Several keys change at once, if all of them hold what their writer saw.
//!
//! Invariants: all of a transaction is applied or nothing; a key that it deletes keeps its version for
//! [`super::REPEAT_LIFE`], so that whoever watches an absent key can tell that it was written meanwhile. See
//! [`super::tombstones`] for when that ends earlier.

use std::collections::BTreeMap;

use super::{
    CacheRefusal, CacheStore, Place,
    command::ValueWrite,
    commit::{CollectionWrite, Origin},
    row::Stored,
};
use crate::{
    cache::{
        collection::{Collection, Edits},
        content::Answers,
        id::{CacheKey, Kind, Version},
    },
    codec::{Decode, DecodeError, Encode, Reader, count_within, fields},
    types::{
        body::{Body, BodyRef, BodySource},
        id::ShardTime,
    },
};

/// Most keys of a transaction: bounds the work of one step.
pub const MAX_KEYS: usize = 262_144;
/// The same for a [`super::CacheCommand::Transact`], and so for the native API.
pub const MAX_PLAIN_KEYS: usize = 4_096;
/// Most bytes of all its keys: they share a log entry with its values.
pub const MAX_NAME_BYTES: usize = 16 << 20;

/// What a transaction expects of up to [`MAX_KEYS`] keys, and what it makes of them. New values follow in the log
/// entry, in the order of their keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Transaction(pub BTreeMap<CacheKey, KeyStep>);

/// One key of a [`Transaction`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyStep {
    /// The version of the value that it must have; none: it must have no value.
    pub expected: Option<Version>,
    /// None if it was only read.
    pub write: Option<KeyWrite>,
}

/// What becomes of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct KeyWrite {
    /// Greater than the version that it has.
    pub version: Version,
    /// What becomes of the value.
    pub value: ValueWrite,
    /// Of a new value.
    pub kind: Kind,
    /// When the value expires.
    pub expires: Option<ShardTime>,
}

/// Edits, and the collection that they start from unless it is the key's own.
pub(super) type EditedCollection = (Option<Collection>, Edits);

impl Transaction {
    /// The bodies that come with it, in order.
    pub fn bodies(&self) -> impl Iterator<Item = Body> + '_ {
        self.0.values().filter_map(|step| step.write?.value.body())
    }

    /// True if it changes a key.
    #[must_use]
    pub fn writes(&self) -> bool {
        self.0.values().any(|step| step.write.is_some())
    }

    /// About how many bytes it takes in a log entry, its bodies among them.
    pub(super) fn weight(&self) -> usize {
        /// Bytes of a step, with versions and times of any real cluster.
        const STEP: usize = 64;
        let keys: usize = self.0.keys().map(|key| key.name().len() + STEP).sum();
        let bodies: usize = self.bodies().map(|body| body.length as usize).sum();
        keys + bodies
    }
}

impl CacheStore {
    pub(super) fn transact(
        &mut self,
        mut place: Place,
        transaction: Transaction,
        mut collections: Vec<CollectionWrite>,
        answers: BTreeMap<usize, Answers>,
        bodies: &dyn BodySource,
    ) -> Result<(), CacheRefusal> {
        let keys = transaction
            .0
            .keys()
            .map(|key| (key.namespace(), key.name()));
        for ((key, step), row) in transaction.0.iter().zip(self.rows.find_all(keys)) {
            self.check_namespace(key.namespace())?;
            let version = row.map_or(Version::NONE, |row| row.version);
            let found = row.is_some_and(|row| row.has_value()).then_some(version);
            if found != step.expected || step.write.is_some_and(|it| it.version <= version) {
                return Err(CacheRefusal::Outdated { version });
            }
        }
        let patches = collections.extract_if(.., |write| write.origin == Origin::Patch);
        let patches: BTreeMap<_, _> = patches.map(|write| (write.step, write.edits)).collect();
        let mut collections = self.resolve_origins(&transaction, collections);
        for (at, (key, step)) in transaction.0.into_iter().enumerate() {
            if let Some(write) = step.write {
                let edits = (collections.remove(&at), patches.get(&at));
                self.write_step(&mut place, &key, write, edits, answers.get(&at), bodies);
            }
        }
        Ok(())
    }

    fn write_step(
        &mut self,
        place: &mut Place,
        key: &CacheKey,
        write: KeyWrite,
        (edited, patch): (Option<EditedCollection>, Option<&Edits>),
        answers: Option<&Answers>,
        bodies: &dyn BodySource,
    ) {
        let (mut had_value, mut has_value, mut body) = (false, false, None);
        self.update_row(key, bodies, |row, garbage| {
            let mut old = row.value.take();
            had_value = old.is_some();
            row.value = match (write.value, edited) {
                (ValueWrite::Keep, None) => match patch {
                    Some(edits) => old.take().map(|value| value.patch(edits)),
                    None => old.take(),
                },
                (ValueWrite::Keep, Some((start, edits))) => {
                    let start = start.or_else(|| old.take()?.into_collection());
                    garbage.edit(*place, start, write.kind, &edits)
                }
                (ValueWrite::Put(body), _) => {
                    let body = BodyRef {
                        index: place.index,
                        ordinal: place.ordinal,
                        length: body.length,
                    };
                    place.ordinal = place.ordinal.saturating_add(1);
                    Some(Stored::in_log(body, write.kind))
                }
                (ValueWrite::Remove, _) => None,
            };
            garbage.retire(old);
            (has_value, body) = (row.value.is_some(), row.body());
            row.version = write.version;
            row.expires = write.expires.filter(|_| has_value);
            if let Some(answers) = answers {
                row.remember(answers, place.at);
            }
            if !has_value {
                row.keep_version(place.at);
            }
        });
        if has_value || had_value {
            self.history.record(key, has_value);
        }
        self.change(key, body.map_or(0, |body| body.length));
    }
}

fields!(KeyStep { expected, write });
fields!(KeyWrite {
    version,
    value,
    kind,
    expires
});

fields!(Transaction(steps: count_within("number of keys", 0..=MAX_PLAIN_KEYS)));
