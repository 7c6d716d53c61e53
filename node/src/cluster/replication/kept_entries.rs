//! Brings the log entries that a snapshot refers to to a follower, before the snapshot itself.
//!
//! They go in ascending order and are committed, so whatever has come is of use to any later transfer, by any leader:
//! what an earlier snapshot referred to and a later one does not has died since, and is not needed.
//!
//! Invariant: a follower has all of them on its disk before it installs the snapshot.

use std::time::Duration;

use lockstep_model::ShardId;
use lockstep_proto::raft::v1 as pb;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use crate::{
    net::peer::PeerClient,
    raft::{snapshot_pace::Pace, types::Entry, wire},
    storage::{BodyStore, Storage},
};

/// Bytes of entries in one message, unless one alone is larger.
const MESSAGE_BYTES: usize = 256 << 10;
/// Messages that wait for the connection.
const MESSAGES_AHEAD: usize = 4;
/// How long the other side may take for one more message.
const PROGRESS: Duration = Duration::from_secs(30);
/// Bytes of entries that a follower gathers for one file.
const FILE_BYTES: usize = 8 << 20;

/// Sends what the follower lacks of the entries up to `last`.
///
/// # Errors
/// If an entry cannot be read, or the follower does not take them.
pub async fn send(
    client: &mut PeerClient,
    to: pb::Addressee,
    bodies: &BodyStore,
    last: u64,
    pace: &Pace,
) -> Result<(), Status> {
    let question = pb::GetKeptEntryRequest {
        to: Some(to.clone()),
    };
    let late = |_| Status::deadline_exceeded("the follower does not say what it has");
    let has = timeout(PROGRESS, client.get_kept_entry(question)).await;
    let has = has.map_err(late)??.into_inner().index;
    let lacks = bodies.kept_after(has, last);
    let lacks =
        lacks.ok_or_else(|| Status::unavailable("the snapshot is still being completed"))?;
    if lacks.is_empty() {
        return Ok(());
    }
    tracing::info!(
        shard = to.shard,
        to = to.node_id,
        entries = lacks.len(),
        "sending the bodies that a snapshot refers to"
    );
    let (messages, outgoing) = mpsc::channel(MESSAGES_AHEAD);
    let feeding = feed(to, bodies, lacks, messages, pace);
    let (answer, fed) = tokio::join!(client.keep_entries(ReceiverStream::new(outgoing)), feeding);
    fed?;
    answer.map(|_| ())
}

async fn feed(
    to: pb::Addressee,
    bodies: &BodyStore,
    lacks: Vec<u64>,
    messages: mpsc::Sender<pb::KeepEntriesRequest>,
    pace: &Pace,
) -> Result<(), Status> {
    let mut message = pb::KeepEntriesRequest {
        to: Some(to),
        entries: Vec::new(),
    };
    let mut size = 0;
    for index in lacks {
        let entry = bodies.entry(index).await;
        let entry = entry.map_err(|error| Status::data_loss(error.to_string()))?;
        // It has died since the snapshot was made.
        let Some(entry) = entry else { continue };
        let entry = wire::entry(entry);
        size += prost::Message::encoded_len(&entry);
        message.entries.push(entry);
        if size >= MESSAGE_BYTES {
            pace.take(std::mem::take(&mut size)).await;
            let full = std::mem::take(&mut message);
            if !put(&messages, full).await? {
                return Ok(());
            }
        }
    }
    put(&messages, message).await.map(|_| ())
}

/// False if nobody takes it: the answer says why.
async fn put(
    messages: &mpsc::Sender<pb::KeepEntriesRequest>,
    message: pb::KeepEntriesRequest,
) -> Result<bool, Status> {
    let sent = timeout(PROGRESS, messages.send(message)).await;
    let sent = sent.map_err(|_| Status::deadline_exceeded("the follower takes no more entries"))?;
    Ok(sent.is_ok())
}

/// Keeps what a leader sends, after the first message.
///
/// # Errors
/// If the stream breaks off, or the disk fails. What has come by then stays.
pub async fn receive(
    storage: &Storage,
    shard: ShardId,
    first: pb::KeepEntriesRequest,
    mut messages: Streaming<pb::KeepEntriesRequest>,
) -> Result<(), Status> {
    let mut entries: Vec<Entry> = Vec::new();
    let mut size = 0;
    let mut next = Some(first);
    while let Some(message) = next {
        for entry in message.entries {
            size += prost::Message::encoded_len(&entry);
            let entry = wire::to_entry(entry);
            entries.push(entry.map_err(|missing| Status::invalid_argument(missing.to_string()))?);
        }
        if size >= FILE_BYTES {
            keep(storage, shard, std::mem::take(&mut entries)).await?;
            size = 0;
        }
        let message = timeout(PROGRESS, messages.message()).await;
        next = message.map_err(|_| Status::deadline_exceeded("no entry came in time"))??;
    }
    keep(storage, shard, entries).await
}

async fn keep(storage: &Storage, shard: ShardId, entries: Vec<Entry>) -> Result<(), Status> {
    let kept = storage.keep_entries(shard, entries).await;
    kept.map_err(|error| Status::unavailable(format!("the entries cannot be kept: {error}")))
}
