//! Carrying operations on keys out at this node's agent.
//!
//! Invariant: operations on one key take effect in their order.

use futures::future::{join_all, try_join_all};
use lockstep_model::cache::{
    id::{BootTime, CacheKey},
    operation::{CallReply, Operation},
};
use lockstep_proto::cache::v1::operation_result::Result as Outcome;
use tokio::task::yield_now;

use super::convert::{self, Asked, Checked};
use crate::{
    error::fault::Fault,
    service::{
        cache::coherence::{
            agent::{self, CallError, Pending},
            lines::Policy,
            namespaces::Namespace,
            now,
        },
        context::NodeContext,
    },
};

/// An operation that the agent has taken.
enum Placed {
    Hit(CallReply),
    Enqueued(Pending),
}

/// What became of each, in their order.
pub(super) async fn carry_out_here(
    context: &NodeContext,
    namespace: &Namespace,
    operations: Vec<(Checked, Asked)>,
    sent: BootTime,
) -> Vec<Result<Outcome, Fault>> {
    let agent = &context.cache.agent;
    let writes = operations
        .iter()
        .any(|(one, _)| !one.operation.only_reads());
    // All have their places before the first is carried out: else it would be committed alone, and the rest after it.
    let placed: Vec<_> = operations
        .into_iter()
        .map(|(checked, asked)| (place(context, namespace, checked, sent), asked))
        .collect();
    if writes && namespace.policy() == Policy::Durable {
        // Requests that have already arrived join the same commit.
        yield_now().await;
    }
    agent.start(placed.iter().filter_map(|(placed, _)| match placed {
        Ok(Placed::Enqueued(pending)) => Some(pending),
        Ok(Placed::Hit(_)) | Err(_) => None,
    }));
    let results = placed.into_iter().map(|(placed, asked)| async move {
        let reply = match placed? {
            Placed::Hit(reply) => reply,
            Placed::Enqueued(pending) => pending.wait().await?,
        };
        convert::reply(asked, reply)
    });
    join_all(results).await
}

/// Brings the lines of keys here. They may be recalled at any time.
pub(super) async fn fetch(
    context: &NodeContext,
    namespace: &Namespace,
    keys: &[CacheKey],
) -> Result<(), CallError> {
    let (sent, mut misses) = (now(), Vec::new());
    for key in keys {
        let get = Checked {
            key: key.clone(),
            identity: None,
            operation: Operation::Get,
        };
        if let Placed::Enqueued(pending) = place(context, namespace, get, sent)? {
            context.cache.agent.start([&pending]);
            misses.push(pending.wait());
        }
    }
    try_join_all(misses).await.map(drop)
}

fn place(
    context: &NodeContext,
    namespace: &Namespace,
    checked: Checked,
    sent: BootTime,
) -> Result<Placed, CallError> {
    let Checked {
        key,
        identity,
        operation,
    } = checked;
    let agent = &context.cache.agent;
    let used = namespace.evicts().then(|| key.clone());
    let note_use = || used.inspect(|key| agent.note_use(key.namespace(), key.name()));
    if operation.only_reads()
        && let Some((value, version)) = agent.hit(key.namespace(), key.name())
    {
        note_use();
        return Ok(Placed::Hit(CallReply::Value { value, version }));
    }
    let pending = agent.enqueue(agent::Asked {
        shard: context
            .directory()
            .shard_of_cache_key(&key, namespace.record.definition.one_shard),
        key,
        policy: namespace.policy(),
        limit: namespace.limit(),
        identity,
        sent,
        operation,
    });
    note_use();
    pending.map(Placed::Enqueued)
}
