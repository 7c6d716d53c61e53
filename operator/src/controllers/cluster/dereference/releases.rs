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
    DereferenceError, annotated, is_labelled, is_owned, observe_set,
    pods::{Sight, phase},
    unreadable,
};
use crate::{
    controllers::cluster::{
        build::{
            CLUSTER_VERSION_ANNOTATION, CONTAINER, ENCRYPTED_ANNOTATION, GENERATION_ANNOTATION,
            IMAGE_ANNOTATION, MIGRATING_ANNOTATION, SHARDS_ANNOTATION, TLS_ANNOTATION,
            image_check::{self, KEYGEN, SERVE, VERSION},
        },
        observed::{
            CheckResult, ClusterVersion, ImageCheck, Ordinal, PodPhase, Record, Releases, Support,
        },
        plan::STUCK_AFTER,
    },
    crd::v1alpha1::SyncCluster,
};

/// After so long without a result another pod tries: this one may have been evicted, or lost its machine.
const CHECK_AGAIN: Duration = Duration::from_secs(300);
/// The exit code of `lockstep-node` for a subcommand that it does not have.
const USAGE: i32 = 2;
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
        presumed: claims.filter_map(|one| presumed(one, &name)).min(),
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

/// The first release's operator labelled its claims, and noted nothing on them. A claim without labels comes from a
/// snapshot or from a person, and may hold anything.
pub(super) fn presumed(claim: &PersistentVolumeClaim, cluster: &str) -> Option<ClusterVersion> {
    let marks = [SHARDS_ANNOTATION, TLS_ANNOTATION, ENCRYPTED_ANNOTATION];
    if marks
        .iter()
        .any(|mark| claim.annotations().contains_key(*mark))
    {
        return Some(ClusterVersion::SECOND);
    }
    let is_first = is_labelled(claim, cluster)
        && record(claim).is_none_or(|record| record.version == ClusterVersion::FIRST);
    is_first.then_some(ClusterVersion::FIRST)
}

/// The image of the node in such a pod.
pub(super) fn node_image(pod: Option<&PodSpec>) -> String {
    let mut containers = pod.iter().flat_map(|pod| &pod.containers);
    let found = containers.find(|one| one.name == CONTAINER);
    found.and_then(|one| one.image.clone()).unwrap_or_default()
}

/// The image that the operator wrote into the template, which a webhook may since have pointed at a mirror or a digest.
/// Not for the first release: any other image damages its volumes, so there only the actual one counts.
pub(super) fn noted_image(set: &StatefulSet) -> Option<String> {
    let record = record(set).filter(|record| record.version != ClusterVersion::FIRST)?;
    Some(record.image)
}

/// The image that a pod was made with, before any webhook. Pods of earlier releases have no note of their own.
pub(super) fn pod_image(pod: &Pod, set: Option<&StatefulSet>) -> String {
    let source = set.filter(|set| {
        let set = observe_set(set);
        set.is_current && pod.labels().get("controller-revision-hash") == Some(&set.revision)
    });
    annotated(pod, IMAGE_ANNOTATION)
        .or_else(|| source.and_then(noted_image))
        .unwrap_or_else(|| node_image(pod.spec.as_ref()))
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
    let ended = |name: &str| {
        let mut containers = status?.container_statuses.iter().flatten();
        let container = containers.find(|container| container.name == name)?;
        container.state.as_ref()?.terminated.as_ref()
    };
    // Under a LimitRange the pod may have the first container alone.
    let mut containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let is_alone = !containers.any(|container| container.name == KEYGEN);
    let others = ended(KEYGEN).zip(ended(SERVE));
    if let Some(version) = ended(VERSION).filter(|_| is_alone || others.is_some()) {
        return conclude(
            version,
            others.map(|(keygen, serve)| (keygen.exit_code, serve.exit_code)),
        );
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

/// `others` are the exit codes of `keygen` and `serve`.
fn conclude(version: &ContainerStateTerminated, others: Option<(i32, i32)>) -> CheckResult {
    let said = version.message.as_deref().unwrap_or_default();
    let support = match (version.exit_code, others) {
        (0, _) => serde_json::from_str(said).ok(),
        (USAGE, Some((0, 0))) => Some(Support::only(ClusterVersion::SECOND)),
        (USAGE, Some((USAGE, 0))) => Some(Support::only(ClusterVersion::FIRST)),
        _ => None,
    };
    support.map_or_else(
        || {
            let said: String = said.trim().chars().take(MAX_QUOTED).collect();
            CheckResult::Failed(format!(
                "its entry point does not behave like lockstep-node (`version` ended with code {} and said {said:?})",
                version.exit_code
            ))
        },
        CheckResult::Found,
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_told_apart_by_what_they_do() {
        let printed = r#"{"version":"0.2.0","commit":"1a2b3c4","min_cluster_version":2,"max_cluster_version":3,"migrates_from_cluster_version":1}"#;
        let current = Support {
            min: ClusterVersion(2),
            max: ClusterVersion(3),
            migrates_from: Some(ClusterVersion::FIRST),
        };
        for (codes, said, expected) in [
            ((0, 0, 0), printed, Some(current)),
            ((2, 0, 0), "", Some(Support::only(ClusterVersion::SECOND))),
            ((2, 2, 0), "", Some(Support::only(ClusterVersion::FIRST))),
            // Other programs, and containers that ran out of memory.
            ((2, 2, 2), "", None),
            ((0, 0, 0), "", None),
            ((137, 0, 0), "", None),
            ((2, 137, 0), "", None),
        ] {
            let version = ContainerStateTerminated {
                exit_code: codes.0,
                message: Some(said.to_owned()),
                ..ContainerStateTerminated::default()
            };
            let found = match conclude(&version, Some((codes.1, codes.2))) {
                CheckResult::Found(support) => Some(support),
                CheckResult::Failed(_) | CheckResult::Pending => None,
            };
            assert_eq!(found, expected, "{codes:?} {said}");
        }
    }
}
