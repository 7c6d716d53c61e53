//! Claims a cluster that is not new, but holds no client's data: applications have reconnected before the restore and
//! declared their queues and databases, or the restore of another backup has failed.
//!
//! Invariant: nothing is dropped before every shard is fenced, and so has agreed. The meta shard's `Replace` decides.

use std::time::Duration;

use futures::future::join_all;
use lockstep_model::{
    ShardId,
    backup::{BackupId, Base, Begin, Phase, RestoreCommand},
    cache::lease::Timing,
};
use tokio::time::sleep;

use super::ask::{Summary, run, summary, superseded, to_data_shards};
use crate::{cluster::router::Router, error::fault::Fault, service::context::NodeContext};

/// Claims all shards. `refusal` says why they are not unused.
pub(super) async fn begin(
    context: &NodeContext,
    shards: &[Summary],
    begin: Begin,
    refusal: Fault,
) -> Result<(), Fault> {
    // A cluster that is plainly in use is not even fenced.
    let is_used = shards.iter().any(|(shard, it, _)| match it.restore {
        Some(restore) => restore.is_used || restore.phase == Phase::Finished,
        None => *shard != ShardId::META && it.last_token.0 > 0,
    });
    if is_used {
        return Err(refusal);
    }
    let fence = RestoreCommand::Fence {
        backup: begin.backup,
    };
    run(context, ShardId::META, fence.clone().into()).await?;
    let shards = context.directory().data_shards();
    let fenced = join_all(shards.map(|shard| run(context, shard, fence.clone().into()))).await;
    if let Err(fault) = fenced.into_iter().collect::<Result<(), _>>() {
        unfence(context, begin.backup).await?;
        return Err(fault);
    }
    complete(context, begin).await
}

/// Replaces what the shards hold, or goes on with that. Shards that are claimed for this backup stay as they are.
pub(super) async fn complete(context: &NodeContext, begin: Begin) -> Result<(), Fault> {
    let replace = |base| RestoreCommand::Replace { begin, base }.into();
    run(context, ShardId::META, replace(Base::default())).await?;
    let (_, meta, _) = summary(context, ShardId::META).await?;
    let restore = meta.restore.filter(|it| it.backup == begin.backup);
    let base = restore.ok_or_else(superseded)?.base();
    to_data_shards(context, replace(base)).await?;
    if base != Base::default() {
        // Whoever has a lease then has heard that the earlier namespaces are gone, and reports no restored key as missing.
        let lease = Timing::surely(context.cache.agent.timing.agent_lease);
        sleep(Duration::from_millis(lease.0)).await;
    }
    Ok(())
}

/// The meta shard goes last: while it is fenced, it tells administrators to repeat the restore, which ends all fences.
async fn unfence(router: &Router, backup: BackupId) -> Result<(), Fault> {
    let unfence = RestoreCommand::Unfence { backup };
    to_data_shards(router, unfence.clone().into()).await?;
    run(router, ShardId::META, unfence.into()).await
}
