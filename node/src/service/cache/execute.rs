//! Carrying operations on keys out.
//!
//! Invariants: a request is checked as a whole before any part of it takes effect; operations on one key take effect in
//! their order; a large value is charged until its answer is encoded.

use std::sync::{Arc, atomic::Ordering::Relaxed};

use futures::{
    FutureExt as _, StreamExt as _,
    stream::{BoxStream, FuturesUnordered},
};
use lockstep_model::cache::{id::BootTime, store::WritePolicy};
use lockstep_proto::cache::v1::{self as pb, operation_result::Result as Outcome};

use super::{
    convert, definitions, fence,
    here::{Begun, begin_here},
    writes::{self, Numbered},
};
use crate::{
    auth::{Access, LARGE_ANSWER_BYTES, Verb, charged},
    error::fault::Fault,
    net::transport::MAX_PEER_MESSAGE_BYTES,
    process::memory::{BuffersFull, Memory},
    service::{
        cache::coherence::{agent::CallError, latency::Timer, namespaces::Namespace, now},
        context::NodeContext,
    },
};

/// Most operations of one request.
pub const MAX_OPERATIONS: usize = 1_000;
/// Bytes of large values beyond which a request's further gets are refused. No message has more, so an answer that has to
/// be whole is refused as too large anyway.
const MAX_READ_BYTES: usize = MAX_PEER_MESSAGE_BYTES;

/// A request whose operations are done, or under way.
pub(super) struct Execution {
    /// How many it has.
    pub(super) count: usize,
    pub(super) done: Vec<Numbered>,
    /// All others, as they end.
    pub(super) waiting: Option<BoxStream<'static, Numbered>>,
    pub(super) routing: pb::KeyRouting,
    /// To be dropped when the last is done.
    pub(super) timer: Timer,
}

impl Execution {
    /// What becomes of each operation, in their order.
    async fn results(mut self) -> impl Iterator<Item = Result<Outcome, Fault>> {
        if let Some(waiting) = self.waiting {
            self.done.extend(waiting.collect::<Vec<_>>().await);
        }
        self.done.sort_unstable_by_key(|(index, _)| *index);
        drop(self.timer);
        self.done.into_iter().map(|(_, result)| result)
    }
}

/// Reading needs less than writing.
pub(super) fn may_execute(access: &Access, request: &pb::ExecuteRequest) -> Result<(), Fault> {
    use pb::operation::Operation as Wire;
    let is_get = |one: &pb::Operation| matches!(one.operation, Some(Wire::Get(_)));
    let verb = if request.operations.iter().all(is_get) {
        Verb::Read
    } else {
        Verb::Use
    };
    access.may(verb, [request.namespace.as_str()])
}

/// Carries several operations out, and says of each what became of it. Their client `sent` them then, as far as is
/// known.
///
/// # Errors
/// If the request is malformed, or there is no such namespace.
pub async fn execute(
    context: &Arc<NodeContext>,
    access: &Access,
    request: pb::ExecuteRequest,
    sent: BootTime,
) -> Result<pb::ExecuteResponse, Fault> {
    let execution = begin(context, access, request, sent).await?;
    let routing = Some(execution.routing);
    let results = execution.results().await.map(convert::result).collect();
    Ok(pb::ExecuteResponse { results, routing })
}

/// Starts the operations of a request.
pub(super) async fn begin(
    context: &Arc<NodeContext>,
    access: &Access,
    request: pb::ExecuteRequest,
    sent: BootTime,
) -> Result<Execution, Fault> {
    let count = request.operations.len();
    if !(1..=MAX_OPERATIONS).contains(&count) {
        let words = format!("must be 1 to {MAX_OPERATIONS}, not {count}");
        return Err(Fault::invalid("operations", words));
    }
    let namespace = definitions::find(context, &request.namespace).await?;
    let field = |at| format!("operations[{at}].");
    begin_in(context, access, &namespace, request.operations, field, sent).await
}

/// Carries one operation out.
///
/// # Errors
/// If it is malformed, or was not carried out, as far as is known.
pub async fn execute_one(
    context: &Arc<NodeContext>,
    access: &Access,
    namespace: &str,
    operation: pb::Operation,
) -> Result<Outcome, Fault> {
    let sent = now();
    let namespace = definitions::find(context, namespace).await?;
    let begun = begin_in(
        context,
        access,
        &namespace,
        vec![operation],
        |_| String::new(),
        sent,
    );
    let mut results = begun.await?.results().await;
    // There is one for each operation.
    results.next().ok_or(CallError::Busy)?
}

/// `field` says where an operation stands in the request.
async fn begin_in(
    context: &Arc<NodeContext>,
    access: &Access,
    namespace: &Arc<Namespace>,
    operations: Vec<pb::Operation>,
    field: fn(usize) -> String,
    sent: BootTime,
) -> Result<Execution, Fault> {
    let record = &namespace.record;
    let mut checked = Vec::with_capacity(operations.len());
    for (at, operation) in operations.iter().enumerate() {
        // The field's name costs as much as a hit, so only an error gets it.
        let one = convert::operation("", record, operation);
        checked.push(one.or_else(|_| convert::operation(&field(at), record, operation))?);
    }
    let count = checked.len();
    let reads = checked.iter().filter(|it| it.0.operation.only_reads());
    let reads = reads.count();
    let mut is_fenced = false;
    for (at, operation) in operations.iter().enumerate() {
        let Some(wire) = &operation.fence else {
            continue;
        };
        if reads > 0 {
            let words = "is for requests that only write: send the gets in another one";
            return Err(Fault::invalid(format!("{}fence", field(at)), words));
        }
        fence::admit(access, namespace, &field(at), wire)?;
        is_fenced = true;
    }
    let timer = Timer::start(reads == count);
    let (done, waiting) = if is_fenced || (reads == 0 && skips_lines(context, namespace, count)) {
        let counts = &context.cache.agent.counts;
        counts.writes.fetch_add(count as u64, Relaxed);
        let keys = checked.into_iter().map(|(one, _)| one.key);
        let waiting = writes::carry_out(context, namespace, keys.zip(operations), sent);
        (Vec::new(), Some(waiting.boxed()))
    } else {
        let begun = begin_here(context, namespace, checked, sent).await;
        sort_out(&context.memory, begun)
    };
    Ok(Execution {
        count,
        done,
        waiting,
        routing: pb::KeyRouting {
            namespace_id: record.namespace.0,
            one_shard: record.definition.one_shard,
        },
        timer,
    })
}

/// True if the runners at their homes carry so many writes out. A line saves a durable write no round trip, so a busy node
/// takes none.
fn skips_lines(context: &NodeContext, namespace: &Namespace, writes: usize) -> bool {
    let writes = u32::try_from(writes).unwrap_or(u32::MAX);
    let is_busy = || !namespace.needs_lines() && !context.cache.admission.admits(now(), writes);
    let is_through = namespace.record.definition.write_policy == WritePolicy::Through;
    namespace.has_programs() && (is_through || is_busy())
}

/// The operations that are done, and the others.
fn sort_out(
    memory: &Arc<Memory>,
    operations: Vec<Begun>,
) -> (Vec<Numbered>, Option<BoxStream<'static, Numbered>>) {
    let (mut done, waiting) = (
        Vec::with_capacity(operations.len()),
        FuturesUnordered::new(),
    );
    let mut read = 0;
    for (index, begun) in (0..).zip(operations) {
        match begun {
            Begun::Done(result) => done.push((index, charge(memory, &mut read, result))),
            Begun::Waiting(..) | Begun::Remote(_) => {
                waiting.push(begun.result().map(move |result| (index, result)));
            }
        }
    }
    if waiting.is_empty() {
        return (done, None);
    }
    let memory = Arc::clone(memory);
    let waiting = waiting.map(move |(index, result)| (index, charge(&memory, &mut read, result)));
    (done, Some(waiting.boxed()))
}

/// Charges a large value, and adds it to what its request has `read`. A get without room fails alone, and is repeated.
///
/// The value shares its line's memory, but it can outlive the line, and encoding copies it.
fn charge(
    memory: &Arc<Memory>,
    read: &mut usize,
    mut result: Result<Outcome, Fault>,
) -> Result<Outcome, Fault> {
    if let Ok(Outcome::Get(got)) = &mut result
        && let Some(value) = got.value.take_if(|it| it.len() >= LARGE_ANSWER_BYTES)
    {
        if *read > MAX_READ_BYTES {
            return Err(BuffersFull.into());
        }
        let mut charge = memory.buffers().passive_charge();
        charge.grow_now(value.len())?;
        *read += value.len();
        got.value = Some(charged(value, charge));
    }
    result
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    /// The results of a request whose gets all hit this value.
    fn hits(memory: &Arc<Memory>, value: &Bytes) -> Vec<Numbered> {
        let got = Outcome::Get(pb::GetResponse {
            value: Some(value.clone()),
            version: None,
        });
        let all = (0..MAX_OPERATIONS).map(|_| Begun::Done(Ok(got.clone())));
        sort_out(memory, all.collect()).0
    }

    #[test]
    fn large_values_are_charged_while_they_are_held_and_small_ones_are_never_refused() {
        let (memory, large) = (Memory::using(85), Bytes::from(vec![7; 1 << 20]));
        let results = hits(&memory, &large);
        let served = results.iter().filter(|(_, it)| it.is_ok()).count();
        assert!((1..MAX_READ_BYTES / large.len()).contains(&served));
        assert_eq!(memory.buffers().used(), served * large.len());

        let small = hits(&memory, &large.slice(..LARGE_ANSWER_BYTES - 1));
        assert!(small.iter().all(|(_, it)| it.is_ok()));
        drop(results);
        assert_eq!(memory.buffers().used(), 0);
    }
}
