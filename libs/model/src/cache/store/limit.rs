//! How full a namespace is, and what its keys take.
//!
//! Invariant: nothing here changes the memory. An evicted key is deleted as an expired one is.

use super::{CacheStore, Eviction};
use crate::{
    cache::id::{CacheKey, NamespaceId, Version},
    types::id::{LogIndex, ShardTime},
};

/// Most expired values that are looked at for one answer.
const MAX_EXPIRED: usize = 1_000;

/// A namespace's limit in one shard, and how much of it is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limit {
    /// Its definition's.
    pub max_bytes: u64,
    /// What happens there.
    pub eviction: Eviction,
    /// Committed bytes that count towards it.
    pub bytes: u64,
    /// Their keys.
    pub keys: u64,
}

impl CacheStore {
    /// A namespace's limit; none if the namespace is not here.
    #[must_use]
    pub fn limit(&self, namespace: NamespaceId) -> Option<Limit> {
        let definition = &self.namespaces.get(&namespace)?.definition;
        let usage = match definition.redis {
            Some(_) => self.index.unsaved_usage.get(&namespace),
            None => self.index.usage.get(&namespace),
        };
        let usage = usage.copied().unwrap_or_default();
        Some(Limit {
            max_bytes: definition.max_bytes,
            eviction: definition.eviction,
            bytes: usage.bytes,
            keys: usage.keys,
        })
    }

    /// Bytes of each namespace's keys and values, all of which lie in the log or in a snapshot.
    pub fn disk_by_namespace(&self) -> impl Iterator<Item = (NamespaceId, u64)> {
        self.index
            .usage
            .iter()
            .map(|(id, usage)| (*id, usage.bytes))
    }

    /// Namespaces that evict.
    pub fn evicting(&self) -> impl Iterator<Item = NamespaceId> {
        self.index.evicting.iter().copied()
    }

    /// True if a namespace is one of these.
    #[must_use]
    pub fn evicts(&self, namespace: NamespaceId) -> bool {
        self.index.evicting.contains(&namespace)
    }

    /// The version of a key's value, and the bytes of both; none if it has no value.
    #[must_use]
    pub fn stored(&self, key: &CacheKey) -> Option<(Version, u64)> {
        let row = self.rows.get(key)?;
        let bytes = key.name().len() as u64 + row.value_bytes()?;
        Some((row.version, bytes))
    }

    /// Bytes of a namespace that have expired and are yet to be deleted; none if the shard has too many to count.
    #[must_use]
    pub fn expired_bytes(&self, namespace: NamespaceId, now: ShardTime) -> Option<u64> {
        let mut aged = self.rows.expired(now);
        let first = aged.by_ref().take(MAX_EXPIRED);
        let own = first.filter(|(id, _)| *id == namespace);
        let sizes = own.filter_map(|(_, row)| Some(row.name.len() as u64 + row.value_bytes()?));
        let bytes: u64 = sizes.sum();
        aged.next().is_none().then_some(bytes)
    }

    /// The rows of a namespace after a key, each with the log entry of its value, if it has one.
    pub fn written_after(
        &self,
        namespace: NamespaceId,
        after: Option<&CacheKey>,
    ) -> impl Iterator<Item = (CacheKey, Option<LogIndex>)> {
        let rows = self.rows.after(namespace, after);
        rows.map(move |row| (row.key(namespace), row.written_at))
    }
}
