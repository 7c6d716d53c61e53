//! Polls every node's status in the background, and records health problems and changes of leader.
//!
//! Invariant: a node's health is taken from its own answer, so it is known even while its peers cannot reach it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use lockstep_harness::cluster::Cluster;
use lockstep_proto::cluster::v1::{
    GetStatusRequest, GetStatusResponse, HealthProblem, HealthProblemKind,
};
use parking_lot::{Mutex, MutexGuard};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

/// Between two requests to one node: far shorter than an election.
const PERIOD: Duration = Duration::from_millis(200);

/// Polls until it is dropped.
pub(super) struct Observer {
    observed: Arc<Mutex<Observed>>,
    _tasks: JoinSet<()>,
}

/// What the nodes have reported since the last [`Observed::reset`].
#[derive(Debug, Default)]
pub(super) struct Observed {
    /// Each node's latest report. A node that has not reported its health is missing.
    pub(super) current: BTreeMap<usize, Vec<HealthProblem>>,
    /// When each node first reported each kind of problem, and its message.
    pub(super) problems: BTreeMap<(usize, HealthProblemKind), (Instant, String)>,
    /// For each shard, the name of the leader of each term that had one.
    pub(super) leaders: BTreeMap<u32, BTreeMap<u64, String>>,
}

impl Observer {
    pub(super) fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        Self::with_period(cluster, PERIOD)
    }

    pub(super) fn with_period(cluster: &Cluster, period: Duration) -> anyhow::Result<Self> {
        let (observed, mut tasks) = (Arc::<Mutex<Observed>>::default(), JoinSet::new());
        for at in 0..cluster.size() {
            let (mut node, observed) = (cluster.cluster_service(at)?, Arc::clone(&observed));
            tasks.spawn(async move {
                loop {
                    if let Ok(status) = node.get_status(GetStatusRequest {}).await {
                        observed.lock().add(at, status.get_ref());
                    }
                    sleep(period).await;
                }
            });
        }
        Ok(Self {
            observed,
            _tasks: tasks,
        })
    }

    pub(super) fn observed(&self) -> MutexGuard<'_, Observed> {
        self.observed.lock()
    }
}

impl Observed {
    fn add(&mut self, at: usize, status: &GetStatusResponse) {
        let node = |id| status.nodes.iter().find(|node| node.node_id == id);
        if let Some(health) = node(status.answered_by).and_then(|own| own.health.as_ref()) {
            for problem in &health.problems {
                let first = self.problems.entry((at, problem.kind()));
                first.or_insert_with(|| (Instant::now(), problem.message.clone()));
            }
            self.current.insert(at, health.problems.clone());
        }
        for shard in &status.shards {
            let terms = self.leaders.entry(shard.shard).or_default();
            // A node that is cut off still reports a term from before the reset.
            let is_stale = terms.keys().next().is_some_and(|first| shard.term < *first);
            if let Some(leader) = node(shard.leader).filter(|_| !is_stale) {
                terms.insert(shard.term, leader.name.clone());
            }
        }
    }

    /// Forgets all but the present leaders.
    pub(super) fn reset(&mut self) {
        self.current.clear();
        self.problems.clear();
        for terms in self.leaders.values_mut() {
            *terms = terms.pop_last().into_iter().collect();
        }
    }

    /// The most elections that any shard has had. One that the same node wins again counts too.
    pub(super) fn most_leader_changes(&self) -> usize {
        let most = self.leaders.values().map(BTreeMap::len).max();
        most.unwrap_or(0).saturating_sub(1)
    }

    /// The shards that a node leads now.
    pub(super) fn led_by(&self, at: usize) -> Vec<u32> {
        let name = format!("node-{}", at + 1);
        let shards = self.leaders.iter();
        let led = shards.filter(|(_, terms)| terms.values().next_back() == Some(&name));
        led.map(|(shard, _)| *shard).collect()
    }
}

#[cfg(test)]
mod tests {
    use lockstep_proto::cluster::v1::{NodeStatus, ShardStatus};

    use super::*;

    fn status(term: u64, leader: u64) -> GetStatusResponse {
        let node = |node_id| NodeStatus {
            node_id,
            name: format!("node-{node_id}"),
            ..NodeStatus::default()
        };
        GetStatusResponse {
            nodes: vec![node(1), node(2)],
            shards: vec![ShardStatus {
                shard: 3,
                term,
                leader,
                ..ShardStatus::default()
            }],
            ..GetStatusResponse::default()
        }
    }

    #[test]
    fn only_new_terms_with_a_leader_count_as_changes() {
        let mut observed = Observed::default();
        for (term, leader) in [(1, 1), (2, 0), (3, 2), (1, 1), (4, 1)] {
            observed.add(0, &status(term, leader));
        }
        assert_eq!(observed.most_leader_changes(), 2);
        observed.reset();
        observed.add(1, &status(3, 2));
        assert_eq!(observed.most_leader_changes(), 0);
        assert_eq!([observed.led_by(0), observed.led_by(1)], [vec![3], vec![]]);
    }
}
