//! Several keys change at once, if all of them hold what their writer saw.
//!
//! Invariants: all of a transaction is applied or nothing; a key that it deletes keeps its version for
//! [`REPEAT_LIFE`], so that whoever watches an absent key can tell that it was written meanwhile.

use std::collections::BTreeMap;

use super::{
    CacheRefusal, Memory, Place, REPEAT_LIFE,
    command::ValueWrite,
    row::{Remembered, Row},
};
use crate::{
    cache::{
        content::Answers,
        id::{CacheKey, Kind, Version},
    },
    codec::{Decode, DecodeError, Encode, Reader, count_within, fields},
    types::{
        body::{Body, BodyRef},
        id::ShardTime,
    },
};

/// Most keys of a transaction: bounds the work of one step.
pub const MAX_KEYS: usize = 4_096;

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

impl Transaction {
    /// The bodies that come with it, in order.
    pub fn bodies(&self) -> impl Iterator<Item = Body> + '_ {
        self.0.values().filter_map(|step| match step.write?.value {
            ValueWrite::Put(body) => Some(body),
            ValueWrite::Keep | ValueWrite::Remove => None,
        })
    }

    /// True if it changes a key.
    #[must_use]
    pub fn writes(&self) -> bool {
        self.0.values().any(|step| step.write.is_some())
    }

    /// About how many bytes it takes in a log entry, its bodies among them.
    pub(super) fn weight(&self) -> usize {
        /// Bytes of a step, at most.
        const STEP: usize = 96;
        let keys: usize = self.0.keys().map(|key| key.name().len() + STEP).sum();
        let bodies: usize = self.bodies().map(|body| body.length as usize).sum();
        keys + bodies
    }
}

impl Memory {
    pub(super) fn transact(
        &mut self,
        mut place: Place,
        transaction: Transaction,
    ) -> Result<(), CacheRefusal> {
        for (key, step) in &transaction.0 {
            self.check_namespace(key.namespace())?;
            let row = self.rows.get(key);
            let version = row.map_or(Version::NONE, |row| row.version);
            let found = row.and_then(|row| row.body).map(|_| version);
            if found != step.expected || step.write.is_some_and(|it| it.version <= version) {
                return Err(CacheRefusal::Outdated { version });
            }
        }
        for (key, step) in transaction.0 {
            if let Some(write) = step.write {
                self.write_step(&mut place, key, write);
            }
        }
        Ok(())
    }

    fn write_step(&mut self, place: &mut Place, key: CacheKey, write: KeyWrite) {
        let before = self.rows.get(&key);
        let had = before.and_then(|row| Some((row.body?, row.kind)));
        let value = match write.value {
            ValueWrite::Keep => had,
            ValueWrite::Put(body) => {
                let body = BodyRef {
                    index: place.index,
                    ordinal: place.ordinal,
                    length: body.length,
                };
                place.ordinal = place.ordinal.saturating_add(1);
                Some((body, write.kind))
            }
            ValueWrite::Remove => None,
        };
        let remembered = match value {
            Some(_) => before.and_then(|row| row.remembered.clone()),
            None => Some(Box::new(Remembered {
                answers: before.map_or_else(Answers::default, Row::answers),
                until: place.at.plus(REPEAT_LIFE),
            })),
        };
        let row = Row {
            version: write.version,
            body: value.map(|(body, _)| body),
            kind: value.map_or(Kind::Bytes, |(_, kind)| kind),
            expires: write.expires.filter(|_| value.is_some()),
            remembered,
        };
        if value.is_some() || had.is_some() {
            self.history.record(&key, value.is_some());
        }
        self.change(&key, row.body.map_or(0, |body| body.length));
        self.replace(key, row);
    }
}

fields!(KeyStep { expected, write });
fields!(KeyWrite {
    version,
    value,
    kind,
    expires
});

fields!(Transaction(steps: count_within("number of keys", 0..=MAX_KEYS)));
