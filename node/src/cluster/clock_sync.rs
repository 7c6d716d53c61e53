//! Syncs a replica's [expiry clock](crate::replica::expiry_clock) after a start, and keeps its origin up to date.
//!
//! A replica takes the time from any other that is synced. If none is, all were down: the leader then measures the time
//! since the clock's origin by the voters' wall clocks.
//!
//! Invariant: wall clocks move the expiry clock only then, and only as far as a majority of those that answered agree.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use lockstep_model::{
    ClockCommand, ClusterVersion, Command, Machine, NodeId, ShardId, ShardTime, Timestamp,
    clock::Clock,
};
use lockstep_proto::raft::v1 as pb;
use openraft::{ServerState, async_runtime::WatchReceiver as _};
use tokio::time::{MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;

use crate::{
    cluster::router::Router,
    process::{boot_time::BootTime, clock},
    replica::Replica,
};

/// How often a sync that failed is tried again.
const RETRY: Duration = Duration::from_millis(200);
/// How often a leader compares the origin with the wall clocks. A step of these that it has not seen when the cluster
/// stops counts as downtime.
const CHECK: Duration = Duration::from_secs(5);
/// How long a voter may take to answer. A later reading would be too inexact.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// Milliseconds by which the origin may be off before it is corrected: above the noise of a reading, so that an idle
/// shard writes nothing.
const TOLERANCE_MS: u64 = 200;

/// Looks after the expiry clock of a replica, until cancelled.
pub async fn run(replica: Arc<Replica>, router: Arc<Router>, stop: CancellationToken) {
    if replica.shard == ShardId::META {
        // It has no use for the clock, and must be able to refuse commands that do.
        return replica.time.set_synced();
    }
    let _ = stop.run_until_cancelled(keep(&replica, &router)).await;
}

/// What this replica tells another that asks.
#[must_use]
pub fn reading(replica: &Replica) -> pb::ReadClockResponse {
    pb::ReadClockResponse {
        expiry_time_ms: replica.time.is_synced().then(|| replica.time.now().0),
        unix_ms: clock::now().0,
    }
}

async fn keep(replica: &Replica, router: &Router) {
    let mut metrics = replica.role();
    let mut ticks = interval(RETRY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut checked: Option<Instant> = None;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            changed = metrics.changed() => if changed.is_err() { return },
        }
        let leads = metrics.borrow_watched().state == ServerState::Leader;
        if !leads {
            if !replica.time.is_synced() && replica.leader().is_some() && is_on(replica, router) {
                ask_voters(replica, router).await;
            }
        } else if checked.is_none_or(|checked| checked.elapsed() >= CHECK) {
            checked = check(replica, router).await.map(|()| Instant::now());
        }
    }
}

/// True from cluster version 3 on. The directory may not know yet what the shard's log shows.
fn is_on(replica: &Replica, router: &Router) -> bool {
    router.directory().version() >= ClusterVersion::V3 || stored(replica) != Clock::default()
}

fn stored(replica: &Replica) -> Clock {
    match &*replica.machine.read() {
        Machine::Data(shard) => shard.clock(),
        Machine::Meta(_) => Clock::default(),
    }
}

/// The leader's part. None if it has to be tried again soon.
async fn check(replica: &Replica, router: &Router) -> Option<()> {
    let time = &replica.time;
    if !time.is_synced() {
        // Until then the state may lack the origin.
        replica.confirm_leadership().await.ok()?;
    }
    if !is_on(replica, router) {
        time.set_synced();
        return None;
    }
    let walls = ask_voters(replica, router).await?;
    let (earliest, latest) = walls.medians(BootTime::now())?;
    let origin = stored(replica).origin;
    if !time.is_synced() && origin != Timestamp(0) {
        let before = time.now();
        time.raise(ShardTime(earliest.0.saturating_sub(origin.0)));
        let skipped_ms = time.now().since(before).0;
        tracing::info!(shard = %replica.shard, skipped_ms, "no replica kept the time: TTLs and delays catch up by the wall clocks");
    }
    let now = time.now();
    // The later median here and the earlier one above: if two nodes disagree, nothing expires early.
    let measured = Timestamp(latest.0.saturating_sub(now.0));
    if measured.0.abs_diff(origin.0) > TOLERANCE_MS {
        // An origin that is right by the earlier median stays: the other clock may be far ahead.
        let is_disputed = earliest.0.saturating_sub(now.0).abs_diff(origin.0) <= TOLERANCE_MS;
        if !is_disputed {
            let set = Command::Clock(ClockCommand::SetOrigin { origin: measured });
            replica.proposer.propose(set).await.ok()?;
        }
    }
    // Starts a clock that was the shard's time so far. Not earlier: a leader that failed above would count ahead of the next.
    time.raise(time.now());
    time.set_synced();
    Some(())
}

/// Reads the voters' clocks, and syncs with each one that is synced. None unless a majority answers.
async fn ask_voters(replica: &Replica, router: &Router) -> Option<WallClocks> {
    let voters: Vec<NodeId> = {
        let metrics = replica.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.membership().voter_ids();
        voters.map(NodeId).collect()
    };
    let asked = voters.iter().map(|node| async move {
        let answer = ask(replica, router, *node).await?;
        if let Some(time) = answer.expiry_time_ms {
            replica.time.raise(ShardTime(time));
            replica.time.set_synced();
        }
        Some((Timestamp(answer.unix_ms), BootTime::now()))
    });
    let readings: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
    (readings.len() > voters.len() / 2).then_some(WallClocks(readings))
}

async fn ask(replica: &Replica, router: &Router, node: NodeId) -> Option<pb::ReadClockResponse> {
    if node == router.directory().me {
        return Some(reading(replica));
    }
    read_peer(router, node, replica.shard).await
}

/// The clocks of another node and of its replica of a shard; none unless it answers in time.
pub(super) async fn read_peer(
    router: &Router,
    node: NodeId,
    shard: ShardId,
) -> Option<pb::ReadClockResponse> {
    let address = router.directory().node(node)?.peer_address;
    let mut client = router.peers().get(node, &address).ok()?.client();
    let to = Some(router.peers().addressee(node, shard));
    let asked = client.read_clock(pb::ReadClockRequest { to });
    Some(
        timeout(ANSWER_TIMEOUT, asked)
            .await
            .ok()?
            .ok()?
            .into_inner(),
    )
}

/// What the wall clocks of several nodes read, and when.
pub(super) struct WallClocks(pub(super) Vec<(Timestamp, BootTime)>);

impl WallClocks {
    /// The lower and the upper median of what they read now: the same for an odd number of clocks.
    pub(super) fn medians(&self, now: BootTime) -> Option<(Timestamp, Timestamp)> {
        let present = self.0.iter().map(|(wall, at)| {
            let passed = now.millis().saturating_sub(at.millis());
            Timestamp(wall.0.saturating_add(passed))
        });
        let mut present: Vec<_> = present.collect();
        present.sort_unstable();
        let lower = present.get(present.len().checked_sub(1)? / 2)?;
        Some((*lower, *present.get(present.len() / 2)?))
    }
}
