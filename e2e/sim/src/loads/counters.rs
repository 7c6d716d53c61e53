//! Clients increment and read counters in batches, while the namespace's write policy keeps changing.
//!
//! Checks: no answer shows less than an earlier one, or more than all increments that were sent.

use std::{convert::Infallible, sync::Arc, time::Duration};

use anyhow::ensure;
use futures::future::try_join_all;
use lockstep_proto::cache::v1::{
    self as pb, cache_service_client::CacheServiceClient, operation::Operation,
    operation_result::Result as Outcome,
};
use parking_lot::Mutex;
use tokio::{
    task::JoinSet,
    time::{sleep, timeout},
};
use tonic::transport::Channel;

use super::{FAULT_INJECTED, Load, Verdict, report_failure};
use crate::{
    admin::connect,
    cluster::hosts,
    leases,
    plan::Plan,
    random::{MILLISECOND, SECOND},
};

const NAMESPACE: &str = "counters";
const KEYS: usize = 6;
/// In each burst.
const CLIENTS: u32 = 10;

type Node = CacheServiceClient<Channel>;

#[derive(Clone, Copy, Default)]
struct Counter {
    /// The highest value that any answer has shown.
    seen: i64,
    /// How many increments were sent.
    sent: i64,
}

type Shared = Arc<Mutex<[Counter; KEYS]>>;

pub struct Counters {
    counters: Shared,
    bursts: JoinSet<()>,
}

impl Counters {
    pub async fn start(plan: &Plan) -> anyhow::Result<Self> {
        let mut nodes: Vec<_> = hosts(plan.nodes).map(connect).map(Node::new).collect();
        let request = pb::CreateNamespaceRequest {
            name: NAMESPACE.to_owned(),
            ..Default::default()
        };
        nodes[0].create_namespace(request).await?;
        let (counters, mut bursts) = (Shared::default(), JoinSet::new());
        bursts.spawn(report_failure(send_bursts(
            nodes,
            Arc::clone(&counters),
            plan.clone(),
        )));
        Ok(Self { counters, bursts })
    }
}

async fn send_bursts(nodes: Vec<Node>, counters: Shared, plan: Plan) -> anyhow::Result<Infallible> {
    // Other faults may lose `back-local` writes.
    let policy = if plan.is_routine() {
        pb::WritePolicy::BackLocal
    } else {
        pb::WritePolicy::Through
    };
    // About as long as a change of policy.
    let length = 6 * plan.peer_latency + 4 * plan.sync_time + 10 * MILLISECOND;
    let mut bursts = JoinSet::new();
    loop {
        let leader = leases::holder(rand::random_range(1..=plan.shards));
        let node = &nodes[if rand::random() {
            leader.0 - 1
        } else {
            rand::random_range(0..nodes.len())
        }];
        bursts.spawn(burst(node.clone(), Arc::clone(&counters), policy, length));
        let _ = timeout(
            rand::random_range(length..2 * SECOND),
            FAULT_INJECTED.notified(),
        )
        .await;
        while let Some(ended) = bursts.try_join_next() {
            ended??;
        }
    }
}

/// Sends requests to one node, so that they meet in its cache lines. Meanwhile it changes to a policy and back.
async fn burst(
    node: Node,
    counters: Shared,
    policy: pb::WritePolicy,
    length: Duration,
) -> anyhow::Result<()> {
    let request = pb::GetNamespaceRequest {
        name: NAMESPACE.to_owned(),
    };
    let Ok(found) = node.clone().get_namespace(request).await else {
        return Ok(());
    };
    let change = async {
        let mut namespace = found.into_inner().namespace;
        for policy in [policy, pb::WritePolicy::Back] {
            let request = pb::UpdateNamespaceRequest {
                name: NAMESPACE.to_owned(),
                settings: Some(pb::NamespaceSettings {
                    write_policy: policy.into(),
                    ..Default::default()
                }),
                expected_revision: namespace?.revision,
                ..Default::default()
            };
            namespace = node
                .clone()
                .update_namespace(request)
                .await
                .ok()?
                .into_inner()
                .namespace;
            tracing::debug!(?policy, "changed");
        }
        Some(())
    };
    let clients = (0..CLIENTS).map(|_| async {
        sleep(rand::random_range(MILLISECOND..length)).await;
        execute(node.clone(), &counters, Some(rand::random_range(0..KEYS))).await?;
        execute(node.clone(), &counters, None).await
    });
    tokio::join!(try_join_all(clients), change).0.map(drop)
}

/// Increments one counter or none, and reads the others.
async fn execute(mut node: Node, counters: &Shared, written: Option<usize>) -> anyhow::Result<()> {
    let operations = (0..KEYS).map(|key| pb::Operation {
        key: key.to_string().into(),
        identity: None,
        operation: Some(if written == Some(key) {
            counters.lock()[key].sent += 1;
            Operation::Increment(pb::Increment {
                by: 1,
                lifetime: None,
            })
        } else {
            Operation::Get(pb::Get {})
        }),
        fence: None,
    });
    let request = pb::ExecuteRequest {
        namespace: NAMESPACE.to_owned(),
        operations: operations.collect(),
    };
    let before = *counters.lock();
    let Ok(response) = node.execute(request).await else {
        return Ok(());
    };
    for (key, result) in response.into_inner().results.into_iter().enumerate() {
        let (value, least) = match result.result {
            Some(Outcome::Increment(done)) => (done.value, before[key].seen + 1),
            Some(Outcome::Get(got)) => (
                str::from_utf8(got.value.as_deref().unwrap_or(b"0"))?.parse()?,
                before[key].seen,
            ),
            _ => continue,
        };
        tracing::trace!(key, value, least, is_written = written == Some(key));
        let counter = &mut counters.lock()[key];
        let possible = least..=counter.sent;
        ensure!(
            possible.contains(&value),
            "counter {key} was {value} at {:?}, not in {possible:?}",
            crate::os::position().time
        );
        counter.seen = counter.seen.max(value);
    }
    Ok(())
}

impl Load for Counters {
    fn progress(&self) -> Vec<u64> {
        self.counters
            .lock()
            .iter()
            .map(|counter| counter.seen.unsigned_abs())
            .collect()
    }

    fn finish(mut self: Box<Self>, _: usize) -> Verdict {
        self.bursts.abort_all();
        Box::pin(async { Ok(Vec::new()) })
    }
}
