//! Brings the log entries that a snapshot refers to to a follower, before the snapshot itself.
//!
//! They go in ascending order and are committed, so whatever has come is of use to any later transfer, by any leader:
//! what an earlier snapshot referred to and a later one does not has died since, and is not needed.
//!
//! A follower that is short of room is first told which of its bodies are still alive, and frees the others.
//!
//! Invariant: a follower has all of them on its disk before it installs the snapshot.

use std::time::Duration;

use bytes::Bytes;
use lockstep_model::{LogIndex, ShardId, codec, live_bodies::LiveBodies};
use lockstep_proto::raft::v2 as pb;
use openraft::async_runtime::WatchReceiver as _;
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Status, Streaming};

use super::{conflict, snapshot_receive::machine};
use crate::{
    net::peer::PeerClient,
    process::blocking::spawn_blocking,
    raft::{snapshot_pace::Pace, types::Entry, wire},
    replica::Replica,
    storage::{BodyStore, MachineHandle, Storage},
    telemetry::metrics,
};

/// Bytes of entries in one message, unless one alone is larger.
const MESSAGE_BYTES: usize = 256 << 10;
/// Messages that wait for the connection.
const MESSAGES_AHEAD: usize = 4;
/// How long the other side may take for one more message.
const PROGRESS: Duration = Duration::from_secs(30);
/// Bytes of entries that a follower gathers for one file: the smallest segment of a journal.
const FILE_BYTES: usize = 4 << 20;
/// Most bytes of a list of live bodies, which a follower holds in memory: enough for a hundred million keys.
const MAX_LIST_BYTES: usize = 1 << 30;

/// Sends what the follower lacks of the entries up to `last`.
///
/// # Errors
/// If an entry cannot be read, or the follower does not take them.
pub async fn send(
    client: &mut PeerClient,
    to: pb::Addressee,
    replica: &Replica,
    last: u64,
    pace: &Pace,
) -> Result<(), Status> {
    let question = pb::GetKeptEntryRequest {
        to: Some(to.clone()),
    };
    let late = |_| Status::deadline_exceeded("the follower does not say what it has");
    let has = timeout(PROGRESS, client.get_kept_entry(question)).await;
    let has = has.map_err(late)??.into_inner();
    let lacks = replica.bodies.kept_after(has.index, last);
    let lacks =
        lacks.ok_or_else(|| Status::unavailable("the snapshot is still being completed"))?;
    if lacks.is_empty() && !has.wants_live_bodies {
        return Ok(());
    }
    tracing::info!(
        shard = to.shard,
        to = to.node_id,
        after = has.index,
        entries = lacks.len(),
        "sending the bodies that a snapshot refers to"
    );
    let live = match has.wants_live_bodies {
        true => Some(live_bodies(replica, has.index).await?),
        false => None,
    };
    let first = pb::KeepEntriesRequest {
        to: Some(to),
        after: has.index,
        ..pb::KeepEntriesRequest::default()
    };
    let (messages, outgoing) = mpsc::channel(MESSAGES_AHEAD);
    let feeding = async move {
        if put(&messages, first).await? && feed_live(live, &messages).await? {
            feed(&replica.bodies, lacks, &messages, pace).await?;
        }
        Ok::<_, Status>(())
    };
    let (answer, fed) = tokio::join!(client.keep_entries(ReceiverStream::new(outgoing)), feeding);
    fed?;
    answer.map(|_| ())
}

/// The encoded bodies that are alive now, of the entries up to an index; and up to which entry that list is complete.
async fn live_bodies(replica: &Replica, up_to: u64) -> Result<(Bytes, u64), Status> {
    // Read first, so the state has at least these entries.
    let applied = replica.raft.metrics().borrow_watched().last_applied;
    let up_to = up_to.min(applied.map_or(0, |applied| applied.index));
    let point = replica.machine.write().point();
    if !replica.is_followed() {
        // A follower's machine is empty while it installs a snapshot.
        return Err(Status::unavailable("the leader has changed"));
    }
    let list = spawn_blocking(move || {
        let mut alive = point.live_bodies();
        alive.forget_after(LogIndex(up_to));
        codec::encode_versioned(&alive)
    });
    let list = list.await;
    let list = list.map_err(|_| Status::unavailable("the node is stopping"))?;
    Ok((list.into(), up_to))
}

/// False if nobody takes it.
async fn feed_live(
    live: Option<(Bytes, u64)>,
    messages: &mpsc::Sender<pb::KeepEntriesRequest>,
) -> Result<bool, Status> {
    let (mut list, up_to) = live.unwrap_or_default();
    while !list.is_empty() {
        let message = pb::KeepEntriesRequest {
            live_bodies: list.split_to(list.len().min(MESSAGE_BYTES)),
            live_up_to: list.is_empty().then_some(up_to),
            ..pb::KeepEntriesRequest::default()
        };
        if !put(messages, message).await? {
            return Ok(false);
        }
    }
    Ok(true)
}

async fn feed(
    bodies: &BodyStore,
    lacks: Vec<u64>,
    messages: &mpsc::Sender<pb::KeepEntriesRequest>,
    pace: &Pace,
) -> Result<(), Status> {
    let mut message = pb::KeepEntriesRequest::default();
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
            if !put(messages, full).await? {
                return Ok(());
            }
        }
    }
    put(messages, message).await.map(|_| ())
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

/// Tells a leader what it need not send.
///
/// # Errors
/// If the replica takes no snapshot, has stopped, or the disk fails.
pub async fn held(
    storage: &Storage,
    replica: &Replica,
) -> Result<pb::GetKeptEntryResponse, Status> {
    conflict::admit_snapshot(storage, replica)?;
    let machine = machine(storage, replica.shard)?;
    let index = machine.held().await.map_err(not_kept)?;
    Ok(pb::GetKeptEntryResponse {
        index,
        wants_live_bodies: index > 0 && machine.is_short_of_room(),
    })
}

/// Keeps what a leader sends.
///
/// # Errors
/// If the stream breaks off, or the disk fails or has no room. What has come by then stays.
pub async fn receive(
    storage: &Storage,
    shard: ShardId,
    first: pb::KeepEntriesRequest,
    mut messages: Streaming<pb::KeepEntriesRequest>,
) -> Result<(), Status> {
    // While this is held, the replica is not replaced by an empty one.
    let machine = machine(storage, shard)?;
    if machine.held().await.map_err(not_kept)? < first.after {
        return Err(Status::aborted("the replica has less than it said before"));
    }
    let ended = machine.ended();
    let (mut entries, mut size, mut list) = (Vec::new(), 0, Vec::new());
    let mut next = Some(first);
    while let Some(message) = next {
        list.extend_from_slice(&message.live_bodies);
        if list.len() > MAX_LIST_BYTES {
            return Err(Status::resource_exhausted(
                "the list of live bodies is too long",
            ));
        }
        if let Some(up_to) = message.live_up_to {
            machine.release(up_to, decode_list(std::mem::take(&mut list)).await?);
        }
        for entry in message.entries {
            size += prost::Message::encoded_len(&entry);
            let entry = wire::to_entry(entry);
            entries.push(entry.map_err(|missing| Status::invalid_argument(missing.to_string()))?);
        }
        if size >= FILE_BYTES {
            let (entries, size) = (std::mem::take(&mut entries), std::mem::take(&mut size));
            keep(storage, &machine, shard, entries, size).await?;
        }
        let message = timeout(PROGRESS, ended.run_until_cancelled(messages.message())).await;
        let message = message.map_err(|_| Status::deadline_exceeded("no entry came in time"))?;
        next = message.ok_or_else(|| Status::unavailable("the replica has stopped"))??;
    }
    keep(storage, &machine, shard, entries, size).await
}

async fn decode_list(list: Vec<u8>) -> Result<LiveBodies, Status> {
    let decoded = spawn_blocking(move || codec::decode_versioned(&list)).await;
    let decoded = decoded.map_err(|_| Status::unavailable("the node is stopping"))?;
    decoded.map_err(|error| Status::invalid_argument(format!("the list of live bodies: {error}")))
}

async fn keep(
    storage: &Storage,
    machine: &MachineHandle,
    shard: ShardId,
    entries: Vec<Entry>,
    size: usize,
) -> Result<(), Status> {
    if entries.is_empty() {
        return Ok(());
    }
    if let Err(error) = machine.make_room(size as u64).await {
        tracing::warn!(%shard, "cannot catch up: {error}");
        return Err(not_kept(error));
    }
    metrics::get().snapshots.bodies_received(size);
    storage.keep_entries(shard, entries).await.map_err(not_kept)
}

fn not_kept(error: std::io::Error) -> Status {
    Status::unavailable(format!("the entries cannot be kept: {error}"))
}
