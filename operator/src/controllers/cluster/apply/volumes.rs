//! Keeps the labels, annotations and owner of a cluster's volume claims.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::{
    Api, Client, ResourceExt as _,
    api::{Patch, PatchParams},
};
use serde_json::{Value, json};

use super::{ApplyError, VOLUME_MANAGER, claim_name, refused};
use crate::{
    controllers::cluster::{
        build::{
            ARGO_CD_ANNOTATIONS, CLUSTER_ID_ANNOTATION, CLUSTER_VERSION_ANNOTATION,
            DEFAULT_MEMORY_ANNOTATION, ENCRYPTED_ANNOTATION, IMAGE_ANNOTATION,
            LOCK_SHARDS_ANNOTATION, MIGRATING_ANNOTATION, ORIGIN_ANNOTATION,
            REPLICATION_FACTOR_ANNOTATION, RESTORING_ANNOTATION, SHARDS_ANNOTATION, TLS_ANNOTATION,
            selector,
        },
        dereference::Dereferenced,
        identity::{ClusterId, Identity},
        observed::{Claim, Observed, Ordinal, Record},
        validate::Valid,
    },
    crd::v1alpha1::ReclaimPolicy,
};

/// The cluster whose data is on a pod's volume: this one while the pod's own member serves, and else what was noted.
fn cluster_on(observed: &Observed, ordinal: Ordinal, claim: &Claim) -> Option<ClusterId> {
    let pod = observed.pods.get(&ordinal);
    let members = observed.members.as_ref();
    let member = members.and_then(|members| members.of(ordinal));
    let serves = pod.is_some_and(|pod| pod.phase.serves())
        && member.is_some_and(|(_, member)| member.is_reachable && member.is_ready);
    match &observed.identity {
        Identity::Pinned(id) if serves => Some(id.clone()),
        Identity::Pinned(_) | Identity::Agreed(_) | Identity::Unknown => claim.cluster.clone(),
    }
}

/// Keeps volumes from being deleted with the cluster, if the spec says so and they still would be.
///
/// # Errors
/// If the API server refuses.
pub async fn retain_volumes(
    client: &Client,
    valid: &Valid,
    seen: &Dereferenced,
) -> Result<(), ApplyError> {
    if valid.spec.storage.reclaim_policy == ReclaimPolicy::Delete || seen.owned_claims.is_empty() {
        return Ok(());
    }
    own_volumes(client, valid, seen, None).await
}

/// What a volume says of itself, for when it is all that is left.
fn notes(
    valid: &Valid,
    cluster: Option<ClusterId>,
    origin: Option<String>,
    record: Option<&Record>,
    found: Option<&PersistentVolumeClaim>,
) -> [(&'static str, Option<String>); 12] {
    let or_kept = |key: &'static str, value: Option<String>| {
        (
            key,
            value.or_else(|| found?.annotations().get(key).cloned()),
        )
    };
    // A claim gets these from its template, unless that has no annotations.
    let founding = |number: u32| {
        cluster
            .as_ref()
            .filter(|_| record.is_some())
            .map(|_| number.to_string())
    };
    [
        or_kept(
            CLUSTER_VERSION_ANNOTATION,
            record.map(|one| one.version.to_string()),
        ),
        match record {
            Some(record) => (
                MIGRATING_ANNOTATION,
                record.migrating_from.map(|from| from.to_string()),
            ),
            None => or_kept(MIGRATING_ANNOTATION, None),
        },
        or_kept(ORIGIN_ANNOTATION, origin),
        or_kept(IMAGE_ANNOTATION, record.map(|one| one.image.clone())),
        or_kept(SHARDS_ANNOTATION, founding(valid.spec.shards)),
        or_kept(
            LOCK_SHARDS_ANNOTATION,
            valid.spec.lock_shards.and_then(founding),
        ),
        or_kept(
            REPLICATION_FACTOR_ANNOTATION,
            founding(valid.spec.replication_factor),
        ),
        (
            DEFAULT_MEMORY_ANNOTATION,
            valid.has_default_memory.then(|| true.to_string()),
        ),
        (
            ENCRYPTED_ANNOTATION,
            valid.spec.encryption.as_ref().map(|_| true.to_string()),
        ),
        (
            CLUSTER_ID_ANNOTATION,
            cluster.as_ref().map(ToString::to_string),
        ),
        (TLS_ANNOTATION, valid.has_tls().then(|| true.to_string())),
        (
            RESTORING_ANNOTATION,
            valid.is_restoring.then(|| true.to_string()),
        ),
    ]
}

/// Options that a claim has already stay, because Argo CD may really manage it.
fn argo_cd_notes(found: Option<&PersistentVolumeClaim>) -> [(&'static str, Option<String>); 2] {
    ARGO_CD_ANNOTATIONS.map(|(key, default)| {
        let kept = found.and_then(|found| found.annotations().get(key));
        (key, Some(kept.map_or(default, String::as_str).to_owned()))
    })
}

/// Applies a patch, and removes the unwanted annotations that stay because the program that restored the claim owns them.
async fn apply_claim(
    claims: &Api<PersistentVolumeClaim>,
    name: &str,
    patch: &Value,
    notes: &[(&'static str, Option<String>)],
) -> kube::Result<()> {
    let parameters = PatchParams::apply(VOLUME_MANAGER).force();
    let applied = claims
        .patch(name, &parameters, &Patch::Apply(patch))
        .await?;
    let stale: BTreeMap<_, _> = notes
        .iter()
        .filter(|(key, value)| value.is_none() && applied.annotations().contains_key(*key))
        .cloned()
        .collect();
    if !stale.is_empty() {
        let patch = Patch::Merge(json!({"metadata": {"uid": applied.uid(), "annotations": stale}}));
        claims
            .patch_metadata(name, &PatchParams::default(), &patch)
            .await?;
    }
    Ok(())
}

/// Has volumes deleted with the cluster, or not, as the user says; found by the cluster's labels; and known by its id,
/// also where nobody answers.
pub(super) async fn own_volumes(
    client: &Client,
    valid: &Valid,
    seen: &Dereferenced,
    record: Option<Record>,
) -> Result<(), ApplyError> {
    let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &valid.namespace);
    let wanted = match valid.spec.storage.reclaim_policy {
        ReclaimPolicy::Delete => true,
        ReclaimPolicy::Retain => false,
    };
    let mut labels = valid.spec.inherited_labels.clone();
    labels.extend(selector(&valid.name));
    for (ordinal, claim) in &seen.observed.claims {
        let cluster = cluster_on(&seen.observed, *ordinal, claim);
        let has_served = cluster.is_some() && seen.observed.members.is_some();
        let origin = has_served.then(|| format!("{}/{}", valid.namespace, valid.name));
        let found = seen.volumes.get(ordinal);
        let mut notes = notes(valid, cluster, origin, record.as_ref(), found).to_vec();
        notes.extend(argo_cd_notes(found));
        let is_marked = found.is_some_and(|found| {
            labels
                .iter()
                .all(|(key, value)| found.labels().get(key) == Some(value))
                && notes
                    .iter()
                    .all(|(key, value)| found.annotations().get(*key) == value.as_ref())
        });
        let is_as_wanted = is_marked && seen.owned_claims.contains(ordinal) == wanted;
        if claim.is_terminating || is_as_wanted {
            continue;
        }
        let owners = wanted.then(|| {
            json!([{
                "apiVersion": "lockstep.dev/v1alpha1", "kind": "SyncCluster",
                "name": valid.name, "uid": valid.uid,
            }])
        });
        let annotations: BTreeMap<&str, String> = notes
            .iter()
            .filter_map(|(key, value)| Some((*key, value.clone()?)))
            .collect();
        let name = claim_name(&valid.name, *ordinal);
        // The unique id keeps a claim from being made that was deleted meanwhile.
        let patch = json!({
            "apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {
                "name": name, "uid": claim.uid, "labels": labels,
                "annotations": annotations,
                "ownerReferences": owners.unwrap_or_else(|| json!([])),
            },
        });
        if let Err(error) = Box::pin(apply_claim(&claims, &name, &patch, &notes)).await {
            // One that has gone meanwhile would have to be made, which is refused: the operator has no right to.
            const WHAT: &str = "labels and owner of a volume";
            let found = claims.get_metadata_opt(&name).await;
            let found = found.map_err(refused(WHAT))?;
            if found.and_then(|found| found.metadata.uid).as_ref() == Some(&claim.uid) {
                return Err(refused(WHAT)(error));
            }
        }
    }
    Ok(())
}
