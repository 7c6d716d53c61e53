//! Ends holds that have outlasted their time limit.
//!
//! Invariant: a limit is timed by this node's monotonic clock, from when the node first sees it. That is after the
//! client sent it, so the client's own count ends first. Followers count too, so an election adds nothing; a node that
//! restarts begins anew, which can only lengthen a hold.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::join_all;
use lockstep_model::{
    LockCommand, Machine, ShardId,
    locks::{command::LimitId, hold_limit::HoldLimits},
};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::cluster::router::Router;

/// How often limits are looked at, while there are any. A hold may end two ticks late.
const TICK: Duration = Duration::from_millis(50);
/// Most holds of a shard that are ended in one tick, so that clients' commands find room.
const MAX_PER_TICK: usize = 1_000;
/// How long a shard that cannot commit may hold up the others.
const COMMIT_TIMEOUT: Duration = Duration::from_millis(500);

/// Runs until cancelled.
pub async fn run(router: Arc<Router>, stop: CancellationToken) {
    let _ = stop.run_until_cancelled(expire_holds(&router)).await;
}

async fn expire_holds(router: &Router) {
    let mut timers: BTreeMap<ShardId, Deadlines> = BTreeMap::new();
    loop {
        let changed = router.state_changed.notified();
        let (mut expiries, mut has_limits) = (Vec::new(), false);
        let mut previous = std::mem::take(&mut timers);
        for replica in router.replicas() {
            let mut deadlines = previous.remove(&replica.shard).unwrap_or_default();
            let due = match &*replica.machine.read() {
                Machine::Data(shard) => {
                    has_limits |= shard.hold_limits().count() > 0;
                    deadlines.due(shard.hold_limits(), Instant::now())
                }
                Machine::Meta(_) => continue,
            };
            timers.insert(replica.shard, deadlines);
            if !due.is_empty() && replica.is_followed() {
                let commands = due
                    .into_iter()
                    .map(|limit| LockCommand::ExpireHold { limit });
                expiries.extend(commands.map(|it| router.command(replica.shard, it.into())));
            }
        }
        // What fails is still due at the next tick.
        let limit = router.health.allow(COMMIT_TIMEOUT, 2);
        let _ = timeout(limit, join_all(expiries)).await;
        sleep(TICK).await;
        if !has_limits {
            // A replica may be opened anew meanwhile.
            timers.clear();
            changed.await;
        }
    }
}

/// When the limits of one shard run out.
#[derive(Default)]
struct Deadlines {
    last_seen: LimitId,
    by_time: BTreeSet<(Instant, LimitId)>,
}

impl Deadlines {
    /// Starts timing the new limits, and returns those that have run out.
    fn due(&mut self, limits: &HoldLimits, now: Instant) -> Vec<LimitId> {
        for (id, max_hold) in limits.after(self.last_seen) {
            self.by_time
                .insert((now + Duration::from_millis(max_hold.0), id));
            self.last_seen = id;
        }
        // Most holds are released long before their limit. Sweeping when half are gone costs a constant for each.
        if self.by_time.len() > 2 * limits.count() {
            self.by_time.retain(|(_, id)| limits.contains(*id));
        }
        while self
            .by_time
            .first()
            .is_some_and(|(_, id)| !limits.contains(*id))
        {
            self.by_time.pop_first();
        }
        let over = self.by_time.iter().take_while(|(end, _)| *end <= now);
        over.map(|(_, id)| *id)
            .filter(|id| limits.contains(*id))
            .take(MAX_PER_TICK)
            .collect()
    }
}
