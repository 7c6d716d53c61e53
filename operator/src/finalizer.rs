//! The finalizer that has a deleted object wait until what it describes is deleted too.
//!
//! Invariant: a change applies only to the version that was read, so it keeps the finalizers of others.

use kube::api::ObjectMeta;
use serde_json::{Value, json};

const FINALIZER: &str = "lockstep.dev/deletion-policy";

pub(crate) fn is_held(metadata: &ObjectMeta) -> bool {
    metadata
        .finalizers
        .iter()
        .flatten()
        .any(|name| name == FINALIZER)
}

/// The `metadata` of a merge patch that adds or removes the finalizer.
pub(crate) fn metadata(metadata: &ObjectMeta, is_held: bool) -> Value {
    let all = metadata.finalizers.iter().flatten().map(String::as_str);
    let others = all.filter(|name| *name != FINALIZER);
    let finalizers: Vec<&str> = others.chain(is_held.then_some(FINALIZER)).collect();
    json!({"uid": metadata.uid, "resourceVersion": metadata.resource_version, "finalizers": finalizers})
}
