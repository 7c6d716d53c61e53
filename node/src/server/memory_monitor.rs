//! The task that measures what a node's replicas and its cache hold in memory.
//!
//! Invariants: while memory or disk space is not ample, the users' sizes are at most [`USERS_LOOKS`] looks old. The cache's
//! lines get what inline values leave of the room for copies, but at least half of it.

use std::{sync::Arc, time::Duration};

use tokio_util::sync::CancellationToken;

use crate::{
    cluster::tenants,
    process::memory::{Memory, Pages},
    replica::{cache_values, memory_users::StateMeter},
    service::context::NodeContext,
};

/// How often memory is measured: little is taken on in that time beside what is left to small users.
const LOOK: Duration = Duration::from_millis(100);
/// Every so many looks, the limit and the users' sizes are read again, and what is unused is freed.
const IDLE_LOOKS: u64 = 50;
/// While they can decide a refusal, the users' sizes are read every so many looks.
const USERS_LOOKS: u64 = 2;
/// A shortage is logged at most once in so many looks: a full node can reach its soft limit many times a second.
const LOG_LOOKS: u64 = 10;

#[derive(Default)]
struct Monitor {
    meter: StateMeter,
    pages: Pages,
    /// Bytes of inline values at the last look that found no shard busy.
    inline: u64,
    was_loaded: bool,
    was_short: bool,
}

/// Watches the node's memory and its tenants' quotas, until cancelled.
pub(super) async fn run(node: Arc<NodeContext>, stop: CancellationToken) {
    let (router, memory) = (Arc::clone(&node.router), Arc::clone(&node.memory));
    let looking = async {
        let (mut monitor, mut looks) = (Monitor::default(), node.router.ticks.every(LOOK));
        for nth in 0..=u64::MAX {
            looks.tick().await;
            monitor.look(&node, nth);
        }
    };
    let following = tenants::follow(router, memory, stop.clone());
    tokio::join!(stop.run_until_cancelled(looking), following);
}

impl Monitor {
    fn look(&mut self, node: &NodeContext, nth: u64) {
        let (memory, is_due) = (&node.memory, nth.is_multiple_of(IDLE_LOOKS));
        if is_due {
            memory.read_limit();
        }
        // In this order, so that a node that counts as loaded is measured with all its replicas.
        let (is_loaded, replicas) = (node.is_opened(), node.replicas());
        let was_loaded = std::mem::replace(&mut self.was_loaded, is_loaded);
        memory.look(|read_all| self.meter.total(&replicas, read_all), was_loaded);
        self.pages.tend(memory);
        let is_tight = memory.is_tight();
        if is_due || is_tight {
            for replica in &replicas {
                replica.free_unused_memory(is_tight);
            }
        }
        let is_decisive =
            || is_tight || memory.has_quotas() || !replicas.iter().all(|it| it.room().is_ample());
        if is_due || (nth.is_multiple_of(USERS_LOOKS) && is_decisive()) {
            self.meter.tally(&replicas, memory);
        }
        let room = memory.room_for_copies();
        // Inline values must not take the room of states that are yet to be loaded.
        if is_loaded {
            self.inline = cache_values::fit(&replicas, &node.storage, room).unwrap_or(self.inline);
        }
        let for_lines = room - self.inline.min(room / 2);
        memory.learn_copies(self.inline + node.cache.agent.fit(memory, for_lines));
        if nth.is_multiple_of(LOG_LOOKS) {
            self.log_change(memory);
        }
    }

    fn log_change(&mut self, memory: &Memory) {
        let problem = memory.problem();
        if std::mem::replace(&mut self.was_short, problem.is_some()) != problem.is_some() {
            let [data_mib, used_mib, limit_mib] =
                [memory.counted(), memory.resident(), memory.limit()].map(|bytes| bytes >> 20);
            match problem {
                Some(problem) => tracing::warn!(data_mib, used_mib, limit_mib, "{problem}"),
                None => tracing::info!(data_mib, used_mib, limit_mib, "there is memory again"),
            }
        }
    }
}
