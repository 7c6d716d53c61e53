//! Which keys a program has written, in order, for those who wait for them or listen to them.
//!
//! Invariant: a write that is undone is not listed.

use super::{Slot, View};
use crate::cache::id::CacheKey;

/// Consecutive writes of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyChange {
    /// The key.
    pub key: CacheKey,
    /// True if it had a value before them.
    pub had_value: bool,
    /// True if it has one now.
    pub has_value: bool,
}

/// What a view has found expired in a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expired {
    /// Its value.
    Value,
    /// Fields of its hash, but not all.
    SomeFields,
    /// All of them.
    AllFields,
}

#[derive(Debug, Default)]
pub(super) struct ChangeLog {
    is_enabled: bool,
    /// Each written slot, and whether it had a value.
    writes: Vec<(usize, bool)>,
    /// The last mark. No write is merged with one before it.
    mark: usize,
    /// So many slots have been looked at for expired values.
    checked_slots: usize,
}

impl ChangeLog {
    pub(super) const fn len(&self) -> usize {
        self.writes.len()
    }

    pub(super) fn push(&mut self, at: usize, had_value: bool) {
        let last = self.writes.get(self.mark..).and_then(<[_]>::last);
        if self.is_enabled && last.is_none_or(|(slot, _)| *slot != at) {
            self.writes.push((at, had_value));
        }
    }

    pub(super) fn truncate(&mut self, len: usize) {
        self.writes.truncate(len);
        self.mark = self.mark.min(len);
    }
}

impl View {
    /// Without this, no changes and no expired keys are listed.
    pub const fn record_changes(&mut self) {
        self.changes.is_enabled = true;
    }

    /// Marks this moment of the present program, which began at 0.
    pub const fn mark_changes(&mut self) -> usize {
        self.changes.mark = self.changes.len();
        self.changes.mark
    }

    /// What the present program has written since a mark. A key may be listed several times.
    #[must_use]
    pub fn changes_since(&self, mark: usize) -> Vec<KeyChange> {
        let writes = self.changes.writes.get(mark..).unwrap_or_default();
        let changes = writes.iter().filter_map(|&(at, had_value)| {
            let slot = self.slots.get(at)?;
            Some(KeyChange {
                key: slot.key.clone(),
                had_value,
                has_value: slot.state.found.value.is_some(),
            })
        });
        changes.collect()
    }

    /// The reserved keys in which something had expired when the view got them, each once. The transaction deletes that.
    pub fn take_expired(&mut self) -> Vec<(CacheKey, Expired)> {
        let start = std::mem::replace(&mut self.changes.checked_slots, self.reserved);
        let slots = self.slots.get(start..self.reserved);
        let slots = slots
            .filter(|_| self.changes.is_enabled)
            .unwrap_or_default();
        let expired = |slot: &Slot| slot.expired.map(|what| (slot.key.clone(), what));
        slots.iter().filter_map(expired).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::cache::{
        id::Kind,
        operation::Ttl,
        view::{Entry, View},
    };

    fn listed(view: &View, mark: usize) -> Vec<(Vec<u8>, bool, bool)> {
        let changes = view.changes_since(mark).into_iter();
        changes
            .map(|it| (it.key.name().to_vec(), it.had_value, it.has_value))
            .collect()
    }

    #[test]
    fn writes_are_merged_up_to_a_mark_and_forgotten_when_undone() {
        let keys = [b"a", b"b"].map(|name| (name.to_vec(), Entry::default()));
        let mut view = View::detached(keys.into(), 0);
        view.record_changes();
        view.put(b"a", Kind::Bytes, b"1", Ttl::Never).unwrap();
        view.put(b"a", Kind::Bytes, b"2", Ttl::Never).unwrap();
        assert_eq!(listed(&view, 0), [(b"a".to_vec(), false, true)]);
        let mark = view.mark_changes();
        view.delete(b"a").unwrap();
        let savepoint = view.savepoint();
        view.put(b"b", Kind::Bytes, b"3", Ttl::Never).unwrap();
        view.rollback(savepoint);
        assert_eq!(listed(&view, mark), [(b"a".to_vec(), true, false)]);
    }
}
