//! Samples this node, probes its peers, and acts on the [verdict](crate::cluster::health::verdict).
//!
//! Invariant: a round waits for neither the disk, nor a peer, nor Raft. Whatever does runs in a task of its own, and at
//! most one probe of the disk and of each peer runs at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::{NodeId, ShardId, meta::NodeRecord};
use lockstep_proto::raft::v2 as pb;
use openraft::async_runtime::WatchReceiver as _;
use tokio::{
    task::{AbortHandle, JoinSet},
    time::{MissedTickBehavior, interval, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::{
    cluster::{
        health::{
            judge::{Judge, Sample, TICK},
            verdict::Verdict,
        },
        leadership::{Evacuation, is_leader},
        router::Router,
    },
    process::{config::Timing, crash, memory::Memory},
    replica::capacity::FreeCapacity,
    storage::{CorruptRecord, Level, Storage, StorageCounts},
};

/// A peer that is silent for this long does not answer, unless the election timeout is longer. It is what a connection
/// allows a ping.
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
/// No quicker answer is slow, however short the heartbeat interval: a busy machine takes as long.
const MIN_SLOW_ANSWER: Duration = Duration::from_millis(100);
/// A disk that has had nothing to sync for this long is probed.
const IDLE_DISK: Duration = Duration::from_secs(2);
/// Samples come so much early. In step with the heartbeats, they would always or never meet a gap between two leases.
const DRIFT: Duration = Duration::from_millis(2);

/// The health monitor of a node.
pub struct Monitor {
    router: Arc<Router>,
    storage: Arc<Storage>,
    memory: Arc<Memory>,
    peer_timeout: Duration,
    judge: Judge,
    evacuation: Evacuation,
    tasks: JoinSet<()>,
    /// The last probe of each peer; under this node's id, that of its disk.
    probes: BTreeMap<NodeId, AbortHandle>,
    /// The writer's counters when a sync was last seen, the time of that, and what those syncs took on average.
    synced: (StorageCounts, Instant, Duration),
}

impl Monitor {
    /// A monitor that has seen nothing yet.
    #[must_use]
    pub fn new(
        router: Arc<Router>,
        storage: Arc<Storage>,
        memory: Arc<Memory>,
        timing: &Timing,
    ) -> Self {
        let peer_timeout = PEER_TIMEOUT.max(timing.election_timeout);
        let cut_timeout = crash::cut_timeout().unwrap_or(peer_timeout);
        // With slower answers, a leader's lease begins to lapse between two heartbeats.
        let slow_answer = MIN_SLOW_ANSWER.max(timing.heartbeat * 4 / 5);
        Self {
            judge: Judge::new(router.directory().me, cut_timeout, slow_answer),
            synced: (storage.stats().read(), Instant::now(), Duration::ZERO),
            router,
            storage,
            memory,
            peer_timeout,
            evacuation: Evacuation::default(),
            tasks: JoinSet::new(),
            probes: BTreeMap::new(),
        }
    }

    /// Runs until cancelled.
    pub async fn run(mut self, stop: CancellationToken) {
        let mut ticks = interval(TICK.saturating_sub(DRIFT));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last = Instant::now();
        while let Some(_tick) = stop.run_until_cancelled(ticks.tick()).await {
            let now = Instant::now();
            self.round(now - last);
            last = now;
        }
    }

    fn round(&mut self, elapsed: Duration) {
        while self.tasks.try_join_next().is_some() {}
        self.probe();
        let sample = self.sample(elapsed);
        let verdict = Arc::new(self.judge.judge(&sample));
        log_changes(&self.router.health.verdict(), &verdict);
        self.router.health.set_verdict(Arc::clone(&verdict));
        self.share_room(&sample, &verdict);
        if let Some(handovers) = self.evacuation.plan(&self.router, Instant::now()) {
            self.tasks.spawn(handovers);
        }
    }

    fn probe(&mut self) {
        let me = self.router.directory().me;
        let mut others = self.router.directory().nodes();
        others.retain(|record| record.node != me);
        let ids: Vec<_> = others.iter().map(|record| record.node).collect();
        self.router.health.set_peers(&ids);
        self.probes.retain(|_, probe| !probe.is_finished());
        for record in others {
            self.probes.entry(record.node).or_insert_with(|| {
                let router = Arc::clone(&self.router);
                let probe = probe_peer(router, record, self.peer_timeout);
                self.tasks.spawn(probe)
            });
        }
        // A probe must not take the last space from the writes that free some.
        let (_, last_sync, _) = self.synced;
        if last_sync.elapsed() > IDLE_DISK && self.storage.space().level() == Level::Ample {
            self.probes.entry(me).or_insert_with(|| {
                let storage = Arc::clone(&self.storage);
                // A failure shows in the next sample.
                self.tasks
                    .spawn(async move { storage.probe_disk().await.unwrap_or_default() })
            });
        }
    }

    fn sample(&mut self, elapsed: Duration) -> Sample {
        let stats = self.storage.stats();
        let (counts, (before, ..)) = (stats.read(), self.synced);
        let nanos = counts.sync_nanos.saturating_sub(before.sync_nanos);
        if let Some(mean) = nanos.checked_div(counts.syncs.saturating_sub(before.syncs)) {
            self.synced = (counts, Instant::now(), Duration::from_nanos(mean));
        }
        let (.., sync_latency) = self.synced;
        let directory = self.router.directory();
        let leaders = directory.shards();
        let voters = directory.data_shards();
        let corruptions = self.storage.corruptions();
        Sample {
            elapsed,
            sync_latency,
            oldest_write: stats.oldest_write(),
            storage_failed: self.storage.has_stopped(),
            room: FreeCapacity::of(&self.storage.space(), &self.memory),
            was_short_of_memory: self.memory.is_low(),
            damaged: self.damaged(&corruptions),
            has_damaged_file: corruptions.iter().any(|it| it.shard().is_none()),
            leaders: leaders.filter_map(|it| directory.leader(it)).collect(),
            voters: voters.map(|shard| directory.replicas(shard)).collect(),
            meta_voters: directory.replicas(ShardId::META),
            lacks_lease: self.lacks_lease(),
            fellow_voters: self.fellow_voters(),
            peers: self.router.health.peers(),
        }
    }

    fn lacks_lease(&self) -> bool {
        let replicas = self.router.replicas();
        let mut led = replicas.iter().filter(|it| is_leader(&self.router, it));
        led.any(|replica| !replica.leads())
    }

    fn fellow_voters(&self) -> BTreeSet<Vec<NodeId>> {
        let mut all = BTreeSet::new();
        for replica in self.router.replicas() {
            let members = Arc::clone(&replica.role().borrow_watched().membership_config);
            let sets = members.membership().get_joint_config().iter();
            all.extend(sets.map(|voters| voters.iter().copied().map(NodeId).collect()));
        }
        all
    }

    fn damaged(&self, corruptions: &[CorruptRecord]) -> BTreeSet<ShardId> {
        let replicas = self.router.replicas();
        let stopped = replicas.iter().filter(|it| it.stopped().is_some());
        let corrupt = corruptions.iter().filter_map(CorruptRecord::shard);
        corrupt
            .chain(stopped.map(|replica| replica.shard))
            .chain(self.router.closed.shards())
            .collect()
    }

    /// Tells each replica how much room the other voters of its shard have.
    fn share_room(&self, sample: &Sample, verdict: &Verdict) {
        let room_of = |node: &NodeId| {
            let report = sample.peers.get(node).and_then(|it| it.report.as_deref());
            report.map(|report| report.room).unwrap_or_default()
        };
        for replica in self.router.replicas() {
            let voters = self.router.directory().replicas(replica.shard);
            let others = voters.iter().filter(|it| verdict.reachable.contains(it));
            let others: Vec<_> = others.map(room_of).collect();
            replica
                .voters_capacity
                .update(voters.len(), &others, self.memory.stored());
        }
    }
}

/// This node's answer to a peer's probe.
#[must_use]
pub fn answer(router: &Router) -> pb::GetHealthResponse {
    pb::GetHealthResponse {
        clock: Some(router.peers().clocks.now().into()),
        ..router.health.report().into()
    }
}

async fn probe_peer(router: Arc<Router>, record: NodeRecord, limit: Duration) {
    let Ok(peer) = router.peers().get(record.node, &record.peer_address) else {
        return;
    };
    let to = Some(router.peers().addressee(record.node, ShardId::META));
    let (mut client, asked) = (peer.quick_client(), Instant::now());
    let Ok(Ok(answer)) = timeout(limit, client.get_health(pb::GetHealthRequest { to })).await
    else {
        return peer.liveness.set_round_trip(Duration::ZERO);
    };
    if let Some(reading) = answer.get_ref().clock {
        router.peers().clocks.hear(record.node, reading.into());
    }
    let report = answer.into_inner().into();
    peer.liveness.set_round_trip(asked.elapsed());
    router.health.answered(record.node, report, asked.elapsed());
}

fn log_changes(before: &Verdict, now: &Verdict) {
    for problem in now
        .problems
        .iter()
        .filter(|it| !before.problems.contains(it))
    {
        tracing::warn!("this node is unhealthy: {}", problem.describe().message);
    }
    if now.problems.is_empty() && !before.problems.is_empty() {
        tracing::info!("this node is healthy again");
    }
    match now.refusal {
        refusal if refusal == before.refusal => {}
        Some(why) => tracing::warn!("{why}"),
        None => tracing::info!("this node serves clients again"),
    }
}
