//! Reads what is known about releases: the operator's notes, and the result of the pod that checks an image.
//!
//! Invariant: a result counts only if it comes from a pod that the SyncCluster controls.

use std::{collections::BTreeMap, time::Duration};

use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ContainerStateTerminated, PersistentVolumeClaim, Pod, PodSpec},
};
use kube::{Api, ResourceExt, api::ListParams};

use super::{
    DereferenceError, annotated, is_owned,
    pods::{Sight, phase},
    unreadable,
};
use crate::{
    controllers::cluster::{
        build::{
            CLUSTER_VERSION_ANNOTATION, CONTAINER, GENERATION_ANNOTATION, IMAGE_ANNOTATION,
            MIGRATING_ANNOTATION,
            image_check::{self, VERSION},
        },
        early_releases,
        observed::{CheckResult, ClusterVersion, ImageCheck, Ordinal, PodPhase, Record, Releases},
        plan::STUCK_AFTER,
    },
    crd::v1alpha1::SyncCluster,
};

/// After so long without a result another pod tries: this one may have been evicted, or lost its machine.
const CHECK_AGAIN: Duration = Duration::from_secs(300);
/// Most characters of a container's last words that go into a condition.
const MAX_QUOTED: usize = 200;

/// What is known, and the unique id of the pod that checks an image.
pub(super) async fn read(
    sight: &Sight<'_>,
    cluster: &SyncCluster,
    set: Option<&StatefulSet>,
    volumes: &BTreeMap<Ordinal, PersistentVolumeClaim>,
) -> Result<(Releases, Option<String>), DereferenceError> {
    let name = cluster.name_any();
    let namespace = cluster.namespace().unwrap_or_default();
    let pods: Api<Pod> = Api::namespaced(sight.client.clone(), &namespace);
    let selector = image_check::selector(&name).into_iter().collect();
    let found = pods
        .list(&ListParams::default().labels_from(&selector))
        .await;
    let found = found.map_err(unreadable("the pod that checks the image"))?;
    let mut found = found.items.iter();
    let pod = found.find(|pod| pod.name_any() == image_check::name(&name));
    let uid = pod.and_then(ResourceExt::uid);
    let age = sight.memory.count_settled(sight.cluster, "check", &uid);
    let claims = volumes.values();
    let claims = claims.filter(|claim| claim.metadata.deletion_timestamp.is_none());
    let on_claims = || {
        claims
            .clone()
            .filter_map(record)
            .max_by_key(|one| one.version)
    };
    let releases = Releases {
        record: set.and_then(record).or_else(on_claims),
        presumed: claims
            .filter_map(|one| early_releases::of_claim(one, &name))
            .min(),
        check: pod.map(|pod| observe_check(pod, cluster, age)),
    };
    Ok((releases, uid))
}

fn record(object: &impl ResourceExt) -> Option<Record> {
    Some(Record {
        version: ClusterVersion(annotated(object, CLUSTER_VERSION_ANNOTATION)?),
        image: annotated(object, IMAGE_ANNOTATION)?,
        migrating_from: annotated(object, MIGRATING_ANNOTATION).map(ClusterVersion),
    })
}

/// The image of the node in such a pod.
pub(super) fn node_image(pod: Option<&PodSpec>) -> String {
    let mut containers = pod.iter().flat_map(|pod| &pod.containers);
    let found = containers.find(|one| one.name == CONTAINER);
    found.and_then(|one| one.image.clone()).unwrap_or_default()
}

/// The image that the operator wrote into the template, which a webhook may since have pointed at a mirror or a digest.
pub(super) fn noted_image(set: &StatefulSet) -> Option<String> {
    Some(record(set)?.image)
}

/// The image that a pod was made with, before any webhook.
pub(super) fn pod_image(pod: &Pod) -> String {
    annotated(pod, IMAGE_ANNOTATION).unwrap_or_else(|| node_image(pod.spec.as_ref()))
}

fn observe_check(pod: &Pod, cluster: &SyncCluster, age: Duration) -> ImageCheck {
    let result = result(pod, age);
    let is_current = is_owned(pod, &cluster.uid().unwrap_or_default())
        && annotated(pod, GENERATION_ANNOTATION) == Some(cluster.metadata.generation.unwrap_or(0));
    let is_given_up = age >= CHECK_AGAIN && !matches!(result, CheckResult::Found(_));
    ImageCheck {
        // Not from the pod's spec, which a webhook may have pointed at a mirror.
        image: annotated(pod, IMAGE_ANNOTATION).unwrap_or_default(),
        is_stale: !is_current || is_given_up,
        result,
    }
}

fn result(pod: &Pod, age: Duration) -> CheckResult {
    let status = pod.status.as_ref();
    let ended = status.and_then(|status| {
        let mut containers = status.container_statuses.iter().flatten();
        let container = containers.find(|container| container.name == VERSION)?;
        container.state.as_ref()?.terminated.as_ref()
    });
    if let Some(version) = ended {
        return conclude(version);
    }
    if let Some(status) = status.filter(|status| status.phase.as_deref() == Some("Failed")) {
        let why = status.message.clone();
        return CheckResult::Failed(why.unwrap_or_else(|| "it has failed".to_owned()));
    }
    match phase(pod, false) {
        PodPhase::Stuck(why) | PodPhase::Unschedulable(why) if age >= STUCK_AFTER => {
            CheckResult::Failed(why)
        }
        PodPhase::Stuck(_)
        | PodPhase::Unschedulable(_)
        | PodPhase::Ready
        | PodPhase::Impaired(_)
        | PodPhase::NotReady
        | PodPhase::Terminating => CheckResult::Pending,
    }
}

fn conclude(version: &ContainerStateTerminated) -> CheckResult {
    let said = version.message.as_deref().unwrap_or_default();
    let support = serde_json::from_str(said).ok();
    let support = support.filter(|_| version.exit_code == 0);
    support.map_or_else(
        || {
            let said: String = said.trim().chars().take(MAX_QUOTED).collect();
            CheckResult::Failed(format!(
                "its entry point does not behave like a supported lockstep-node (`version` ended with code {} and said {said:?})",
                version.exit_code
            ))
        },
        CheckResult::Found,
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controllers::cluster::observed::Support;

    #[test]
    fn only_what_a_successful_check_prints_is_believed() {
        let printed = r#"{"version":"1.2.0","commit":"1a2b3c4","min_cluster_version":6,"max_cluster_version":7,"migrates_from_cluster_version":1}"#;
        let support = Support {
            min: ClusterVersion(6),
            max: ClusterVersion(7),
            migrates_from: Some(ClusterVersion(1)),
        };
        for (exit_code, said, expected) in [
            (0, printed, Some(support)),
            // Other programs, and containers that ran out of memory.
            (2, "", None),
            (0, "", None),
            (137, printed, None),
        ] {
            let version = ContainerStateTerminated {
                exit_code,
                message: Some(said.to_owned()),
                ..ContainerStateTerminated::default()
            };
            let found = match conclude(&version) {
                CheckResult::Found(support) => Some(support),
                CheckResult::Failed(_) | CheckResult::Pending => None,
            };
            assert_eq!(found, expected, "{exit_code} {said}");
        }
    }
}
