//! What the namespace and the operator's own settings add to the nodes' pods.
//!
//! Invariant: the operator's pull secrets take none away from a pod.

use kube::ResourceExt as _;

use super::{DereferenceError, unreadable};
use crate::{
    context::Context, controllers::cluster::validate::Valid, crd::v1alpha1::SyncCluster,
    limit_range::LimitRanges,
};

/// What pods get where the spec says nothing.
#[derive(Debug)]
pub(crate) struct PodDefaults {
    limit_ranges: LimitRanges,
    pull_secrets: Vec<String>,
}

impl PodDefaults {
    pub(super) async fn read(
        context: &Context,
        cluster: &SyncCluster,
        account: &str,
    ) -> Result<Self, DereferenceError> {
        let (client, namespace) = (&context.client, cluster.namespace().unwrap_or_default());
        let overlay = cluster.spec.pod_template.as_ref();
        let chosen = overlay.and_then(|pod| pod.get("spec")?.get("serviceAccountName")?.as_str());
        let secrets =
            context
                .images
                .pull_secrets_with(client, &namespace, chosen.unwrap_or(account));
        let pull_secrets = Box::pin(secrets)
            .await
            .map_err(unreadable("the ServiceAccount"))?;
        let ranges = LimitRanges::read(client, &namespace).await;
        Ok(Self {
            limit_ranges: ranges.map_err(unreadable("the LimitRanges"))?,
            pull_secrets,
        })
    }

    pub(crate) fn apply_to(&self, valid: &mut Valid) {
        valid.limit_ranges = self.limit_ranges.clone();
        valid.default_pull_secrets.clone_from(&self.pull_secrets);
    }
}
