//! What the driver observes of nodes and shards.
//!
//! Invariant: only a leader that a quorum keeps answering is believed about its shard's members
//! and progress.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use lockstep_model::{
    Answer, Machine, MetaAnswer, MetaQuery, NodeId, Query, ShardId,
    meta::{ClusterView, Layout, NodeRecord},
    placement::planner::{NodeState, Observed, ShardView},
};
use lockstep_proto::raft::v2 as pb;
use tokio::time::timeout;

use crate::cluster::{health::report::Report, leadership::MAX_LAG, router::Router, status};

/// How long a node may take to answer.
const ANSWER: Duration = Duration::from_millis(700);
/// A node that has been silent for this long counts as unreachable: longer than the start of a node
/// takes, and than the pauses of an overloaded one.
const OUT_OF_REACH: Duration = Duration::from_secs(5);

/// One round's picture.
pub(super) struct Observation {
    /// For the planner.
    pub(super) observed: Observed,
    /// The members of each shard, if its leader is sure of them and is not changing them right now.
    pub(super) members: BTreeMap<ShardId, Members>,
    /// The log index of each shard's latest membership change, joint ones included.
    indexes: BTreeMap<ShardId, u64>,
    /// The replicas that have answered in this round.
    pub(super) present: BTreeSet<(ShardId, NodeId)>,
}

impl Observation {
    /// The log index of a shard's latest membership change.
    pub(super) fn index(&self, shard: ShardId) -> Option<u64> {
        self.indexes.get(&shard).copied()
    }
}

/// A shard's members as its leader has them, in ascending order.
pub(super) struct Members {
    pub(super) voters: Vec<NodeId>,
    pub(super) learners: Vec<NodeId>,
    /// The log index of the change that made them members.
    pub(super) index: u64,
}

/// The tables as the replica on this node has them.
pub(super) fn own_tables(router: &Router) -> Option<ClusterView> {
    let replica = router.replica(ShardId::META)?;
    let answer = replica
        .machine
        .read()
        .query(&Query::Meta(MetaQuery::Cluster));
    let Answer::Meta(MetaAnswer::Cluster(view)) = answer else {
        return None;
    };
    view
}

fn own_layout(router: &Router) -> Option<Layout> {
    let replica = router.replica(ShardId::META)?;
    match &*replica.machine.read() {
        Machine::Meta(meta) => meta.layout().cloned(),
        Machine::Data(_) => None,
    }
}

fn own_machines(router: &Router) -> Option<BTreeMap<NodeId, String>> {
    let replica = router.replica(ShardId::META)?;
    match &*replica.machine.read() {
        Machine::Meta(meta) => meta.machines().cloned(),
        Machine::Data(_) => None,
    }
}

/// Remembers when each node answered last.
#[derive(Default)]
pub(super) struct Witness {
    answered: BTreeMap<NodeId, Instant>,
}

impl Witness {
    /// Asks every node.
    pub(super) async fn look(
        &mut self,
        router: &Router,
        view: &ClusterView,
        limit: usize,
    ) -> Observation {
        let asked = view.nodes.iter().map(|record| ask(router, record));
        let reports = join_all(asked).await;
        let now = Instant::now();
        self.answered
            .retain(|node, _| view.nodes.iter().any(|record| record.node == *node));
        for (record, report) in view.nodes.iter().zip(&reports) {
            let last = self.answered.entry(record.node).or_insert(now);
            if report.is_some() {
                *last = now;
            }
        }
        let reports = view.nodes.iter().zip(reports);
        let reports: Vec<_> = reports
            .filter_map(|(record, report)| Some((record.node, report?)))
            .collect();
        let shards = view.placement.shards.keys();
        let leading: BTreeMap<ShardId, (NodeId, &pb::Replica)> = shards
            .filter_map(|shard| Some((*shard, leading(*shard, &reports)?)))
            .collect();
        Observation {
            observed: Observed {
                settings: view.settings,
                nodes: self.nodes(router, view),
                shards: view
                    .placement
                    .shards
                    .iter()
                    .map(|(shard, voters)| {
                        let view = match leading.get(shard) {
                            Some((leader, replica)) => shard_view(router, *leader, replica),
                            // Nothing happens without a leader, so these are only counted.
                            None => ShardView {
                                voters: voters.iter().copied().collect(),
                                ..ShardView::default()
                            },
                        };
                        (*shard, view)
                    })
                    .collect(),
                layout: own_layout(router).unwrap_or_default(),
                limit,
            },
            present: present(&reports),
            indexes: leading
                .iter()
                .map(|(shard, (_, replica))| (*shard, replica.members_index))
                .collect(),
            members: leading
                .into_iter()
                .filter(|(_, (_, replica))| !replica.joint)
                .map(|(shard, (_, replica))| (shard, members(replica)))
                .collect(),
        }
    }

    fn nodes(&self, router: &Router, view: &ClusterView) -> BTreeMap<NodeId, NodeState> {
        let machines = own_machines(router).unwrap_or_default();
        let state = |record: &NodeRecord| NodeState {
            zone: record.zone.clone(),
            machine: machines.get(&record.node).cloned().unwrap_or_default(),
            lifecycle: view.lifecycle(record.node),
            reachable: self
                .answered
                .get(&record.node)
                .is_some_and(|last| last.elapsed() < OUT_OF_REACH),
            penalty: health_of(router, record.node).penalty,
        };
        let nodes = view.nodes.iter();
        nodes.map(|record| (record.node, state(record))).collect()
    }

    /// The nodes that have been silent for at least this long.
    pub(super) fn silent_for(&self, limit: Duration) -> Vec<NodeId> {
        let silent = |(node, last): (&NodeId, &Instant)| (last.elapsed() > limit).then_some(*node);
        self.answered.iter().filter_map(silent).collect()
    }
}

async fn ask(router: &Router, record: &NodeRecord) -> Option<Vec<pb::Replica>> {
    if record.node == router.directory().me {
        return Some(status::local(router));
    }
    let peer = router.peers().get(record.node, &record.peer_address).ok()?;
    let mut client = peer.client();
    let asked = client.replica_status(pb::ReplicaStatusRequest {});
    let answer = timeout(peer.liveness.allow(ANSWER), asked).await;
    let answer = answer.ok()?.ok()?.into_inner();
    // Another node may have taken over the address.
    (answer.node_id == record.node.0).then_some(answer.replicas)
}

fn present(reports: &[(NodeId, Vec<pb::Replica>)]) -> BTreeSet<(ShardId, NodeId)> {
    let all = reports.iter().flat_map(|(node, replicas)| {
        replicas
            .iter()
            .map(|replica| (ShardId(replica.shard), *node))
    });
    all.collect()
}

/// The leader of a shard, if one is confirmed.
fn leading(
    shard: ShardId,
    reports: &[(NodeId, Vec<pb::Replica>)],
) -> Option<(NodeId, &pb::Replica)> {
    let all = reports.iter().flat_map(|(node, replicas)| {
        let of_shard = replicas.iter().filter(|replica| replica.shard == shard.0);
        of_shard.map(move |replica| (*node, replica))
    });
    all.filter(|(node, replica)| replica.leader == node.0 && replica.authoritative)
        .max_by_key(|(_, replica)| replica.term)
}

fn members(replica: &pb::Replica) -> Members {
    let sorted = |nodes: &[u64]| {
        let mut nodes: Vec<_> = nodes.iter().copied().map(NodeId).collect();
        nodes.sort_unstable();
        nodes
    };
    Members {
        voters: sorted(&replica.voters),
        learners: sorted(&replica.learners),
        index: replica.members_index,
    }
}

/// What a node has last reported; a healthy node's report if it has not answered yet.
fn health_of(router: &Router, node: NodeId) -> Arc<Report> {
    if node == router.directory().me {
        return Arc::new(router.health.report());
    }
    let peer = router.health.peer(node);
    peer.and_then(|peer| peer.report).unwrap_or_default()
}

fn shard_view(router: &Router, leader: NodeId, replica: &pb::Replica) -> ShardView {
    let nodes = |nodes: &[u64]| nodes.iter().copied().map(NodeId).collect();
    let near = |progress: &&pb::Progress| {
        progress.matched_index > 0 && progress.matched_index + MAX_LAG >= replica.last_index
    };
    let followers = replica.progress.iter().filter(near);
    let mut caught_up: BTreeSet<_> = followers.map(|progress| NodeId(progress.node_id)).collect();
    caught_up.insert(leader);
    let shard = ShardId(replica.shard);
    let voters = replica.voters.iter().copied().map(NodeId);
    let damaged = voters.filter(|node| health_of(router, *node).damaged.contains(&shard));
    ShardView {
        barred: damaged.collect(),
        voters: nodes(&replica.voters),
        learners: nodes(&replica.learners),
        caught_up,
        leader: Some(leader),
        joint: replica.joint,
    }
}
