//! Opens one replica.
//!
//! Invariant: an opened replica does not stand for election until it is told to.

use std::sync::Arc;

use lockstep_model::{NodeId, ShardId};
use openraft::{Raft, RaftLogReader as _, storage::RaftLogStorage as _};

use crate::{
    cluster::{replication::network::Network, router::Router},
    process::{config::Config, memory::Memory},
    raft::{config as raft_config, log_floor::LogFloor, task_group},
    replica::{
        Effects, Leading, Replica, Storing,
        eligibility::{Eligibility, Promise},
        heartbeats::Schedule,
        log_keeper::LogKeeper,
    },
    storage::{MachineStore, Storage},
    telemetry::metrics,
};

/// What it takes.
pub(super) struct Opener {
    pub(super) config: Config,
    pub(super) node: NodeId,
    pub(super) storage: Arc<Storage>,
    pub(super) router: Arc<Router>,
    pub(super) memory: Arc<Memory>,
}

impl Opener {
    /// None if it cannot be opened, its records being damaged: that must not keep the others from
    /// serving, and its shard goes on with the replicas on the other nodes.
    pub(super) async fn open(&self, shard: ShardId) -> Option<Arc<Replica>> {
        match Box::pin(self.try_open(shard)).await {
            Ok(replica) => {
                metrics::get().replica_opened(shard);
                self.router.closed.remove(shard);
                Some(Arc::new(replica))
            }
            Err(error) => {
                metrics::get().replica_stopped(shard);
                self.router.closed.add(shard, format!("{error:#}"));
                tracing::error!(%shard, "the replica stays closed: {error:#}");
                None
            }
        }
    }

    async fn try_open(&self, shard: ShardId) -> anyhow::Result<Replica> {
        let floor = Arc::<LogFloor>::default();
        let lock_shards = self.router.directory().lock_shards().count();
        let state_changed = Arc::clone(&self.router.state_changed);
        let leading = Leading::new(self.node, shard, lock_shards, state_changed);
        let network = Network {
            router: Arc::clone(&self.router),
            shard,
            floor: Arc::clone(&floor),
            confirmations: Arc::clone(&leading.confirmations),
            read_leases: Arc::clone(&leading.read_leases),
        };
        let mut log = self.storage.log_store(shard).await?;
        let last = log.get_log_state().await?.last_log_id;
        let me = self.node.0;
        let timing = &self.config.timing;
        let promise = Promise::of(
            log.get_log_reader().await.read_vote().await?,
            me,
            timing.leader_lease(),
        );
        let eligibility = Eligibility::new(log.reach(), last, promise);
        let effects = Arc::new(Effects::new(&leading));
        let mut machine_store = MachineStore::open(&self.storage, shard, effects).await?;
        let committed = log.read_committed().await?;
        machine_store.within(Arc::clone(&self.memory), committed);
        let reader = log.get_log_reader().await;
        Box::pin(machine_store.replay(reader, committed)).await?;
        let (machine, inert) = (machine_store.machine(), machine_store.ended());
        let decoded = machine_store.decoded();
        let entries = self.config.snapshot_entries;
        let bodies = log.bodies();
        let keeper = LogKeeper::new(log.usage(), machine_store.snapshots(), floor, entries);
        let config = raft_config::config(shard, timing, entries)?;
        let raft = Box::pin(Raft::build(me, config, network, log, machine_store)).await?;
        let lease = timing.relied_lease();
        let storing = Storing {
            machine,
            keeper,
            space: self.storage.space(),
            beat: self.storage.beat(),
            decoded,
            bodies,
            memory: Arc::clone(&self.memory),
            inert,
        };
        let schedule = Schedule {
            ticks: self.router.ticks,
            interval: timing.heartbeat,
        };
        Ok(task_group::start(|| {
            raft.run();
            Replica::new(shard, raft, storing, &leading, eligibility, lease, schedule)
        }))
    }
}
