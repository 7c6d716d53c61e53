//! Exchanges testimony with the other nodes.
//!
//! Either side of an exchange learns from it, so it is enough that one of two nodes reaches the other. A node whose
//! tables are old may know neither the address nor the id of its leader.
//!
//! Invariant: silence admits no peer.

use std::{collections::BTreeMap, time::Duration};

use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use lockstep_model::{NodeId, ShardId, meta::NodeRecord};
use lockstep_proto::raft::v2 as pb;
use tokio::time::{Instant, timeout};

use super::{PERIOD, RETRY};
use crate::cluster::{router::Router, status};

/// How long the start waits for the other nodes before it opens the replicas.
const START_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a later exchange may take.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);

fn others(router: &Router) -> impl Iterator<Item = NodeRecord> + use<> {
    let (nodes, me) = (router.directory().nodes(), router.directory().me);
    nodes.into_iter().filter(move |record| record.node != me)
}

/// One short exchange with each.
pub(super) async fn hear_all(router: &Router) {
    join_all(others(router).map(|record| exchange(router, record, START_TIMEOUT))).await;
}

/// Asks those who have not testified, and tells each new epoch. The others are asked now and then: any of them may have
/// restarted without being able to call this node.
pub(super) async fn keep_hearing(router: &Router) {
    let mut ticks = router.ticks.every(RETRY);
    let mut exchanges = FuturesUnordered::new();
    // When each peer's last exchange ended, and the epoch that it was to tell; no time while one runs.
    let mut last: BTreeMap<NodeId, (Option<Instant>, u64)> = BTreeMap::new();
    loop {
        tokio::select! {
            Some(node) = exchanges.next() => {
                last.entry(node).or_default().0 = Some(Instant::now());
                continue;
            }
            _ = ticks.tick() => {}
        }
        for record in others(router) {
            let (ended, told) = last.entry(record.node).or_insert((Some(Instant::now()), 0));
            let has_heard = router.copy_check.has_heard(record.node.0);
            let epoch = router.copy_check.epoch();
            let is_due =
                |ended: &mut Instant| !has_heard || *told != epoch || ended.elapsed() > PERIOD;
            if ended.take_if(is_due).is_some() {
                *told = if has_heard { epoch } else { 0 };
                exchanges.push(exchange(router, record, EXCHANGE_TIMEOUT));
            }
        }
    }
}

/// The callee's side of an exchange. It has no testimony before its own check has begun.
#[must_use]
pub fn answer(
    router: &Router,
    request: &pb::ExchangeAcknowledgedRequest,
) -> pb::ExchangeAcknowledgedResponse {
    let peer = NodeId(request.node_id);
    let known = router.directory().node(peer);
    let name = known.map_or_else(|| format!("node {peer}"), |record| record.name);
    if let Some(testimony) = &request.testimony {
        router.copy_check.judge(peer.0, &name, testimony);
    }
    pb::ExchangeAcknowledgedResponse {
        testimony: testify(router, peer),
    }
}

async fn exchange(router: &Router, record: NodeRecord, limit: Duration) -> NodeId {
    if let Ok(Some(testimony)) = timeout(limit, ask(router, &record)).await {
        let check = &router.copy_check;
        check.judge(record.node.0, &record.name, &testimony);
    }
    record.node
}

/// None if the node does not answer.
async fn ask(router: &Router, record: &NodeRecord) -> Option<pb::Testimony> {
    let peer = router.peers().get(record.node, &record.peer_address).ok()?;
    let request = pb::ExchangeAcknowledgedRequest {
        to: Some(router.peers().addressee(record.node, ShardId::META)),
        node_id: router.directory().me.0,
        testimony: testify(router, record.node),
    };
    let answer = peer.client().exchange_acknowledged(request).await.ok()?;
    answer.into_inner().testimony
}

fn testify(router: &Router, peer: NodeId) -> Option<pb::Testimony> {
    let acknowledged = heard(&status::local(router), router.directory().me.0, peer.0);
    router.copy_check.testify(peer.0, acknowledged)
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
