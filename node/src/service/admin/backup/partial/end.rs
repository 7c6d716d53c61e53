//! Ends partial restores: removes what they leave unused, and their fences.
//!
//! Invariants: a replaced queue or namespace is removed before its fence. The meta shard's leader ends a restore whose node
//! has fallen silent; that is safe whatever the clocks do, because an aborted restore cannot commit.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use futures::future::try_join_all;
use lockstep_model::{
    Answer, CacheCommand, Machine, Query, QueueCommand, ShardId,
    backup::{
        BackupAnswer, BackupQuery, Found, PartialCommand, PartialRestore, Resource, RestoreId,
    },
};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::super::ask::{run, to_data_shards, wrong_answer};
use crate::{cluster::router::Router, error::fault::Fault};

/// How often a node says that it still carries its restore out.
pub(super) const KEEP_ALIVE: Duration = Duration::from_secs(2);
/// After what time without that the restore is aborted: more than an election takes. Its fences stand for so long.
const SILENCE: Duration = Duration::from_secs(15);
/// How often the meta shard's leader looks at the restores.
const PERIOD: Duration = Duration::from_secs(1);

type Restores = BTreeMap<RestoreId, PartialRestore>;

pub(super) async fn restores(router: &Router) -> Result<Restores, Fault> {
    let query = Query::Backup(BackupQuery::PartialRestores);
    let Answer::Backup(BackupAnswer {
        found: Found::PartialRestores(restores),
        ..
    }) = router.query(ShardId::META, query).await?
    else {
        return Err(wrong_answer());
    };
    Ok(restores)
}

pub(super) async fn is_running(router: &Router, id: RestoreId) -> Result<bool, Fault> {
    let restore = restores(router).await?.remove(&id);
    Ok(matches!(restore, Some(PartialRestore::Running { .. })))
}

/// Aborts a restore unless it is committed, and tells the shards.
pub(super) async fn end(router: &Router, id: RestoreId) -> Result<(), Fault> {
    run(router, ShardId::META, PartialCommand::Abort(id).into()).await?;
    match restores(router).await?.remove(&id) {
        Some(PartialRestore::Ended { unused }) => forget(router, id, &unused).await,
        Some(PartialRestore::Running { .. }) | None => Ok(()),
    }
}

/// Tells the data shards that a restore has ended, and then the meta shard that they have heard.
pub(super) async fn forget(
    router: &Router,
    id: RestoreId,
    unused: &BTreeSet<Resource>,
) -> Result<(), Fault> {
    let removals = unused.iter().map(|resource| {
        let command = match *resource {
            Resource::Queue(queue) => QueueCommand::Remove { queue }.into(),
            Resource::Namespace(namespace) => CacheCommand::Remove { namespace }.into(),
        };
        to_data_shards(router, command)
    });
    try_join_all(removals).await?;
    to_data_shards(router, PartialCommand::Forget(id).into()).await?;
    run(router, ShardId::META, PartialCommand::Forget(id).into()).await
}

/// Ends the restores that their nodes have left, while this node leads the meta shard, until cancelled.
pub async fn end_abandoned(router: Arc<Router>, stop: CancellationToken) {
    let watching = async {
        let mut ticks = router.ticks.every(PERIOD);
        // Each restore as it was last seen, and since when it is so.
        let mut seen: BTreeMap<RestoreId, (PartialRestore, Instant)> = BTreeMap::new();
        loop {
            ticks.tick().await;
            let mut before = std::mem::take(&mut seen);
            for (id, restore) in led_here(&router) {
                let same = before.remove(&id).filter(|(was, _)| *was == restore);
                let since = same.map_or_else(Instant::now, |(_, since)| since);
                let patience = match restore {
                    PartialRestore::Running { .. } => SILENCE,
                    PartialRestore::Ended { .. } => PERIOD,
                };
                seen.insert(id, (restore, since));
                if since.elapsed() >= patience
                    && let Err(fault) = end(&router, id).await
                {
                    tracing::debug!(restore = %id, fault.message, "not every shard knows yet that a restore has ended");
                }
            }
        }
    };
    stop.run_until_cancelled(Box::pin(watching)).await;
}

/// Empty unless this node leads the meta shard.
fn led_here(router: &Router) -> Restores {
    let replica = router.replica(ShardId::META);
    let Some(replica) = replica.filter(|meta| meta.is_followed()) else {
        return Restores::new();
    };
    match &*replica.machine.read() {
        Machine::Meta(meta) => meta.partial_restores(),
        Machine::Data(_) => Restores::new(),
    }
}
