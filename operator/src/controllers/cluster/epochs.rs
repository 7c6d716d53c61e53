//! Lets nodes notice that their volumes were put back to an earlier state.
//!
//! A node's *epoch* is a counter on its volume. The operator notes it at the claim, outside of the volume, and tells each
//! new pod that note and the claim's unique id. A volume that was restored in place has a lower epoch, and one that was
//! restored into a new claim names another id.
//!
//! Invariant: a pod is never told an epoch of its own node, which would be above the one that it started with.

use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use kube::{Api, Client, ResourceExt as _};
use serde_json::json;

use super::{
    apply::{claim_name, patch_metadata},
    build::{EPOCH_ANNOTATION, VOLUME_ANNOTATION},
    dereference::Dereferenced,
    observed::Ordinal,
};
use crate::crd::v1alpha1::SyncCluster;

/// Writes what is missing, whatever the spec says: new pods wait for it.
///
/// # Errors
/// If the API server refuses.
pub(super) async fn note(
    client: &Client,
    cluster: &SyncCluster,
    seen: &Dereferenced,
) -> kube::Result<()> {
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let pods: Api<Pod> = Api::namespaced(client.clone(), &namespace);
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
    for (ordinal, pod) in &seen.observed.pods {
        let Some(claim) = seen.volumes.get(ordinal) else {
            continue;
        };
        let noted = claim.annotations().get(EPOCH_ANNOTATION);
        let noted = noted.map_or("", String::as_str);
        let ids = format!("{} {} ", pod.uid, claim.uid().unwrap_or_default());
        let told = seen.observed.placement.told_volumes.get(ordinal);
        if !told.is_some_and(|told| told.starts_with(&ids)) {
            let annotations = json!({VOLUME_ANNOTATION: ids + noted});
            let metadata = json!({"uid": pod.uid, "annotations": annotations});
            Box::pin(patch_metadata(
                &pods,
                &format!("{name}-{ordinal}"),
                metadata,
            ))
            .await?;
        } else if let Some(newer) = reported(seen, *ordinal).and_then(|it| newer(noted, it)) {
            let metadata = json!({"uid": claim.uid(), "annotations": {EPOCH_ANNOTATION: newer}});
            Box::pin(patch_metadata(
                &claims,
                &claim_name(&name, *ordinal),
                metadata,
            ))
            .await?;
        }
    }
    Ok(())
}

/// Cluster and node of a pod's member, and its epoch.
fn reported(seen: &Dereferenced, ordinal: Ordinal) -> Option<(String, u64)> {
    let (node, member) = seen.observed.members.as_ref()?.of(ordinal)?;
    let cluster = seen.observed.identity.id()?;
    (member.epoch > 0).then(|| (format!("{cluster} {node}"), member.epoch))
}

/// The next note, unless the present one is of the same member and as high.
fn newer(noted: &str, (member, epoch): (String, u64)) -> Option<String> {
    let same = noted.rsplit_once(' ').filter(|(of, _)| *of == member);
    let before = same.and_then(|(_, epoch)| epoch.parse::<u64>().ok());
    (before < Some(epoch)).then(|| format!("{member} {epoch}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_s_note_only_rises_and_another_member_replaces_it() {
        let after = |noted| newer(noted, ("c1 2".to_owned(), 7));
        for outdated in ["", "c1 2 6", "c1 3 99", "c2 2 99"] {
            assert_eq!(after(outdated).as_deref(), Some("c1 2 7"), "{outdated}");
        }
        assert_eq!((after("c1 2 7"), after("c1 2 8")), (None, None));
    }
}
