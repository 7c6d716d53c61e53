//! Gives equal names and values of a snapshot one allocation.
//!
//! A running shard shares them: 64 locks that were acquired together have one value, and the reply that a session keeps has
//! the locks' names. A snapshot spells out each use, so a restored shard could otherwise take several times the memory.
//!
//! Invariant: it changes only where equal bytes lie, never what is decoded.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex, PoisonError},
};

/// The fewest new items between two sweeps.
const MIN_SWEEP_INTERVAL: usize = 1_024;
/// Or one part in so many of all items, if that is more.
const SWEEP_PARTS: usize = 16;

/// See the module. The readers of all links of a snapshot share one.
#[derive(Debug, Default)]
pub(super) struct Interner {
    texts: Mutex<Table<str>>,
    bytes: Mutex<Table<[u8]>>,
}

impl Interner {
    pub(super) fn text(&self, text: Arc<str>) -> Arc<str> {
        let mut table = self.texts.lock().unwrap_or_else(PoisonError::into_inner);
        table.intern(text)
    }

    pub(super) fn bytes(&self, bytes: Arc<[u8]>) -> Arc<[u8]> {
        let mut table = self.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        table.intern(bytes)
    }
}

#[derive(Debug)]
struct Table<T: ?Sized> {
    items: BTreeSet<Arc<T>>,
    added_since_sweep: usize,
}

impl<T: ?Sized> Default for Table<T> {
    fn default() -> Self {
        Self {
            items: BTreeSet::new(),
            added_since_sweep: 0,
        }
    }
}

impl<T: Ord + ?Sized> Table<T> {
    fn intern(&mut self, item: Arc<T>) -> Arc<T> {
        if let Some(known) = self.items.get(&item) {
            return Arc::clone(known);
        }
        self.added_since_sweep += 1;
        // A later link removes rows of an earlier one, whose names must not stay here.
        if self.added_since_sweep > MIN_SWEEP_INTERVAL.max(self.items.len() / SWEEP_PARTS) {
            self.items.retain(|it| Arc::strong_count(it) > 1);
            self.added_since_sweep = 0;
        }
        self.items.insert(Arc::clone(&item));
        item
    }
}

#[cfg(test)]
mod tests {
    use std::ptr;

    use super::*;
    use crate::{
        codec::{Decode, Encode, Reader},
        queue::id::OrderingKey,
        types::{
            id::{LockName, Owner},
            value::Value,
        },
    };

    fn is_shared<T: Encode + Decode>(item: &T, bytes_of: fn(&T) -> &[u8]) -> [bool; 2] {
        let mut bytes: Vec<u8> = Vec::new();
        item.encode_into(&mut bytes);
        item.encode_into(&mut bytes);
        [Reader::new(&bytes), Reader::new(&bytes).interning()].map(|mut input| {
            let mut link = input.split(bytes.len() / 2).unwrap();
            let (first, second) = (T::decode_from(&mut link), T::decode_from(&mut input));
            let (first, second) = (first.unwrap(), second.unwrap());
            assert_eq!(bytes_of(&second), bytes_of(item));
            ptr::eq(bytes_of(&first), bytes_of(&second))
        })
    }

    #[test]
    fn equal_names_and_values_of_a_snapshot_are_kept_once() {
        let text = "a".repeat(100);
        let (name, owner) = (LockName::new(&text).unwrap(), Owner::new(&text).unwrap());
        let value = Value::new(text.as_bytes()).unwrap();
        let key = OrderingKey::new(&text).unwrap();
        assert_eq!(is_shared(&name, |it| it.as_str().as_bytes()), [false, true]);
        assert_eq!(
            is_shared(&owner, |it| it.as_str().as_bytes()),
            [false, true]
        );
        assert_eq!(is_shared(&key, |it| it.as_str().as_bytes()), [false, true]);
        assert_eq!(is_shared(&value, Value::as_bytes), [false, true]);
    }

    #[test]
    fn items_that_nothing_else_uses_are_dropped() {
        let mut table = Table::<str>::default();
        let kept = table.intern("kept".into());
        for nth in 0..10 * MIN_SWEEP_INTERVAL {
            table.intern(nth.to_string().into());
        }
        assert!(table.items.len() <= MIN_SWEEP_INTERVAL + 2);
        assert!(Arc::ptr_eq(&kept, &table.intern("kept".into())));
    }
}
