//! The Unix time by the nodes' wall clocks together, for backups, restores and calendars.
//!
//! Invariant: among three or more clocks, no single one decides it. Once it is read, it runs on the monotonic clock, so a
//! later step of this node's wall clock does not move it.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::{Millis, NodeId, ShardId, Timestamp};
use parking_lot::Mutex;
use tokio::time::sleep;

use super::{
    router::Router,
    wall_clocks::{Reading, WallClocks},
};
use crate::{
    error::{fault::Fault, reason::Reason},
    process::boot_time::BootTime,
};

/// For how long silent nodes are asked again, if their answers are needed.
const RETRY_LIMIT: Duration = Duration::from_secs(5);
/// Between two rounds.
const BACKOFF: Duration = Duration::from_millis(200);
/// Clocks that are closer than this agree.
const TOLERANCE: Millis = Millis(1_000);
/// So many clocks outvote a wrong one, however many nodes are silent.
const ENOUGH: usize = 3;
/// For how long calendars go by one reading: as long as the shards' clocks do.
const FRESH: Duration = Duration::from_secs(5);

/// Which of the two middle clocks counts, if their number is even. Data lives longer by the later one at a backup, and by
/// the earlier one at a restore.
#[derive(Clone, Copy, Debug)]
pub enum Median {
    /// The lower median.
    Earlier,
    /// The upper median.
    Later,
}

/// A running clock that was set by the median.
#[derive(Clone, Copy, Debug)]
pub struct WallTime {
    read: Timestamp,
    at: BootTime,
}

impl WallTime {
    /// Asks all nodes that hold a replica.
    ///
    /// # Errors
    /// If fewer than three answer, and these are no majority.
    pub async fn read(router: &Router, median: Median) -> Result<Self, Fault> {
        let (others, since) = (other_nodes(router), Instant::now());
        let nodes = others.len() + 1;
        let enough = ENOUGH.min(nodes / 2 + 1);
        loop {
            let clocks = read_all(router, &others, enough).await;
            let (answers, at) = (clocks.count(), BootTime::now());
            let is_last = since.elapsed() > RETRY_LIMIT;
            let is_enough = answers >= enough;
            if let Some((earlier, later)) = clocks.medians(at.millis()).filter(|_| is_enough) {
                let is_disputed = later.since(earlier) > TOLERANCE;
                // A silent node could still break the tie.
                if !is_disputed || answers == nodes || is_last {
                    if is_disputed {
                        tracing::warn!(%earlier, %later, "the nodes' clocks disagree: going by the one that lets data live longer");
                    }
                    let read = match median {
                        Median::Earlier => earlier,
                        Median::Later => later,
                    };
                    return Ok(Self { read, at });
                }
            } else if is_last {
                let words = format!(
                    "only {answers} of {nodes} nodes tell their time, too few to date TTLs by: check `lockstepctl status`, and try again"
                );
                return Err(Fault::unavailable(Reason::NodeUnreachable, words));
            }
            sleep(BACKOFF).await;
        }
    }

    /// The time.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        let passed = BootTime::now().millis().saturating_sub(self.at.millis());
        self.read.plus(Millis(passed))
    }
}

/// The time by which calendars are evaluated. It follows the wall clocks, and reads them only while it is in use.
#[derive(Clone, Debug, Default)]
pub struct CalendarClock(Arc<Mutex<Option<WallTime>>>);

impl CalendarClock {
    /// The time. Of two clocks that disagree, neither moves it beyond the other; at first, the earlier one counts.
    ///
    /// # Errors
    /// If too few nodes answer.
    pub async fn now(&self, router: &Router) -> Result<Timestamp, Fault> {
        let known = *self.0.lock();
        if let Some(fresh) = known.filter(|known| known.at.elapsed() < FRESH) {
            return Ok(fresh.now());
        }
        let others = other_nodes(router);
        let nodes = others.len() + 1;
        let enough = ENOUGH.min(nodes / 2 + 1);
        let clocks = Box::pin(read_all(router, &others, enough)).await;
        let (answers, at) = (clocks.count(), BootTime::now());
        let Some((earlier, later)) = clocks.medians(at.millis()).filter(|_| answers >= enough)
        else {
            let words = format!("only {answers} of {nodes} nodes tell their time: try again");
            return Err(Fault::unavailable(Reason::NoLeader, words));
        };
        let read = known.map_or(earlier, |known| known.now().max(earlier).min(later));
        *self.0.lock() = Some(WallTime { read, at });
        Ok(read)
    }
}

/// The other nodes, each with a shard that it holds: the request for a clock is addressed to a replica.
fn other_nodes(router: &Router) -> BTreeMap<NodeId, ShardId> {
    let (directory, mut nodes) = (router.directory(), BTreeMap::new());
    for shard in directory.shards() {
        for node in directory.replicas(shard) {
            nodes.entry(node).or_insert(shard);
        }
    }
    nodes.remove(&directory.me);
    nodes
}

async fn read_all(
    router: &Router,
    others: &BTreeMap<NodeId, ShardId>,
    enough: usize,
) -> WallClocks {
    let mut asked = vec![read(router, router.directory().me, None)];
    for (&node, &shard) in others {
        asked.push(read(router, node, Some(shard)));
    }
    WallClocks::gather(asked, enough).await
}

async fn read(router: &Router, node: NodeId, shard: Option<ShardId>) -> Option<Reading> {
    match shard {
        Some(shard) => Some(Reading::of_peer(router, node, shard).await?.0),
        None => Some(Reading::own(node)),
    }
}
