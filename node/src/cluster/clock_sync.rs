//! Syncs a replica's [expiry clock](crate::replica::expiry_clock) after a start, and keeps its origin up to date.
//!
//! A replica takes the time from any other that is synced. If none is, all were down: the leader then measures the time
//! since the clock's origin by the voters' wall clocks.
//!
//! Invariant: wall clocks move the expiry clock only then, and only as far as a majority of those that answered agree.
//! The same goes for its origin, by which periodic jobs tell the time.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::{
    ClockCommand, Command, Machine, Millis, NodeId, ShardId, ShardTime, Timestamp, clock::Clock,
};
use lockstep_proto::raft::v2 as pb;
use openraft::{ServerState, async_runtime::WatchReceiver as _};
use tokio_util::sync::CancellationToken;

use crate::{
    cluster::{
        router::Router,
        wall_clocks::{Reading, Skew, WallClocks},
    },
    process::{boot_time::BootTime, clock},
    replica::Replica,
    telemetry::{self, throttle::Throttle},
};

/// How often a sync that failed is tried again.
const RETRY: Duration = Duration::from_millis(200);
/// How often a leader compares the origin with the wall clocks. A step of these that it has not seen when the cluster
/// stops counts as downtime.
const CHECK: Duration = Duration::from_secs(5);
/// Clocks that are further apart get a warning. NTP keeps them a hundred times closer.
const MAX_SKEW: Millis = Millis(2_000);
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
    telemetry::metrics::get().clocks.forget(replica.shard);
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
    let mut ticks = router.ticks.every(RETRY);
    let mut checked: Option<Instant> = None;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            changed = metrics.changed() => if changed.is_err() { return },
        }
        let leads = metrics.borrow_watched().state == ServerState::Leader;
        if !leads {
            if checked.take().is_some() {
                telemetry::metrics::get().clocks.forget(replica.shard);
            }
            if !replica.time.is_synced() && replica.leader().is_some() {
                ask_voters(replica, router).await;
            }
        } else if checked.is_none_or(|checked| checked.elapsed() >= CHECK) {
            checked = check(replica, router).await.map(|()| Instant::now());
        }
    }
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
    let walls = ask_voters(replica, router).await?;
    let at = BootTime::now().millis();
    let (earliest, latest) = walls.medians(at)?;
    let origin = stored(replica).origin;
    if !time.is_synced() && origin != Timestamp(0) {
        let before = time.now();
        time.raise(ShardTime(earliest.0.saturating_sub(origin.0)));
        let skipped_ms = time.now().since(before).0;
        tracing::info!(shard = %replica.shard, skipped_ms, "no replica kept the time: TTLs and delays catch up by the wall clocks");
    }
    if let Some(origin) = corrected(origin, (earliest, latest), time.now()) {
        let set = Command::Clock(ClockCommand::SetOrigin { origin });
        replica.proposer.propose(set).await.ok()?;
    }
    report(replica.shard, walls.skew(at)?);
    // Starts a clock that was the shard's time so far. Not earlier: a leader that failed above would count ahead of the next.
    time.raise(time.now());
    time.set_synced();
    Some(())
}

/// The nearest origin by which the time is between the medians; none if this one is close enough.
///
/// So of two clocks that disagree, neither moves the origin beyond the other.
fn corrected(
    origin: Timestamp,
    (earliest, latest): (Timestamp, Timestamp),
    now: ShardTime,
) -> Option<Timestamp> {
    let (least, most) = (
        earliest.0.saturating_sub(now.0),
        latest.0.saturating_sub(now.0),
    );
    let nearest = origin.0.max(least).min(most);
    (nearest.abs_diff(origin.0) > TOLERANCE_MS).then_some(Timestamp(nearest))
}

fn report(shard: ShardId, Skew { by, behind, ahead }: Skew) {
    static WARNINGS: Throttle = Throttle::new();
    telemetry::metrics::get().clocks.measured(shard, by);
    if by > MAX_SKEW && WARNINGS.happened().is_some() {
        tracing::warn!(%behind, %ahead, skew_ms = by.0, "the wall clocks of two nodes disagree, and periodic jobs depend on them: check NTP on both");
    }
}

/// Reads the voters' clocks, and syncs with each one that is synced. None unless a majority answers.
async fn ask_voters(replica: &Replica, router: &Router) -> Option<WallClocks> {
    let voters: Vec<NodeId> = {
        let metrics = replica.raft.metrics();
        let metrics = metrics.borrow_watched();
        let voters = metrics.membership_config.membership().voter_ids();
        voters.map(NodeId).collect()
    };
    let majority = voters.len() / 2 + 1;
    let asked: Vec<_> = voters
        .iter()
        .map(|node| ask(replica, router, *node))
        .collect();
    let clocks = WallClocks::gather(asked, majority).await;
    (clocks.count() >= majority).then_some(clocks)
}

async fn ask(replica: &Replica, router: &Router, node: NodeId) -> Option<Reading> {
    if node == router.directory().me {
        return Some(Reading::own(node));
    }
    let (reading, expiry_time) = Reading::of_peer(router, node, replica.shard).await?;
    if let Some(time) = expiry_time {
        replica.time.raise(ShardTime(time));
        replica.time.set_synced();
    }
    Some(reading)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_of_two_clocks_moves_the_origin_no_further_than_the_other() {
        const DAY: u64 = 86_400_000;
        let moved = |earliest: u64, latest: u64| {
            let medians = (Timestamp(earliest), Timestamp(latest));
            corrected(Timestamp(2 * DAY), medians, ShardTime(DAY)).map(|origin| origin.0)
        };
        assert_eq!(moved(3 * DAY + 1_000, 4 * DAY), Some(2 * DAY + 1_000));
        assert_eq!(moved(2 * DAY, 3 * DAY - 1_000), Some(2 * DAY - 1_000));
        assert_eq!(moved(2 * DAY, 4 * DAY), None);
        assert_eq!(moved(3 * DAY + TOLERANCE_MS, 4 * DAY), None);
        assert_eq!(moved(4 * DAY, 4 * DAY), Some(3 * DAY));
    }
}
