//! Raises the cluster version, which finishes an upgrade.
//!
//! The command that raises it is itself unreadable to older releases. So first every node is asked what it supports,
//! which changes nothing; then each marks its data directory, after which no older release starts on it; and only then
//! is the command proposed.
//!
//! Invariant: the meta shard raises the version only if every node has marked its directory. That includes lost
//! ones: until it is removed, a node may come back with its replicas, and lead them.

use std::time::Duration;

use futures::future::join_all;
use lockstep_model::{
    ClusterVersion, Command, MetaCommand, NodeId, Reply, ShardId, VersionRange,
    meta::{ClusterView, NodeRecord},
};
use lockstep_proto::raft::v2 as pb;
use tokio::time::timeout;

use crate::{
    cluster::{
        formation::joining::tables,
        neighbours,
        router::{Router, unexpected},
    },
    error::{fault::Fault, reason::Reason},
    process::version,
    service::context::NodeContext,
};

/// How long a node may take to mark its directory: a sync, and a flush of its memtables.
const PREPARE_TIMEOUT: Duration = Duration::from_secs(10);

/// Raises the cluster version to `wanted`, or to the newest that this node supports. Returns the version afterwards.
///
/// # Errors
/// If a node does not support it or does not answer, or the meta shard has no leader.
pub async fn raise(
    router: &NodeContext,
    wanted: Option<ClusterVersion>,
) -> Result<ClusterVersion, Fault> {
    let version = wanted.unwrap_or(version::supported().max);
    let view = tables(router).await?;
    if version <= view.version {
        return Ok(view.version);
    }
    let nodes = || view.nodes.iter();
    let checking = nodes().map(|node| check_support(router, &view, node, version));
    join_all(checking)
        .await
        .into_iter()
        .collect::<Result<(), _>>()?;
    let preparing = nodes().map(|node| prepare(router, node, version));
    let prepared = join_all(preparing).await.into_iter();
    let prepared = prepared.collect::<Result<_, _>>()?;
    let raise = Command::Meta(MetaCommand::RaiseVersion { version, prepared });
    let reply = router.command(ShardId::META, raise).await?;
    if let Reply::Refused(refusal) = reply {
        return Err(refusal.into());
    }
    if reply != Reply::Done {
        return Err(unexpected(&reply).into());
    }
    tracing::info!(%version, "the cluster version is raised");
    let view = tables(router).await?;
    let version = view.version;
    router.directory().update(view);
    Ok(version)
}

/// Marks this node's directory, for the node that raises the version.
///
/// # Errors
/// If this release does not support the version, or the disk fails.
pub async fn prepare_here(router: &NodeContext, version: ClusterVersion) -> Result<(), Fault> {
    if version > version::supported().max {
        let node = router.directory().me;
        return Err(too_old(
            node,
            crate::build_info::version(),
            version::supported(),
            version,
        ));
    }
    let marked = router.storage.require_cluster_version(version).await;
    marked.map_err(|error| {
        let words = format!("the data directory cannot be marked: {error}");
        Fault::unavailable(Reason::NodeUnreachable, words)
    })
}

async fn check_support(
    router: &Router,
    view: &ClusterView,
    record: &NodeRecord,
    version: ClusterVersion,
) -> Result<(), Fault> {
    let node = record.node;
    let (release, supported) = if node == router.directory().me {
        (
            crate::build_info::version().to_owned(),
            version::supported(),
        )
    } else {
        let answer = neighbours::ask(router, record).await;
        let is_it = |answer: &pb::ProbeResponse| {
            answer.node_id == node.0 && answer.cluster_id.as_ref() == view.cluster.0
        };
        match answer.filter(is_it) {
            Some(answer) => (answer.version, version::reported(answer.cluster_versions)),
            None => {
                let words = format!(
                    "node {node} ({:?}) does not answer, so it is not known to support cluster version {version}: \
                     start it, or replace it by another node and remove it. Nothing was changed",
                    record.name
                );
                return Err(Fault::unavailable(Reason::NodeUnreachable, words).with("node", node));
            }
        }
    };
    if supported.contains(version) {
        Ok(())
    } else {
        Err(too_old(node, &release, supported, version))
    }
}

fn too_old(node: NodeId, release: &str, supported: VersionRange, version: ClusterVersion) -> Fault {
    let words = format!(
        "node {node} runs release {release}, which supports cluster version {supported}, not {version}: upgrade every \
         node first"
    );
    Fault::of_node(Reason::NodeTooOld, words, node)
}

async fn prepare(
    router: &NodeContext,
    record: &NodeRecord,
    version: ClusterVersion,
) -> Result<NodeId, Fault> {
    let node = record.node;
    let marking = async {
        if node == router.directory().me {
            let marked = prepare_here(router, version).await;
            return marked.map_err(|fault| fault.message);
        }
        let peer = router.peers().get(node, &record.peer_address);
        let peer = peer.map_err(|error| error.to_string())?;
        let request = pb::PrepareClusterVersionRequest {
            to: Some(router.peers().addressee(node, ShardId::META)),
            version: version.0,
        };
        let marked = peer.client().prepare_cluster_version(request).await;
        marked
            .map(drop)
            .map_err(|status| status.message().to_owned())
    };
    let why = match timeout(PREPARE_TIMEOUT, marking).await {
        Ok(Ok(())) => return Ok(node),
        Ok(Err(why)) => why,
        Err(_elapsed) => "no answer in time".to_owned(),
    };
    let words = format!(
        "node {node} ({:?}) could not prepare for cluster version {version}: {why}. Other nodes may have, and can no \
         longer be rolled back: repair this one, and try again",
        record.name
    );
    Err(Fault::unavailable(Reason::NodeUnreachable, words).with("node", node))
}
