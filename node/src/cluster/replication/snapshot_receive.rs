//! Receives one snapshot from a leader, straight to the disk.
//!
//! Invariant: Raft gets a snapshot whole and in order, with the checksums of every chunk and of the whole verified, or
//! not at all.

use std::{io, sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_model::ShardId;
use lockstep_proto::raft::v2::{self as pb, install_snapshot_request::Part};
use openraft::async_runtime::WatchReceiver as _;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::conflict;
use crate::{
    cluster::comparison::copied,
    raft::{
        snapshot_content::{MAX_SNAPSHOT_BYTES, SnapshotContent},
        types::{Snapshot, SnapshotMeta, StoredMembership, Vote},
        wire,
    },
    replica::Replica,
    storage::{Incoming, MachineHandle, SnapshotId, Storage},
    telemetry::metrics,
};

/// How long a leader may take to send the next chunk: longer than a round of many transfers at the lowest rate.
const CHUNK_TIMEOUT: Duration = Duration::from_secs(60);

type Parts = Streaming<pb::InstallSnapshotRequest>;

async fn next(parts: &mut Parts) -> Result<Option<Part>, Status> {
    let message = timeout(CHUNK_TIMEOUT, parts.message()).await;
    let message = message.map_err(|_| Status::deadline_exceeded("no chunk came in time"))?;
    Ok(message?.and_then(|message| message.part))
}

/// Reads the head of a transfer.
///
/// # Errors
/// If the first message is no head.
pub async fn head(parts: &mut Parts) -> Result<pb::SnapshotHead, Status> {
    match next(parts).await? {
        Some(Part::Head(head)) => Ok(head),
        Some(Part::Chunk(_)) | None => {
            Err(Status::invalid_argument("a snapshot begins with its head"))
        }
    }
}

/// Checks a snapshot's size against the bytes of memory that this node may use. Its sender has the state in memory, so a
/// node that is as large can take it.
///
/// # Errors
/// If it is larger than that, and than [`MAX_SNAPSHOT_BYTES`].
pub fn fits(head: &pb::SnapshotHead, memory: u64) -> Result<(), Status> {
    if head.total_bytes <= memory.max(MAX_SNAPSHOT_BYTES) {
        return Ok(());
    }
    Err(Status::resource_exhausted(format!(
        "a snapshot of {} MiB does not fit into the {} MiB of the node that is to receive it: give that node more \
         memory, or raise its memory_mib",
        head.total_bytes >> 20,
        memory >> 20
    )))
}

/// A shard's open machine.
///
/// # Errors
/// If its replica has stopped.
pub fn machine(storage: &Storage, shard: ShardId) -> Result<MachineHandle, Status> {
    let machine = storage.machine(shard);
    machine.ok_or_else(|| Status::unavailable(format!("the replica of shard {shard} has stopped")))
}

/// A leader's offer of a snapshot.
struct Offer {
    vote: Vote,
    id: SnapshotId,
}

impl Offer {
    fn of(head: &pb::SnapshotHead) -> Result<Self, Status> {
        let read = || -> Result<Self, wire::Missing> {
            let members = head.membership.clone().ok_or(wire::Missing("membership"))?;
            let decided = head.membership_log_id.map(wire::to_log_id);
            let meta = SnapshotMeta {
                last_log_id: head.last_log_id.map(wire::to_log_id),
                last_membership: StoredMembership::new(decided, wire::to_membership(members)?),
            };
            let id = SnapshotId {
                meta,
                bytes: head.total_bytes,
                checksum: head.checksum,
            };
            let vote = wire::to_vote(head.vote)?;
            Ok(Self { vote, id })
        };
        read().map_err(|missing| Status::invalid_argument(missing.to_string()))
    }

    /// True if Raft will answer it without looking at the content: its leader was deposed, or the replica is further.
    /// Such an offer must not displace another, nor take room.
    fn is_outdated(&self, replica: &Replica) -> bool {
        let metrics = replica.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.vote > self.vote || metrics.last_applied >= self.id.meta.last_log_id
    }
}

fn not_stored(error: io::Error) -> Status {
    Status::unavailable(format!("the snapshot cannot be stored: {error}"))
}

/// How much of a snapshot is here from an interrupted transfer.
///
/// # Errors
/// If the head lacks a part, or the disk fails.
pub async fn offset(
    storage: &Storage,
    replica: &Replica,
    head: &pb::SnapshotHead,
) -> Result<u64, Status> {
    let offer = Offer::of(head)?;
    if offer.is_outdated(replica) {
        return Ok(0);
    }
    let machine = machine(storage, replica.shard)?;
    // A task of its own, because a write must not be abandoned when the caller goes away.
    let received = tokio::spawn(async move { Ok(machine.receive(offer.id).await?.received()) });
    let received = received.await.map_err(|error| not_stored(error.into()))?;
    received.map_err(not_stored)
}

/// Receives the chunks after a head, and has Raft install the snapshot. Returns the replica's vote.
///
/// # Errors
/// If the leader contradicts committed entries, a chunk is missing, out of order or damaged, or the disk fails. What has
/// arrived in order is kept.
pub async fn install(
    storage: &Storage,
    replica: Arc<Replica>,
    head: pb::SnapshotHead,
    parts: Parts,
) -> Result<Vote, Status> {
    let offer = Offer::of(&head)?;
    let (vote, meta) = (offer.vote, offer.id.meta.clone());
    let snapshot = if offer.is_outdated(&replica) {
        SnapshotContent::Held(Bytes::new())
    } else {
        let named = [*meta.last_membership.log_id(), meta.last_log_id];
        let found = conflict::find(&replica, &vote, named.into_iter().flatten());
        if let Some(found) = found {
            conflict::record(storage, replica.shard, found).await;
            return Err(Status::unavailable(found.to_string()));
        }
        conflict::admit_snapshot(storage, &replica)?;
        let machine = machine(storage, replica.shard)?;
        let received = tokio::spawn(receive(machine, offer.id, head.offset, parts)).await;
        let incoming = received.map_err(|error| not_stored(error.into()))??;
        let (bytes, from) = (head.total_bytes, head.offset);
        tracing::info!(shard = %replica.shard, bytes, from, "snapshot received");
        copied::mark(storage, replica.shard, true).await?;
        SnapshotContent::Received(Box::new(incoming))
    };
    let installed = replica
        .raft
        .install_full_snapshot(vote, Snapshot { meta, snapshot });
    let installed = installed.await;
    let answer = installed.map_err(|fatal| Status::unavailable(fatal.to_string()))?;
    Ok(answer.vote)
}

async fn receive(
    machine: MachineHandle,
    id: SnapshotId,
    from: u64,
    mut parts: Parts,
) -> Result<Incoming, Status> {
    let (ended, total) = (machine.ended(), id.bytes);
    let mut incoming = machine.receive(id).await.map_err(not_stored)?;
    let superseded = incoming.superseded();
    if from > incoming.received() {
        return Err(Status::aborted(format!(
            "{} bytes of the snapshot are here: its transfer cannot go on at {from}",
            incoming.received()
        )));
    }
    let mut offset = from;
    while offset < total {
        let chunk = next_chunk(&mut parts, &superseded, &ended).await?;
        let end = offset.saturating_add(chunk.data.len() as u64);
        let is_intact = crc32fast::hash(&chunk.data) == chunk.crc && !chunk.data.is_empty();
        if !is_intact || chunk.offset != offset || end > total {
            return Err(Status::data_loss(format!(
                "the chunk at {} is damaged or out of order",
                chunk.offset
            )));
        }
        let known = usize::try_from(incoming.received() - offset).unwrap_or(usize::MAX);
        if let Some(new) = chunk.data.get(known..).filter(|new| !new.is_empty()) {
            incoming.add(new).await.map_err(not_stored)?;
        }
        metrics::get().snapshots.received(chunk.data.len());
        offset = end;
    }
    let verified = incoming.verify().await;
    verified.map_err(|error| Status::data_loss(error.to_string()))?;
    metrics::get().snapshots.all_received();
    Ok(incoming)
}

async fn next_chunk(
    parts: &mut Parts,
    superseded: &CancellationToken,
    ended: &CancellationToken,
) -> Result<pb::SnapshotChunk, Status> {
    tokio::select! {
        biased;
        () = superseded.cancelled() => Err(Status::aborted("another transfer has taken over")),
        () = ended.cancelled() => Err(Status::unavailable("the replica has stopped")),
        part = next(parts) => match part? {
            Some(Part::Chunk(chunk)) => Ok(chunk),
            Some(Part::Head(_)) | None => Err(Status::data_loss("the snapshot ends before its last chunk")),
        },
    }
}
