//! Claims a cluster for a backup, loads its pieces, and opens the cluster to clients.
//!
//! Invariants: no shard is claimed unless all would accept. Pieces are loaded one after another, in the order of the
//! backup, so that each shard can tell by their numbers which it has. The meta shard finishes first.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures::future::try_join_all;
use lockstep_model::{
    CacheCommand, Command, LockRefusal, MetaRefusal, Millis, Refusal, ShardId, Timestamp,
    backup::{BackupId, Base, Begin, Expired, Phase, Piece, Progress, RestoreCommand},
    cache::id::NamespaceId,
    meta::{NamespaceRecord, QueueRecord},
    queue::PRODUCER_LIFE,
};
use lockstep_proto::cluster::v1 as pb;
use tokio::time::{Instant, sleep};
use tonic::Status;

use super::{
    ask::{Summary, accepted, run, summaries, summary, superseded, to_data_shards},
    replace,
    shares::{Share, shares},
    stream::{PieceReader, bad},
};
use crate::{
    cluster::{router::Router, wall_time::WallTime},
    error::{fault::Fault, reason::Reason, route_error::RouteError},
    service::{context::NodeContext, queues::propagate},
};

/// How long a replay can be repeated: after that, partitions have forgotten which of its messages they stored.
const REPLAY_LIFE: Millis = PRODUCER_LIFE;
/// How long a piece waits for memory. A node that has just started, or writes a snapshot, is short of it for some seconds.
const MEMORY_WAIT: Duration = Duration::from_secs(15);
/// Between two attempts to store such a piece.
const MEMORY_RETRY: Duration = Duration::from_millis(250);
const NO_MEMORY: &str = "the restore is unfinished, because the nodes have no memory for the rest of the backup: give them more \
    memory, then repeat the restore, which goes on where it stopped";

/// A cluster that is claimed for a backup.
pub(super) struct Claim {
    /// True if an earlier restore of it was complete.
    pub(super) was_finished: bool,
    base: Base,
    /// The last piece that each shard has.
    steps: BTreeMap<ShardId, u64>,
}

/// Claims all shards, unless they are claimed for this backup already.
pub(super) async fn claim(
    context: &Arc<NodeContext>,
    begin: Begin,
    now: Timestamp,
) -> Result<Claim, Fault> {
    let mut shards = summaries(context).await?;
    let phase = progress(&shards, begin.backup).map(|restore| restore.phase);
    match phase {
        None => match claim_unused(context, &shards, begin, now).await {
            Err(fault) if fault.reason == Reason::NotEmpty => {
                replace::begin(context, &shards, begin, fault).await?;
            }
            claimed => claimed?,
        },
        // The earlier one may have broken off before it told the data shards.
        Some(Phase::Finished) => finish(context, begin.backup).await?,
        Some(Phase::Importing | Phase::Replaying { .. }) => {
            replace::complete(context, begin).await?;
        }
    }
    shards = summaries(context).await?;
    // An import must be able to go on: clients could only take locks meanwhile, and the tokens were raised first.
    if phase.is_some_and(|phase| phase != Phase::Importing) {
        shards
            .iter()
            .try_for_each(|shard| check(shard, &begin, now))?;
    }
    let meta = progress(&shards, begin.backup).ok_or_else(superseded)?;
    let steps = shards.iter();
    let steps = steps.filter_map(|(shard, it, _)| Some((*shard, it.restore?.step)));
    Ok(Claim {
        was_finished: phase == Some(Phase::Finished),
        base: meta.base(),
        steps: steps.collect(),
    })
}

/// What the meta shard remembers of this backup's restore.
fn progress(shards: &[Summary], backup: BackupId) -> Option<Progress> {
    let (_, meta, _) = shards.first()?;
    meta.restore.filter(|restore| restore.backup == backup)
}

async fn claim_unused(
    router: &Router,
    shards: &[Summary],
    begin: Begin,
    now: Timestamp,
) -> Result<(), Fault> {
    shards
        .iter()
        .try_for_each(|shard| check(shard, &begin, now))?;
    to_data_shards(router, RestoreCommand::Begin(begin).into()).await?;
    run(router, ShardId::META, RestoreCommand::Begin(begin).into()).await
}

/// Refuses a shard that is in use.
fn check((shard, summary, _): &Summary, begin: &Begin, now: Timestamp) -> Result<(), Fault> {
    let shard = *shard;
    let why = match summary.restore {
        None if summary.is_unused => return Ok(()),
        None if shard == ShardId::META => return Err(MetaRefusal::NotEmpty.into()),
        None => return Err(Refusal::from(LockRefusal::NotEmpty { shard }).into()),
        Some(restore) if restore.backup != begin.backup => {
            "another backup was restored into this cluster"
        }
        Some(restore) if restore.is_used => "this cluster was used since this backup was restored",
        Some(restore) => match restore.phase {
            Phase::Replaying { since } if now.since(since) > REPLAY_LIFE => {
                "the restore of this older backup began over an hour ago, and would store messages twice"
            }
            Phase::Importing | Phase::Replaying { .. } | Phase::Finished => return Ok(()),
        },
    };
    let words = format!("{why}: restore into a new cluster");
    Err(Fault::failed(Reason::NotEmpty, words).with("shard", shard))
}

/// Shows clients what was restored.
pub(super) async fn finish(router: &Router, backup: BackupId) -> Result<(), Fault> {
    let finish = Command::from(RestoreCommand::Finish { backup });
    run(router, ShardId::META, finish.clone()).await?;
    progress(&[summary(router, ShardId::META).await?], backup).ok_or_else(superseded)?;
    to_data_shards(router, finish).await
}

impl Claim {
    /// Loads all pieces that the cluster lacks, and returns what has expired in all of them by `time`. `contents` is what
    /// the caller's rights were checked against.
    pub(super) async fn load(
        &self,
        node: &NodeContext,
        contents: &pb::BackupContents,
        mut pieces: PieceReader,
        time: WallTime,
    ) -> Result<Expired, Status> {
        let (mut step, mut one_shard) = (self.base.get(), BTreeSet::new());
        let (mut retentions, mut expired) = (BTreeMap::new(), Expired::default());
        let (buffers, mut read) = (node.memory.buffers(), pieces.offset);
        while let Some((mut piece, bodies)) = pieces.read().await? {
            // The piece, and its copy in the log entry or in the request to a leader.
            let _charge = buffers.reserve(2 * (pieces.offset - read) as usize).await;
            read = pieces.offset;
            step += 1;
            piece.rebase(self.base);
            if !is_announced(&piece, contents) {
                return Err(bad("the contents are not those that the head describes"));
            }
            // Namespaces come before their values.
            if let Piece::Namespaces(records) = &piece {
                let records = records.iter().filter(|it| it.definition.one_shard);
                one_shard.extend(records.map(|it| it.namespace));
            }
            // And queues before their messages.
            if let Piece::Queues(records) = &piece {
                let records = records.iter();
                retentions
                    .extend(records.filter_map(|it| Some((it.queue, it.definition.retention?))));
            }
            expired += piece.age(time.now(), |queue| retentions.get(&queue).copied());
            if !self.was_finished {
                self.load_piece(node, step, piece, bodies, &one_shard)
                    .await?;
            }
        }
        Ok(expired)
    }

    async fn load_piece(
        &self,
        router: &Router,
        step: u64,
        piece: Piece,
        bodies: Vec<Bytes>,
        one_shard: &BTreeSet<NamespaceId>,
    ) -> Result<(), Fault> {
        let (mut queues, mut namespaces) = (Vec::new(), Vec::new());
        if let Piece::Queues(records) = &piece {
            queues.clone_from(records);
        } else if let Piece::Namespaces(records) = &piece {
            namespaces.clone_from(records);
        }
        let all = shares(router.directory(), piece, bodies, |it| {
            one_shard.contains(&it)
        });
        try_join_all(all.into_iter().map(|it| self.import(router, step, it))).await?;
        tell_shards(router, &queues, &namespaces).await
    }

    async fn import(&self, router: &Router, step: u64, share: Share) -> Result<(), Fault> {
        if self
            .steps
            .get(&share.shard)
            .is_some_and(|done| step <= *done)
        {
            return Ok(());
        }
        let command = RestoreCommand::Import {
            step,
            bodies: share.bodies(),
            piece: share.piece,
        };
        let store = || router.store(share.shard, command.clone().into(), share.bytes.clone());
        accepted(wait_for_memory(store, NO_MEMORY).await?)
    }
}

/// Tells the data shards of queues and namespaces that no client can see yet.
pub(super) async fn tell_shards(
    router: &Router,
    queues: &[QueueRecord],
    namespaces: &[NamespaceRecord],
) -> Result<(), Fault> {
    try_join_all(queues.iter().map(|it| propagate::tell_hosts(router, it))).await?;
    let told = namespaces.iter().map(|record| {
        let set = CacheCommand::Set {
            namespace: record.namespace,
            revision: record.revision,
            definition: record
                .definition
                .for_shards(router.directory().settings.shards),
        };
        to_data_shards(router, set.into())
    });
    try_join_all(told).await.map(drop)
}

/// Repeats `store` while it is refused for lack of memory, for up to [`MEMORY_WAIT`]. Then it fails with these `words`.
pub(super) async fn wait_for_memory<T, F>(store: impl Fn() -> F, words: &str) -> Result<T, Fault>
where
    F: Future<Output = Result<T, RouteError>>,
{
    let deadline = Instant::now() + MEMORY_WAIT;
    loop {
        let mut fault = match store().await.map_err(Fault::from) {
            Err(fault) if fault.reason == Reason::MemoryLow => fault,
            stored => return stored,
        };
        if Instant::now() >= deadline {
            // The usual remedy is to consume or delete data, which an unfinished restore hides.
            words.clone_into(&mut fault.message);
            return Err(fault);
        }
        sleep(MEMORY_RETRY).await;
    }
}

fn is_announced(piece: &Piece, contents: &pb::BackupContents) -> bool {
    let may_require = |requires: bool| contents.requires_encryption || !requires;
    match piece {
        Piece::Queues(records) => records
            .iter()
            .all(|it| contents.queues > 0 && may_require(it.definition.require_encryption)),
        Piece::Namespaces(records) => records
            .iter()
            .all(|it| contents.namespaces > 0 && may_require(it.definition.require_encryption)),
        Piece::Messages { .. }
        | Piece::Values { .. }
        | Piece::Collections { .. }
        | Piece::LastQueue(_)
        | Piece::Topics(_)
        | Piece::Schedules(_)
        | Piece::LockRecords(_)
        | Piece::MoveTasks(_)
        | Piece::Quotas(_)
        | Piece::Accounts(_) => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(1);

    fn memory_low() -> RouteError {
        let (shard, users) = (SHARD, String::new());
        RouteError::MemoryLow { shard, users }
    }

    #[tokio::test(start_paused = true)]
    async fn a_restore_outlasts_a_passing_shortage() {
        let end = Instant::now() + Duration::from_secs(5);
        let store = || async { (Instant::now() >= end).then_some(7).ok_or_else(memory_low) };
        assert_eq!(wait_for_memory(store, NO_MEMORY).await, Ok(7));
    }

    #[tokio::test(start_paused = true)]
    async fn a_restore_without_memory_does_not_advise_deleting_hidden_data() {
        let usual = Fault::from(memory_low());
        let refused = wait_for_memory(|| async { Err::<(), _>(memory_low()) }, NO_MEMORY);
        let explained = refused.await.unwrap_err();
        assert!(explained.message.starts_with("the restore is unfinished"));
        assert_eq!(
            (explained.code, explained.reason),
            (usual.code, usual.reason)
        );
        let (started, other) = (Instant::now(), || RouteError::DiskLow { shard: SHARD });
        let refused = wait_for_memory(|| async { Err::<(), _>(other()) }, NO_MEMORY).await;
        assert_eq!((refused, Instant::now()), (Err(other().into()), started));
    }
}
