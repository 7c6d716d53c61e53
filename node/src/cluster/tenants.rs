//! Fetches what a node must know of tenants, and cannot see in its own replicas: the quotas, the names of its queues and
//! namespaces, and what tenants take in the other shards.
//!
//! Invariant: no request waits for this. While a shard does not answer, the node goes by its last answer.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::future::join_all;
use lockstep_model::{Answer, MetaAnswer, MetaQuery, NodeId, Query, ShardId, meta::MAX_NAMES};
use lockstep_proto::raft::v2 as pb;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::{
    cluster::router::Router,
    process::memory::{Memory, MemoryUser},
};

/// How often the meta shard is asked.
const META_PERIOD: Duration = Duration::from_millis(500);
/// How often other shards are asked: as often as they measure.
const SHARDS_PERIOD: Duration = Duration::from_millis(200);
/// How long a silent leader may hold up the next question to the others.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// Keeps `memory` informed until cancelled.
pub async fn follow(router: Arc<Router>, memory: Arc<Memory>, stop: CancellationToken) {
    let meta = async {
        while !stop.is_cancelled() {
            read_quotas(&router, &memory).await;
            read_names(&router, &memory).await;
            router.ticks.sleep(META_PERIOD).await;
        }
    };
    let shards = async {
        while !stop.is_cancelled() {
            if memory.has_quotas() {
                let leaders = other_shards_by_leader(&router).into_iter();
                join_all(leaders.map(|(node, shards)| ask(&router, &memory, node, shards))).await;
            }
            router.ticks.sleep(SHARDS_PERIOD).await;
        }
    };
    let both = async { tokio::join!(meta, shards) };
    stop.run_until_cancelled(Box::pin(both)).await;
}

/// Answers another node's question about these shards.
#[must_use]
pub fn report(memory: &Memory, shards: &[u32]) -> pb::GetTenantMemoryResponse {
    let users = memory.users();
    let shards = shards.iter().filter_map(|&shard| {
        let bytes = users.by_shard.get(&ShardId(shard))?.clone();
        let bytes = bytes.into_iter().collect();
        Some(pb::ShardTenantMemory { shard, bytes })
    });
    pb::GetTenantMemoryResponse {
        shards: shards.collect(),
    }
}

async fn read_quotas(router: &Router, memory: &Memory) {
    let query = Query::Meta(MetaQuery::Quotas);
    let local = router.replica(ShardId::META).filter(|it| it.caught_up());
    let local = local.map(|replica| replica.machine.read().query(&query));
    let answer = match local {
        Some(answer) => Ok(answer),
        None => router.query(ShardId::META, query).await,
    };
    if let Ok(Answer::Meta(MetaAnswer::Quotas(quotas))) = answer {
        let quotas = quotas.0.into_iter();
        let quotas = quotas.map(|(tenant, quota)| (tenant, quota.memory_bytes));
        memory.learn_quotas(quotas.collect());
    }
}

async fn read_names(router: &Router, memory: &Memory) {
    // The measurement finds the names in a local replica by itself.
    if router.replica(ShardId::META).is_some() {
        return;
    }
    let (mut queues, mut namespaces) = (Vec::new(), Vec::new());
    for user in memory.unnamed_users(MAX_NAMES) {
        match user {
            MemoryUser::Queue(queue) => queues.push(queue),
            MemoryUser::Namespace(namespace) => namespaces.push(namespace),
            MemoryUser::Locks => {}
        }
    }
    if queues.is_empty() && namespaces.is_empty() {
        return;
    }
    let query = Query::Meta(MetaQuery::Names { queues, namespaces });
    if let Ok(Answer::Meta(MetaAnswer::Names(names))) = router.query(ShardId::META, query).await {
        let (queues, namespaces) = (names.queues.into_iter(), names.namespaces.into_iter());
        memory.learn_names(queues.map(|(id, name)| (MemoryUser::Queue(id), name)));
        memory.learn_names(namespaces.map(|(id, name)| (MemoryUser::Namespace(id), name)));
    }
}

fn other_shards_by_leader(router: &Router) -> BTreeMap<NodeId, Vec<u32>> {
    let directory = router.directory();
    let mut by_leader = BTreeMap::<_, Vec<u32>>::new();
    for shard in directory.data_shards() {
        let leader = directory.leader(shard).filter(|it| *it != directory.me);
        if let Some(leader) = leader.filter(|_| router.replica(shard).is_none()) {
            by_leader.entry(leader).or_default().push(shard.0);
        }
    }
    by_leader
}

async fn ask(router: &Router, memory: &Memory, node: NodeId, shards: Vec<u32>) {
    let record = router.directory().node(node);
    let peer = record.and_then(|record| router.peers().get(node, &record.peer_address).ok());
    let Some(peer) = peer else {
        return;
    };
    let to = Some(router.peers().addressee(node, ShardId::META));
    let mut client = peer.client();
    let asked = client.get_tenant_memory(pb::GetTenantMemoryRequest { to, shards });
    if let Ok(Ok(answer)) = timeout(peer.liveness.allow(ANSWER_TIMEOUT), asked).await {
        for shard in answer.into_inner().shards {
            memory.learn_tenant_bytes(ShardId(shard.shard), shard.bytes.into_iter().collect());
        }
    }
}
