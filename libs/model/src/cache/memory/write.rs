//! What an owner has written comes into the memory.
//!
//! Invariants: a write is applied once, and only on the version that it was made on. The home sees to that
//! already; this guards what is replicated against any mistake of a home's.

use super::{
    CacheRefusal, Memory, Place,
    command::{MAX_TTL, RowWrite, ValueWrite},
    row::Row,
};
use crate::{
    cache::{
        id::{CacheKey, Kind},
        operation::Ttl,
    },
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
        let body = match write.value {
            ValueWrite::Keep => before.and_then(|row| row.body),
            ValueWrite::Put(body) => Some(BodyRef {
                index: place.index,
                ordinal: place.ordinal,
                length: body.length,
            }),
            ValueWrite::Remove => None,
        };
        let kind = match (write.value, before) {
            (ValueWrite::Keep, Some(row)) => row.kind,
            (ValueWrite::Keep | ValueWrite::Put(_) | ValueWrite::Remove, _) => Kind::Bytes,
        };
        let expires = match write.ttl {
            Ttl::Unchanged | Ttl::IfNew(_) if before.is_some_and(|row| row.body.is_some()) => {
                before.and_then(|row| row.expires)
            }
            Ttl::Unchanged | Ttl::Usual => usual.map(|span| place.at.plus(span)),
            Ttl::Never => None,
            Ttl::After(span) | Ttl::IfNew(span) => Some(place.at.plus(span)),
            Ttl::Until(end) => Some(end.min(place.at.plus(MAX_TTL))),
        };
        let mut row = Row {
            version: write.version,
            body,
            kind,
            expires: expires.filter(|_| body.is_some()),
            remembered: before.and_then(|row| row.remembered.clone()),
        };
        if body.is_some() || before.is_some_and(|row| row.body.is_some()) {
            self.history.record(&key, body.is_some());
        }
        row.remember(&write.answers, place.at);
        self.change(&key, body.map_or(0, |body| body.length));
        self.replace(key, row);
        Ok(())
    }
}
