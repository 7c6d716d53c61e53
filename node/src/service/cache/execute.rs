//! Carrying operations on keys out.
//!
//! Invariants: a request is checked as a whole before any part of it takes effect; operations on one key take effect in
//! their order.

use std::{sync::Arc, time::Instant};

use lockstep_model::{
    ClusterVersion,
    cache::{id::BootTime, memory::WritePolicy},
};
use lockstep_proto::cache::v1::{self as pb, operation_result::Result as Outcome};

use super::{
    convert::{self, failure},
    definitions,
    here::carry_out_here,
    through,
};
use crate::{
    cluster::router::RouteError,
    error::fault::Fault,
    service::{
        cache::coherence::{agent::CallError, latency, namespaces::Namespace, now},
        context::NodeContext,
    },
};

/// Most operations of one request.
pub const MAX_OPERATIONS: usize = 1_000;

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
    let count = request.operations.len();
    if !(1..=MAX_OPERATIONS).contains(&count) {
        let words = format!("must be 1 to {MAX_OPERATIONS}, not {count}");
        return Err(Fault::invalid("operations", words));
    }
    let namespace = definitions::find(context, &request.namespace).await?;
    let results = carry_out(context, &namespace, request.operations, "operations", sent).await?;
    let results = results.into_iter().map(|result| pb::OperationResult {
        result: Some(result.unwrap_or_else(|fault| Outcome::Failure(failure(fault)))),
    });
    Ok(pb::ExecuteResponse {
        results: results.collect(),
    })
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
    let mut results = carry_out(context, &namespace, vec![operation], "", sent).await?;
    // There is one result for each operation.
    results.pop().unwrap_or(Err(CallError::Busy.into()))
}

/// `list` is the request's field that has the operations; empty if there is one, whose fields are the request's.
async fn carry_out(
    context: &Arc<NodeContext>,
    namespace: &Namespace,
    operations: Vec<pb::Operation>,
    list: &str,
    sent: BootTime,
) -> Result<Vec<Result<Outcome, Fault>>, Fault> {
    let mut checked = Vec::with_capacity(operations.len());
    for (at, operation) in operations.iter().enumerate() {
        let field = match list {
            "" => String::new(),
            list => format!("{list}[{at}]."),
        };
        checked.push(convert::operation(&field, &namespace.record, operation)?);
    }
    if operations.iter().any(needs_version_3) {
        let (needed, present) = (ClusterVersion::V3, context.directory().version());
        if present < needed {
            return Err(RouteError::VersionTooLow { needed, present }.into());
        }
    }
    let began = Instant::now();
    let histogram = match checked.iter().all(|(one, _)| one.operation.only_reads()) {
        true => &latency::READS,
        false => &latency::WRITES,
    };
    let results = if namespace.record.definition.write_policy == WritePolicy::Through {
        through::carry_out(context, namespace, operations, checked, sent).await
    } else {
        carry_out_here(context, namespace, checked, sent).await
    };
    histogram.observe(began.elapsed().as_secs_f64());
    Ok(results)
}

/// True if it has a TTL option that a node of release d300cc9 would ignore.
fn needs_version_3(operation: &pb::Operation) -> bool {
    use pb::{lifetime::Lifetime, operation::Operation};
    let lifetime = match &operation.operation {
        Some(Operation::Put(put)) => put.lifetime,
        Some(Operation::Increment(increment)) => increment.lifetime,
        Some(Operation::Touch(touch)) => touch.lifetime,
        Some(Operation::Get(_) | Operation::Delete(_)) | None => None,
    };
    let lifetime = lifetime.and_then(|lifetime| lifetime.lifetime);
    matches!(
        lifetime,
        Some(Lifetime::TtlIfNewMs(_) | Lifetime::ClearTtl(true))
    )
}
