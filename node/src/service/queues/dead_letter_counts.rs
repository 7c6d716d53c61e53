//! Counts the dead letters that have moved to a dead-letter queue, where they wait like any message.
//!
//! Invariant: describing a queue does not fail because its dead-letter queue is unavailable.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures::future::try_join_all;
use lockstep_model::{
    Answer, Query, QueueAnswer, QueueQuery, ShardId,
    queue::id::{PartitionId, QueueId},
};
use lockstep_proto::queue::v1 as pb;
use tokio::time::timeout;

use super::definitions::{self, Queue};
use crate::{
    cluster::router::{RouteError, Router},
    error::fault::Fault,
};

/// How long the dead-letter queue may take to answer: less than clients give an attempt.
const OTHER_QUEUE_LIMIT: Duration = Duration::from_secs(2);

/// How many wait in each partition that these queues have on a shard: all, or those of one `source`.
///
/// # Errors
/// If the shard does not answer.
pub async fn on_shard(
    router: &Router,
    shard: ShardId,
    queues: Vec<QueueId>,
    source: Option<QueueId>,
) -> Result<Vec<(PartitionId, u64)>, RouteError> {
    let query = Query::Queue(QueueQuery::Received { queues, source });
    let Answer::Queue(QueueAnswer::Received(counts)) = router.query(shard, query).await? else {
        return Ok(Vec::new());
    };
    Ok(counts)
}

/// Adds those that a queue has received, and those that it has sent.
pub(super) async fn add(
    router: &Router,
    queue: &Queue,
    found: &mut pb::GetQueueResponse,
) -> Result<(), Fault> {
    let received = by_partition(router, queue, None).await?;
    for partition in &mut found.partitions {
        partition.dead_letters_received = received
            .get(&partition.partition)
            .copied()
            .unwrap_or_default();
    }
    let limit = router.health.allow(OTHER_QUEUE_LIMIT, 4);
    found.in_dead_letter_queue = timeout(limit, sent(router, queue))
        .await
        .unwrap_or_default();
    Ok(())
}

async fn sent(router: &Router, source: &Queue) -> Option<u64> {
    let record = definitions::of_id(router, source.record.definition.dead_letter?)
        .await
        .ok()??;
    let target = Queue::new(record, router.directory().settings.queue_shards());
    let counts = by_partition(router, &target, Some(source.record.queue))
        .await
        .ok()?;
    Some(counts.values().sum())
}

async fn by_partition(
    router: &Router,
    queue: &Queue,
    source: Option<QueueId>,
) -> Result<BTreeMap<u32, u64>, RouteError> {
    let shards: BTreeSet<_> = queue.partitions().map(|one| queue.shard_of(one)).collect();
    let asked = shards
        .into_iter()
        .map(|shard| on_shard(router, shard, vec![queue.record.queue], source));
    let counts = try_join_all(asked).await?.into_iter().flatten();
    Ok(counts.map(|(id, count)| (id.number.0, count)).collect())
}
