//! Who consumes a queue: the partitions know what each consumer has in flight, and the nodes where it is connected from.
//!
//! Invariant: a consumer is listed if it is connected, or has messages in flight. Nothing is changed.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use futures::{
    FutureExt as _, StreamExt as _, TryStreamExt as _,
    future::{join, join_all},
    stream,
};
use lockstep_model::{
    Answer, Query, QueueAnswer, QueueQuery, ShardId,
    meta::NodeRecord,
    page::MAX_PAGE,
    queue::{
        id::{ConsumerEpoch, PartitionId, PartitionNumber, QueueId},
        query::ConsumerView,
    },
};
use lockstep_proto::{queue::v1 as pb, raft::v2 as wire};
use tokio::time::timeout;

use super::definitions::Queue;
use crate::{cluster::router::Router, error::fault::Fault, service::connected::Connected};

/// How long a node may take to list its clients; they count as disconnected then.
const NODE_TIMEOUT: Duration = Duration::from_secs(1);
/// Partitions that are asked at once.
const PARTITIONS_AT_ONCE: usize = 32;

/// The `limit` consumers with the most in flight.
pub(super) async fn consumers(
    router: &Router,
    here: &Connected,
    queue: &Queue,
    limit: u32,
) -> Result<pb::ListConsumersResponse, Fault> {
    let nodes = router.directory().nodes();
    let clients = nodes
        .iter()
        .map(|node| clients(router, here, node, queue.record.queue));
    let (clients, in_flight) = join(join_all(clients), in_flight(router, queue)).await;
    let mut clients: Vec<_> = clients.into_iter().flatten().collect();
    // Of a consumer that has reconnected, the newest connection comes last and stays.
    clients.sort_by_key(|one| Reverse(one.client.as_ref().map(|client| client.age_ms)));
    let mut by_id: BTreeMap<_, _> = clients
        .into_iter()
        .map(|one| (one.consumer_id, one))
        .collect();
    for (id, count) in in_flight? {
        let consumer = by_id.entry(id).or_default();
        consumer.consumer_id = id;
        consumer.in_flight = count;
    }
    let mut consumers: Vec<_> = by_id.into_values().collect();
    consumers.sort_by_key(|one| Reverse(one.in_flight));
    let truncated = consumers.len() > limit as usize;
    consumers.truncate(limit as usize);
    Ok(pb::ListConsumersResponse {
        consumers,
        truncated,
    })
}

/// Leases in all partitions, by consumer.
async fn in_flight(router: &Router, queue: &Queue) -> Result<BTreeMap<u64, u64>, Fault> {
    let mut asked = Vec::new();
    for number in queue.partitions() {
        asked.push(busy_consumers(router, queue, number).boxed());
    }
    let mut answers = stream::iter(asked).buffer_unordered(PARTITIONS_AT_ONCE);
    let mut sums = BTreeMap::new();
    while let Some(views) = answers.try_next().await? {
        for view in views {
            *sums.entry(view.id.0).or_default() += u64::from(view.in_flight);
        }
    }
    Ok(sums)
}

async fn busy_consumers(
    router: &Router,
    queue: &Queue,
    number: PartitionNumber,
) -> Result<Vec<ConsumerView>, Fault> {
    let partition = PartitionId {
        queue: queue.record.queue,
        number,
    };
    let (mut busy, mut after) = (Vec::new(), ConsumerEpoch(0));
    loop {
        let query = Query::Queue(QueueQuery::Consumers {
            partition,
            after,
            limit: MAX_PAGE,
        });
        let answer = router.query(queue.shard_of(number), query).await?;
        let Answer::Queue(QueueAnswer::Consumers(page)) = answer else {
            return Ok(busy);
        };
        busy.extend(page.iter().filter(|view| view.in_flight > 0));
        match page.last() {
            Some(last) if page.len() == MAX_PAGE as usize => after = last.consumer,
            Some(_) | None => return Ok(busy),
        }
    }
}

async fn clients(
    router: &Router,
    here: &Connected,
    node: &NodeRecord,
    queue: QueueId,
) -> Vec<pb::ConsumerInfo> {
    let mut found = if node.node == router.directory().me {
        here.of(queue)
    } else {
        ask(router, node, queue).await.unwrap_or_default()
    };
    for client in found.iter_mut().filter_map(|one| one.client.as_mut()) {
        client.node.clone_from(&node.name);
    }
    found
}

/// None if the node is down.
async fn ask(router: &Router, node: &NodeRecord, queue: QueueId) -> Option<Vec<pb::ConsumerInfo>> {
    let peer = router.peers().get(node.node, &node.peer_address).ok()?;
    let request = wire::ListQueueClientsRequest {
        to: Some(router.peers().addressee(node.node, ShardId::META)),
        queue_id: queue.0,
    };
    let mut client = peer.client();
    let answer = timeout(
        peer.liveness.timeout(NODE_TIMEOUT),
        client.list_queue_clients(request),
    );
    Some(answer.await.ok()?.ok()?.into_inner().consumers)
}
