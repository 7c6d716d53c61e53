//! Asks the leaders on one node for read leases, and answers the followers of other nodes.
//!
//! Invariant: a replica asks only while it has reads. Without those, it costs writers nothing.

use std::{convert::Infallible, sync::Arc, time::Duration};

use lockstep_model::{
    LogIndex, NodeId, ShardId, ShardTime,
    cache::{
        id::AgentId,
        read_lease::{HolderId, READ_LEASE, ReadLease},
    },
};
use lockstep_proto::raft::v2 as pb;
use tokio::time::{Instant, sleep_until, timeout};

use super::coherence::{lease::Lease, now};
use crate::{
    replica::{Replica, read_leases::LeaderClock},
    service::context::NodeContext,
};

/// A quarter of a lease, so that two renewals in a row may be late.
const RENEWAL: Duration = Duration::from_millis(READ_LEASE.0 / 4);

/// Renews the leases from the leaders on a node, for as long as it is polled. `send` gives their answer, if there is one.
pub(super) async fn keep_renewing<F>(
    context: &NodeContext,
    node: NodeId,
    send: impl Fn(Vec<pb::ReadLeaseRequest>) -> F,
) -> Infallible
where
    F: Future<Output = Option<Vec<pb::ReadLease>>>,
{
    loop {
        let wanted = context.cache.agent.read_lease_wanted.notified();
        let replicas = wanting(context, node);
        if replicas.is_empty() {
            // A shard that has reads may come to this node.
            let _due = timeout(Duration::from_secs(1), wanted).await;
            continue;
        }
        let next = Instant::now() + RENEWAL;
        // On a slow cluster a lease would be over when it comes.
        if context.router.health.allow(Duration::ZERO, 1) < RENEWAL {
            let requests = replicas.iter().map(|replica| pb::ReadLeaseRequest {
                shard: replica.shard.0,
                replica: replica.read_leases.opening,
            });
            let (at, asking) = (now(), send(requests.collect()));
            let answer = timeout(Duration::from_millis(READ_LEASE.0), asking).await;
            for granted in answer.ok().flatten().unwrap_or_default() {
                let Some(replica) = replicas.iter().find(|it| it.shard.0 == granted.shard) else {
                    continue;
                };
                let (term, floor) = (granted.term, LogIndex(granted.floor));
                let (time, unix_ms) = (ShardTime(granted.expiry_time_ms), granted.unix_ms);
                let clock = LeaderClock { time, unix_ms, at };
                replica.read_leases.hold(ReadLease { term, floor }, clock);
            }
        }
        sleep_until(next).await;
    }
}

/// The replicas here that have reads, and whose leader is on a node.
fn wanting(context: &NodeContext, node: NodeId) -> Vec<Arc<Replica>> {
    let leases = context.cache.agent.leases();
    let shards = leases.filter(|it| Lease::is_wanted(it)).map(|it| it.shard);
    let there = shards.filter(|shard| context.directory().leader(*shard) == Some(node));
    let replicas = there.filter_map(|shard| context.replica(shard));
    replicas.filter(|it| it.read_leases.is_wanted()).collect()
}

/// The leases that the leaders on this node grant.
pub(super) fn serve(
    context: &NodeContext,
    agent: AgentId,
    requests: &[pb::ReadLeaseRequest],
) -> Vec<pb::ReadLease> {
    let granted = requests.iter().filter_map(|request| {
        let leader = context.replica(ShardId(request.shard))?;
        let replica = request.replica;
        let lease = leader.grant_read_lease(HolderId { agent, replica })?;
        let time = leader.time.now();
        Some(pb::ReadLease {
            shard: request.shard,
            term: lease.term,
            floor: lease.floor.0,
            expiry_time_ms: time.0,
            unix_ms: leader.time.unix_ms(time),
        })
    });
    granted.collect()
}
