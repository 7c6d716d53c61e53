//! What backups and restores ask the shards.
//!
//! Invariant: nothing here is sent before cluster version 3.

use futures::future::try_join_all;
use lockstep_model::{
    Answer, ClusterVersion, Query, ShardId, ShardTime,
    backup::{BackupAnswer, BackupQuery, Found, ShardSummary},
};

use crate::{
    cluster::router::{RouteError, Router},
    error::fault::Fault,
};

/// A shard, its summary, and its expiry time.
pub(super) type Summary = (ShardId, ShardSummary, ShardTime);

pub(super) async fn ask(
    router: &Router,
    shard: ShardId,
    query: BackupQuery,
) -> Result<BackupAnswer, Fault> {
    let (needed, present) = (ClusterVersion::V3, router.directory().version());
    if present < needed {
        return Err(RouteError::VersionTooLow { needed, present }.into());
    }
    let Answer::Backup(answer) = router.query(shard, Query::Backup(query)).await? else {
        return Err(wrong_answer());
    };
    Ok(answer)
}

pub(super) async fn summary(router: &Router, shard: ShardId) -> Result<Summary, Fault> {
    summary_in(shard, ask(router, shard, BackupQuery::Summary).await?)
}

pub(super) fn summary_in(shard: ShardId, answer: BackupAnswer) -> Result<Summary, Fault> {
    let Found::Summary(summary) = answer.found else {
        return Err(wrong_answer());
    };
    Ok((shard, summary, answer.now))
}

/// Those of all shards, the meta shard first.
pub(super) async fn summaries(router: &Router) -> Result<Vec<Summary>, Fault> {
    let shards = (0..=router.directory().settings.shards).map(ShardId);
    try_join_all(shards.map(|shard| summary(router, shard))).await
}

pub(super) fn wrong_answer() -> Fault {
    let what = "a wrong kind of answer".to_owned();
    RouteError::Incompatible { what }.into()
}
