//! Finds out whether this node's directory is an older copy, and brings its replicas back into their groups if it may be.
//!
//! [`crate::replica::copy_check`] has the state. The evidence is the directory's own [epoch](epochs), and the testimony of
//! [peers] and of the [operator]. A suspect replica opens again after [readmission].
//!
//! Invariant: a suspicion is on disk before the epoch that showed it is replaced, and before any replica is readmitted.

mod epochs;
mod operator;
mod peers;
mod readmission;

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use lockstep_model::ShardId;
use tokio::time::sleep;

use self::{epochs::Epochs, operator::OperatorFile};
pub use self::{peers::answer, readmission::describe};
use super::router::Router;
use crate::{
    process::{
        blocking::spawn_blocking,
        clock,
        config::Config,
        crash::{self, Fix},
    },
    replica::copy_check::Start,
    storage::{FoundEpoch, Storage},
};

/// How soon a replica that is held back is tried again.
const RETRY: Duration = Duration::from_millis(200);
/// How often the epoch of a node that writes rises, and how often peers testify.
const PERIOD: Duration = Duration::from_secs(5);

/// The check of one process.
pub struct OlderCopy {
    router: Arc<Router>,
    storage: Arc<Storage>,
    epochs: Epochs,
    operator: Option<OperatorFile>,
}

impl OlderCopy {
    /// Begins the check, before any replica is opened.
    pub async fn start(config: &Config, router: Arc<Router>, storage: Arc<Storage>) -> Self {
        let (file, evidence) = match storage.read_epoch().await {
            Ok(FoundEpoch::Missing) => (None, None),
            Ok(FoundEpoch::Original(file)) => (Some(file), None),
            Ok(FoundEpoch::Copy(file)) => (Some(file), Some("its files are copies".to_owned())),
            Err(error) => (None, Some(format!("its epoch cannot be read: {error}"))),
        };
        let operator = OperatorFile::of(config);
        let shards: Vec<ShardId> = router.directory().shards().collect();
        let (reading, all) = (Arc::clone(&storage), shards.clone());
        let ends = spawn_blocking(move || {
            let read = |shard| Some((shard, reading.ends(shard).ok()?));
            all.into_iter().filter_map(read).collect()
        });
        let awaits_operator = operator.is_some() && file.is_some();
        let file = file.unwrap_or_default();
        let written = Some(file.written).filter(|written| written.0 > 0);
        let age = written.map_or(0, |written| clock::now().0.saturating_sub(written.0));
        let epochs = Epochs::load(&router, &storage, file);
        router.copy_check.start(Start {
            ends: ends.await.unwrap_or_default(),
            shards: shards.into_iter().collect(),
            epoch: if crash::reverts(Fix::OlderCopies) {
                u64::MAX
            } else {
                epochs.epoch()
            },
            age_seconds: age / 1_000,
            seen_epochs: epochs.seen(),
            suspect: epochs.suspects(),
            awaits_operator,
        });
        if let Some(evidence) = evidence.filter(|_| !crash::reverts(Fix::OlderCopies)) {
            router.copy_check.suspect(&evidence);
        }
        let mut check = Self {
            router,
            storage,
            epochs,
            operator,
        };
        check.hear_operator().await;
        peers::hear_all(&check.router).await;
        check
    }

    /// Goes on with the check, and helps others with theirs. Does not end.
    pub async fn run(mut self) {
        let router = Arc::clone(&self.router);
        tokio::join!(peers::keep_hearing(&router), self.keep());
    }

    async fn keep(&mut self) {
        let mut changes = self.router.copy_check.watch();
        let mut ticks = self.router.ticks.every(PERIOD);
        loop {
            changes.mark_unchanged();
            self.hear_operator().await;
            let is_stored = self.epochs.store(&self.router, &self.storage).await;
            let (router, storage) = (&*self.router, &*self.storage);
            let directory = router.directory();
            let is_here = |shard: &ShardId| {
                directory.replicas(*shard).contains(&directory.me) || directory.is_learner(*shard)
            };
            let is_held = |shard: &ShardId| router.copy_check.doubt(*shard).is_some();
            let held: Vec<_> = directory.shards().filter(is_held).filter(is_here).collect();
            let attempts = held.iter().filter(|_| is_stored);
            join_all(attempts.map(|shard| readmission::attempt(router, storage, *shard))).await;
            let mut tables = directory.watch_changes();
            tables.mark_unchanged();
            tokio::select! {
                _ = changes.changed() => {}
                () = router.copy_check.epoch_seen.notified() => {}
                // They may place a replica here that is held back.
                _ = tables.changed() => {}
                _ = ticks.tick() => self.epochs.tick(storage),
                () = sleep(RETRY), if !held.is_empty() => {}
            }
        }
    }

    async fn hear_operator(&mut self) {
        let Some(operator) = &mut self.operator else {
            return;
        };
        let Some(testimony) = operator.news(self.router.directory()).await else {
            return;
        };
        let check = &self.router.copy_check;
        if self.epochs.move_to(testimony.volume) {
            check.suspect("it is on another volume");
        }
        check.judge_by_operator(testimony.seen_epoch);
    }
}
