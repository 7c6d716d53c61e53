//! Opens, closes and deletes the replicas on this node as the placement says.
//!
//! Invariants: the tables that cause a replica to be opened or deleted are stored first. So a
//! restart cannot bring the replica back empty under an old vote, and remains of a replica that the
//! tables do not place here can be deleted. A Raft group is started only by its founders, once. A replica
//! that may be an older copy stays closed until it is readmitted, and nothing is deleted meanwhile.

mod opener;
pub mod reaper;
pub mod tend;

use std::{
    collections::BTreeMap,
    io,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::{StreamExt as _, stream};
use lockstep_model::{NodeId, ShardId};
use openraft::errors::{Fatal, InitializeError, RaftError};
use parking_lot::Mutex;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use self::opener::Opener;
use crate::{
    auth::Authorizer,
    cluster::{clock_sync, router::Router},
    process::{blocking::spawn_blocking, config::Config},
    raft::types::PeerAddress,
    replica::{Replica, copy_check::Doubt},
    service::{
        broker::Broker,
        cache::coherence::{Cache, home},
        context::NodeContext,
        queues::chores,
    },
    storage::{DropShardError, Storage, identity::Identity},
    telemetry::metrics,
};

/// How often the placement is checked even if nothing has changed, to retry what could not be
/// opened or deleted.
const PERIOD: Duration = Duration::from_secs(5);
/// How long the tasks of a closed replica may keep its storage before that is reported as a failure to reopen it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many replicas are opened at a time when the node starts: decoding one keeps a core busy, and holds
/// its snapshot and its machine in memory; one that is large must not keep all others waiting.
const OPENED_AT_A_TIME: usize = 4;
/// How long the others let the preferred leader start a group first. It may be slower to open its
/// replicas, and whoever starts after it takes leadership away.
const BEGIN_ANYWAY: Duration = Duration::from_secs(5);

/// Why a replica is closed until the repair has emptied it.
const DIVERGED: &str = "its state differs from the majority's, so it is rebuilt from the leader's";

/// Why one is closed in a new pod.
const UNCONFIRMED: &str = "the operator has not said yet whether the pod's volume was restored from a snapshot, and no \
    majority without this node has vouched for it: check that the operator runs";
/// Why one is closed in a suspect directory.
const SUSPECT: &str = "the data directory may be an older copy, and no majority without this node has vouched for it yet: \
    start all nodes. If one is gone for good, run `lockstepctl recover`";

/// Opens and closes replicas.
pub struct ReplicaHost {
    opener: Arc<Opener>,
    identity: Identity,
    storage: Arc<Storage>,
    router: Arc<Router>,
    cache: Arc<Cache>,
    broker: Arc<Broker>,
    authorizer: Authorizer,
    stop: CancellationToken,
    /// Stops what looks after each replica.
    tending: Mutex<BTreeMap<ShardId, CancellationToken>>,
    /// When each shard's replica was last closed.
    closed_at: Mutex<BTreeMap<ShardId, Instant>>,
    /// Shards of which something may be left on disk, and why it could not be deleted. At most one
    /// entry per shard.
    left_over: Mutex<BTreeMap<ShardId, String>>,
}

impl ReplicaHost {
    /// Starts with a router that has no replicas.
    #[must_use]
    pub fn new(
        config: Config,
        identity: Identity,
        node: &NodeContext,
        authorizer: Authorizer,
        stop: CancellationToken,
    ) -> Self {
        let (storage, router) = (Arc::clone(&node.storage), Arc::clone(&node.router));
        let shards = router.directory().shards();
        let elsewhere = shards.filter(|shard| !identity.holds(*shard));
        let left_over = elsewhere.map(|shard| (shard, String::new())).collect();
        let opener = Opener {
            config,
            node: identity.node,
            storage: Arc::clone(&storage),
            router: Arc::clone(&router),
            memory: Arc::clone(&node.memory),
        };
        Self {
            opener: Arc::new(opener),
            identity,
            storage,
            router,
            cache: Arc::clone(&node.cache),
            broker: Arc::clone(&node.broker),
            authorizer,
            stop,
            tending: Mutex::default(),
            closed_at: Mutex::default(),
            left_over: Mutex::new(left_over),
        }
    }

    /// Opens what is placed here, and not held back.
    pub async fn open_all(&self) {
        let opener = Arc::clone(&self.opener);
        self.open_each(move |shard| {
            let opener = Arc::clone(&opener);
            async move { opener.open(shard).await }
        })
        .await;
    }

    /// The replicas that are placed here and may be open. It notes why the others may not.
    fn admitted(&self) -> Vec<ShardId> {
        let mut placed = self.placed();
        placed.retain(|shard| {
            let why = match self.router.copy_check.doubt(*shard) {
                None => return true,
                Some(Doubt::Unconfirmed) => UNCONFIRMED,
                Some(Doubt::Suspect) => SUSPECT,
            };
            self.router.closed.add(*shard, why.to_owned());
            false
        });
        placed
    }

    /// Opens a few at a time, and admits requests to each as soon as it is open.
    async fn open_each<O>(&self, open: impl Fn(ShardId) -> O)
    where
        O: Future<Output = Option<Arc<Replica>>> + Send + 'static,
    {
        let opening = stream::iter(self.admitted())
            .map(|shard| tokio::spawn(open(shard)))
            .buffer_unordered(OPENED_AT_A_TIME);
        let mut opening = pin!(opening);
        while let Some(opened) = opening.next().await {
            match opened {
                Ok(Some(replica)) => self.let_in(replica),
                // Why is noted.
                Ok(None) => {}
                Err(error) => {
                    tracing::error!(%error, "cannot open a replica; retrying");
                }
            }
        }
        self.router.set_opened();
        if self.is_founding() {
            self.begin();
        }
    }

    /// True if the groups may still have to be started.
    fn is_founding(&self) -> bool {
        self.identity.plan.placement.revision == 1
    }

    /// Admits peers and clients to a replica, and only then lets it stand for election: one that
    /// nobody reaches could not lead, and would take leadership from another.
    fn let_in(&self, replica: Arc<Replica>) {
        self.router.add(Arc::clone(&replica));
        if replica.eligibility.is_admitted() {
            replica.raft.runtime_config().elect(true);
        }
        self.tend(replica);
    }

    /// Starts the groups once all replicas are open: the other founders open theirs at the same
    /// time, and a leader that they cannot hear yet would be replaced by the next one to start.
    fn begin(&self) {
        for replica in self.router.replicas() {
            let preferred = self.router.directory().preferred_leader(replica.shard);
            let identity = self.identity.clone();
            let began = async move {
                if let Err(error) = first_members(&identity, &replica, preferred).await {
                    tracing::error!(shard = %replica.shard, %error, "the group cannot begin");
                }
            };
            tokio::spawn(self.stop.clone().run_until_cancelled_owned(began));
        }
    }

    /// Uses the stored tables, because the directory may already have newer ones.
    fn placed(&self) -> Vec<ShardId> {
        let shards = self.router.directory().shards();
        shards.filter(|shard| self.identity.holds(*shard)).collect()
    }

    /// Follows the placement until cancelled.
    pub async fn run(mut self) {
        let mut changes = self.router.directory().watch_changes();
        let mut doubts = self.router.copy_check.watch();
        loop {
            changes.mark_unchanged();
            if self.store_tables().await {
                self.reconcile().await;
            }
            tokio::select! {
                () = self.stop.cancelled() => return,
                changed = changes.changed() => if changed.is_err() { return },
                _ = doubts.changed() => {}
                () = sleep(PERIOD) => {}
            }
        }
    }

    /// Stores the tables before acting on them. False if that failed: nothing may be deleted then.
    async fn store_tables(&mut self) -> bool {
        let view = self.router.directory().view();
        if view.revision == self.identity.plan.revision {
            return true;
        }
        let newer = Identity {
            plan: view,
            ..self.identity.clone()
        };
        if let Err(error) = newer.save(&self.storage).await {
            tracing::error!(%error, "cannot store the cluster's tables");
            return false;
        }
        self.identity = newer;
        true
    }

    async fn reconcile(&self) {
        let (placed, admitted) = (self.placed(), self.admitted());
        for shard in self.router.closed.retain(&placed) {
            metrics::get().replica_opened(shard);
        }
        for shard in &admitted {
            if self.router.replica(*shard).is_none()
                && !self.storage.has_diverged(*shard)
                && !self.is_closing(*shard)
                && let Some(replica) = self.opener.open(*shard).await
            {
                tracing::info!(%shard, "replica opened");
                self.let_in(replica);
            }
        }
        for replica in self.router.replicas() {
            if !placed.contains(&replica.shard) {
                self.close(replica).await;
            } else if !admitted.contains(&replica.shard) {
                self.stop_tending(replica.shard);
                self.router.remove(replica.shard);
                replica.shut_down().await;
            } else if let Some(why) = replica.stopped() {
                self.give_up(replica, &why).await;
            } else if self.storage.has_diverged(replica.shard) && !replica.leads() {
                // The repair empties only a closed replica. One that leads is handed over first, as damaged.
                self.give_up(replica, DIVERGED).await;
            }
        }
        if admitted == placed {
            self.collect().await;
        }
    }

    /// Removes a replica that Raft has given up. It is reopened at the next check, because the
    /// cause, such as a full disk, may have gone away. Until then the node is not ready.
    async fn give_up(&self, replica: Arc<Replica>, why: &str) {
        let shard = replica.shard;
        metrics::get().replica_stopped(shard);
        self.router.closed.add(shard, why.to_owned());
        tracing::error!(%shard, why, "the replica has stopped; reopening it");
        self.stop_tending(shard);
        self.router.remove(shard);
        replica.shut_down().await;
    }

    /// Raft's shutdown does not wait for the task of its state machine.
    fn is_closing(&self, shard: ShardId) -> bool {
        let closed_at = self.closed_at.lock().get(&shard).copied();
        closed_at.is_some_and(|at| at.elapsed() < CLOSE_TIMEOUT) && self.storage.is_in_use(shard)
    }

    fn stop_tending(&self, shard: ShardId) {
        self.closed_at.lock().insert(shard, Instant::now());
        if let Some(tending) = self.tending.lock().remove(&shard) {
            tending.cancel();
        }
    }

    fn tend(&self, replica: Arc<Replica>) {
        let one = self.stop.child_token();
        let shard = replica.shard;
        let (router, authorizer) = (Arc::clone(&self.router), self.authorizer.clone());
        let queues = chores::run(Arc::clone(&replica), router, authorizer, one.clone());
        let home = home::run(
            Arc::clone(&replica),
            Arc::clone(&self.cache),
            Arc::clone(&self.router),
            Arc::clone(&self.broker),
            one.clone(),
        );
        let clock = clock_sync::run(Arc::clone(&replica), Arc::clone(&self.router), one.clone());
        let (router, storage) = (Arc::clone(&self.router), Arc::clone(&self.storage));
        let tending = tend::tend(replica, router, storage, one.clone());
        tokio::spawn(async move {
            // If one of them panics, the replica is opened anew.
            tokio::join!(tending, queues, home, clock);
        });
        self.tending.lock().insert(shard, one);
    }

    async fn close(&self, replica: Arc<Replica>) {
        let shard = replica.shard;
        tracing::info!(%shard, "the replica has moved away: deleting it here");
        self.stop_tending(shard);
        metrics::get().digests.forget(shard);
        self.router.closed.remove(shard);
        self.router.remove(shard);
        replica.shut_down().await;
        drop(replica);
        self.left_over.lock().insert(shard, String::new());
    }

    /// Deletes the remains of replicas that are no longer placed here: those that were just closed,
    /// and those that an earlier attempt or process failed to delete.
    async fn collect(&self) {
        let left: Vec<ShardId> = self.left_over.lock().keys().copied().collect();
        for shard in left {
            if self.identity.holds(shard) {
                // It is placed here again, and continues with what it has.
                self.left_over.lock().remove(&shard);
                continue;
            }
            match self.delete(shard).await {
                Ok(found) => {
                    self.left_over.lock().remove(&shard);
                    if found {
                        tracing::info!(%shard, "deleted the remains of a replica that has moved away");
                    }
                }
                // Its last user is just finishing.
                Err(DropShardError::StillOpen(open)) => tracing::debug!(%shard, %open),
                Err(error) => {
                    let words = error.to_string();
                    let told = self.left_over.lock().insert(shard, words.clone());
                    if told != Some(words) {
                        tracing::error!(%shard, %error, "cannot delete a replica that has moved away; retrying");
                    }
                }
            }
        }
    }

    /// Deletes a replica; false if there was nothing to delete. Its promises are kept.
    async fn delete(&self, shard: ShardId) -> Result<bool, DropShardError> {
        self.storage.settle().await?;
        let storage = Arc::clone(&self.storage);
        let found = spawn_blocking(move || storage.has_replica(shard)).await;
        let found = found.map_err(io::Error::other)??;
        if found {
            self.storage.drop_shard(shard).await?;
        }
        Ok(found)
    }
}

/// Gives a new group its first members. Every founder does this with the same members, which Raft
/// allows. The preferred leader does it first, because whoever starts the group stands for
/// election.
async fn first_members(
    identity: &Identity,
    replica: &Replica,
    preferred: Option<NodeId>,
) -> anyhow::Result<()> {
    if preferred != Some(identity.node) {
        sleep(BEGIN_ANYWAY).await;
    }
    let voters = identity.plan.placement.shards.get(&replica.shard);
    let members: BTreeMap<u64, PeerAddress> = identity
        .plan
        .nodes
        .iter()
        .filter(|node| voters.is_some_and(|voters| voters.contains(&node.node)))
        .map(|node| (node.node.0, PeerAddress(node.peer_address.clone())))
        .collect();
    match replica.raft.initialize(members).await {
        Ok(()) => tracing::info!(shard = %replica.shard, "began"),
        // It has a log, so the group was already started, here or elsewhere.
        Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {}
        // It has moved to a node that joined meanwhile.
        Err(RaftError::Fatal(Fatal::Stopped)) => {}
        Err(error) => return Err(error.into()),
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests;
