//! Tells pods their zones and machines, labels the extra ones, and notes how far a move has come.
//!
//! Invariant: only what differs is written, and only to the object that was seen.

use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, Client,
    api::{Patch, PatchParams},
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

use super::{ApplyError, is_gone, is_outdated, refused};
use crate::{
    controllers::cluster::{
        build::{EXTRA_LABEL, MACHINE_ANNOTATION, MANAGER, PLACEMENT_ANNOTATION, ZONE_ANNOTATION},
        dereference::Dereferenced,
        observed::Ordinal,
        validate::Valid,
    },
    crd::v1alpha1::SyncCluster,
};

pub(super) async fn note(
    client: &Client,
    valid: &Valid,
    seen: &Dereferenced,
) -> Result<(), ApplyError> {
    let pods: Api<Pod> = Api::namespaced(client.clone(), &valid.namespace);
    for (ordinal, pod) in &seen.observed.pods {
        if let Some(metadata) = marks(valid, seen, *ordinal, &pod.uid) {
            let name = format!("{}-{ordinal}", valid.name);
            let patched = Box::pin(patch_metadata(&pods, &name, metadata)).await;
            patched.map_err(refused("zone of a pod"))?;
        }
    }
    if valid.placement == seen.observed.placement.notes {
        return Ok(());
    }
    let clusters: Api<SyncCluster> = Api::namespaced(client.clone(), &valid.namespace);
    let notes = json!(valid.placement).to_string();
    let metadata = json!({
        "uid": valid.uid,
        "resourceVersion": seen.cluster_version,
        "annotations": {PLACEMENT_ANNOTATION: notes},
    });
    let patched = Box::pin(patch_metadata(&clusters, &valid.name, metadata)).await;
    patched.map_err(refused("annotation of the SyncCluster"))
}

/// What a pod's metadata lack, if anything.
fn marks(valid: &Valid, seen: &Dereferenced, ordinal: Ordinal, uid: &str) -> Option<Value> {
    let placement = &seen.observed.placement;
    let (mut annotations, mut labels) = (Map::new(), Map::new());
    if let Some(unzoned) = seen.unzoned.iter().find(|it| it.ordinal == ordinal) {
        annotations.insert(ZONE_ANNOTATION.to_owned(), json!(unzoned.zone));
    }
    if let Some(notes) = &valid.placement {
        let is_due = !notes.keeps_replicas && !placement.told.contains(&ordinal);
        if let Some(site) = placement.sites.get(&ordinal).filter(|_| is_due) {
            annotations.insert(MACHINE_ANNOTATION.to_owned(), json!(site.machine));
        }
        let is_extra = ordinal >= valid.desired.nodes;
        if is_extra != placement.extra.contains(&ordinal) {
            labels.insert(EXTRA_LABEL.to_owned(), json!(is_extra.then_some("true")));
        }
    }
    let is_marked = annotations.is_empty() && labels.is_empty();
    (!is_marked).then(|| json!({"uid": uid, "annotations": annotations, "labels": labels}))
}

/// Merges metadata into an object, unless that has gone or changed.
///
/// # Errors
/// If the API server refuses.
pub async fn patch_metadata<K>(api: &Api<K>, name: &str, metadata: Value) -> kube::Result<()>
where
    K: Clone + std::fmt::Debug + DeserializeOwned,
{
    let parameters = PatchParams {
        field_manager: Some(MANAGER.to_owned()),
        ..PatchParams::default()
    };
    let patch = Patch::Merge(json!({"metadata": metadata}));
    match api.patch_metadata(name, &parameters, &patch).await {
        Ok(_) => Ok(()),
        // It has gone or changed: the next reconcile decides again.
        Err(error) if is_gone(&error) || is_outdated(&error) => Ok(()),
        Err(error) => Err(error),
    }
}
