//! Backup and restore.
//!
//! Invariants: a backup stream finishes with its end marker or with an error. A restore changes
//! nothing unless every shard would accept it, clients see nothing of it until the whole backup has
//! arrived intact, and it is safe to repeat. Both stop when their client goes away or loses
//! a right, or the node stops.

mod ask;
mod cut;
mod export;
pub mod frozen;
mod import;
pub mod partial;
mod replace;
mod shares;
mod stream;

use std::{pin::Pin, sync::Arc};

use bytes::BytesMut;
use futures::{Stream, StreamExt as _, TryStreamExt as _};
use lockstep_model::{
    FencingToken, Machine, Millis, ShardId, Timestamp,
    backup::{BackupId, Begin, Expired, Phase},
    cache::id::Term,
    locks::LAST_START,
    rule::{Service, Verb},
    shard::Shard,
};
use lockstep_proto::{
    cluster::v1::{self as pb, backup_part::Part},
    raft::v2 as raft_pb,
};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, mpsc},
    task::spawn_blocking,
};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use self::{
    export::Export,
    stream::{PieceReader, Sender, Source, bad, next, put},
};
use crate::{
    auth::{Access, Right},
    build_info,
    cluster::{
        router::Router,
        shard_state,
        wall_time::{Median, WallTime},
    },
    error::{fault::Fault, reason::Reason},
    process::clock,
    raft::snapshot_content::MAX_SNAPSHOT_BYTES,
    service::context::{EntryPoint, NodeContext},
    storage::migration,
};

/// Backups and restores in progress on a node: each may hold a shard's whole state.
const MAX_AT_ONCE: usize = 1;
/// Parts that wait for the connection.
const PARTS_AHEAD: usize = 4;

/// Permits for backups and restores.
pub struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_AT_ONCE)))
    }
}

impl Turns {
    /// Takes one.
    ///
    /// # Errors
    /// If none is left.
    pub fn take(&self) -> Result<OwnedSemaphorePermit, Fault> {
        Arc::clone(&self.0).try_acquire_owned().map_err(|_| {
            Fault::unavailable(
                Reason::Overloaded,
                "this node has a backup or a restore under way: wait for its end, or ask another node",
            )
        })
    }
}

/// The parts of a backup.
pub type Parts = ReceiverStream<Result<pb::BackupResponse, Status>>;

/// The node stops.
pub fn stopping() -> Fault {
    Fault::unavailable(Reason::ShuttingDown, "this node is stopping: ask another")
}

/// Sends a backup, until `stop`.
///
/// # Errors
/// If the caller may not read what it asks for.
pub fn save(
    router: Arc<NodeContext>,
    access: &Access,
    request: pb::BackupRequest,
    turn: OwnedSemaphorePermit,
    stop: CancellationToken,
) -> Result<Parts, Fault> {
    let services = [Service::Queue, Service::Cache].map(|it| (it, request.with_contents));
    let right = right_to_all(access, Verb::Read, services)?;
    let (parts, outgoing) = mpsc::channel(PARTS_AHEAD + 1);
    tokio::spawn(async move {
        let _turn = turn;
        // The error has a slot of its own, so that a client that has stalled still learns the cause.
        let Ok(error_slot) = parts.reserve().await else {
            return;
        };
        let saving = right.during_stream(Box::pin(save_all(&router, request, &parts)));
        let saved = tokio::select! {
            saved = stop.run_until_cancelled(saving) => saved,
            // No writer is to pause for a client that has gone.
            () = parts.closed() => return,
        };
        if let Err(status) = saved.unwrap_or_else(|| Err(stopping().into())) {
            error_slot.send(Err(status));
        }
    });
    Ok(ReceiverStream::new(outgoing))
}

/// Checks the right to everything in each service that is marked, and watches it from then on.
fn right_to_all(
    access: &Access,
    verb: Verb,
    services: [(Service, bool); 2],
) -> Result<Right, Fault> {
    let check = move |access: &Access| {
        let mut needed = services.into_iter().filter(|(_, is_needed)| *is_needed);
        needed.try_for_each(|(service, _)| access.may_with_all(service, verb))
    };
    let right = Right::new(access, check);
    check(access)?;
    Ok(right)
}

async fn save_all(
    router: &Arc<NodeContext>,
    request: pb::BackupRequest,
    parts: &Sender,
) -> Result<(), Status> {
    let directory = router.directory();
    let shards = directory.settings.shards;
    let planned = match request.with_contents {
        true => Some(Export::plan(router, request.encrypted).await?),
        false if request.encrypted => None,
        false => export::check_whole_state(router).await.map(|()| None)?,
    };
    let export = planned.as_ref().map(|(export, _)| export);
    let head = pb::BackupHead {
        cluster_id: directory.cluster.to_string(),
        version: build_info::version().to_owned(),
        shards,
        replication_factor: directory.settings.replication_factor,
        ring_version: directory.settings.ring_version,
        taken_at_ms: export.map_or_else(clock::now, Export::now).0,
        contents: export.map(Export::describe),
    };
    put(parts, Part::Head(head)).await?;
    if let Some((export, cut)) = planned {
        for (shard, last) in export.last_tokens() {
            put_last_token(parts, shard, last).await?;
        }
        let (settings, buffers) = (directory.settings, router.memory.buffers());
        let end = export.send(cut, settings, parts, buffers).await?;
        return put(parts, Part::End(end)).await;
    }
    for shard in (1..=shards).map(ShardId) {
        let state = shard_state::read(router, shard).await;
        let mut state = state.map_err(Fault::from)?;
        while let Some(message) = state.next().await {
            put(parts, translate(shard.0, message?)?).await?;
        }
    }
    let end = pb::BackupEnd {
        shards,
        ..pb::BackupEnd::default()
    };
    put(parts, Part::End(end)).await
}

/// Sends the state of a shard that holds nothing but this token. A restore reads no more of it, and the rest has secrets.
async fn put_last_token(parts: &Sender, shard: ShardId, last: FencingToken) -> Result<(), Status> {
    let data = Machine::Data(Shard::new(shard).successor(last)).snapshot();
    let described = pb::BackupShard {
        shard: shard.0,
        total_bytes: data.len() as u64,
        ..pb::BackupShard::default()
    };
    put(parts, Part::Shard(described)).await?;
    let (offset, crc) = (0, crc32fast::hash(&data));
    put(parts, Part::Chunk(pb::BackupChunk { offset, data, crc })).await
}

fn translate(shard: u32, message: raft_pb::ReadShardResponse) -> Result<Part, Status> {
    use raft_pb::read_shard_response::Part as Read;
    match message.part {
        Some(Read::Head(head)) => {
            let applied = head.applied.unwrap_or_default();
            Ok(Part::Shard(pb::BackupShard {
                shard,
                term: applied.term,
                index: applied.index,
                total_bytes: head.total_bytes,
            }))
        }
        Some(Read::Chunk(raft_pb::SnapshotChunk { offset, data, crc })) => {
            let data = data.into();
            Ok(Part::Chunk(pb::BackupChunk { offset, data, crc }))
        }
        None => Err(Status::data_loss(format!(
            "shard {shard} sent a part that this version does not know"
        ))),
    }
}

/// How much further tokens jump for each millisecond of a backup's age: more than a shard can grant. A second restore of
/// one backup thus starts above the first one's tokens. Only the clock can tell the two apart.
const TOKENS_PER_MS: u64 = 1_000;
/// Ten years: a wrong clock must not use up the tokens.
const MAX_AGE_MS: u64 = 10 * 365 * 86_400_000;

/// The parts of a backup, on their way in.
pub type Incoming = Pin<Box<dyn Stream<Item = Result<pb::RestoreRequest, Status>> + Send>>;

/// Restores a backup, or what the first request selects of it.
///
/// # Errors
/// If the backup is incomplete, the caller lacks a right, or a shard is in use or has no leader.
pub async fn restore(
    entry: &EntryPoint,
    access: &Access,
    mut requests: Incoming,
) -> Result<pb::RestoreResponse, Status> {
    let mut first = stream::in_time(requests.try_next()).await?;
    let selection = first.as_mut().and_then(|it| it.selection.take());
    let first = first.filter(|it| selection.is_none() || it.part.is_some());
    let requests = futures::stream::iter(first.map(Ok)).chain(requests);
    let parts: Source = Box::pin(requests.map_ok(|it| it.part.and_then(|it| it.part)));
    match selection {
        Some(selection) => Box::pin(partial::restore(entry, access, &selection, parts)).await,
        None => Box::pin(restore_all(entry, access, parts)).await,
    }
}

/// By how much a counter jumps beyond its usual gap, for a backup that was taken at this Unix time.
fn jump_for_age(taken_at_ms: u64, now: Timestamp) -> u64 {
    age_ms(taken_at_ms, now) * TOKENS_PER_MS
}

fn age_ms(taken_at_ms: u64, now: Timestamp) -> u64 {
    now.0.saturating_sub(taken_at_ms).min(MAX_AGE_MS)
}

const fn wire_expired(expired: Expired) -> pb::RestoreExpired {
    pb::RestoreExpired {
        messages: expired.messages,
        keys: expired.keys,
        delays: expired.delays,
    }
}

/// Raises the tokens of every data shard above all those in a backup, and loads its contents.
async fn restore_all(
    entry: &EntryPoint,
    access: &Access,
    mut parts: Source,
) -> Result<pb::RestoreResponse, Status> {
    let router = entry.context()?;
    let (above, head) = tokens_above(&mut parts).await?;
    let time = WallTime::read(&router, Median::Earlier).await?;
    let now = time.now();
    let age_ms = age_ms(head.taken_at_ms, now);
    let start = FencingToken((above.0 + jump_for_age(head.taken_at_ms, now)).min(LAST_START));
    let shards = router.directory().settings.shards;
    let mut response = pb::RestoreResponse {
        shards,
        tokens_above: above.0,
        ..pb::RestoreResponse::default()
    };
    if let Some(contents) = head.contents {
        let right = check_contents(entry, access, &contents).await?;
        let begin = Begin {
            backup: BackupId(contents.backup_id),
            phase: Phase::Importing,
            tokens_above: start,
            terms_before: (contents.namespaces > 0).then_some(Term(contents.terms_before)),
            history: Millis(contents.history_ms.min(MAX_AGE_MS) + age_ms),
        };
        let claim = import::claim(&router, begin, now).await?;
        let pieces = PieceReader { parts, offset: 0 };
        let loading = Box::pin(claim.load(&router, &contents, pieces, time));
        let expired = right.during_stream(loading).await?;
        response.expired = Some(wire_expired(expired));
        import::finish(&router, begin.backup).await?;
        router.broker.invalidate_all().await;
        (response.complete, response.repeated) = (true, claim.was_finished);
    } else {
        // Such a backup has no id, but no cluster takes two in one millisecond.
        let cluster = u64::from(crc32fast::hash(head.cluster_id.as_bytes()));
        let begin = Begin {
            backup: BackupId(head.taken_at_ms ^ (cluster << u32::BITS)),
            phase: Phase::Replaying { since: now },
            tokens_above: start,
            terms_before: None,
            history: Millis(0),
        };
        let repeated = import::claim(&router, begin, now).await?.was_finished;
        (response.complete, response.repeated) = (repeated, repeated);
        response.backup_id = (!repeated).then_some(begin.backup.0);
    }
    tracing::info!(shards, %above, response.repeated, ?response.expired, "restored from a backup");
    Ok(response)
}

/// Notes that a client has replayed all of a backup without contents.
///
/// # Errors
/// If no such restore was begun, or a shard has no leader.
pub async fn finish_restore(router: &Router, backup: BackupId) -> Result<(), Fault> {
    let (_, meta, _) = ask::summary(router, ShardId::META).await?;
    let restore = meta.restore.filter(|restore| restore.backup == backup);
    if restore.is_none_or(|restore| restore.phase == Phase::Importing) {
        let words = "must be one that Restore has given";
        return Err(Fault::invalid("backup_id", words));
    }
    import::finish(router, backup).await
}

/// Demands what creating the queues and namespaces one by one would.
async fn check_contents(
    entry: &EntryPoint,
    access: &Access,
    contents: &pb::BackupContents,
) -> Result<Right, Fault> {
    let services = [
        (Service::Queue, contents.queues > 0),
        (Service::Cache, contents.namespaces > 0),
    ];
    let right = right_to_all(access, Verb::Admin, services)?;
    if contents.requires_encryption {
        entry.demand_encryption().await?;
    }
    Ok(right)
}

/// Reads a backup up to its contents, or to its end if it has none. Returns its head, and the token above which the
/// restored cluster has to start: one number for all shards, so that the number of shards may differ.
async fn tokens_above(parts: &mut Source) -> Result<(FencingToken, pb::BackupHead), Status> {
    let Some(Part::Head(head)) = next(parts).await? else {
        return Err(bad("a backup begins with its head"));
    };
    let mut above = FencingToken(0);
    for shard in 1..=head.shards {
        let Some(Part::Shard(described)) = next(parts)
            .await?
            .filter(|part| matches!(part, Part::Shard(described) if described.shard == shard))
        else {
            return Err(bad(format!("shard {shard} must come next")));
        };
        let last = read_last_token(parts, &described).await?;
        let found = Shard::new(ShardId(shard)).successor(last);
        let own = found.tokens_of_successor().ok_or_else(|| {
            bad(format!(
                "shard {shard} has given the last tokens that there are"
            ))
        })?;
        above = above.max(own);
    }
    let whole = pb::BackupEnd {
        shards: head.shards,
        ..pb::BackupEnd::default()
    };
    let goes_on = head.contents.is_some();
    if head.shards == 0 || (!goes_on && next(parts).await? != Some(Part::End(whole))) {
        return Err(bad("the backup has no end: it was cut short"));
    }
    Ok((above, head))
}

/// Reads the state of a shard, and returns the last token that it gave. Only that is decoded, so that the state may be of
/// any format.
async fn read_last_token(
    parts: &mut Source,
    described: &pb::BackupShard,
) -> Result<FencingToken, Status> {
    let (shard, total) = (described.shard, described.total_bytes);
    if total > MAX_SNAPSHOT_BYTES {
        return Err(bad(format!(
            "shard {shard} has {total} bytes, which is over the bound of {MAX_SNAPSHOT_BYTES}"
        )));
    }
    let mut state = BytesMut::new();
    while (state.len() as u64) < total {
        let Some(Part::Chunk(chunk)) = next(parts).await? else {
            return Err(bad(format!("shard {shard} ends before its last chunk")));
        };
        let in_order = chunk.offset == state.len() as u64;
        let fits = chunk.offset.saturating_add(chunk.data.len() as u64) <= total;
        if !in_order || !fits || chunk.data.is_empty() || crc32fast::hash(&chunk.data) != chunk.crc
        {
            return Err(bad(format!(
                "the chunk at {} of shard {shard} is damaged or out of order",
                chunk.offset
            )));
        }
        state.extend_from_slice(&chunk.data);
    }
    let decoded = spawn_blocking(move || migration::last_token(&state)).await;
    decoded
        .map_err(|_| Status::unavailable("the node is stopping"))?
        .map_err(|error| {
            bad(format!(
                "the state of shard {shard} cannot be read: {error}"
            ))
        })
}

#[cfg(test)]
mod tests {
    use lockstep_model::locks::TOKEN_GAP;
    use tonic::Code;

    use super::*;

    /// A backup of shards that have given as many tokens as their number, in chunks of a few bytes.
    fn backup(shards: u32) -> Vec<Part> {
        let head = pb::BackupHead {
            shards,
            ..pb::BackupHead::default()
        };
        let mut parts = vec![Part::Head(head)];
        for shard in 1..=shards {
            let given = Shard::new(ShardId(shard)).successor(FencingToken(u64::from(shard)));
            let state = Machine::Data(given).snapshot();
            parts.push(Part::Shard(pb::BackupShard {
                shard,
                total_bytes: state.len() as u64,
                ..pb::BackupShard::default()
            }));
            for (at, data) in state.chunks(4).enumerate() {
                parts.push(Part::Chunk(pb::BackupChunk {
                    offset: 4 * at as u64,
                    crc: crc32fast::hash(data),
                    data: data.to_vec(),
                }));
            }
        }
        parts.push(Part::End(pb::BackupEnd {
            shards,
            ..pb::BackupEnd::default()
        }));
        parts
    }

    async fn check(parts: Vec<Part>) -> Result<FencingToken, Code> {
        let parts = parts.into_iter().map(|part| Ok(Some(part)));
        let mut parts: Source = Box::pin(futures::stream::iter(parts));
        let above = tokens_above(&mut parts).await;
        above
            .map(|(above, _)| above)
            .map_err(|status| status.code())
    }

    #[tokio::test]
    async fn a_restore_acts_on_nothing_but_a_whole_backup() {
        let refused = Err(Code::InvalidArgument);
        let whole = backup(2);
        let above = FencingToken(2 + TOKEN_GAP);
        assert_eq!(check(whole.clone()).await, Ok(above));
        for at in 0..whole.len() {
            assert_eq!(check(whole[..at].to_vec()).await, refused, "cut at {at}");
            let mut missing = whole.clone();
            missing.remove(at);
            assert_eq!(check(missing).await, refused, "without part {at}");
            let mut twice = whole.clone();
            twice.insert(at, whole[at].clone());
            // Nothing after the end is read.
            let last = at + 1 == whole.len();
            let expected = if last { Ok(above) } else { refused };
            assert_eq!(check(twice).await, expected, "part {at} twice");
            let mut damaged = whole.clone();
            if let Part::Chunk(chunk) = &mut damaged[at] {
                chunk.data[0] ^= 1;
                assert_eq!(check(damaged).await, refused, "part {at} damaged");
            }
        }
        for shards in [0, 1, 3] {
            let mut other = whole.clone();
            other[0] = Part::Head(pb::BackupHead {
                shards,
                ..pb::BackupHead::default()
            });
            assert_eq!(check(other).await, refused, "{shards} shards");
        }
        let mut swapped = backup(1);
        swapped.swap(2, 3);
        assert_eq!(check(swapped).await, refused, "out of order");
    }
}
