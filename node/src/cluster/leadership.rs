//! Chooses to whom this node hands its shards: on request, before it stops, and when it is unhealthy.
//!
//! An unhealthy leader acts by itself, because the placement driver may be on the same bad node, or cut off from it.
//!
//! Invariant: unasked, a shard goes only to a voter that is strictly healthier, so nodes that are equally bad never pass
//! it around.

use std::{
    collections::BTreeMap,
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::{NodeId, ShardId, placement::planner::Penalty};
use openraft::{ServerState, async_runtime::WatchReceiver as _};

use crate::{
    cluster::{backoff::Backoff, router::Router},
    replica::{
        Replica,
        handover::{HandedOver, hand_over},
    },
};

/// How many entries a voter may lag and still count as caught up: those in flight under constant writes.
pub(super) const MAX_LAG: u64 = 64;
/// A voter that lags by no more is as quick to take over as any.
const SMALL_LAG: u64 = 8;
/// A voter whose last report is older has probably just died.
const MAX_REPORT_AGE: Duration = Duration::from_secs(1);
/// Worse than any fault of a node: a damaged replica cannot serve its shard.
const DAMAGED: Penalty = Penalty(u32::MAX);
/// How long a shard that comes back stays before it is handed on again, at first and at most.
const FIRST_WAIT: Duration = Duration::from_secs(2);
const LONGEST_WAIT: Duration = Duration::from_secs(60);
/// How long a handover is waited for on a quick cluster, and at most: an orderly stop has more to do afterwards.
const HANDOVER: (Duration, Duration) = (Duration::from_secs(3), Duration::from_secs(5));
/// Round trips and syncs that a handover takes on a slow cluster, until the successor is heard.
pub(super) const HANDOVER_ROUNDS: u32 = 6;

/// A voter that could take a shard over. The order is that of preference.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// It does not answer, or lags: handing over to it would probably end in an election.
    is_away: bool,
    penalty: Penalty,
    /// It is short of room, which becomes a penalty only after a while.
    is_short: bool,
    /// Zero if it is small.
    lag: u64,
    leads: usize,
    node: NodeId,
}

/// Chooses successors, so that they end up leading equally many shards.
struct Successors<'a> {
    router: &'a Router,
    leads: BTreeMap<NodeId, usize>,
}

impl<'a> Successors<'a> {
    fn new(router: &'a Router) -> Self {
        let directory = router.directory();
        let mut leads = BTreeMap::new();
        for leader in directory.shards().filter_map(|it| directory.leader(it)) {
            *leads.entry(leader).or_default() += 1;
        }
        Self { router, leads }
    }

    /// The best of the other voters that are acceptable.
    fn choose(&mut self, replica: &Replica, accept: impl Fn(&Candidate) -> bool) -> Option<NodeId> {
        let lags: Vec<(NodeId, u64)> = {
            let metrics = replica.raft.metrics();
            let metrics = metrics.borrow_watched();
            let last = metrics.last_log_index.unwrap_or_default();
            let lag = |node: u64| {
                let matched = metrics.replication.as_ref()?.get(&node)?.as_ref()?;
                Some(last.saturating_sub(matched.index))
            };
            let voters = metrics.membership_config.voter_ids();
            let others = voters.filter(|node| *node != metrics.id);
            others
                .map(|node| (NodeId(node), lag(node).unwrap_or(u64::MAX)))
                .collect()
        };
        let candidates = lags.into_iter();
        let candidates = candidates.map(|(node, lag)| self.candidate(replica.shard, node, lag));
        let best = candidates.filter(accept).min()?.node;
        *self.leads.entry(best).or_default() += 1;
        Some(best)
    }

    fn candidate(&self, shard: ShardId, node: NodeId, lag: u64) -> Candidate {
        let peer = self.router.health.peer(node).unwrap_or_default();
        let report = peer.report.unwrap_or_default();
        let penalty = match report.damaged.contains(&shard) {
            true => DAMAGED,
            false => report.penalty,
        };
        Candidate {
            is_away: peer.silence > MAX_REPORT_AGE || report.isolated || lag > MAX_LAG,
            penalty: penalty.with(self.router.directory().lifecycle(node)),
            is_short: report.room.shortage().is_some(),
            lag: lag.saturating_sub(SMALL_LAG),
            leads: self.leads.get(&node).copied().unwrap_or_default(),
            node,
        }
    }
}

/// True even without a lease, which a leader behind slow links never gets.
pub(super) fn is_leader(router: &Router, replica: &Replica) -> bool {
    let state = replica.raft.metrics().borrow_watched().state;
    let directory = router.directory();
    state == ServerState::Leader && !directory.is_superseded(replica.shard, replica.term())
}

/// Hands over those of these replicas that lead: to `to`, or else to the best voters, however healthy. They stay if `to`
/// does not answer, because that handover would end in an election.
pub async fn transfer(
    router: &Router,
    mut replicas: Vec<Arc<Replica>>,
    to: Option<NodeId>,
) -> HandedOver {
    let directory = router.directory();
    replicas.retain(|replica| is_leader(router, replica));
    let mut successors = Successors::new(router);
    let verdict = router.health.verdict();
    let is_wanted =
        |node: NodeId| to.is_none_or(|to| to == node && verdict.reachable.contains(&to));
    let mut moves = Vec::with_capacity(replicas.len());
    for replica in replicas {
        let successor = successors.choose(&replica, |it| is_wanted(it.node));
        moves.push((replica, successor));
    }
    hand_over(directory, &moves, handover_limit(router)).await
}

fn handover_limit(router: &Router) -> Duration {
    let (quick, longest) = HANDOVER;
    router.health.allow(quick, HANDOVER_ROUNDS).min(longest)
}

/// Hands over all shards as [`transfer`] does, and avoids leadership from now on.
pub async fn give_up(router: &Router, to: Option<NodeId>) -> HandedOver {
    router.health.set_avoids_leadership(true);
    transfer(router, router.replicas(), to).await
}

/// Hands over the shards that a healthier voter could lead, whenever this node leads one.
pub(super) struct Evacuation {
    backoff: Backoff<ShardId>,
}

impl Default for Evacuation {
    fn default() -> Self {
        Self {
            backoff: Backoff::new(FIRST_WAIT, LONGEST_WAIT),
        }
    }
}

impl Evacuation {
    /// The handovers that are due, if any.
    pub(super) fn plan(
        &mut self,
        router: &Arc<Router>,
        now: Instant,
    ) -> Option<impl Future<Output = ()> + Send + use<>> {
        let verdict = router.health.verdict();
        let (penalty, damaged) = (
            router.health.with_avoidance(verdict.acute),
            &verdict.report.damaged,
        );
        if penalty == Penalty::NONE && damaged.is_empty() {
            return None;
        }
        let mut successors = Successors::new(router);
        let mut moves = Vec::new();
        for replica in router.replicas() {
            let shard = replica.shard;
            if !is_leader(router, &replica) || self.backoff.is_waiting(&shard, now) {
                continue;
            }
            let own = match damaged.contains(&shard) {
                true => DAMAGED,
                false => penalty,
            };
            let to = successors.choose(&replica, |it| !it.is_away && it.penalty < own);
            if to.is_some() {
                self.backoff.start(shard, now);
                moves.push((replica, to));
            }
        }
        let router = Arc::clone(router);
        (!moves.is_empty()).then_some(async move {
            tracing::info!(shards = moves.len(), "handing shards to fitter nodes");
            hand_over(router.directory(), &moves, handover_limit(&router)).await;
        })
    }
}
