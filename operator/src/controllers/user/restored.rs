//! Lets a restored SyncUser wait for its Secret, which may be restored after it.
//!
//! Invariant: a new user never waits, nor does one whose Secret was merely deleted.

use k8s_openapi::jiff::Timestamp;
use kube::{
    Api, Client, ResourceExt as _,
    api::{Patch, PatchParams},
};
use serde_json::json;

use crate::{controllers::cluster::adoption::GRACE_PERIOD, crd::v1alpha1::SyncUser};

/// On a SyncUser whose Secret has existed.
const ANNOTATION: &str = "lockstep.dev/has-secret";

/// Whether a missing Secret may still come. A wrong clock changes only whether it is waited for.
pub(super) fn expects_secret(user: &SyncUser) -> bool {
    let age = user
        .creation_timestamp()
        .map(|created| Timestamp::now().duration_since(created.0).unsigned_abs());
    user.annotations().contains_key(ANNOTATION)
        && user
            .status
            .as_ref()
            .is_none_or(|status| status.binding.is_none())
        && age.is_some_and(|age| age < GRACE_PERIOD)
}

pub(super) async fn note_secret(client: &Client, user: &SyncUser) -> kube::Result<()> {
    if !user.annotations().contains_key(ANNOTATION) {
        let users: Api<SyncUser> =
            Api::namespaced(client.clone(), &user.namespace().unwrap_or_default());
        let patch = Patch::Merge(json!({"metadata": {"annotations": {ANNOTATION: "true"}}}));
        users
            .patch_metadata(&user.name_any(), &PatchParams::default(), &patch)
            .await?;
    }
    Ok(())
}
