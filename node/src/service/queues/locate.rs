//! Where new producers and consumers of a queue go.
//!
//! A log entry costs far more than one more message in it, and a hop between nodes nearly as much. So a few clients share
//! the first partition, at its leader. Many spread over all partitions, because one shard might not keep up with them.
//!
//! Invariant: it is advice, on which nothing depends but speed.

use std::sync::atomic::Ordering;

use lockstep_model::{
    Answer, Query, QueueAnswer, QueueQuery,
    queue::{
        Definition,
        id::{PartitionNumber, ProducerId},
        route::partition_of_producer,
    },
};
use lockstep_proto::queue::v1 as pb;

use super::definitions::Queue;
use crate::{cluster::router::Router, error::fault::Fault};

/// So many producers, and as many consumers, are few.
const FEW: u64 = 12;
const FIRST: PartitionNumber = PartitionNumber(0);

/// Advice for one more client.
///
/// # Errors
/// If the first partition's shard does not answer.
pub(super) async fn locate(
    router: &Router,
    queue: &Queue,
    for_producer: bool,
) -> Result<pb::LocateQueueResponse, Fault> {
    let partitions = queue.record.definition.partitions;
    let shares =
        is_unlimited(&queue.record.definition) && are_few(router, queue, for_producer).await?;
    loop {
        let producer_id = rand::random::<u64>().max(1);
        let partition = partition_of_producer(ProducerId(producer_id), partitions);
        if partition == FIRST || !shares {
            return Ok(pb::LocateQueueResponse {
                shard: queue.shard_of(partition).0,
                producer_id: if for_producer { producer_id } else { 0 },
            });
        }
    }
}

/// Limits are per partition, so a queue that has one needs all its partitions to hold what it was made for.
fn is_unlimited(definition: &Definition) -> bool {
    let limits = |it: &Definition| (it.max_length, it.max_bytes, it.max_in_flight);
    limits(definition) == limits(&Definition::default())
}

async fn are_few(router: &Router, queue: &Queue, producers: bool) -> Result<bool, Fault> {
    // Clients that start together are not known to the partition yet.
    let located = match producers {
        true => &queue.located_producers,
        false => &queue.located_consumers,
    };
    if located.fetch_add(1, Ordering::Relaxed) >= FEW {
        return Ok(false);
    }
    let describe = QueueQuery::Describe {
        queue: queue.record.queue,
    };
    let answer = router.query(queue.shard_of(FIRST), Query::Queue(describe));
    let Answer::Queue(QueueAnswer::Queue(Some(view))) = answer.await? else {
        return Ok(true);
    };
    let first = view
        .partitions
        .iter()
        .find(|it| it.partition.number == FIRST);
    Ok(first.is_none_or(|first| match producers {
        true => first.counts.producers < FEW,
        false => first.counts.consumers < FEW,
    }))
}
