//! What an owner has written comes into the memory.
//!
//! Invariants: a write is applied once, and only on the version that it was made on. The home sees to that
//! already; this guards what is replicated against any mistake of a home's.

use super::{
    CacheRefusal, CacheStore, Place,
    command::{MAX_TTL, RowWrite, ValueWrite},
    row::Stored,
};
use crate::{
    cache::{id::CacheKey, operation::Ttl},
    types::body::{BodyRef, BodySource},
};

impl CacheStore {
    pub(super) fn write(
        &mut self,
        place: Place,
        key: &CacheKey,
        write: &RowWrite,
        bodies: &dyn BodySource,
    ) -> Result<(), CacheRefusal> {
        self.check_namespace(key.namespace())?;
        let known = self.namespaces.get(&key.namespace());
        let usual = known.and_then(|known| known.definition.default_ttl);
        let before = self.rows.get(key);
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
        let had_value = before.is_some_and(|row| row.has_value());
        let expires = match write.ttl {
            Ttl::Unchanged | Ttl::IfNew(_) if had_value => before.and_then(|row| row.expires),
            Ttl::Unchanged | Ttl::Usual => usual.map(|span| place.at.plus(span)),
            Ttl::Never => None,
            Ttl::After(span) | Ttl::IfNew(span) => Some(place.at.plus(span)),
            Ttl::Until(end) => Some(end.min(place.at.plus(MAX_TTL))),
        };
        let (mut has_value, mut body) = (false, None);
        self.update_row(key, bodies, |row, garbage| {
            match write.value {
                ValueWrite::Keep => {}
                ValueWrite::Put(body) => {
                    garbage.retire(row.value.replace(Stored::Bytes(BodyRef {
                        index: place.index,
                        ordinal: place.ordinal,
                        length: body.length,
                    })));
                }
                ValueWrite::Remove => garbage.retire(row.value.take()),
            }
            (has_value, body) = (row.value.is_some(), row.body());
            row.version = write.version;
            row.expires = expires.filter(|_| has_value);
            row.remember(&write.answers, place.at);
        });
        if has_value || had_value {
            self.history.record(key, has_value);
        }
        self.change(key, body.map_or(0, |body| body.length));
        Ok(())
    }
}
