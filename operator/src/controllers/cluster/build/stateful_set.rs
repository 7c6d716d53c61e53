//! The StatefulSet.
//!
//! Invariants: the template depends on nothing that changes while a cluster is scaled, so scaling
//! restarts nobody. All pods start at once, because several nodes found a cluster together, and
//! only the plan replaces them. Fields that cannot change in place come from the plan.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{
        apps::v1::{StatefulSet, StatefulSetSpec, StatefulSetUpdateStrategy},
        core::v1::{
            PersistentVolumeClaim, PersistentVolumeClaimSpec, PodTemplateSpec,
            VolumeResourceRequirements,
        },
    },
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::ObjectMeta},
};

use super::{
    ACCOUNT_ANNOTATION, CLUSTER_VERSION_ANNOTATION, DEFAULT_MEMORY_ANNOTATION, IMAGE_ANNOTATION,
    LEAVING_ANNOTATION, LOCK_SHARDS_ANNOTATION, MIGRATING_ANNOTATION, OPERATOR_ANNOTATION, Plan,
    REPLICAS_ANNOTATION, REPLICATION_FACTOR_ANNOTATION, RESTORING_ANNOTATION, SHARDS_ANNOTATION,
    SPEC_ANNOTATION, STORAGE_CLASS_ANNOTATION, VOLUME, Valid, label_selector, metadata, peers_name,
    selector,
};
use crate::controllers::cluster::validate::{bytes, quantity};

/// Longest spec that is noted, in bytes: all annotations of an object have 256 KiB.
const MAX_NOTED_SPEC: usize = 128 << 10;

pub(super) fn stateful_set(
    valid: &Valid,
    plan: &Plan,
    template: PodTemplateSpec,
    keeper: &str,
) -> StatefulSet {
    let mut metadata = metadata(valid, valid.name.clone());
    metadata.annotations = Some(annotations(valid, plan, keeper));
    StatefulSet {
        metadata,
        spec: Some(StatefulSetSpec {
            replicas: Some(i32::try_from(plan.replicas).unwrap_or(i32::MAX)),
            service_name: Some(peers_name(&valid.name)),
            pod_management_policy: Some("Parallel".to_owned()),
            update_strategy: Some(StatefulSetUpdateStrategy {
                type_: Some("OnDelete".to_owned()),
                rolling_update: None,
            }),
            selector: label_selector(&valid.name),
            template: valid.kept_template.clone().unwrap_or(template),
            volume_claim_templates: Some(vec![claim(valid, plan)]),
            ..StatefulSetSpec::default()
        }),
        status: None,
    }
}

/// What is for ever: volumes that are left have it too.
fn founding(valid: &Valid) -> BTreeMap<String, String> {
    let mut annotations = BTreeMap::from([
        (SHARDS_ANNOTATION.to_owned(), valid.spec.shards.to_string()),
        (
            REPLICATION_FACTOR_ANNOTATION.to_owned(),
            valid.spec.replication_factor.to_string(),
        ),
    ]);
    if let Some(count) = valid.spec.lock_shards {
        annotations.insert(LOCK_SHARDS_ANNOTATION.to_owned(), count.to_string());
    }
    annotations
}

fn annotations(valid: &Valid, plan: &Plan, keeper: &str) -> BTreeMap<String, String> {
    let mut annotations = founding(valid);
    annotations.insert(REPLICAS_ANNOTATION.to_owned(), plan.replicas.to_string());
    annotations.insert(OPERATOR_ANNOTATION.to_owned(), keeper.to_owned());
    let class = serde_json::json!(valid.requested_class).to_string();
    annotations.insert(STORAGE_CLASS_ANNOTATION.to_owned(), class);
    if valid.account_name != valid.name {
        annotations.insert(ACCOUNT_ANNOTATION.to_owned(), valid.account_name.clone());
    }
    if let Ok(spec) = serde_json::to_string(&valid.spec)
        && spec.len() <= MAX_NOTED_SPEC
    {
        annotations.insert(SPEC_ANNOTATION.to_owned(), spec);
    }
    if let Some(record) = plan.release.record() {
        let version = record.version.to_string();
        annotations.insert(CLUSTER_VERSION_ANNOTATION.to_owned(), version);
        annotations.insert(IMAGE_ANNOTATION.to_owned(), record.image);
        if let Some(from) = record.migrating_from {
            annotations.insert(MIGRATING_ANNOTATION.to_owned(), from.to_string());
        }
    }
    if valid.has_default_memory {
        annotations.insert(DEFAULT_MEMORY_ANNOTATION.to_owned(), true.to_string());
    }
    if valid.is_restoring {
        annotations.insert(RESTORING_ANNOTATION.to_owned(), true.to_string());
    }
    if let Some(ordinal) = plan.leaving {
        annotations.insert(LEAVING_ANNOTATION.to_owned(), ordinal.to_string());
    }
    annotations
}

fn claim(valid: &Valid, plan: &Plan) -> PersistentVolumeClaim {
    let present = valid.template_size.clone();
    let present = present.filter(|size| bytes(size) == Some(plan.storage_bytes));
    let size = present.unwrap_or_else(|| quantity(plan.storage_bytes));
    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(VOLUME.to_owned()),
            labels: Some(selector(&valid.name)),
            annotations: valid.annotates_claims.then(|| founding(valid)),
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            storage_class_name: valid.template_class.clone(),
            resources: Some(VolumeResourceRequirements {
                requests: Some([("storage".to_owned(), Quantity(size))].into()),
                limits: None,
            }),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}
