//! Telling shards of queues: what they are, and that they are gone.
//!
//! Invariants: a change reaches every shard that it concerns, even if the node that made it dies: the meta shard
//! remembers until all have it, and its leader goes on telling them. A queue that is to go if it is empty takes no
//! messages while its shards are asked; whoever finds out what they say has it deleted, or opened again.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use lockstep_model::{
    MetaAnswer, MetaCommand, MetaQuery, MetaReply, QueueCommand, QueueRefusal, Refusal, Reply,
    ShardId,
    meta::{ENDED, QueueRecord, Untold},
    queue::{
        Definition, Labels,
        id::{PartitionNumber, QueueId},
        route::{QueueShards, shard_of_partition},
    },
};

use super::definitions::{self, Queue};
use crate::{
    cluster::router::{RouteError, Router, unexpected},
    error::fault::Fault,
    service::propagate::{MAX_AT_ONCE, Told},
};

/// Tells one shard what a queue is.
///
/// # Errors
/// If it has no leader, or knows that the queue is gone.
pub async fn tell_shard(
    router: &Router,
    record: &QueueRecord,
    shard: ShardId,
) -> Result<(), Fault> {
    let shards = router.directory().settings.queue_shards();
    let hosted = hosts(record, shards).remove(&shard).unwrap_or_default();
    let command = QueueCommand::Set {
        queue: record.queue,
        revision: record.revision,
        definition: Definition {
            hosted,
            labels: Labels::default(),
            ..record.definition.clone()
        },
    };
    answered(router.command(shard, command.into()).await?).map(|_| ())
}

/// Which shards host which partitions of a queue.
fn hosts(
    record: &QueueRecord,
    shards: QueueShards,
) -> BTreeMap<ShardId, BTreeSet<PartitionNumber>> {
    let mut hosts: BTreeMap<ShardId, BTreeSet<_>> = BTreeMap::new();
    for partition in (0..record.definition.partitions).map(PartitionNumber) {
        let shard = shard_of_partition(record.queue, partition, shards);
        hosts.entry(shard).or_default().insert(partition);
    }
    hosts
}

/// Tells all shards that host a queue what it is, and then the meta shard that they have heard.
///
/// # Errors
/// If one of them does not answer. The meta shard's leader tells it again.
pub async fn tell_definition(router: &Router, record: &QueueRecord) -> Result<(), Fault> {
    tell_hosts(router, record).await?;
    tell_meta(router, record.queue, record.revision).await
}

/// Tells all shards that host a queue what it is.
///
/// # Errors
/// If one of them does not answer.
pub async fn tell_hosts(router: &Router, record: &QueueRecord) -> Result<(), Fault> {
    let hosts = hosts(record, router.directory().settings.queue_shards());
    let shards = hosts.keys().map(|shard| tell_shard(router, record, *shard));
    join_all(shards).await.into_iter().collect()
}

/// Tells all shards that a queue is gone, and then the meta shard that they have heard: none of them takes anything
/// for it any more, whoever sends it.
///
/// # Errors
/// As [`tell_definition`].
pub async fn tell_end(router: &Router, queue: QueueId) -> Result<(), Fault> {
    let shards = router.directory().data_shards();
    let removals = shards.map(|shard| {
        let command = QueueCommand::Remove { queue };
        router.command(shard, command.into())
    });
    for removed in join_all(removals).await {
        answered(removed?)?;
    }
    tell_meta(router, queue, ENDED).await
}

async fn tell_meta(router: &Router, queue: QueueId, revision: u64) -> Result<(), Fault> {
    let told = MetaCommand::QueueTold { queue, revision };
    answered(router.command(ShardId::META, told.into()).await?).map(|_| ())
}

/// Finds out how many messages a closed queue has. It is deleted if there are none; else, or if a shard does not answer,
/// it takes messages again.
///
/// # Errors
/// If a shard does not answer, or the queue was opened by somebody else meanwhile.
pub async fn conclude(router: &Router, record: &QueueRecord) -> Result<u64, Fault> {
    let counted = count(router, record).await;
    let (queue, is_empty) = (record.queue, matches!(counted, Ok(0)));
    let command = MetaCommand::ConcludeQueue {
        queue,
        closed_by: record.revision,
        is_empty,
    };
    match answered(router.command(ShardId::META, command.into()).await?) {
        Ok(_) if is_empty => tell_end(router, queue).await?,
        Err(fault) if is_empty => return Err(fault),
        Ok(Reply::Meta(MetaReply::Queue { revision, .. })) => {
            let mut open = record.clone();
            open.revision = revision;
            open.definition.closed = false;
            if let Err(fault) = tell_definition(router, &open).await {
                tracing::debug!(%queue, fault.message, "not every shard knows yet that a queue is open again");
            }
        }
        // Somebody else has found out, too.
        Ok(_) | Err(_) => {}
    }
    counted
}

/// How many messages a closed queue has, with dead ones and follow-ups. No more come: each shard is told first that it is closed.
async fn count(router: &Router, record: &QueueRecord) -> Result<u64, Fault> {
    let hosts = hosts(record, router.directory().settings.queue_shards());
    let counts = hosts.into_keys().map(|shard| async move {
        tell_shard(router, record, shard).await?;
        let view = definitions::view(router, record.queue, shard).await?;
        let partitions = view.into_iter().flat_map(|view| view.partitions);
        let counts = partitions.map(|part| part.counts.length() + part.counts.follow_ups);
        Ok::<_, Fault>(counts.sum::<u64>())
    });
    let mut sum = 0;
    for count in join_all(counts).await {
        sum += count?;
    }
    Ok(sum)
}

impl Told for Untold {
    type Key = (QueueId, Option<u64>);

    const QUESTION: MetaQuery = MetaQuery::UntoldQueues { limit: MAX_AT_ONCE };

    fn of(answer: MetaAnswer) -> Vec<Self> {
        let MetaAnswer::Untold(all) = answer else {
            return Vec::new();
        };
        all
    }

    fn key(&self) -> Self::Key {
        let revision = self.record.as_ref().map(|record| record.revision);
        (self.queue, revision)
    }

    async fn tell(&self, router: &Router) -> Result<(), Fault> {
        match &self.record {
            Some(record) if record.definition.closed => conclude(router, record).await.map(drop),
            Some(record) => tell_definition(router, record).await,
            None => tell_end(router, self.queue).await,
        }
    }
}

/// Changes one of a queue's shards; tells it of the queue first if it has not heard of it.
///
/// # Errors
/// As the shard says.
pub async fn command(
    router: &Router,
    queue: &Queue,
    partition: PartitionNumber,
    command: QueueCommand,
) -> Result<Reply, Fault> {
    let shard = queue.shard_of(partition);
    let reply = router.command(shard, command.clone().into()).await?;
    if !is_unknown(&reply) {
        return answered(reply);
    }
    tell_shard(router, &queue.record, shard).await?;
    answered(router.command(shard, command.into()).await?)
}

/// True if the shard has not heard of the queue.
#[must_use]
pub fn is_unknown(reply: &Reply) -> bool {
    matches!(
        reply,
        Reply::Refused(Refusal::Queue(QueueRefusal::NoQueue { .. }))
    )
}

/// The reply, unless it is a refusal.
///
/// # Errors
/// With the refusal.
pub fn answered(reply: Reply) -> Result<Reply, Fault> {
    if let Reply::Refused(refusal) = reply {
        return Err(refusal.into());
    }
    Ok(reply)
}

/// The queue's reply in an answer about queues.
///
/// # Errors
/// If it is another service's.
pub fn queue_reply(reply: Reply) -> Result<lockstep_model::QueueReply, RouteError> {
    if let Reply::Queue(reply) = reply {
        return Ok(reply);
    }
    Err(unexpected(&reply))
}
