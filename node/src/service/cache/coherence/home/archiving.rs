//! Frees the rows of keys that native clients have deleted, or that were evicted soon after such a client wrote them.
//!
//! Invariant: memory decides only what is proposed. Retries find their answers either way.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use lockstep_model::{
    CacheCommand,
    cache::{
        id::{NamespaceId, Term},
        lru::Pressure,
    },
};
use tokio::{task::yield_now, time::sleep};

use super::ShardHome;

/// Between two searches of a namespace. It also bounds the records of a key that is deleted again and again.
const SEARCH_PAUSE: Duration = Duration::from_millis(500);

impl ShardHome {
    /// Begins to archive answers where memory is tight, unless that is under way.
    pub(super) fn tend_archive(self: &Arc<Self>, term: Term) {
        let worth = self.store(|store| store.worth_archiving().collect::<Vec<_>>());
        let mut namespaces = worth.unwrap_or_default();
        namespaces.retain(|it| self.saves_memory() || self.pressure(*it) != Pressure::None);
        if namespaces.is_empty() || self.archives.swap(true, Ordering::AcqRel) {
            return;
        }
        let home = Arc::clone(self);
        tokio::spawn(async move {
            for namespace in namespaces {
                home.archive(term, namespace).await;
            }
            sleep(SEARCH_PAUSE).await;
            home.archives.store(false, Ordering::Release);
        });
    }

    /// Goes through a namespace once. What fails is found again by the next search.
    pub(super) async fn archive(&self, term: Term, namespace: NamespaceId) {
        let mut after = None;
        while let Some(proposer) = self.proposer(term) {
            let found = self.store(|store| store.keys_to_archive(namespace, after.as_ref()));
            let (keys, next) = found.unwrap_or_default();
            if keys.is_empty() {
                yield_now().await;
            } else {
                let command = CacheCommand::ArchiveAnswers { keys };
                if proposer.propose(command.into()).await.is_err() {
                    return;
                }
            }
            after = next;
            if after.is_none() {
                return;
            }
        }
    }
}
