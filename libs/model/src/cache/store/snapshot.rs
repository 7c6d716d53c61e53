//! The memory as bytes.
//!
//! Invariants: each fact is written once, and the index is rebuilt; a state that is restored keeps every
//! invariant of [`CacheStore`], or it is refused.

use super::{CacheStore, Due, Eviction, Known, define::AT_ONCE, row::Indexed, table::RowTable};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields},
    types::number::LAST_COUNT,
};

fields!(Known {
    revision,
    definition
});

impl Encode for CacheStore {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.encode_with(out, |out| self.rows.encode_into(out));
    }
}

impl CacheStore {
    /// Takes the rows out of a [point](Self::point), so that they can be freed while it is [encoded](Self::encode_with).
    pub(crate) fn take_rows(&mut self) -> RowTable {
        std::mem::take(&mut self.rows)
    }

    /// Appends its encoding, of which `put_rows` appends the rows.
    pub(crate) fn encode_with(&self, out: &mut dyn Sink, put_rows: impl FnOnce(&mut dyn Sink)) {
        let Self {
            namespaces,
            gone,
            rows: _,
            agents,
            floor,
            terms_before,
            unsaved,
            last_change,
            // In sections of their own.
            receipts: _,
            forgotten_deletions: _,
            archive: _,
            flushing: _,
            index: _,
            history: _,
            garbage: _,
            eviction_cursor: _,
        } = self;
        namespaces.encode_into(out);
        gone.encode_into(out);
        put_rows(out);
        agents.encode_into(out);
        floor.encode_into(out);
        terms_before.encode_into(out);
        unsaved.encode_into(out);
        last_change.encode_into(out);
    }
}

impl Decode for CacheStore {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let mut store = Self {
            namespaces: Decode::decode_from(input)?,
            gone: Decode::decode_from(input)?,
            rows: Decode::decode_from(input)?,
            agents: Decode::decode_from(input)?,
            floor: Decode::decode_from(input)?,
            terms_before: Decode::decode_from(input)?,
            unsaved: Decode::decode_from(input)?,
            last_change: Decode::decode_from(input)?,
            ..Self::default()
        };
        check_bounds("last change", store.last_change.0, 0, LAST_COUNT)?;
        store.restore_index()?;
        Ok(store)
    }
}

const fn wrong<T>(what: &'static str) -> Result<T, DecodeError> {
    Err(DecodeError::Inconsistent { what })
}

impl CacheStore {
    /// See [`crate::Machine::merge_layers`].
    pub(crate) fn merge_layers(&mut self) {
        self.namespaces.merge();
        self.unsaved.merge();
        self.receipts.merge();
        self.archive.merge();
    }

    /// What there is now of all that is written, apart from the memory: its encoding is that of the memory
    /// at this moment. Takes the same time however many keys there are.
    #[must_use]
    pub fn point(&mut self) -> Self {
        Self {
            namespaces: self.namespaces.freeze(),
            gone: self.gone.clone(),
            rows: self.rows.clone(),
            agents: self.agents.clone(),
            floor: self.floor,
            terms_before: self.terms_before,
            unsaved: self.unsaved.freeze(),
            last_change: self.last_change,
            receipts: self.receipts.freeze(),
            forgotten_deletions: self.forgotten_deletions.clone(),
            archive: self.archive.freeze(),
            flushing: self.flushing.clone(),
            ..Self::default()
        }
    }

    fn restore_index(&mut self) -> Result<(), DecodeError> {
        let is_gone = |namespace: u64| self.gone.contains(namespace);
        if self.namespaces.iter().any(|(id, _)| is_gone(id.0)) {
            return wrong("a namespace that is there and was removed");
        }
        for (namespace, row) in self.rows.iter() {
            if row.expires.is_some() && !row.has_value() {
                return wrong("an age without a value");
            }
            if is_gone(namespace.0) {
                self.index.set_due(AT_ONCE, Due::Sweep(namespace), true);
            } else if !self.namespaces.contains_key(&namespace) {
                return wrong("a key of no namespace");
            }
            self.index
                .update(&row.key(namespace), Indexed::default(), row.indexed());
            if let Some(tombstone) = row.tombstone() {
                self.index.tombstones.insert(tombstone);
            }
        }
        for (namespace, known) in &self.namespaces {
            if known.definition.redis.is_some() {
                self.index.backed.insert(*namespace);
            }
            if known.definition.eviction == Eviction::Lru {
                self.index.evicting.insert(*namespace);
            }
        }
        self.restore_unsaved()
    }
}
