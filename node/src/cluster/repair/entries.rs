//! Fetches a log entry from a peer in place of a damaged one, and gives peers theirs.
//!
//! Replicas trim entries by themselves, so a peer's copy may have fewer bodies than the damaged one had. Those that it
//! lacks are dead in a durable snapshot, and so for good.
//!
//! Invariant: only an entry that is committed on both sides is copied, so both mean the same entry.

use std::{sync::Arc, time::Duration};

use futures::{StreamExt as _, stream::FuturesUnordered};
use lockstep_model::{NodeId, ShardId};
use lockstep_proto::raft::v2 as pb;
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::timeout;
use tonic::{Code, Response, Status};

use super::{client, peers_of};
use crate::{
    cluster::router::Router,
    raft::{types::Entry, wire},
    replica::Replica,
    storage::{CorruptRecord, Storage},
};

/// How long a peer may take: it may first wait for the repair of its own copy.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// What came of an attempt.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fetched {
    /// A good copy is on the disk, or the entry is off the list.
    Restored,
    /// A peer has purged it, and kept too little for this replica's log. A snapshot of its own makes do without it.
    Obsolete,
    /// It is not known to be committed, so a peer may have another entry in its place.
    Uncommitted,
    /// No replica has a good copy.
    Lost,
    /// It may work later.
    Failed(String),
}

/// Asks all peers at once, so that one that is silent delays nothing, and writes the first copy that fits.
pub(super) async fn fetch(
    router: &Router,
    storage: &Storage,
    shard: ShardId,
    index: u64,
) -> Fetched {
    let missing = match storage.missing_entry(shard, index).await {
        Ok(Some(missing)) => missing,
        Ok(None) => return Fetched::Restored,
        Err(error) => return Fetched::Failed(error.to_string()),
    };
    if !missing.is_committed
        && !router
            .replica(shard)
            .is_some_and(|it| has_applied(&it, index))
    {
        return Fetched::Uncommitted;
    }
    let peers = peers_of(router, shard).into_iter();
    let mut answers: FuturesUnordered<_> = peers
        .map(|node| async move { (node, ask(router, node, shard, index).await) })
        .collect();
    let mut outcome = Fetched::Lost;
    while let Some((node, answer)) = answers.next().await {
        match answer {
            Ok(Some(copy)) => match storage.restore_entry(&missing, copy).await {
                Ok(true) => {
                    tracing::warn!(%shard, index, from = %node, "replaced a damaged log entry by a peer's copy");
                    return Fetched::Restored;
                }
                Ok(false) => outcome = Fetched::Obsolete,
                Err(error) => return Fetched::Failed(error.to_string()),
            },
            Ok(None) => outcome = Fetched::Obsolete,
            Err(status) if status.code() == Code::DataLoss || outcome == Fetched::Obsolete => {}
            Err(status) => {
                outcome =
                    Fetched::Failed(format!("node {node} gives no copy: {}", status.message()));
            }
        }
    }
    let is_lost = outcome == Fetched::Lost;
    if storage.set_lost(shard, index, is_lost) && is_lost {
        tracing::error!(%shard, index, "no replica has a good copy of a log entry: delete the queue or namespace that cannot be read, or restore a backup");
    }
    outcome
}

async fn ask(
    router: &Router,
    node: NodeId,
    shard: ShardId,
    index: u64,
) -> Result<Option<Entry>, Status> {
    let to = Some(router.peers().addressee(node, shard));
    let mut client = client(router, node)?;
    let answer = timeout(
        router.health.allow(FETCH_TIMEOUT, 1),
        client.read_entry(pb::ReadEntryRequest { to, index }),
    )
    .await;
    let answer = answer.map_err(|_| Status::deadline_exceeded("it does not answer"))??;
    let entry = answer.into_inner().entry.map(wire::to_entry).transpose();
    entry.map_err(|missing| Status::internal(missing.to_string()))
}

/// Gives a peer a committed entry.
///
/// # Errors
/// If the replica has not applied it yet, or its own copy is damaged.
pub async fn serve_entry(
    replica: Arc<Replica>,
    index: u64,
) -> Result<Response<pb::ReadEntryResponse>, Status> {
    if !has_applied(&replica, index) {
        return Err(Status::unavailable("it has not applied the entry yet"));
    }
    match replica.bodies.entry(index).await {
        Ok(entry) => Ok(Response::new(pb::ReadEntryResponse {
            entry: entry.map(wire::entry),
        })),
        Err(error) if CorruptRecord::behind(&error).is_some() => {
            Err(Status::data_loss(error.to_string()))
        }
        Err(error) => Err(Status::unavailable(error.to_string())),
    }
}

fn has_applied(replica: &Replica, index: u64) -> bool {
    let metrics = replica.raft.metrics();
    let applied = metrics.borrow_watched().last_applied;
    applied.is_some_and(|applied| applied.index >= index)
}
