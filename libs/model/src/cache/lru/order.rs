//! The keys of one namespace with the stamps of their last use, in one tree that finds them by name and by age.
//!
//! Invariant: keys with equal stamps leave in the order of their names.

use std::{ops::Bound, sync::Arc};

use crate::{
    cache::id::{CacheKey, NamespaceId},
    collections::cow_tree::{CowTree, Keyed},
};

/// A name up to this length takes no more room in an [`Entry`] than a pointer to it would.
pub(in crate::cache) const MAX_SHORT_NAME_BYTES: usize = 22;

/// See the module.
#[derive(Debug)]
pub(super) struct Order {
    namespace: NamespaceId,
    entries: CowTree<Entry>,
    len: usize,
}

#[derive(Clone, Debug)]
struct Entry {
    name: Name,
    stamp: u64,
}

#[derive(Clone, Debug)]
enum Name {
    Short(u8, [u8; MAX_SHORT_NAME_BYTES]),
    Long(Arc<[u8]>),
}

impl Name {
    fn of(key: &CacheKey) -> Self {
        let (name, mut bytes) = (key.name(), [0_u8; MAX_SHORT_NAME_BYTES]);
        let Some(start) = bytes.get_mut(..name.len()) else {
            return Self::Long(Arc::clone(&key.name));
        };
        start.copy_from_slice(name);
        Self::Short(name.len() as u8, bytes)
    }
}

impl Keyed for Entry {
    #[inline]
    fn key(&self) -> &[u8] {
        match &self.name {
            Name::Short(len, bytes) => bytes.get(..usize::from(*len)).unwrap_or_default(),
            Name::Long(name) => name,
        }
    }

    #[inline]
    fn priority(&self) -> u64 {
        self.stamp
    }
}

impl Order {
    pub(super) fn new(namespace: NamespaceId) -> Self {
        Self {
            namespace,
            entries: CowTree::default(),
            len: 0,
        }
    }

    pub(super) const fn len(&self) -> usize {
        self.len
    }

    pub(super) fn contains(&self, key: &CacheKey) -> bool {
        self.entries.get(key.name()).is_some()
    }

    /// Gives a key a new stamp, or removes it.
    pub(super) fn set(&mut self, key: &CacheKey, stamp: Option<u64>) {
        self.entries.update(key.name(), |old| {
            self.len -= usize::from(old.is_some());
            let stamp = stamp?;
            self.len += 1;
            // The name that is here already, which a row may share.
            let name = old.map_or_else(|| Name::of(key), |old| old.name.clone());
            Some(Entry { name, stamp })
        });
    }

    /// Removes the key with the lowest stamp.
    pub(super) fn pop_oldest(&mut self) -> Option<CacheKey> {
        let key = self.key_of(self.entries.first_by_priority()?);
        self.set(&key, None);
        Some(key)
    }

    /// At most `count` keys after one, by name.
    pub(super) fn after(&self, after: Option<&CacheKey>, count: usize) -> Vec<CacheKey> {
        let from = after.map_or(Bound::Unbounded, |key| Bound::Excluded(key.name()));
        let entries = self.entries.leaves_from(from).flatten().take(count);
        entries.map(|entry| self.key_of(entry)).collect()
    }

    fn key_of(&self, entry: &Entry) -> CacheKey {
        match &entry.name {
            Name::Short(..) => CacheKey::from_prefix(self.namespace, entry.key()),
            Name::Long(name) => CacheKey::from_shared(self.namespace, Arc::clone(name)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use xxhash_rust::xxh3::xxh3_64;

    use super::{CacheKey, Entry, NamespaceId, Order};

    const NAMESPACE: NamespaceId = NamespaceId(7);

    #[test]
    fn an_entry_takes_32_bytes() {
        assert_eq!(size_of::<Entry>(), 32);
    }

    #[test]
    fn keys_leave_as_they_would_from_a_plain_map() {
        let (mut order, mut plain) = (Order::new(NAMESPACE), BTreeMap::<CacheKey, u64>::new());
        for step in 0..6_000_u64 {
            let any = xxh3_64(&step.to_le_bytes());
            let nth = (any % 900) as usize;
            // Short and long names.
            let name = format!("{nth:0width$}", width = 20 + nth % 5);
            let key = CacheKey::new(NAMESPACE, name.as_bytes()).unwrap();
            assert_eq!(order.contains(&key), plain.contains_key(&key));
            match (any >> 32) % 8 {
                0 => {
                    let oldest = plain.iter().map(|(key, stamp)| (*stamp, key)).min();
                    let oldest = oldest.map(|(_, key)| key.clone());
                    assert_eq!(order.pop_oldest(), oldest);
                    plain.retain(|key, _| Some(key) != oldest.as_ref());
                }
                1 => {
                    order.set(&key, None);
                    plain.remove(&key);
                    let later = plain.keys().filter(|it| **it > key).take(3);
                    assert!(order.after(Some(&key), 3).iter().eq(later));
                }
                _ => {
                    order.set(&key, Some(step / 10));
                    plain.insert(key, step / 10);
                }
            }
            assert_eq!(order.len(), plain.len());
        }
    }
}
