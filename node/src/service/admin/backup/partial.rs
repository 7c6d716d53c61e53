//! Restores chosen queues and namespaces into a cluster that serves.
//!
//! Invariants: they are loaded under new ids, and get their names in one step. Whatever has such a name is replaced only if it
//! was found empty behind a fence. However a restore stops, it is [ended](end).

pub mod end;
mod plan;
mod present;
mod quota;
mod selection;

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::try_join_all;
use lockstep_model::{
    ShardId,
    backup::{BackupId, Expired, PartialCommand, PartialRestore, Piece, Resource, RestoreId},
    cache::lease::Timing,
    locks::TOKEN_GAP,
    meta::UntoldNamespace,
};
use lockstep_proto::cluster::v1 as pb;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::Status;

use self::{
    plan::{Plan, Records},
    selection::Selection,
};
use super::{
    ask::{run, to_data_shards},
    import::{tell_shards, wait_for_memory},
    jump_for_age,
    shares::shares,
    stopping,
    stream::{PieceReader, Source},
    tokens_above, wire_expired,
};
use crate::{
    auth::Access,
    cluster::{
        router::Router,
        wall_time::{Median, WallTime},
    },
    error::{fault::Fault, reason::Reason},
    service::{
        context::{EntryPoint, NodeContext},
        propagate::Told as _,
        queues::{propagate::answered, restored},
    },
};

/// How often a commit is tried while others declare, change or delete its names.
const COMMIT_TRIES: u32 = 10;
/// Between two tries: a deleted name is free after a round trip to each shard.
const COMMIT_PAUSE: Duration = Duration::from_millis(200);
const NO_MEMORY: &str = "nothing was restored, because the nodes have no memory for it: free some or add more, then repeat \
    the restore";

/// A piece with its bodies.
type Read = (Piece, Vec<Bytes>);

pub(super) async fn restore(
    entry: &EntryPoint,
    access: &Access,
    selection: &pb::RestoreSelection,
    mut parts: Source,
) -> Result<pb::RestoreResponse, Status> {
    let selection = Selection::new(selection)?;
    let right = selection.right(access)?;
    let audit = access.audit(|| selection.describe());
    let restoring = async {
        let node = entry.context()?;
        let (_, head) = tokens_above(&mut parts).await?;
        let words = "must be of a backup of format 3 or later: older ones have no queues or namespaces that a node can read";
        let contents = head.contents.ok_or_else(|| Fault::invalid("part", words))?;
        let mut pieces = PieceReader { parts, offset: 0 };
        let (saved, first) = selection.read_definitions(&mut pieces).await?;
        let plan = Plan::new(&node, BackupId(contents.backup_id), saved).await?;
        if plan.is_empty() {
            return Ok(pb::RestoreResponse {
                complete: true,
                repeated: true,
                ..pb::RestoreResponse::default()
            });
        }
        if plan.requires_encryption() {
            entry.demand_encryption().await?;
        }
        let restore = Restore::begin(node, plan, head.taken_at_ms).await?;
        // A client that goes away must leave no fence behind.
        let dropped = CancellationToken::new();
        let _guard = dropped.clone().drop_guard();
        let running = tokio::spawn(Box::pin(restore.run(first, pieces, dropped)));
        running.await.unwrap_or_else(|_| Err(stopping().into()))
    };
    let restored = right.during_stream(Box::pin(restoring)).await;
    audit.finish(&restored);
    restored
}

/// A restore that the meta shard has begun.
struct Restore {
    node: Arc<NodeContext>,
    id: RestoreId,
    plan: Plan,
    /// The staged id for each of the backup.
    ids: BTreeMap<Resource, Resource>,
    time: WallTime,
    /// The sequences that a queue skips.
    gap: u64,
}

impl Restore {
    async fn begin(node: Arc<NodeContext>, plan: Plan, taken_at_ms: u64) -> Result<Self, Fault> {
        let time = WallTime::read(&node, Median::Earlier).await?;
        let nonce = rand::random();
        run(&node, ShardId::META, plan.begin(nonce).into()).await?;
        let mut own = None;
        for (id, restore) in end::restores(&node).await? {
            match restore {
                PartialRestore::Running {
                    nonce: of, staged, ..
                } if of == nonce => own = Some((id, plan.ids(&staged))),
                PartialRestore::Running { .. } => {}
                // An earlier attempt takes the memory that this one needs.
                PartialRestore::Ended { unused } => end::forget(&node, id, &unused).await?,
            }
        }
        let (id, ids) = own.ok_or_else(aborted)?;
        let gap = TOKEN_GAP + jump_for_age(taken_at_ms, time.now());
        Ok(Self {
            node,
            id,
            plan,
            ids,
            time,
            gap,
        })
    }

    async fn run(
        self,
        first: Option<Read>,
        pieces: PieceReader,
        dropped: CancellationToken,
    ) -> Result<pb::RestoreResponse, Status> {
        let work = async {
            let staged = self.plan.records(&self.node, &self.ids).await?;
            let loaded = self.load(&staged, first, pieces).await;
            // That is the cause of whatever a shard has refused.
            if !end::is_running(&self.node, self.id).await? {
                return Err(Status::from(aborted()));
            }
            let response = loaded?;
            quota::check(&self.node, &staged).await?;
            Ok((response, self.commit(&staged).await?))
        };
        let done = tokio::select! {
            done = Box::pin(work) => done,
            never = self.keep_alive() => match never {},
            () = dropped.cancelled() => Err(Status::cancelled("nobody waits for the restore")),
        };
        if let Err(fault) = end::end(&self.node, self.id).await {
            tracing::debug!(restore = %self.id, fault.message, "the meta shard's leader is left to end a restore");
        }
        let (mut response, records) = done?;
        self.announce(&records).await;
        tracing::info!(restore = %self.id, response.messages, response.keys, "restored chosen queues and namespaces from a backup");
        response.without_dead_letter_queue = records.without_dead_letter_queue;
        Ok(response)
    }

    async fn keep_alive(&self) -> Infallible {
        loop {
            sleep(end::KEEP_ALIVE).await;
            let command = PartialCommand::KeepAlive(self.id);
            // If too many fail, the commit is refused.
            let _failed = run(&self.node, ShardId::META, command.into()).await;
        }
    }

    /// Loads the chosen data, and reads the backup to its end.
    async fn load(
        &self,
        staged: &Records,
        mut next: Option<Read>,
        mut pieces: PieceReader,
    ) -> Result<pb::RestoreResponse, Status> {
        let (queues, namespaces) = staged.for_staging();
        tell_shards(&self.node, &queues, &namespaces).await?;
        let mut response = pb::RestoreResponse {
            complete: true,
            ..pb::RestoreResponse::default()
        };
        let (mut step, mut expired) = (0, Expired::default());
        let (buffers, mut read) = (self.node.memory.buffers(), pieces.offset);
        while let Some((mut piece, mut bodies)) = next {
            if let Some(saved) = piece.resource().filter(|it| self.ids.contains_key(it)) {
                // The piece, and its copy in the log entry or in the request to a leader.
                let _charge = buffers.reserve(2 * (pieces.offset - read) as usize).await;
                piece.stage(&self.ids, self.gap);
                response.follow_ups_left_out += piece
                    .redirect_follow_ups(&mut bodies, |to| self.plan.follow_up_queue(saved, to));
                expired += piece.age(self.time.now(), |id| {
                    let record = queues.iter().find(|it| it.queue == id)?;
                    record.definition.retention
                });
                match piece.resource() {
                    Some(Resource::Queue(_)) => response.messages += piece.count(),
                    Some(Resource::Namespace(_)) | None => response.keys += piece.count(),
                }
                step += 1;
                self.load_piece(staged, step, (piece, bodies)).await?;
            }
            read = pieces.offset;
            next = pieces.read().await?;
        }
        response.expired = Some(wire_expired(expired));
        Ok(response)
    }

    async fn load_piece(&self, staged: &Records, step: u64, read: Read) -> Result<(), Fault> {
        let (router, (piece, bodies)): (&Router, _) = (&self.node, read);
        let name = piece.resource().and_then(|it| staged.name_of(it));
        let name = name.ok_or_else(aborted)?;
        let all = shares(router.directory(), piece, bodies, |id| {
            staged.is_in_one_shard(id)
        });
        let loads = all.into_iter().map(|share| async move {
            let command = PartialCommand::Load {
                restore: self.id,
                step,
                name: name.clone(),
                bodies: share.bodies(),
                piece: share.piece,
            };
            let store = || router.store(share.shard, command.clone().into(), share.bytes.clone());
            let stored = wait_for_memory(store, NO_MEMORY).await;
            answered(stored.map_err(quota::with_remedy)?)
        });
        try_join_all(loads).await.map(drop)
    }

    /// Gives what is staged its names.
    async fn commit(&self, staged: &Records) -> Result<Records, Fault> {
        let mut tries = 1;
        loop {
            match self.try_commit(staged).await {
                Err(fault) if is_race(&fault) && tries < COMMIT_TRIES => tries += 1,
                done => return done,
            }
            sleep(COMMIT_PAUSE).await;
        }
    }

    async fn try_commit(&self, staged: &Records) -> Result<Records, Fault> {
        // It counts before the fence too, so that the writers of a queue that is in use notice nothing.
        let records = self.plan.records(&self.node, &self.ids).await?;
        records.check_fits(staged)?;
        let (restore, resources) = (self.id, records.replaced());
        if !resources.is_empty() {
            let fence = PartialCommand::Fence { restore, resources };
            to_data_shards(&self.node, fence.into()).await?;
            records.check_empty(&self.node).await?;
        }
        run(&self.node, ShardId::META, records.commit(restore).into()).await?;
        Ok(records)
    }

    /// Tells the shards the final definitions. If that fails, the meta shard's leader does.
    async fn announce(&self, records: &Records) {
        let told = async {
            for new in &records.queues {
                restored::announce(&self.node, &new.record.name).await?;
            }
            for new in &records.namespaces {
                let (namespace, name) = (new.record.namespace, &new.record.name);
                self.node.cache.namespaces.forget(name);
                let record = present::namespace(&self.node, name).await?;
                if record.as_ref().is_some_and(|it| it.namespace == namespace) {
                    UntoldNamespace { namespace, record }
                        .tell(&self.node)
                        .await?;
                }
            }
            Ok::<_, Fault>(())
        };
        if let Err(fault) = Box::pin(told).await {
            tracing::debug!(
                fault.message,
                "not every shard knows of a restored definition yet"
            );
        }
        if !records.namespaces.is_empty() {
            // Whoever has a lease then has heard that the earlier namespaces are gone, and reports no restored key as missing.
            let lease = Timing::surely(self.node.cache.agent.timing.agent_lease);
            sleep(Duration::from_millis(lease.0)).await;
            self.node.broker.invalidate_all().await;
        }
    }
}

/// True if somebody else has changed a name or a dead-letter queue since it was looked up.
const fn is_race(fault: &Fault) -> bool {
    matches!(
        fault.reason,
        Reason::OtherRevision | Reason::QueueBeingDeleted | Reason::NamespaceBeingDeleted
    )
}

fn aborted() -> Fault {
    let words = "this restore has changed nothing: another one of the same name has taken its place, or its node was cut off";
    Fault::failed(Reason::RestoreUnfinished, words.to_owned())
}
