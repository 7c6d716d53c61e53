//! What pods tell about TLS: their stages, and the keys that they offer.
//!
//! Invariant: a key counts only if a kubelet reports it for a pod of the cluster's StatefulSet. Nothing that arrives over
//! the pods' network is ever signed.

use std::collections::BTreeMap;

use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use kube::ResourceExt as _;
use lockstep_authority::PublicKey;

use super::{observe_set, pods::phase};
use crate::controllers::cluster::{
    build::{KEYGEN, stage_of},
    stage::{Progress, Stage},
};

/// Marks a pod that a kubelet has made up, with any name and labels.
const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

/// How far the cluster has come; none if it has neither a set nor pods.
pub(super) fn progress(set: Option<&StatefulSet>, pods: &[Pod]) -> Option<Progress> {
    let counted = pods.iter().filter(|pod| match set {
        Some(set) => is_of(set, pod) || awaits_adoption(set, pod),
        // What is being deleted may be a predecessor's.
        None => pod.metadata.deletion_timestamp.is_none(),
    });
    let counted: Vec<&Pod> = counted.filter(|pod| !is_mirror(pod)).collect();
    let stages: Vec<Stage> = counted
        .iter()
        .filter_map(|pod| pod.spec.as_ref().map(stage_of))
        .collect();
    let Some(set) = set else {
        return Some(Progress::running(*stages.iter().max()?, &stages, false));
    };
    let current = stage_of(set.spec.as_ref()?.template.spec.as_ref()?);
    let set = observe_set(set);
    if set.replicas == 0 && stages.is_empty() {
        return Some(Progress::stopped(current));
    }
    let serving = counted.iter().filter(|pod| phase(pod, false).serves());
    let is_whole = set.is_current && serving.count() >= set.replicas as usize;
    Some(Progress::running(current, &stages, is_whole))
}

/// The keys that pods want certified, by pod.
pub(super) fn offers(set: Option<&StatefulSet>, pods: &[Pod]) -> BTreeMap<String, PublicKey> {
    pods.iter()
        .filter(|pod| set.is_some_and(|set| is_of(set, pod)) && !is_mirror(pod))
        .filter_map(|pod| Some((pod.name_any(), offer(pod)?)))
        .collect()
}

fn offer(pod: &Pod) -> Option<PublicKey> {
    let mut containers = pod
        .status
        .as_ref()?
        .init_container_statuses
        .iter()
        .flatten();
    let keygen = containers.find(|container| container.name == KEYGEN)?;
    PublicKey::read(
        keygen
            .state
            .as_ref()?
            .terminated
            .as_ref()?
            .message
            .as_ref()?,
    )
}

fn is_of(set: &StatefulSet, pod: &Pod) -> bool {
    let mut owners = pod.owner_references().iter();
    owners.any(|owner| {
        owner.controller == Some(true) && Some(&owner.uid) == set.metadata.uid.as_ref()
    })
}

/// So it is for a moment after the set was made anew.
fn awaits_adoption(set: &StatefulSet, pod: &Pod) -> bool {
    pod.owner_references().is_empty()
        && crate::members::ordinal(&pod.name_any(), &set.name_any()).is_some()
}

fn is_mirror(pod: &Pod) -> bool {
    pod.annotations().contains_key(MIRROR_ANNOTATION)
}

#[cfg(test)]
mod tests {
    use lockstep_authority::PrivateKey;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn only_the_sets_own_pods_offer_keys() {
        let set = from_value(json!({"metadata": {"uid": "ours"}})).unwrap();
        let key = PrivateKey::generate().unwrap();
        let pods = [
            ("own", "ours", "note", KEYGEN, key.public_pem()),
            ("foreign", "theirs", "note", KEYGEN, key.public_pem()),
            (
                "mirror",
                "ours",
                MIRROR_ANNOTATION,
                KEYGEN,
                key.public_pem(),
            ),
            ("sidecar", "ours", "note", "sidecar", key.public_pem()),
            ("garbage", "ours", "note", KEYGEN, key.expose()),
        ];
        let pods = pods.map(|(name, owner, annotation, container, message)| {
            let pod = json!({
                "metadata": {"name": name, "annotations": {annotation: ""},
                    "ownerReferences": [{"uid": owner, "controller": true}]},
                "status": {"initContainerStatuses": [{"name": container, "state": {"terminated": {"message": message}}}]},
            });
            from_value(pod).unwrap()
        });
        assert_eq!(
            offers(Some(&set), &pods),
            [("own".to_owned(), key.public())].into()
        );
    }
}
