//! Compares the states of a shard's replicas. Its leader picks an index, collects each replica's digest there, and tells
//! each its verdict.
//!
//! Invariant: a shard that has not changed since its last comparison is neither written to nor hashed again.

pub mod copied;
mod verdict;

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::join_all;
use lockstep_model::{Batch, NodeId, ShardId, ShardTime};
use lockstep_proto::{
    cluster::v1::{ReplicaComparison, ReplicaVerdict, ShardComparison},
    raft::v2 as pb,
};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::Status;

use super::{replication::snapshot_receive::machine, router::Router};
use crate::{
    net::peer::Peer,
    process::{clock, crash},
    raft::types::BatchBytes,
    replica::Replica,
    storage::Storage,
    telemetry::metrics,
};

/// A node pauses so many times as long as it took to compare the shards that it leads, within these bounds. With the
/// longest pause, a divergence is found within five minutes while a round takes less than one.
const PAUSE_FACTOR: u32 = 30;
const MIN_PAUSE: Duration = Duration::from_secs(60);
const MAX_PAUSE: Duration = Duration::from_secs(180);
/// How long the marker may take to be committed, a replica to apply it, and a verdict to be delivered.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
/// How long a replica may take to hash its state, after those of other shards: enough for several gigabytes.
const DIGEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Compares the shards that this node leads, one after another and again and again, until cancelled.
pub async fn run(router: Arc<Router>, storage: Arc<Storage>, stop: CancellationToken) {
    let rounds = async {
        let mut pause = MIN_PAUSE;
        loop {
            sleep(crash::comparison_pause().unwrap_or(pause)).await;
            let began = Instant::now();
            for shard in router.directory().shards() {
                if let Some(replica) = router
                    .replica(shard)
                    .filter(|replica| replica.is_followed())
                    && let Err(status) = when_due(&router, &storage, &replica).await
                {
                    tracing::debug!(%shard, "the replicas were not compared: {}", status.message());
                }
            }
            pause = (began.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
        }
    };
    let _: Option<()> = stop.run_until_cancelled(rounds).await;
}

/// An idle shard is compared at its last index again, because a replica may have restarted with another state.
async fn when_due(router: &Router, storage: &Storage, replica: &Replica) -> Result<(), Status> {
    if members(replica).0.len() < 2 {
        return Ok(());
    }
    let _comparing = replica.comparing.lock().await;
    let last = replica.raft.metrics().borrow_watched().last_log_index;
    let hashed = machine(storage, replica.shard)?.hashed_index();
    let index = match hashed.filter(|_| hashed == last) {
        Some(index) => index,
        None => write_marker(replica).await?,
    };
    compare_at(router, storage, replica, index).await;
    Ok(())
}

/// Compares the present states of a shard that this node leads.
///
/// # Errors
/// If it does not lead, or cannot commit.
pub async fn now(
    router: &Router,
    storage: &Storage,
    replica: &Replica,
) -> Result<ShardComparison, Status> {
    let _comparing = replica.comparing.lock().await;
    let index = write_marker(replica).await?;
    Ok(compare_at(router, storage, replica, index).await)
}

/// The same for a shard that any node leads.
pub async fn at_leader(router: &Router, storage: &Storage, shard: ShardId) -> ShardComparison {
    let failed = |replicas| ShardComparison {
        shard: shard.0,
        index: 0,
        replicas,
    };
    let Some(leader) = router.directory().leader(shard) else {
        return failed(Vec::new());
    };
    let compared = async {
        if let Some(replica) = router
            .replica(shard)
            .filter(|_| leader == router.directory().me)
        {
            return now(router, storage, &replica).await;
        }
        let to = Some(router.peers().addressee(leader, shard));
        let peer = peer(router, leader)?;
        let mut client = peer.client();
        let asked = client.compare_shard(pb::CompareShardRequest { to });
        let answer = within(&peer, DIGEST_TIMEOUT + 2 * STEP_TIMEOUT, asked).await?;
        Ok(answer.comparison.unwrap_or_default())
    };
    let compared = compared.await;
    compared.unwrap_or_else(|status| failed(vec![outcome(leader, Err(status))]))
}

/// Writes a batch without commands, at which every replica freezes its state, and returns its index.
async fn write_marker(replica: &Replica) -> Result<u64, Status> {
    let marker = Batch {
        // A shard's time never goes back, so this leaves it as it is.
        at: ShardTime(0),
        wall: clock::now(),
        commands: Vec::new(),
    };
    let written = replica.raft.client_write(BatchBytes::new(&marker, &[]));
    match timeout(STEP_TIMEOUT, written).await {
        Ok(Ok(written)) => Ok(written.log_id.index),
        Ok(Err(_)) | Err(_) => Err(Status::unavailable("it does not lead, or cannot commit")),
    }
}

/// All members of a shard, and its voters.
fn members(replica: &Replica) -> (Vec<NodeId>, BTreeSet<u64>) {
    let metrics = replica.raft.metrics();
    let metrics = metrics.borrow_watched();
    let members = metrics.membership_config.membership();
    let all = members.nodes().map(|(node, _)| NodeId(*node));
    (all.collect(), members.voter_ids().collect())
}

async fn compare_at(
    router: &Router,
    storage: &Storage,
    replica: &Replica,
    index: u64,
) -> ShardComparison {
    let (me, shard) = (router.directory().me, replica.shard);
    let (nodes, voters) = members(replica);
    let asked = nodes.into_iter().map(|node| async move {
        let answer = match node == me {
            true => digest(storage, replica, index).await,
            false => ask_digest(router, node, shard, index).await,
        };
        (node, answer)
    });
    let (mut replicas, mut copies) = (Vec::new(), BTreeSet::new());
    for (node, answer) in join_all(asked).await {
        copies.extend(
            answer
                .as_ref()
                .is_ok_and(|it| it.is_copied)
                .then_some(node.0),
        );
        replicas.push(outcome(node, answer.map(|it| it.digest)));
    }
    let is_proof = verdict::decide(&mut replicas, &voters, &copies);
    let comparison = ShardComparison {
        shard: shard.0,
        index,
        replicas,
    };
    if is_proof {
        let answered = comparison
            .replicas
            .iter()
            .filter(|it| !it.digest.is_empty());
        let others: Vec<_> = answered.map(|it| NodeId(it.node_id)).collect();
        let others = others.into_iter().filter(|node| *node != me);
        // One that misses its verdict gets the next.
        join_all(others.map(|node| report(router, node, &comparison))).await;
        accept(router, storage, replica, &comparison).await;
    }
    comparison
}

fn outcome(node: NodeId, answer: Result<String, Status>) -> ReplicaComparison {
    let mut outcome = ReplicaComparison {
        node_id: node.0,
        ..ReplicaComparison::default()
    };
    match answer {
        Ok(digest) => outcome.digest = digest,
        Err(status) => outcome.problem = status.message().to_owned(),
    }
    outcome
}

fn peer(router: &Router, node: NodeId) -> Result<Arc<Peer>, Status> {
    let record = router.directory().node(node);
    let record = record.ok_or_else(|| Status::unavailable("its address is not known"))?;
    let peer = router.peers().get(node, &record.peer_address);
    peer.map_err(|error| Status::unavailable(error.to_string()))
}

async fn within<T>(
    peer: &Peer,
    limit: Duration,
    call: impl Future<Output = Result<tonic::Response<T>, Status>>,
) -> Result<T, Status> {
    let answer = timeout(peer.liveness.timeout(limit), call).await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("it does not answer"))?;
    Ok(answer?.into_inner())
}

async fn ask_digest(
    router: &Router,
    node: NodeId,
    shard: ShardId,
    index: u64,
) -> Result<pb::GetDigestResponse, Status> {
    let (peer, to) = (peer(router, node)?, router.peers().addressee(node, shard));
    let request = pb::GetDigestRequest {
        to: Some(to),
        index,
    };
    within(&peer, DIGEST_TIMEOUT, peer.client().get_digest(request)).await
}

async fn report(router: &Router, node: NodeId, comparison: &ShardComparison) -> Result<(), Status> {
    let request = pb::ReportVerdictRequest {
        to: Some(router.peers().addressee(node, ShardId(comparison.shard))),
        comparison: Some(comparison.clone()),
    };
    let peer = peer(router, node)?;
    within(&peer, STEP_TIMEOUT, peer.client().report_verdict(request)).await?;
    Ok(())
}

/// The digest of a replica on this node, once it has applied its log up to an index.
///
/// # Errors
/// If it lags, or no longer has its state of that index.
pub async fn digest(
    storage: &Storage,
    replica: &Replica,
    index: u64,
) -> Result<pb::GetDigestResponse, Status> {
    let wait = replica.raft.wait(Some(STEP_TIMEOUT));
    let applied = wait.applied_index_at_least(Some(index), "a digest");
    let applied = applied.await.is_ok();
    if !applied {
        return Err(Status::unavailable("it is catching up"));
    }
    let digest = machine(storage, replica.shard)?.digest(index).await;
    let digest = digest.map_err(|error| Status::unavailable(error.to_string()))?;
    let digest = digest.ok_or_else(|| Status::aborted("it has applied later entries already"))?;
    Ok(pb::GetDigestResponse {
        digest: format!("{digest:032x}"),
        is_copied: copied::is_marked(storage, replica.shard),
    })
}

/// Acts on the verdict on a replica of this node. Every replica logs a difference, so it is not lost with one node.
pub async fn accept(
    router: &Router,
    storage: &Storage,
    replica: &Replica,
    comparison: &ShardComparison,
) {
    let (shard, index, directory) = (replica.shard, comparison.index, router.directory());
    let named = |verdict| {
        let found = comparison
            .replicas
            .iter()
            .filter(|it| it.verdict() == verdict);
        let names = found.map(|it| match directory.node(NodeId(it.node_id)) {
            Some(record) => record.name,
            None => format!("node {}", it.node_id),
        });
        names.collect::<Vec<_>>().join(", ")
    };
    let (minority, undecided) = (
        named(ReplicaVerdict::Diverged),
        named(ReplicaVerdict::Undecided),
    );
    if !minority.is_empty() {
        tracing::error!(%shard, index, "replicas have diverged: the state on {minority} is not that of the majority");
    } else if !undecided.is_empty() {
        tracing::error!(%shard, index, "replicas have diverged: the states on {undecided} differ, and none has a majority of independent replicas");
    }
    let mut replicas = comparison.replicas.iter();
    let Some(own) = replicas.find(|it| it.node_id == directory.me.0) else {
        return;
    };
    match own.verdict() {
        ReplicaVerdict::Agrees => {
            metrics::get().digests.checked(shard, false);
            // A late verdict says nothing of a snapshot that was installed since: that forgets the hash.
            let is_current =
                machine(storage, shard).is_ok_and(|it| it.hashed_index() == Some(index));
            if is_current && let Err(status) = copied::mark(storage, shard, false).await {
                tracing::debug!(%shard, "the agreement is not recorded: {}", status.message());
            }
        }
        ReplicaVerdict::Undecided => metrics::get().digests.checked(shard, true),
        ReplicaVerdict::Diverged => {
            metrics::get().digests.checked(shard, true);
            storage.report_divergence(shard, index);
        }
        ReplicaVerdict::Unspecified | ReplicaVerdict::Unsupported => {}
    }
}
