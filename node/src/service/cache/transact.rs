//! The native transaction: conditions on several keys, and operations that take effect together.
//!
//! Invariant: it is a program like those of the front ends, and shares their log entries.

use std::sync::Arc;

use lockstep_proto::cache::v1 as pb;
use prost::Message as _;

use super::{
    definitions, fence,
    program::{
        submit_fenced,
        task::{self, Code},
    },
    transaction::Steps,
};
use crate::{auth::Access, error::fault::Fault, service::context::NodeContext};

/// Most conditions, and most operations, of a request.
const MAX_STEPS: usize = lockstep_model::cache::store::transact::MAX_PLAIN_KEYS;

/// Carries a transaction out.
///
/// # Errors
/// If it is malformed, or one of its operations fails: nothing has changed then, unless the outcome is unknown.
pub async fn transact(
    context: &Arc<NodeContext>,
    access: &Access,
    request: pb::TransactRequest,
) -> Result<pb::TransactResponse, Fault> {
    for (field, count) in [
        ("conditions", request.conditions.len()),
        ("operations", request.operations.len()),
    ] {
        if count > MAX_STEPS {
            let words = format!("must be at most {MAX_STEPS}, not {count}");
            return Err(Fault::invalid(field, words));
        }
    }
    let namespace = definitions::find(context, &request.namespace).await?;
    let keys = Steps::new(&namespace.record, &request)?.keys();
    if let Some(wire) = &request.fence {
        fence::admit(access, &namespace, "", wire)?;
    }
    let fences = fence::decode_all(&request.fence)?;
    let code = Code::Transact(request.encode_to_vec().into());
    let reply = submit_fenced(context, &namespace, code, keys, fences).await?;
    task::decode(&reply)
}
