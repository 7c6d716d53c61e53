//! What an owner has written comes into the memory.
//!
//! Invariants: a write is applied once, and only on the version that it was made on. The home sees to that
//! already; this guards what is replicated against any mistake of a home's.

use super::{
    CacheRefusal, Memory, Place,
    command::{MAX_TTL, RowWrite, ValueWrite},
    row::{Row, Stored},
};
use crate::{
    cache::{id::CacheKey, operation::Ttl},
    types::body::BodyRef,
};

impl Memory {
    pub(super) fn write(
        &mut self,
        place: Place,
        key: CacheKey,
        write: &RowWrite,
    ) -> Result<(), CacheRefusal> {
        self.check_namespace(key.namespace())?;
        let known = self.namespaces.get(&key.namespace());
        let usual = known.and_then(|known| known.definition.default_ttl);
        let before = self.rows.get(&key);
        let present = before.map_or(self.floor, |row| row.version);
        if before.is_some() && present == write.version {
            return Ok(());
        }
        // The owner of a key without a row may know an earlier floor.
        let is_on_it = match before {
            Some(row) => row.version == write.base,
            None => write.base <= self.floor,
        };
        if !is_on_it || write.version <= write.base {
            return Err(CacheRefusal::Outdated { version: present });
        }
        let value = match write.value {
            ValueWrite::Keep => before.and_then(|row| row.value.clone()),
            ValueWrite::Put(body) => Some(Stored::Bytes(BodyRef {
                index: place.index,
                ordinal: place.ordinal,
                length: body.length,
            })),
            ValueWrite::Remove => None,
        };
        let expires = match write.ttl {
            Ttl::Unchanged | Ttl::IfNew(_) if before.is_some_and(|row| row.value.is_some()) => {
                before.and_then(|row| row.expires)
            }
            Ttl::Unchanged | Ttl::Usual => usual.map(|span| place.at.plus(span)),
            Ttl::Never => None,
            Ttl::After(span) | Ttl::IfNew(span) => Some(place.at.plus(span)),
            Ttl::Until(end) => Some(end.min(place.at.plus(MAX_TTL))),
        };
        let mut row = Row {
            version: write.version,
            expires: expires.filter(|_| value.is_some()),
            value,
            remembered: before.and_then(|row| row.remembered.clone()),
        };
        if row.value.is_some() || before.is_some_and(|row| row.value.is_some()) {
            self.history.record(&key, row.value.is_some());
        }
        row.remember(&write.answers, place.at);
        self.change(&key, row.body().map_or(0, |body| body.length));
        self.replace(key, row);
        Ok(())
    }
}
