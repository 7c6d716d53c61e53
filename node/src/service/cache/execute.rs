//! Carrying operations on keys out.
//!
//! Invariants: a request is checked as a whole before any part of it takes effect; operations on one key take effect in
//! their order.

use std::sync::Arc;

use futures::future::join_all;
use lockstep_model::cache::{id::BootTime, memory::WritePolicy};
use lockstep_proto::cache::v1::{self as pb, operation_result::Result as Outcome};

use super::{
    convert::{self, failure},
    definitions,
    here::{Begun, begin_here},
    through,
};
use crate::{
    auth::{Access, Verb},
    error::fault::Fault,
    service::{
        cache::coherence::{agent::CallError, latency::Timer, namespaces::Namespace, now},
        context::NodeContext,
    },
};

/// Most operations of one request.
pub const MAX_OPERATIONS: usize = 1_000;

/// A request whose operations are done, or under way.
pub(super) struct Execution {
    /// One for each operation, in order.
    pub(super) operations: Vec<Begun>,
    pub(super) routing: pb::KeyRouting,
    /// To be dropped when the last is done.
    pub(super) timer: Timer,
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
    request: pb::ExecuteRequest,
    sent: BootTime,
) -> Result<pb::ExecuteResponse, Fault> {
    let execution = begin(context, request, sent).await?;
    let results = join_all(execution.operations.into_iter().map(Begun::result)).await;
    Ok(pb::ExecuteResponse {
        results: results.into_iter().map(result).collect(),
        routing: Some(execution.routing),
    })
}

/// Starts the operations of a request.
pub(super) async fn begin(
    context: &Arc<NodeContext>,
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
    begin_in(context, &namespace, request.operations, field, sent).await
}

/// What became of an operation, as a client is told.
pub(super) fn result(done: Result<Outcome, Fault>) -> pb::OperationResult {
    pb::OperationResult {
        result: Some(done.unwrap_or_else(|fault| Outcome::Failure(failure(fault)))),
    }
}

/// Carries one operation out.
///
/// # Errors
/// If it is malformed, or was not carried out, as far as is known.
pub async fn execute_one(
    context: &Arc<NodeContext>,
    namespace: &str,
    operation: pb::Operation,
) -> Result<Outcome, Fault> {
    let sent = now();
    let namespace = definitions::find(context, namespace).await?;
    let begun = begin_in(
        context,
        &namespace,
        vec![operation],
        |_| String::new(),
        sent,
    );
    let mut execution = begun.await?;
    // There is one for each operation.
    let only = execution.operations.pop().ok_or(CallError::Busy)?;
    only.result().await
}

/// `field` says where an operation stands in the request.
async fn begin_in(
    context: &Arc<NodeContext>,
    namespace: &Namespace,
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
    let only_reads = checked.iter().all(|(one, _)| one.operation.only_reads());
    let timer = Timer::start(only_reads);
    let operations = if !only_reads && record.definition.write_policy == WritePolicy::Through {
        let done = Box::pin(through::carry_out(
            context, namespace, operations, checked, sent,
        ));
        done.await.into_iter().map(Begun::Done).collect()
    } else {
        begin_here(context, namespace, checked, sent).await
    };
    Ok(Execution {
        operations,
        routing: pb::KeyRouting {
            namespace_id: record.namespace.0,
            one_shard: record.definition.one_shard,
        },
        timer,
    })
}
