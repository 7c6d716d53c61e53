//! Namespaces come, change and go.
//!
//! Invariants: a shard goes by the latest revision; a namespace that was removed never comes back. Its keys
//! are dropped in steps, by [`super::CacheCommand::ForgetTraced`]; nothing of them can be seen meanwhile.

use super::{CacheRefusal, CacheStore, Definition, Due, Eviction, Known};
use crate::{
    cache::id::{CacheKey, NamespaceId},
    types::id::ShardTime,
};

/// When what a removed namespace has left is due: at once.
pub(super) const AT_ONCE: ShardTime = ShardTime(0);

impl CacheStore {
    pub(super) fn set(
        &mut self,
        namespace: NamespaceId,
        revision: u64,
        mut definition: Definition,
    ) -> Result<(), CacheRefusal> {
        if self.gone.contains(namespace.0) {
            return Err(CacheRefusal::NamespaceGone { namespace });
        }
        let known = self.namespaces.get(&namespace);
        if known.is_none_or(|known| known.revision < revision) {
            definition.was_back_local |= known.is_some_and(|it| it.definition.was_back_local);
            match definition.redis {
                Some(_) => self.index.backed.insert(namespace),
                None => self.index.backed.remove(&namespace),
            };
            match definition.eviction {
                Eviction::Lru => self.index.evicting.insert(namespace),
                Eviction::None => self.index.evicting.remove(&namespace),
            };
            let known = Known {
                revision,
                definition,
            };
            self.namespaces.insert(namespace, known);
        } else if let Some(mut known) = known.filter(|_| definition.was_back_local).cloned() {
            known.definition.was_back_local = true;
            self.namespaces.insert(namespace, known);
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, namespace: NamespaceId) {
        if !self.gone.insert(namespace.0) {
            return;
        }
        self.namespaces.remove(&namespace);
        self.index.backed.remove(&namespace);
        self.index.evicting.remove(&namespace);
        self.history.forget(namespace);
        self.forgotten_deletions.remove(&namespace);
        self.flushing.remove(&namespace);
        self.drop_buckets_of(namespace);
        if self.has_left(namespace) {
            self.sweep_at_once(namespace);
        }
    }

    pub(crate) fn remove_all(&mut self) {
        let all: Vec<_> = self.namespaces.iter().map(|(id, _)| *id).collect();
        for namespace in all {
            self.remove(namespace);
        }
    }

    /// True if a namespace that exists has a value here, or a change that its Redis may lack.
    pub(crate) fn has_values(&self) -> bool {
        let mut used = self
            .index
            .usage
            .keys()
            .chain(self.index.unsaved_usage.keys());
        used.any(|namespace| self.namespaces.contains_key(namespace))
    }

    /// What a removed namespace has left is to go.
    pub(super) fn sweep_at_once(&mut self, namespace: NamespaceId) {
        self.index.set_due(AT_ONCE, Due::Sweep(namespace), true);
    }

    /// True if a namespace was removed.
    #[must_use]
    pub fn is_gone(&self, namespace: NamespaceId) -> bool {
        self.gone.contains(namespace.0)
    }

    /// True if a namespace has as many bytes as it may have here.
    #[must_use]
    pub fn is_full(&self, namespace: NamespaceId) -> bool {
        let limit = self.limit(namespace);
        limit.is_some_and(|limit| limit.bytes >= limit.max_bytes)
    }

    /// # Errors
    /// If nothing may be written there.
    pub(super) fn check_namespace(&self, namespace: NamespaceId) -> Result<(), CacheRefusal> {
        if self.namespaces.contains_key(&namespace) {
            Ok(())
        } else if self.gone.contains(namespace.0) {
            Err(CacheRefusal::NamespaceGone { namespace })
        } else {
            Err(CacheRefusal::NoNamespace { namespace })
        }
    }

    /// True if a namespace that was removed has left something.
    pub(super) fn has_left(&self, namespace: NamespaceId) -> bool {
        self.rows.has_rows(namespace) || self.first_unsaved(namespace).is_some()
    }

    /// The first key of a namespace that has a row.
    pub(super) fn first_key(&self, namespace: NamespaceId) -> Option<CacheKey> {
        Some(self.rows.after(namespace, None).next()?.key(namespace))
    }
}
