//! What backups and restores ask and tell the shards.
//!
//! Invariant: a refusal, or an answer of the wrong kind, is an error.

use futures::future::try_join_all;
use lockstep_model::{
    Answer, Command, Query, Refusal, Reply, ShardId, ShardTime,
    backup::{BackupAnswer, BackupQuery, Found, ShardSummary},
};

use crate::{
    cluster::router::{RouteError, Router},
    error::{fault::Fault, reason::Reason},
    service::queues::propagate,
};

/// A shard, its summary, and its expiry time.
pub(super) type Summary = (ShardId, ShardSummary, ShardTime);

pub(super) async fn summary(router: &Router, shard: ShardId) -> Result<Summary, Fault> {
    let query = Query::Backup(BackupQuery::Summary);
    let Answer::Backup(answer) = router.query(shard, query).await? else {
        return Err(wrong_answer());
    };
    summary_in(shard, answer)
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

pub(super) async fn to_data_shards(router: &Router, command: Command) -> Result<(), Fault> {
    let shards = (1..=router.directory().settings.shards).map(ShardId);
    let all = shards.map(|shard| run(router, shard, command.clone()));
    try_join_all(all).await.map(drop)
}

pub(super) async fn run(router: &Router, shard: ShardId, command: Command) -> Result<(), Fault> {
    accepted(router.command(shard, command).await?)
}

pub(super) fn accepted(reply: Reply) -> Result<(), Fault> {
    if let Reply::Refused(Refusal::Malformed { what }) = reply {
        return Err(Fault::invalid("part", what));
    }
    if let Reply::Refused(refusal @ Refusal::Queue(_)) = reply {
        let mut fault = Fault::from(refusal);
        fault.message = format!(
            "the backup does not fit: restore it into a new cluster with more shards ({})",
            fault.message
        );
        return Err(fault);
    }
    propagate::answered(reply).map(drop)
}

/// Another restore has taken the cluster over.
pub(super) fn superseded() -> Fault {
    let words = "the restore of another backup has replaced this one: run one restore at a time";
    Fault::failed(Reason::NotEmpty, words.to_owned())
}
