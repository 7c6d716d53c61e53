//! What a program does with collections, and with whole keys of any kind.
//!
//! Invariant: a slot's lineage leads to exactly the collection that it holds.

use super::{
    Change, MAX_COPIED_BYTES, MAX_WRITTEN_BYTES, Value, View, WriteError, journal::Lineage,
};
use crate::cache::{
    collection::{Collection, Edit, flat_hash, stream::StreamEdit},
    id::Kind,
    operation::Ttl,
    store::commit::Origin,
};

impl View {
    /// A key's collection as it is now; an empty one if the key has no value. A flat hash has to be loaded,
    /// as for [`Self::get`].
    ///
    /// # Errors
    /// If the key is not declared, or holds another kind.
    pub fn collection(&mut self, key: &[u8], kind: Kind) -> Result<Collection, WriteError> {
        let at = self.declared(key)?;
        self.collection_at(at, kind)
    }

    /// Edits a key's collection, and returns how many elements were added or removed. The key is created if need be,
    /// keeps its TTL, and is deleted with its last element. An edit without effect is no write.
    ///
    /// # Errors
    /// If the key is not declared or holds another kind, or a bound would be exceeded.
    pub fn edit(&mut self, key: &[u8], kind: Kind, edit: Edit<'_>) -> Result<usize, WriteError> {
        let at = self.declared(key)?;
        let collection = self.collection_at(at, kind)?;
        if let Some(len) = edit.longest_stored() {
            self.check_length(len)?;
        }
        let mark = self.journal.len();
        let edited = self.apply(at, collection, edit);
        if !matches!(edited, Ok(Some(_))) {
            self.journal.truncate(mark);
        }
        edited.map(Option::unwrap_or_default)
    }

    /// As [`Self::edit`], for what a stream notes when a consumer takes entries. It counts as a worker's pop, not as new
    /// data, although the stream grows until the entries are acknowledged.
    ///
    /// # Errors
    /// The same.
    pub fn record_delivery(
        &mut self,
        key: &[u8],
        edit: StreamEdit<'_>,
    ) -> Result<usize, WriteError> {
        let (before, stores) = (
            self.collection(key, Kind::Stream)?.bytes(),
            self.cost.stores,
        );
        let count = self.edit(key, Kind::Stream, Edit::Stream(edit))?;
        let after = self.collection(key, Kind::Stream)?.bytes();
        self.cost.stores = stores;
        self.cost.removes_first |= count > 0 && !stores;
        self.cost.delivered += after.saturating_sub(before);
        Ok(count)
    }

    /// Gives a key the value and the TTL of another. False if that has no value.
    ///
    /// # Errors
    /// If a key is not declared, or a bound would be exceeded.
    pub fn copy(&mut self, from: &[u8], to: &[u8]) -> Result<bool, WriteError> {
        self.transfer(from, to, true)
    }

    /// As [`Self::copy`], and deletes the source.
    ///
    /// # Errors
    /// The same.
    pub fn rename(&mut self, from: &[u8], to: &[u8]) -> Result<bool, WriteError> {
        Ok(self.transfer(from, to, false)? && (from == to || self.delete(from)?))
    }

    fn collection_at(&mut self, at: usize, kind: Kind) -> Result<Collection, WriteError> {
        if kind == Kind::Hash {
            self.load_on_demand(at);
        }
        let state = &mut self.slot(at)?.state;
        match &state.found.value {
            None => {}
            Some(value) if value.kind() != kind || kind == Kind::Bytes => {
                return Err(WriteError::WrongKind);
            }
            Some(Value::Collection(collection)) => return Ok(collection.clone()),
            Some(Value::Loaded(value)) if !value.as_bytes().is_empty() => {
                let decode = || flat_hash::decode(value.as_bytes());
                return Ok(state.decoded.get_or_insert_with(decode).clone());
            }
            Some(Value::Loaded(_) | Value::Stored(..) | Value::Patched(..)) => {
                self.note_unloaded(at);
            }
        }
        Ok(Collection::new(kind))
    }

    fn apply(
        &mut self,
        at: usize,
        mut collection: Collection,
        edit: Edit<'_>,
    ) -> Result<Option<usize>, WriteError> {
        let epoch = self.epoch;
        let expires = self.expiry(at, Ttl::Unchanged)?;
        let known = self.slot(at)?.state.lineage;
        let mut lineage = known.unwrap_or_else(|| self.log_whole(&collection));
        self.journal.push(&mut lineage, edit);
        let logged = lineage.bytes - known.map_or(0, |known| known.bytes);
        if self.cost.written + logged > MAX_WRITTEN_BYTES {
            return Err(WriteError::TooMuch);
        }
        let state = &mut self.slot(at)?.state;
        let count = match &mut state.found.value {
            // No undo needs the slot's own collection, and nothing can fail any more: spare the copy of a path.
            Some(Value::Collection(own)) if state.epoch == epoch => {
                drop(collection);
                let count = own.apply(edit);
                collection = own.clone();
                count
            }
            Some(_) | None => collection.apply(edit),
        };
        if count.is_none() {
            return Ok(None);
        }
        let stores = edit.longest_stored().is_some();
        self.cost.written += logged;
        self.cost.stores |= stores;
        self.cost.removes_first |= !self.cost.stores && count != Some(0);
        let kept = (!collection.is_empty()).then_some((Value::Collection(collection), lineage));
        let (value, lineage) = kept.unzip();
        self.write(at, value, expires, Change::Value)?.lineage = lineage;
        Ok(count)
    }

    /// The lineage of a collection that replicas do not have: a new one, or a flat hash. That stays on disk,
    /// because its cluster may have no memory for it.
    fn log_whole(&mut self, collection: &Collection) -> Lineage {
        let mut lineage = Lineage::new(Origin::Empty);
        lineage.prefers_value =
            collection.kind() == Kind::Hash && (self.saves_memory || !collection.is_empty());
        for (rank, element) in collection.iter().enumerate() {
            let edit = Edit::append(collection.kind(), rank, element);
            self.journal.push(&mut lineage, edit);
        }
        lineage
    }

    fn transfer(&mut self, from: &[u8], to: &[u8], is_copy: bool) -> Result<bool, WriteError> {
        // Both first, so that one run notes both if they are undeclared.
        let (source, target) = (self.declared(from), self.declared(to));
        let (source, target) = (source?, target?);
        self.load_on_demand(source);
        let state = &self.slot(source)?.state;
        let (found, mut lineage) = (state.found.clone(), state.lineage);
        match found.value {
            None => return Ok(false),
            Some(_) if source == target => {}
            Some(Value::Stored(..)) => self.note_unloaded(source),
            Some(Value::Loaded(value)) => self.store(target, value, found.expires)?,
            Some(Value::Patched(..)) => {
                if let Some(value) = self.whole_string(source) {
                    self.store(target, value, found.expires)?;
                }
            }
            Some(Value::Collection(collection)) => {
                if is_copy && let Some(lineage) = &mut lineage {
                    self.charge_copy(&collection, lineage)?;
                }
                let value = Some(Value::Collection(collection));
                let state = self.write(target, value, found.expires, Change::Value)?;
                state.lineage = lineage;
            }
        }
        Ok(true)
    }

    /// Replicas copy the origin, and get the edits since then a second time.
    fn charge_copy(&mut self, of: &Collection, lineage: &mut Lineage) -> Result<(), WriteError> {
        let mut cost = self.cost;
        let mut bytes = of.bytes();
        if let Origin::Key(at) | Origin::Copy(at) = lineage.origin {
            bytes = bytes.max(self.slot(at)?.first_bytes);
            lineage.origin = Origin::Copy(at);
        }
        cost.copied += bytes;
        cost.written += lineage.bytes;
        cost.stores = true;
        if cost.copied > MAX_COPIED_BYTES {
            return Err(WriteError::CopyTooLarge);
        }
        if cost.written > MAX_WRITTEN_BYTES {
            return Err(WriteError::TooMuch);
        }
        self.cost = cost;
        Ok(())
    }
}
