//! What the namespace and the operator's own settings add to the nodes' pods.
//!
//! Invariant: a new operator takes no pull secret from a pod, and rolls no node of an earlier release to add one.

use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt as _;

use super::{DereferenceError, observe_set, unreadable};
use crate::{
    context::Context, controllers::cluster::validate::Valid, crd::v1alpha1::SyncCluster,
    limit_range::LimitRanges,
};

/// What pods get where the spec says nothing.
#[derive(Debug)]
pub(crate) struct PodDefaults {
    limit_ranges: LimitRanges,
    pull_secrets: Vec<String>,
    /// The image of an earlier release, if the nodes have done without pull secrets for it.
    exempt_image: Option<String>,
}

impl PodDefaults {
    pub(super) async fn read(
        context: &Context,
        cluster: &SyncCluster,
        set: Option<&StatefulSet>,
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
        let pod = set.and_then(|set| set.spec.as_ref()?.template.spec.as_ref());
        let has_none = pod.is_some_and(|pod| pod.image_pull_secrets.is_none());
        let exempt = set
            .map(observe_set)
            .filter(|set| has_none && !set.is_for_fourth);
        Ok(Self {
            limit_ranges: ranges.map_err(unreadable("the LimitRanges"))?,
            pull_secrets,
            exempt_image: exempt.map(|set| set.image),
        })
    }

    pub(crate) fn apply_to(&self, valid: &mut Valid) {
        valid.limit_ranges = self.limit_ranges.clone();
        if self.exempt_image.as_ref() != Some(&valid.desired.image) {
            valid.default_pull_secrets.clone_from(&self.pull_secrets);
        }
    }
}
