//! What a program does with parts of a string.
//!
//! Invariant: a string is patched only on what replicas hold, so never after this transaction has put it.

use std::{ops::Range, sync::Arc};

use super::{Change, MAX_WRITTEN_BYTES, Undeclared, Value, View, WriteError, journal::Lineage};
use crate::cache::{
    collection::Edit,
    id::{CacheValue, Kind},
    operation::Ttl,
    patches::Patches,
    store::commit::Origin,
};

/// A shorter string is logged whole: that costs about as much as the rest of its log entry.
const MIN_BASE_BYTES: u64 = 4 << 10;
/// A string is logged whole again before its patches, or its growth, exceed its base divided by this. So on average a write
/// logs this many times the memory of its patch.
const REWRITE_RATIO: u64 = 8;

impl View {
    /// Lets programs add so many bytes of patches. Without room they put whole strings.
    pub const fn allow_patches(&mut self, bytes: u64) {
        self.patch_room = bytes;
    }

    /// The length of a key's string, without reading it; 0 if there is none.
    ///
    /// # Errors
    /// If the key is not declared, or holds another kind.
    pub fn string_length(&mut self, key: &[u8]) -> Result<usize, WriteError> {
        let at = self.declared(key)?;
        self.length_at(at)
    }

    /// Those bytes of a range that the string has. It has to be loaded, as for [`Self::get`].
    ///
    /// # Errors
    /// If the key is not declared, or holds another kind.
    pub fn read_range(&mut self, key: &[u8], range: Range<usize>) -> Result<Vec<u8>, WriteError> {
        let at = self.declared(key)?;
        let range = range.start..range.end.min(self.length_at(at)?);
        Ok(self.bytes_at(at, range)?.unwrap_or_default())
    }

    /// Overwrites part of a string, and returns its length. The string is created or padded with zeros if need be, and keeps
    /// its TTL.
    ///
    /// # Errors
    /// If the key is not declared or holds another kind, or a bound would be exceeded.
    pub fn write_range(
        &mut self,
        key: &[u8],
        offset: usize,
        bytes: &[u8],
    ) -> Result<usize, WriteError> {
        let at = self.declared(key)?;
        let (before, end) = (self.length_at(at)?, offset.saturating_add(bytes.len()));
        let length = before.max(end);
        self.check_length(length)?;
        if self.overwrite(at, offset..end, bytes)? || self.patch(at, offset, bytes)? {
            return Ok(length);
        }
        if let Some(mut whole) = self.bytes_at(at, 0..before)? {
            whole.resize(length, 0);
            if let Some(place) = whole.get_mut(offset..end) {
                place.copy_from_slice(bytes);
            }
            let expires = self.expiry(at, Ttl::Unchanged)?;
            self.store(at, CacheValue(whole.into(), Kind::Bytes), expires)?;
        }
        Ok(length)
    }

    /// A patched string as one value; none if its base is not loaded. It is built once, however often a program asks.
    pub(super) fn whole_string(&mut self, at: usize) -> Option<CacheValue> {
        if self.slots.get(at)?.state.whole.is_none() {
            let length = self.length_at(at).ok()?;
            let bytes = self.bytes_at(at, 0..length).ok()??;
            self.slots.get_mut(at)?.state.whole = Some(CacheValue(bytes.into(), Kind::Bytes));
        }
        self.slots.get(at)?.state.whole.clone()
    }

    fn length_at(&mut self, at: usize) -> Result<usize, WriteError> {
        match &self.slot(at)?.state.found.value {
            None => Ok(0),
            Some(value) if value.kind() == Kind::Bytes => Ok(value.bytes() as usize),
            Some(_) => Err(WriteError::WrongKind),
        }
    }

    /// A range that lies within a slot's string; none if that is not loaded.
    fn bytes_at(&mut self, at: usize, range: Range<usize>) -> Result<Option<Vec<u8>>, Undeclared> {
        if range.is_empty() {
            return Ok(Some(Vec::new()));
        }
        self.load_on_demand(at);
        let value = self.slot(at)?.state.found.value.as_ref();
        let bytes = match (value, value.map(Value::base)) {
            (Some(Value::Patched(_, patches)), Some(Value::Loaded(base))) => {
                Some(patches.read(base.as_bytes(), range))
            }
            (_, Some(Value::Loaded(whole))) => whole.as_bytes().get(range).map(<[u8]>::to_vec),
            _ => None,
        };
        if bytes.is_none() {
            self.note_unloaded(at);
        }
        Ok(bytes)
    }

    /// Changes a value in place if it was put since the last savepoint, because no undo needs it. True if it has.
    fn overwrite(
        &mut self,
        at: usize,
        range: Range<usize>,
        bytes: &[u8],
    ) -> Result<bool, Undeclared> {
        let epoch = self.epoch;
        let state = &mut self.slot(at)?.state;
        if state.epoch == epoch
            && state.put_bytes > 0
            && let Some(Value::Loaded(value)) = &mut state.found.value
            && range.end <= value.0.len()
            && let Some(place) = Arc::make_mut(&mut value.0).get_mut(range)
        {
            place.copy_from_slice(bytes);
            self.changes.push(at, true);
            return Ok(true);
        }
        Ok(false)
    }

    /// Logs a write as a patch. False, with nothing changed, if the string has to be put whole.
    fn patch(&mut self, at: usize, offset: usize, bytes: &[u8]) -> Result<bool, Undeclared> {
        let state = &self.slots.get(at).ok_or(Undeclared)?.state;
        let is_put = state.change == Change::Value && state.lineage.is_none();
        let Some(value) = state.found.value.as_ref().filter(|_| !is_put) else {
            return Ok(false);
        };
        let mut lineage = state.lineage.unwrap_or(Lineage::new(Origin::Patch));
        let (base, expires) = (value.base().clone(), state.found.expires);
        let (length, allowance) = (base.bytes(), base.bytes() / REWRITE_RATIO);
        let (logged, end) = (lineage.bytes, (offset + bytes.len()) as u64);
        if self.patch_room == 0
            || length < MIN_BASE_BYTES
            || end > length + allowance
            || (bytes.is_empty() && end > value.bytes())
            || (logged + bytes.len()) as u64 > allowance
        {
            return Ok(false);
        }
        let (mut patches, held) = if let Value::Patched(_, patches) = value {
            (patches.clone(), patches.bytes())
        } else {
            (Patches::default(), 0)
        };
        patches.write(offset, bytes);
        let growth = patches.bytes().saturating_sub(held);
        // A put that follows replaces these edits, as it would replace an earlier put.
        let earlier = (state.epoch == self.epoch).then_some(state.put_bytes);
        let mark = self.journal.len();
        let edit = Edit::Replace {
            rank: offset,
            name: bytes,
        };
        self.journal.push(&mut lineage, edit);
        let added = lineage.bytes - logged;
        if patches.bytes() > allowance
            || growth > self.patch_room
            || self.cost.written + added > MAX_WRITTEN_BYTES
        {
            self.journal.truncate(mark);
            return Ok(false);
        }
        let put_bytes = earlier.unwrap_or(0) + added;
        let value = Some(Value::Patched(Box::new(base), patches));
        let state = self.write(at, value, expires, Change::Value)?;
        (state.lineage, state.put_bytes) = (Some(lineage), put_bytes);
        self.cost.written += put_bytes;
        self.cost.stores = true;
        self.patch_room -= growth;
        Ok(true)
    }
}
