//! Writes certificates, and tells pods of them.
//!
//! Invariant: a pod is told only after its Secret was written. If it is never told, its kubelet notices a minute later.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::{
    Api, ResourceExt as _,
    api::{DynamicObject, Patch, PatchParams},
};
use serde_json::json;

use super::{Applier, ApplyError, is_gone, refused};
use crate::controllers::cluster::build::{CERTIFICATES_ANNOTATION, MANAGER, certificate_resource};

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
