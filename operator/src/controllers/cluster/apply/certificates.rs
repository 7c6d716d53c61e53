//! Writes certificates, and tells pods of them.
//!
//! Invariant: a pod is told only after its Secret was written. If it is never told, its kubelet notices a minute later.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{
    Api, Client, ResourceExt as _,
    api::{DynamicObject, Patch, PatchParams},
    runtime::reflector::ObjectRef,
};
use serde_json::json;

use super::{Applier, ApplyError, is_gone, refused};
use crate::{
    controllers::cluster::{
        build::{CERTIFICATES_ANNOTATION, MANAGER, authority_secret, certificate_resource},
        validate::Valid,
    },
    crd::v1alpha1::ReclaimPolicy,
};

/// Keeps the CA of a paused cluster from being deleted with it, if its volumes are retained.
///
/// # Errors
/// If the API server refuses.
pub async fn retain_authority(client: &Client, valid: &Valid) -> Result<(), ApplyError> {
    const WHAT: &str = "owner of the CA's Secret";
    if valid.spec.storage.reclaim_policy == ReclaimPolicy::Delete || valid.tls.is_none() {
        return Ok(());
    }
    let secrets: Api<Secret> = Api::namespaced(client.clone(), &valid.namespace);
    let name = authority_secret(&valid.name);
    let Some(found) = secrets.get_opt(&name).await.map_err(refused(WHAT))? else {
        return Ok(());
    };
    let mut owners = found.owner_references().to_vec();
    owners.retain(|owner| owner.uid != valid.uid);
    if owners == found.owner_references() {
        return Ok(());
    }
    let patch = json!({"metadata": {"uid": found.uid(), "ownerReferences": owners}});
    let parameters = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    secrets
        .patch(&name, &parameters, &Patch::Merge(&patch))
        .await
        .map(drop)
        .map_err(refused(WHAT))
}

impl Applier<'_> {
    /// Applies cert-manager's `Certificate`, if one is wanted. It stays until the cluster is deleted.
    pub(super) async fn ask_issuer(
        &self,
        wanted: Option<&DynamicObject>,
    ) -> Result<(), ApplyError> {
        let Some(wanted) = wanted else { return Ok(()) };
        let api = Api::namespaced_with(
            self.client.clone(),
            &self.valid.namespace,
            &certificate_resource(),
        );
        self.apply_to(
            "Certificate of cert-manager",
            &api,
            &wanted.name_any(),
            wanted,
        )
        .await
    }

    /// Up to the first that is refused: what comes later was issued by what comes first.
    pub(super) async fn apply_secrets(
        &self,
        secrets: &[Secret],
        news: &BTreeMap<String, String>,
    ) -> Result<(), ApplyError> {
        let cluster = ObjectRef::new(&self.valid.name).within(&self.valid.namespace);
        self.memory
            .expect_secrets(&cluster, secrets.iter().map(Secret::name_any).collect());
        for secret in secrets {
            self.apply("Secret", &secret.name_any(), secret).await?;
        }
        let pods: Api<Pod> = Api::namespaced(self.client.clone(), &self.valid.namespace);
        let parameters = PatchParams {
            field_manager: Some(MANAGER.to_owned()),
            ..PatchParams::default()
        };
        for (pod, revision) in news {
            let patch = json!({"metadata": {"annotations": {CERTIFICATES_ANNOTATION: revision}}});
            if let Err(error) = pods
                .patch_metadata(pod, &parameters, &Patch::Merge(&patch))
                .await
                && !is_gone(&error)
            {
                return Err(refused("note of a pod's new certificate")(error));
            }
        }
        Ok(())
    }
}
