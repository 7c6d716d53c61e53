//! Claims a cluster that is not new, but holds no client's data: applications have reconnected before the restore and
//! declared their queues and databases, or the restore of another backup has failed.
//!
//! Invariant: nothing is dropped before every shard is fenced, and so has agreed. The meta shard's `Replace` decides.

use std::{sync::Arc, time::Duration};

use futures::future::join_all;
use lockstep_model::{
    ShardId,
    backup::{BackupId, Base, Begin, RestoreCommand},
    cache::lease::Timing,
};
use tokio::time::sleep;

use super::{
    ask::{Summary, run, summary, superseded, to_data_shards},
    stopping,
};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::context::NodeContext,
};

/// Claims all shards. `refusal` says why they are not unused.
pub(super) async fn begin(
    context: &Arc<NodeContext>,
    shards: &[Summary],
    begin: Begin,
    refusal: Fault,
) -> Result<(), Fault> {
    let is_restored = shards
        .first()
        .is_some_and(|(_, meta, _)| meta.restore.is_some());
    let context = Arc::clone(context);
    // A client that goes away must leave no fence behind.
    let claiming = tokio::spawn(async move {
        let Err(fault) = fence(&context, begin.backup).await else {
            return complete(&context, begin).await;
        };
        // Also those that an earlier attempt has left when its node died.
        unfence(&context).await?;
        Err(match is_restored && fault.reason == Reason::NotEmpty {
            true => refusal,
            false => fault,
        })
    });
    claiming.await.unwrap_or_else(|_| Err(stopping()))
}

/// All shards are asked first, so that the clients of a cluster that is in use notice nothing.
async fn fence(router: &Router, backup: BackupId) -> Result<(), Fault> {
    for command in [RestoreCommand::Check, RestoreCommand::Fence { backup }] {
        run(router, ShardId::META, command.clone().into()).await?;
        // Each to its end, so that no fence arrives after the command that removes it.
        let shards = router.directory().data_shards();
        let all = join_all(shards.map(|shard| run(router, shard, command.clone().into()))).await;
        all.into_iter().collect::<Result<(), _>>()?;
    }
    Ok(())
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
async fn unfence(router: &Router) -> Result<(), Fault> {
    let unfence = RestoreCommand::Unfence;
    to_data_shards(router, unfence.clone().into()).await?;
    run(router, ShardId::META, unfence.into()).await
}
