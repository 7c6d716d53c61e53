//! What this node knows about its own health and, with its peers' help, about the cluster.
//!
//! Invariant: nothing here waits for a quorum; peers that do not answer in time are reported as
//! unreachable.

use std::{
    collections::BTreeMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use futures::future::join_all;
use lockstep_model::{
    ClusterVersion, NodeId, ShardId, VersionRange,
    meta::{ClusterView, Lifecycle, NodeRecord},
};
use lockstep_proto::{cluster::v1 as pb, raft::v2 as raft_pb};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::timeout;

use crate::{
    cluster::router::Router,
    process::{memory::Memory, version},
    replica::{Replica, members::newest_voters},
    storage::{Space, identity::PLANNED},
};

/// How long a peer may take to describe its replicas.
const ANSWER: Duration = Duration::from_millis(700);

/// Why a node is not ready, in words.
pub type NotReady = String;

/// Ready: part of a cluster that has its tables, its voters are open and have caught up since the start, and the node
/// can [serve clients](crate::cluster::health::Health::serves).
///
/// Learners never count, and a node that has been ready waits for no replica that it receives or rebuilds. Requests go
/// to each shard's leader, so the node serves meanwhile; and Kubernetes would evict all unready nodes at once.
///
/// # Errors
/// With what is missing.
pub fn ready(router: &Router) -> Result<(), NotReady> {
    version::check_own(router.directory().version()).map_err(|error| error.to_string())?;
    if !router.is_opened() {
        return Err("this node's replicas are being opened".to_owned());
    }
    let counts = |shard: ShardId| !router.directory().is_learner(shard);
    let mut replicas = router.replicas();
    replicas.retain(|replica| counts(replica.shard));
    if router.directory().node(router.directory().me).is_none() {
        return Err(
            "this node was removed from the cluster: stop it, or give it an empty directory"
                .to_owned(),
        );
    }
    let is_held_back = |shard| router.copy_check.doubt(shard).is_some();
    let matters = |shard| counts(shard) && (is_held_back(shard) || !is_down_anyway(router, shard));
    if let Some(closed) = router.closed.first(matters) {
        return Err(format!("{closed}{}", unheard(router)));
    }
    let mut stopped = replicas.iter().filter_map(|replica| {
        let why = replica.stopped()?;
        Some(format!(
            "the replica of shard {} has stopped and is about to be opened anew: {why}",
            replica.shard
        ))
    });
    if let Some(stopped) = stopped.next() {
        return Err(stopped);
    }
    if !router.has_been_ready.load(Ordering::Relaxed)
        && let Some(replica) = replicas.iter().find(|replica| !replica.caught_up())
    {
        return Err(format!(
            "shard {} is catching up{}",
            replica.shard,
            unheard(router)
        ));
    }
    // Until the plan is in the meta shard, nothing can be defined.
    if router.directory().revision() == PLANNED {
        return Err(format!(
            "the founding plan is being written into the meta shard{}",
            unheard(router)
        ));
    }
    let serves = router.health.serves();
    serves.map_err(|why| format!("{why}{}", unheard(router)))?;
    router.has_been_ready.store(true, Ordering::Relaxed);
    Ok(())
}

/// True if a data shard whose replica is closed here has no majority without it and the other damaged ones. Clients
/// would be no better off elsewhere, and if all its nodes turned unready, the other shards would lose their clients too.
fn is_down_anyway(router: &Router, shard: ShardId) -> bool {
    let voters = router.directory().replicas(shard);
    let reports = voters
        .iter()
        .filter_map(|node| router.health.peer(*node)?.report);
    let others = reports.filter(|it| it.damaged.contains(&shard)).count();
    shard != ShardId::META && others > 0 && 2 * (others + 1) >= voters.len()
}

/// Why the cluster's tables cannot be reached, to go on a sentence; empty if that is not known.
fn unheard(router: &Router) -> String {
    let why = router.unheard.lock();
    why.as_ref()
        .map_or_else(String::new, |why| format!(": {why}"))
}

/// What this node answers a peer that asks for its status.
#[must_use]
pub fn for_peer(router: &Router) -> raft_pb::ReplicaStatusResponse {
    raft_pb::ReplicaStatusResponse {
        replicas: local(router),
        placement: router.placement.present(),
        node_id: router.directory().me.0,
        health: Some(router.health.describe()),
        avoids_leadership: router.health.avoids_leadership(),
    }
}

/// Describes the local replicas.
#[must_use]
pub fn local(router: &Router) -> Vec<raft_pb::Replica> {
    router.replicas().iter().map(describe).collect()
}

fn describe(replica: &Arc<Replica>) -> raft_pb::Replica {
    let leads = replica.is_followed();
    let metrics = replica.raft.metrics();
    let metrics = metrics.borrow_watched();
    let index = |id: &Option<crate::raft::types::LogId>| id.as_ref().map_or(0, |id| id.index);
    let progress = metrics
        .replication
        .iter()
        .flatten()
        .map(|(node, matched)| raft_pb::Progress {
            node_id: *node,
            matched_index: index(matched),
        })
        .collect();
    let members = metrics.membership_config.membership();
    let members_index = index(metrics.membership_config.log_id());
    let committed_index = index(&metrics.cluster_committed);
    raft_pb::Replica {
        shard: replica.shard.0,
        term: metrics.current_term,
        leader: metrics.current_leader.unwrap_or(0),
        last_index: metrics.last_log_index.unwrap_or(0),
        committed_index,
        applied_index: index(&metrics.last_applied),
        voters: newest_voters(members).into_iter().collect(),
        learners: members.non_write_voter_ids().collect(),
        progress,
        joint: members.get_joint_config().len() > 1,
        members_index,
        authoritative: leads && members_index <= committed_index,
    }
}

/// This node's memory and limits.
#[must_use]
pub fn resources(memory: &Memory, space: &Space) -> pb::NodeResources {
    pb::NodeResources {
        memory_bytes: memory.resident(),
        memory_data_bytes: memory.counted(),
        memory_limit_bytes: memory.limit(),
        memory_watermark_bytes: memory.soft_limit(),
        memory_low: memory.problem().unwrap_or_default(),
        disk_min_free_bytes: space.budget().low,
    }
}

/// Puts what a node says of its memory, with the largest users, in place of the general words of that health problem.
fn name_memory_users(
    mut health: Option<pb::NodeHealth>,
    resources: Option<&pb::NodeResources>,
) -> Option<pb::NodeHealth> {
    let words = resources.map(|it| &it.memory_low);
    if let Some(words) = words.filter(|words| !words.is_empty()) {
        let problems = health.iter_mut().flat_map(|it| &mut it.problems);
        for problem in problems.filter(|it| it.kind() == pb::HealthProblemKind::MemoryLow) {
            problem.message.clone_from(words);
        }
    }
    health
}

/// The planner knows only numbers. People know shards and nodes by what the rest of the status calls them.
fn with_names(obstacle: String, nodes: &[pb::NodeStatus]) -> String {
    let obstacle = match obstacle.strip_prefix("shard 0") {
        Some(rest) => format!("shard meta{rest}"),
        None => obstacle,
    };
    let named = nodes.iter().filter(|node| !node.name.is_empty());
    let mut mentions = named.flat_map(|node| ["voter", "node"].map(|word| (node, word)));
    let renamed = mentions.find_map(|(node, word)| {
        let (before, after) = obstacle.split_once(&format!(" {word} {}", node.node_id))?;
        let is_whole = after.starts_with([' ', ':']);
        is_whole.then(|| format!("{before} {}{after}", node.name))
    });
    renamed.unwrap_or(obstacle)
}

fn lifecycle(lifecycle: Lifecycle) -> pb::NodeLifecycle {
    match lifecycle {
        Lifecycle::Active => pb::NodeLifecycle::Active,
        Lifecycle::Draining => pb::NodeLifecycle::Draining,
        Lifecycle::Lost => pb::NodeLifecycle::Lost,
    }
}

/// What the router alone does not know of this node.
pub struct Own {
    /// Whether it is ready.
    pub ready: Result<(), NotReady>,
    /// How it is protected.
    pub security: pb::NodeSecurity,
    /// How full its disk is.
    pub space: Arc<Space>,
    /// Its memory and limits; none until it is in a cluster.
    pub resources: Option<pb::NodeResources>,
}

/// One node's answer.
struct NodeAnswer {
    record: NodeRecord,
    ready: Result<(), NotReady>,
    /// That its disk is nearly full, in words; else empty.
    disk_low: String,
    disk_free_bytes: u64,
    disk_total_bytes: u64,
    epoch: u64,
    resources: Option<pb::NodeResources>,
    security: Option<pb::NodeSecurity>,
    /// None if it did not answer.
    supported: Option<VersionRange>,
    /// None if it did not answer.
    replicas: Option<Vec<raft_pb::Replica>>,
    /// From the meta shard's leader.
    placement: Option<raft_pb::PlacementProgress>,
    health: Option<pb::NodeHealth>,
    avoids_leadership: bool,
}

impl NodeAnswer {
    const fn silent(record: NodeRecord) -> Self {
        Self {
            record,
            ready: Err(NotReady::new()),
            disk_low: String::new(),
            disk_free_bytes: 0,
            disk_total_bytes: 0,
            epoch: 0,
            resources: None,
            security: None,
            supported: None,
            replicas: None,
            placement: None,
            health: None,
            avoids_leadership: false,
        }
    }
}

/// Describes the cluster, with what the peers say.
pub async fn cluster(router: &Router, own: Own) -> pb::GetStatusResponse {
    let directory = router.directory();
    let nodes = join_all(
        directory
            .nodes()
            .into_iter()
            .map(|record| ask(router, record, &own)),
    )
    .await;
    let mut led: BTreeMap<u64, u32> = BTreeMap::new();
    let shards: Vec<_> = directory
        .shards()
        .map(|shard| shard_status(shard.0, &nodes))
        .collect();
    for shard in &shards {
        *led.entry(shard.leader).or_default() += 1;
    }
    let view = directory.view();
    let count = |number: usize| u32::try_from(number).unwrap_or(u32::MAX);
    let progress = nodes.iter().find_map(|node| node.placement.clone());
    let available = available_version(&view, &nodes);
    let nodes: Vec<_> = nodes
        .into_iter()
        .map(|node| pb::NodeStatus {
            node_id: node.record.node.0,
            name: node.record.name,
            client_address: node.record.client_address,
            peer_address: node.record.peer_address,
            version: node.record.version,
            reachable: node.replicas.is_some(),
            ready: node.ready.is_ok(),
            not_ready: node.ready.err().unwrap_or_default(),
            disk_low: node.disk_low,
            disk_free_bytes: node.disk_free_bytes,
            disk_total_bytes: node.disk_total_bytes,
            epoch: node.epoch,
            health: name_memory_users(node.health, node.resources.as_ref()),
            resources: node.resources,
            security: node.security,
            avoids_leadership: node.avoids_leadership,
            cluster_versions: node.supported.map(version::to_wire),
            shards_led: led.get(&node.record.node.0).copied().unwrap_or(0),
            shards_held: node.replicas.map_or(0, |replicas| count(replicas.len())),
            zone: node.record.zone,
            lifecycle: lifecycle(view.lifecycle(node.record.node)).into(),
            shards_placed: count(view.placement.replicas_on(node.record.node)),
        })
        .collect();
    let settled = progress.as_ref().is_some_and(|progress| progress.settled);
    let obstacles = progress.unwrap_or_default().obstacles.into_iter();
    let obstacles = obstacles.map(|words| with_names(words, &nodes)).collect();
    pb::GetStatusResponse {
        cluster_id: directory.cluster.to_string(),
        nodes,
        shards,
        answered_by: directory.me.0,
        revision: view.revision,
        settled,
        obstacles,
        replication_factor: directory.settings.replication_factor,
        lock_shards: directory.settings.lock_shards,
        cluster_version: view.version.0,
        available_cluster_version: available.map_or(0, |version| version.0),
    }
}

/// What the cluster version could be raised to; nothing while a node is silent.
fn available_version(view: &ClusterView, nodes: &[NodeAnswer]) -> Option<ClusterVersion> {
    let ranges: Option<Vec<_>> = nodes.iter().map(|node| node.supported).collect();
    VersionRange::newest_shared(ranges?).filter(|shared| *shared > view.version)
}

async fn ask(router: &Router, record: NodeRecord, own: &Own) -> NodeAnswer {
    if record.node == router.directory().me {
        return NodeAnswer {
            record,
            ready: own.ready.clone(),
            resources: own.resources.clone(),
            security: Some(own.security.clone()),
            supported: Some(version::supported()),
            disk_free_bytes: own.space.free(),
            disk_total_bytes: own.space.total(),
            epoch: router.copy_check.epoch(),
            disk_low: own.space.problem().unwrap_or_default(),
            replicas: Some(local(router)),
            placement: router.placement.present(),
            health: Some(router.health.describe()),
            avoids_leadership: router.health.avoids_leadership(),
        };
    }
    let Ok(peer) = router.peers().get(record.node, &record.peer_address) else {
        return NodeAnswer::silent(record);
    };
    let (mut for_replicas, mut for_probe) = (peer.client(), peer.client());
    let asked = async {
        tokio::try_join!(
            for_replicas.replica_status(raft_pb::ReplicaStatusRequest {}),
            for_probe.probe(raft_pb::ProbeRequest::default()),
        )
    };
    match timeout(peer.liveness.timeout(ANSWER), asked).await {
        Ok(Ok((replicas, probe))) if replicas.get_ref().node_id == record.node.0 => {
            let (answer, probe) = (replicas.into_inner(), probe.into_inner());
            NodeAnswer {
                record,
                disk_low: probe.disk_low,
                disk_free_bytes: probe.disk_free_bytes,
                disk_total_bytes: probe.disk_total_bytes,
                epoch: probe.epoch,
                resources: probe.resources,
                security: probe.security,
                supported: Some(version::reported(probe.cluster_versions)),
                ready: match probe.not_ready {
                    why if why.is_empty() => Ok(()),
                    why => Err(why),
                },
                replicas: Some(answer.replicas),
                placement: answer.placement,
                health: answer.health,
                avoids_leadership: answer.avoids_leadership,
            }
        }
        Ok(Ok(_) | Err(_)) | Err(_) => NodeAnswer::silent(record),
    }
}

/// Puts together what the nodes say about one shard. The leader of the highest term is believed.
fn shard_status(shard: u32, nodes: &[NodeAnswer]) -> pb::ShardStatus {
    let views: Vec<(NodeId, &raft_pb::Replica)> = nodes
        .iter()
        .flat_map(|node| {
            let replicas = node.replicas.iter().flatten();
            replicas.map(move |replica| (node.record.node, replica))
        })
        .filter(|(_, replica)| replica.shard == shard)
        .collect();
    let leading = views
        .iter()
        .filter(|(node, replica)| replica.leader == node.0)
        .max_by_key(|(_, replica)| replica.term);
    let newest = leading.or_else(|| views.iter().max_by_key(|(_, replica)| replica.term));
    let Some((_, newest)) = newest else {
        return pb::ShardStatus {
            shard,
            ..pb::ShardStatus::default()
        };
    };
    let member = |node: u64, voter: bool| {
        let by_leader = newest
            .progress
            .iter()
            .find(|progress| progress.node_id == node);
        let by_itself = views
            .iter()
            .find(|(id, _)| id.0 == node)
            .map(|(_, own)| own.last_index);
        let matched = by_leader
            .map(|progress| progress.matched_index)
            .or(by_itself)
            .unwrap_or(0);
        pb::ReplicaStatus {
            node_id: node,
            voter,
            matched_index: matched,
            lag: newest.last_index.saturating_sub(matched),
        }
    };
    let voters = newest.voters.iter().map(|node| member(*node, true));
    let learners = newest.learners.iter().map(|node| member(*node, false));
    pb::ShardStatus {
        shard,
        leader: leading.map_or(0, |(node, _)| node.0),
        term: newest.term,
        replicas: voters.chain(learners).collect(),
        last_index: newest.last_index,
        committed_index: newest.committed_index,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_obstacle_has_the_names_of_the_status() {
        let nodes = [(1, "a"), (12, "b")].map(|(node_id, name)| pb::NodeStatus {
            node_id,
            name: name.to_owned(),
            ..Default::default()
        });
        for (planned, shown) in [
            ("shard 0: voter 12 lags", "shard meta: b lags"),
            ("shard 10: of node 1: add", "shard 10: of a: add"),
            ("shard 1: voter 3 lags", "shard 1: voter 3 lags"),
        ] {
            assert_eq!(with_names(planned.to_owned(), &nodes), shown);
        }
    }
}
