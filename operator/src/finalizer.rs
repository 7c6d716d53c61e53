//! The finalizer that has a deleted object wait until what it describes is deleted too.
//!
//! Invariant: a change applies only to the version that was read, so it keeps the finalizers of others.

use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Client, api::ObjectMeta};
use serde_json::{Value, json};

const FINALIZER: &str = "lockstep.dev/deletion-policy";

pub(crate) fn is_held(metadata: &ObjectMeta) -> bool {
    metadata
        .finalizers
        .iter()
        .flatten()
        .any(|name| name == FINALIZER)
}

/// True if the object waits for its finalizer, and the operator has lost the rights to act on it for good: with
/// `watchNamespaces`, its Role is deleted with the namespace. The finalizer then has to go, or the namespace never does.
pub(crate) async fn is_stranded(
    client: &Client,
    metadata: &ObjectMeta,
    error: &kube::Error,
) -> bool {
    let is_forbidden = matches!(error, kube::Error::Api(answer) if answer.code == 403);
    if !is_forbidden || metadata.deletion_timestamp.is_none() || !is_held(metadata) {
        return false;
    }
    let namespaces = Api::<Namespace>::all(client.clone());
    let name = metadata.namespace.as_deref().unwrap_or_default();
    let found = namespaces.get_metadata(name).await;
    found.is_ok_and(|found| found.metadata.deletion_timestamp.is_some())
}

/// The `metadata` of a merge patch that adds or removes the finalizer.
pub(crate) fn metadata(metadata: &ObjectMeta, is_held: bool) -> Value {
    let all = metadata.finalizers.iter().flatten().map(String::as_str);
    let others = all.filter(|name| *name != FINALIZER);
    let finalizers: Vec<&str> = others.chain(is_held.then_some(FINALIZER)).collect();
    json!({"uid": metadata.uid, "resourceVersion": metadata.resource_version, "finalizers": finalizers})
}
