//! Deletes all keys of a namespace that [is being flushed](CacheStore::is_flushing), a page at a time.
//!
//! Meanwhile the namespace runs no program, answers no direct read, and grants no line. The lines that agents still have show
//! what was there before, and each is recalled before its key goes. So to all clients the flush happens at its end.
//!
//! Invariant: a home pauses its grants before it deletes a key, and a new home before it serves anybody.

use std::{collections::BTreeSet, sync::Arc};

use lockstep_model::{
    CacheCommand, Reply,
    cache::{
        CacheStore,
        home::{Home, HomeEvent},
        id::{CacheKey, Kind, NamespaceId, Term, Version},
        store::{
            command::ValueWrite,
            commit::Commit,
            transact::{KeyStep, KeyWrite, Transaction},
        },
        view::Found,
    },
};
use tokio::{
    task::yield_now,
    time::{sleep, timeout},
};

use super::{PAUSE, ShardHome, TICK};

/// The keys that one step looks at. More would take a full node past its reserve.
const PAGE_KEYS: usize = 1_024;
/// A page also ends once its names have so many bytes: they share a log entry.
const PAGE_BYTES: usize = 1 << 20;

impl ShardHome {
    /// See [`CacheStore::is_flushing`].
    fn is_flushing(&self, namespace: NamespaceId) -> bool {
        self.store(|store| store.is_flushing(namespace)) == Some(true)
    }

    pub(super) fn flushing(&self) -> BTreeSet<NamespaceId> {
        let flushing = self.store(|store| store.flushing().clone());
        flushing.unwrap_or_default()
    }

    /// Returns once a namespace is not being flushed.
    pub async fn flushed(&self, namespace: NamespaceId) {
        loop {
            let changed = self.changed.notified();
            if !self.is_flushing(namespace) {
                return;
            }
            let _late = timeout(TICK, changed).await;
        }
    }

    /// Takes up the flushes that no task works on.
    pub fn tend_flushes(self: &Arc<Self>) {
        let flushing = self.flushing();
        if let Some(home) = self.home.lock().as_mut() {
            self.start_flushes(home, flushing);
        }
    }

    pub(super) fn start_flushes(self: &Arc<Self>, home: &mut Home, all: BTreeSet<NamespaceId>) {
        for namespace in all {
            if home.pause_grants(namespace) {
                tokio::spawn(Arc::clone(self).flush(home.term(), namespace));
            }
        }
    }

    /// The owner of a line may write a key that a pass has left behind, so the passes go on until the shard agrees.
    async fn flush(self: Arc<Self>, term: Term, namespace: NamespaceId) {
        while self.is_flushing(namespace) {
            if !self.delete_all(term, namespace).await || !self.end_flush(term, namespace).await {
                return;
            }
        }
        self.step(term, HomeEvent::ResumeGrants(namespace));
        self.changed.notify_waiters();
        // The next flush may have begun already.
        self.tend_flushes();
    }

    /// Has the mark removed, unless a value is left. It returns only once that is decided: another pass might otherwise delete
    /// what is written after the flush. False if the home has ended.
    async fn end_flush(&self, term: Term, namespace: NamespaceId) -> bool {
        self.announce_flush(namespace).await;
        while let Some(proposer) = self.proposer(term) {
            let end = CacheCommand::EndFlush { namespace }.into();
            if matches!(proposer.propose(end).await, Ok(Reply::Cache(_))) {
                return true;
            }
            sleep(PAUSE).await;
        }
        false
    }

    /// Goes through the keys once. False if the home has ended.
    async fn delete_all(self: &Arc<Self>, term: Term, namespace: NamespaceId) -> bool {
        let mut after = None;
        while self.leads(term) {
            let list = |store: &CacheStore| {
                let keys = store.list(namespace, &[], after.as_ref());
                page(keys.map(|(key, found)| (key, is_to_delete(&found))))
            };
            let page = self.store(list).unwrap_or_default();
            let Some(last) = page.last().map(|(key, _)| key.clone()) else {
                return true;
            };
            let keys = page.into_iter().filter(|(_, is_to_delete)| *is_to_delete);
            let keys: Vec<CacheKey> = keys.map(|(key, _)| key).collect();
            let count = keys.len();
            if count == 0 || self.delete(term, keys).await.is_some() {
                after = Some(last);
                self.wait_for_sweeps(count).await;
                yield_now().await;
            } else {
                sleep(PAUSE).await;
            }
        }
        false
    }

    /// None if it has to be tried again.
    async fn delete(self: &Arc<Self>, term: Term, keys: Vec<CacheKey>) -> Option<()> {
        let reservation = self.reserve(keys).await.filter(|it| it.base.term == term)?;
        let write = Some(KeyWrite {
            version: Version {
                sequence: 1,
                ..reservation.base
            },
            value: ValueWrite::Remove,
            kind: Kind::Bytes,
            expires: None,
        });
        let keys = reservation.keys();
        let transaction = self.store(|store| {
            let found = keys.iter().zip(store.found_all(keys));
            let steps = found.map(|(key, found)| {
                let expected = found.value.is_some().then_some(found.version);
                (key.clone(), KeyStep { expected, write })
            });
            Transaction(steps.collect())
        })?;
        let commit = Commit {
            transaction,
            ..Commit::default()
        };
        let proposed = reservation.propose(commit.into_command(), Vec::new());
        let reply = proposed.ok()?.wait().await;
        if reply.is_err() {
            reservation.settle().await;
        }
        for key in keys {
            self.mark_due(key);
        }
        matches!(reply, Ok(Reply::Cache(_))).then_some(())
    }
}

/// Also a key that only has a load's mark: its loader must not store what it has read before.
const fn is_to_delete(found: &Found) -> bool {
    found.value.is_some() || found.is_loading
}

/// The first keys.
fn page<T>(keys: impl Iterator<Item = (CacheKey, T)>) -> Vec<(CacheKey, T)> {
    let mut bytes = 0;
    let page = keys.take(PAGE_KEYS).take_while(|(key, _)| {
        let has_room = bytes < PAGE_BYTES;
        bytes += key.name().len();
        has_room
    });
    page.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_is_bounded_by_its_keys_and_by_their_bytes() {
        let keys = |count, length| {
            let key = CacheKey::long(NamespaceId(1), &vec![b'k'; length]).unwrap();
            page(std::iter::repeat_n((key, ()), count)).len()
        };
        assert_eq!(keys(0, 8), 0);
        assert_eq!(keys(PAGE_KEYS - 1, 8), PAGE_KEYS - 1);
        assert_eq!(keys(PAGE_KEYS + 1, 8), PAGE_KEYS);
        assert_eq!(keys(PAGE_KEYS, 4_096), 256);
    }
}
