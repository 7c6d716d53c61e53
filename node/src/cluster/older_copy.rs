//! Collects from the other nodes what [`crate::replica::copy_check`] judges this node's directory by.
//!
//! Either side of an exchange learns from it, so it is enough that one of two nodes reaches the other. A node whose
//! tables are old may know neither the address nor the id of its leader.
//!
//! Invariant: silence admits no peer. A node that was found to be an older copy remembers it.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use lockstep_model::{NodeId, ShardId, meta::NodeRecord};
use lockstep_proto::raft::v2 as pb;
use tokio::time::{Instant, timeout};

use super::{router::Router, status};
use crate::{process::blocking::spawn_blocking, storage::Storage};

/// How long the start waits for the other nodes before it opens the replicas.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a later exchange may take.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);
/// How often an exchange is tried with a peer that is not admitted yet.
const RETRY: Duration = Duration::from_millis(200);
/// How often with the others, any of which may have restarted without being able to call this node.
const PERIOD: Duration = Duration::from_secs(5);

/// The verdict is of one member: it binds neither a node that joins anew nor a recovered cluster.
fn record_name(router: &Router) -> String {
    let directory = router.directory();
    format!("older-copy.{}.{}", directory.cluster, directory.me)
}

fn others(router: &Router) -> impl Iterator<Item = NodeRecord> + use<> {
    let (nodes, me) = (router.directory().nodes(), router.directory().me);
    nodes.into_iter().filter(move |record| record.node != me)
}

/// Begins the check, before any replica is opened. Says what is wrong and what to do, if that is known already.
pub async fn start(router: &Router, storage: &Arc<Storage>) -> Option<String> {
    let earlier = match storage.get_meta(&record_name(router)) {
        Ok(why) => why.map(|why| String::from_utf8_lossy(&why).into_owned()),
        Err(error) => Some(error.to_string()),
    };
    let (shards, reading): (Vec<_>, _) =
        (router.directory().shards().collect(), Arc::clone(storage));
    let ends = spawn_blocking(move || {
        let read = |shard| Some((shard, reading.ends(shard).ok()?));
        shards.into_iter().filter_map(read).collect()
    });
    let ends = ends.await.unwrap_or_default();
    router.copy_check.start(ends, earlier.clone());
    if earlier.is_some() {
        return earlier;
    }
    join_all(others(router).map(|record| exchange(router, record, START_TIMEOUT))).await;
    conclude(router, storage).await
}

/// Goes on with the check, and helps others with theirs. Returns only if this node is an older copy, with the verdict.
pub async fn watch(router: &Router, storage: &Storage) -> String {
    let mut ticks = router.ticks.every(RETRY);
    let mut exchanges = FuturesUnordered::new();
    // When each peer's last exchange ended; none while one runs.
    let mut ended: BTreeMap<NodeId, Option<Instant>> = BTreeMap::new();
    loop {
        tokio::select! {
            Some(node) = exchanges.next() => {
                ended.insert(node, Some(Instant::now()));
                continue;
            }
            _ = ticks.tick() => {}
        }
        if let Some(why) = conclude(router, storage).await {
            return why;
        }
        for record in others(router) {
            let last = ended.entry(record.node).or_insert(Some(Instant::now()));
            let is_admitted = router.copy_check.admits(record.node.0).is_ok();
            if last
                .take_if(|last| !is_admitted || last.elapsed() > PERIOD)
                .is_some()
            {
                exchanges.push(exchange(router, record, EXCHANGE_TIMEOUT));
            }
        }
    }
}

/// Records the verdict, if there is one.
async fn conclude(router: &Router, storage: &Storage) -> Option<String> {
    let why = router.copy_check.verdict()?;
    if let Err(error) = storage.put_meta(&record_name(router), why.as_bytes()).await {
        tracing::error!(%error, "cannot record that the data directory is an older copy");
    }
    Some(why)
}

/// The callee's side of an exchange.
#[must_use]
pub fn answer(
    router: &Router,
    request: &pb::ExchangeAcknowledgedRequest,
) -> pb::ExchangeAcknowledgedResponse {
    let (peer, directory) = (request.node_id, router.directory());
    let known = directory.node(NodeId(peer));
    let name = known.map_or_else(|| format!("node {peer}"), |record| record.name);
    router.copy_check.judge(peer, &name, &request.acknowledged);
    pb::ExchangeAcknowledgedResponse {
        acknowledged: heard(&status::local(router), directory.me.0, peer),
    }
}

async fn exchange(router: &Router, record: NodeRecord, limit: Duration) -> NodeId {
    if let Ok(Some(acknowledged)) = timeout(limit, ask(router, &record)).await {
        router
            .copy_check
            .judge(record.node.0, &record.name, &acknowledged);
    }
    record.node
}

/// What a node has heard from this one, where it leads; none if it does not answer.
async fn ask(router: &Router, record: &NodeRecord) -> Option<Vec<pb::Acknowledged>> {
    let peer = router.peers().get(record.node, &record.peer_address).ok()?;
    let me = router.directory().me.0;
    let request = pb::ExchangeAcknowledgedRequest {
        to: Some(router.peers().addressee(record.node, ShardId::META)),
        node_id: me,
        acknowledged: heard(&status::local(router), me, record.node.0),
    };
    let answer = peer.client().exchange_acknowledged(request).await.ok()?;
    Some(answer.into_inner().acknowledged)
}

/// What a leader's replicas say of another node's.
fn heard(replicas: &[pb::Replica], leader: u64, of: u64) -> Vec<pb::Acknowledged> {
    let led = replicas.iter().filter(|replica| replica.leader == leader);
    let heard = led.flat_map(|replica| {
        let progress = replica.progress.iter();
        // 0 stands for nothing too.
        let progress = progress.filter(move |it| it.node_id == of && it.matched_index > 0);
        progress.map(move |it| pb::Acknowledged {
            shard: replica.shard,
            term: replica.term,
            index: it.matched_index,
        })
    });
    heard.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_leader_has_heard_counts() {
        let replica = |shard, leader| pb::Replica {
            shard,
            term: 4,
            leader,
            progress: [(2, 10), (3, 0)]
                .map(|(node_id, matched_index)| pb::Progress {
                    node_id,
                    matched_index,
                })
                .to_vec(),
            ..pb::Replica::default()
        };
        let replicas = [replica(1, 1), replica(2, 3)];
        let expected = pb::Acknowledged {
            shard: 1,
            term: 4,
            index: 10,
        };
        assert_eq!(heard(&replicas, 1, 2), [expected]);
        assert_eq!(heard(&replicas, 1, 3), []);
    }
}
