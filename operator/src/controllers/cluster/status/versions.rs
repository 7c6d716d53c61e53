//! What the status says about the image and the cluster version.
//!
//! Invariant: while nodes answer it shows what they run and report, not what the operator is about to do.

use std::collections::BTreeMap;

use crate::{
    controllers::cluster::{observed::Observed, plan::Plan},
    crd::v1alpha1::SyncClusterStatus,
};

pub(super) fn describe(status: &mut SyncClusterStatus, observed: &Observed, plan: &Plan) {
    let members = observed.members.as_ref();
    let version = members.map(|members| members.version);
    let available = members.and_then(|members| members.available_version);
    status.current_image = running_image(observed).unwrap_or_default();
    status.cluster_version = version.or(plan.release.version).map(|version| version.0);
    status.available_cluster_version = available.map(|version| version.0);
}

/// The image that most nodes run.
fn running_image(observed: &Observed) -> Option<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for image in observed
        .pods
        .values()
        .filter_map(|pod| pod.image.as_deref())
    {
        *counts.entry(image).or_default() += 1;
    }
    let most = counts.into_iter().max_by_key(|(_, count)| *count);
    most.map(|(image, _)| image.to_owned())
}
