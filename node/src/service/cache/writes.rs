//! Native writes that take no line: the runner at their home carries them out, in one program for each shard.
//!
//! Invariant: the writes of a request on one key take effect in their order, and none is refused for another's sake.

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use futures::{
    Stream, StreamExt as _,
    future::join_all,
    stream::{self, FuturesUnordered},
};
use lockstep_model::{
    Millis, ShardId,
    cache::{
        id::{BootTime, CacheKey},
        operation::{Call, CallReply, Operation, Ttl},
        view::View,
    },
};
use lockstep_proto::cache::v1::{self as pb, operation_result::Result as Outcome};
use prost::Message as _;

use super::{
    coherence::{agent::CallError, events::Events, namespaces::Namespace, now},
    convert, fence, forward,
    program::{
        submit_uncounted,
        task::{self, Code, Failure, Task},
    },
    transaction::refused,
};
use crate::{
    error::fault::Fault,
    service::{context::NodeContext, redis::fault::may_be_of_a_neighbor},
};

/// What became of an operation, with its place in the request.
pub(super) type Numbered = (u32, Result<Outcome, Fault>);

/// A write that was checked, and has an identity.
struct Write {
    index: u32,
    key: CacheKey,
    operation: pb::Operation,
}

/// What the writes of a request share.
#[derive(Clone)]
struct Request {
    context: Arc<NodeContext>,
    namespace: Arc<Namespace>,
    sent: BootTime,
}

/// Carries out writes that were checked, and that their client `sent` then.
pub(super) fn carry_out<I: Iterator<Item = (CacheKey, pb::Operation)>>(
    context: &Arc<NodeContext>,
    namespace: &Arc<Namespace>,
    operations: I,
    sent: BootTime,
) -> impl Stream<Item = Numbered> + use<I> {
    let (agent, one_shard) = (&context.cache.agent, namespace.record.definition.one_shard);
    let mut by_shard = BTreeMap::<ShardId, Vec<Write>>::new();
    for (index, (key, mut operation)) in (0..).zip(operations) {
        // This node repeats what it has forwarded in vain, so that needs an identity too.
        operation.identity.get_or_insert_with(|| {
            let own = agent.next_identity();
            pb::Identity {
                client_id: own.client.0,
                serial: own.serial.0,
                ..pb::Identity::default()
            }
        });
        let shard = context.directory().shard_of_cache_key(&key, one_shard);
        by_shard.entry(shard).or_default().push(Write {
            index,
            key,
            operation,
        });
    }
    let request = Request {
        context: Arc::clone(context),
        namespace: Arc::clone(namespace),
        sent,
    };
    let programs = by_shard.into_values().map(|it| request.clone().run(it));
    programs
        .collect::<FuturesUnordered<_>>()
        .flat_map(stream::iter)
}

impl Request {
    /// Runs writes of one shard together, or one by one if they are refused together.
    async fn run(self, writes: Vec<Write>) -> Vec<Numbered> {
        let together = self.submit(&writes).await;
        if writes.len() == 1 || !together.as_ref().is_err_and(may_be_of_a_neighbor) {
            return numbered(&writes, together);
        }
        let mut by_key = BTreeMap::<&CacheKey, Vec<&Write>>::new();
        for write in &writes {
            by_key.entry(&write.key).or_default().push(write);
        }
        let each = by_key.into_values().map(|of_key| self.in_turn(of_key));
        join_all(each).await.into_iter().flatten().collect()
    }

    async fn in_turn(&self, writes: Vec<&Write>) -> Vec<Numbered> {
        let mut done = Vec::new();
        for write in writes {
            let alone = std::slice::from_ref(write);
            done.extend(numbered(alone, self.submit(alone).await));
        }
        done
    }

    async fn submit(&self, writes: &[Write]) -> Result<Vec<pb::OperationResult>, Fault> {
        let request = pb::ExecuteRequest {
            namespace: String::new(),
            operations: writes.iter().map(|it| it.operation.clone()).collect(),
        };
        let code = Code::Writes(request.encode_to_vec().into(), self.sent);
        let keys = writes.iter().map(|it| it.key.clone()).collect();
        let fences = fence::decode_all(writes.iter().flat_map(|it| &it.operation.fence))?;
        let reply = submit_uncounted(&self.context, &self.namespace, code, keys, fences).await?;
        Ok(task::decode::<pb::ExecuteResponse>(&reply)?.results)
    }
}

fn numbered(writes: &[Write], results: Result<Vec<pb::OperationResult>, Fault>) -> Vec<Numbered> {
    let mut results = results.map(Vec::into_iter);
    let mut next = || match results.as_mut().map_err(|it| it.clone())?.next() {
        Some(pb::OperationResult {
            result: Some(Outcome::Failure(failure)),
        }) => Err(forward::failed(failure)),
        result => (result.and_then(|it| it.result)).ok_or_else(|| CallError::Busy.into()),
    };
    writes.iter().map(|write| (write.index, next())).collect()
}

/// Runs an encoded request at its home, and returns the encoded response.
pub(super) fn run(
    task: &Task,
    (code, sent): (Bytes, BootTime),
    view: &mut View,
    events: &mut Events,
) -> task::Outcome {
    let request = pb::ExecuteRequest::decode(code);
    let request = request.map_err(|bad| Fault::invalid("code", bad.to_string()))?;
    let (age, mut results) = (
        now().since(sent),
        Vec::with_capacity(request.operations.len()),
    );
    for operation in &request.operations {
        let (checked, asked) = convert::operation("", &task.namespace.record, operation)?;
        let identity = checked.identity;
        let identity = identity.ok_or_else(|| Fault::invalid("identity", "is missing"))?;
        let mut call = identity.call(age, checked.operation);
        call.is_repeat |= task.is_repeat;
        if let Err(stale) = fence::check(task, operation.fence.as_ref()) {
            let earlier = earlier_reply(view, &checked.key, call)?;
            let done = earlier.map_or(Err(stale), |reply| convert::reply(asked, reply));
            results.push(convert::result(done));
            continue;
        }
        let mark = view.mark_changes();
        let reply = match view.call(&checked.key, &call).map_err(refused)? {
            None => return Err(Failure::NotDone),
            Some(CallReply::NotDone) if task.is_repeat => CallReply::UnknownOutcome,
            Some(reply) => reply,
        };
        if let Some((class, event)) = notification(&call.operation, &reply)
            && view.mark_changes() > mark
        {
            events.notify(class, event, &checked.key);
        }
        results.push(convert::result(convert::reply(asked, reply)));
    }
    let routing = None;
    Ok(pb::ExecuteResponse { results, routing }.encode_to_vec())
}

/// The answer to a write whose fence is not held any more, if an earlier attempt has or may have taken effect.
fn earlier_reply(
    view: &mut View,
    key: &CacheKey,
    mut call: Call,
) -> Result<Option<CallReply>, Failure> {
    if !call.is_repeat {
        return Ok(None);
    }
    // A call that is too late changes nothing, but still finds its answer.
    call.patience = Millis(0);
    let reply = view.call(key, &call).map_err(refused)?;
    let reply = reply.ok_or(Failure::NotDone)?;
    Ok((reply != CallReply::NotDone).then_some(reply))
}

/// The class and the name of the keyspace notification for a write.
const fn notification(operation: &Operation, reply: &CallReply) -> Option<(u8, &'static str)> {
    if !matches!(reply, CallReply::Written { .. } | CallReply::Number { .. }) {
        return None;
    }
    Some(match operation {
        Operation::Put { .. } | Operation::Add { .. } => (b'$', "set"),
        Operation::Delete { .. } => (b'g', "del"),
        Operation::Touch { ttl: Ttl::Never } => (b'g', "persist"),
        Operation::Get
        | Operation::MarkLoading { .. }
        | Operation::Touch {
            ttl: Ttl::Unchanged,
        } => return None,
        Operation::Touch { .. } => (b'g', "expire"),
    })
}
