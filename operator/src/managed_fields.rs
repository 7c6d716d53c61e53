//! Takes back the fields of an object that another program has recreated.
//!
//! Server-side apply removes only what no other manager owns, and whoever creates a copy owns all of it. Invariant: labels,
//! annotations and finalizers that are not the operator's stay with their owner.

use std::fmt::Debug;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{FieldsV1, ManagedFieldsEntry, ObjectMeta};
use kube::{
    Api,
    api::{Patch, PatchParams},
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// Nobody else writes this label, so its other owner has copied the object.
const MANAGED_BY: &str = "/f:metadata/f:labels/f:app.kubernetes.io~1managed-by";
const APPLY: &str = "Apply";

/// Makes `manager` the only owner of what it applies. Returns the object's resource version afterwards.
pub(crate) async fn reclaim<K: Clone + Debug + DeserializeOwned>(
    api: &Api<K>,
    manager: &str,
    found: &ObjectMeta,
    wanted: &ObjectMeta,
) -> kube::Result<Option<String>> {
    let entries = found.managed_fields.as_deref().unwrap_or_default();
    let Some(entries) = reassign(entries, manager, wanted) else {
        return Ok(found.resource_version.clone());
    };
    let patch = Patch::Merge(
        json!({"metadata": {"resourceVersion": found.resource_version, "managedFields": entries}}),
    );
    let name = found.name.as_deref().unwrap_or_default();
    let patched = api
        .patch_metadata(name, &PatchParams::default(), &patch)
        .await?;
    Ok(patched.metadata.resource_version)
}

/// The new `managedFields`, if they have to change.
fn reassign(
    entries: &[ManagedFieldsEntry],
    manager: &str,
    wanted: &ObjectMeta,
) -> Option<Vec<ManagedFieldsEntry>> {
    let is_own = |entry: &ManagedFieldsEntry| entry.manager.as_deref() == Some(manager);
    let is_copier = |entry: &ManagedFieldsEntry| {
        let fields = entry.fields_v1.as_ref();
        !is_own(entry) && fields.is_some_and(|fields| fields.0.pointer(MANAGED_BY).is_some())
    };
    let copier = entries.iter().find(|entry| is_copier(entry))?;
    let (mut own, mut reassigned) = (json!({}), Vec::new());
    for entry in entries {
        let mut fields = entry.fields_v1.clone().unwrap_or_default();
        if is_own(entry) && entry.operation.as_deref() == Some(APPLY) {
            unite(&mut own, fields.0);
            continue;
        }
        if is_copier(entry) {
            take(&mut own, &mut fields.0, wanted);
        }
        reassigned.push(ManagedFieldsEntry {
            fields_v1: Some(fields),
            ..entry.clone()
        });
    }
    reassigned.push(ManagedFieldsEntry {
        manager: Some(manager.to_owned()),
        operation: Some(APPLY.to_owned()),
        fields_v1: Some(FieldsV1(own)),
        ..copier.clone()
    });
    Some(reassigned)
}

/// Moves the operator's fields from one set to the other.
fn take(own: &mut Value, other: &mut Value, wanted: &ObjectMeta) {
    for part in ["f:spec", "f:data"] {
        let taken = other.as_object_mut().and_then(|other| other.remove(part));
        if let Some(Value::Object(mut fields)) = taken {
            // Kubernetes assigns these, and old API servers refuse their removal.
            fields.retain(|name, _| !name.starts_with("f:clusterIP"));
            unite(own, json!({part: fields}));
        }
    }
    for (part, applied) in [
        ("f:labels", &wanted.labels),
        ("f:annotations", &wanted.annotations),
    ] {
        let Some(Value::Object(fields)) = other.pointer_mut(&format!("/f:metadata/{part}")) else {
            continue;
        };
        fields.retain(|field, _| {
            let key = field.trim_start_matches("f:");
            let is_own = key.starts_with("lockstep.dev/")
                || applied
                    .as_ref()
                    .is_some_and(|applied| applied.contains_key(key));
            if is_own {
                unite(own, json!({"f:metadata": {part: {field: {}}}}));
            }
            !is_own
        });
    }
}

fn unite(into: &mut Value, more: Value) {
    if let (Value::Object(into), Value::Object(more)) = (into, more) {
        for (name, fields) in more {
            unite(into.entry(name).or_insert_with(|| json!({})), fields);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copier_keeps_only_what_is_not_the_operators() {
        let entry = |manager: &str, operation: &str, fields: Value| -> ManagedFieldsEntry {
            serde_json::from_value(
                json!({"manager": manager, "operation": operation, "fieldsV1": fields}),
            )
            .unwrap()
        };
        let wanted = json!({"labels": {"app.kubernetes.io/managed-by": "operator"}});
        let wanted: ObjectMeta = serde_json::from_value(wanted).unwrap();
        let person = entry("edit", "Update", json!({"f:spec": {"f:externalIPs": {}}}));
        let copied = json!({
            "f:metadata": {
                "f:labels": {"f:app.kubernetes.io/managed-by": {}, "f:team": {}},
                "f:annotations": {"f:lockstep.dev/restoring": {}, "f:note": {}},
            },
            "f:spec": {"f:ports": {}, "f:clusterIP": {}},
        });
        let found = [
            entry("operator", APPLY, json!({"f:spec": {"f:type": {}}})),
            entry("velero", "Update", copied),
            person.clone(),
        ];
        let left =
            json!({"f:metadata": {"f:labels": {"f:team": {}}, "f:annotations": {"f:note": {}}}});
        let own = json!({
            "f:metadata": {"f:labels": {"f:app.kubernetes.io/managed-by": {}}, "f:annotations": {"f:lockstep.dev/restoring": {}}},
            "f:spec": {"f:ports": {}, "f:type": {}},
        });
        let expected = [
            entry("velero", "Update", left),
            person,
            entry("operator", APPLY, own),
        ];
        assert_eq!(reassign(&found, "operator", &wanted).unwrap(), expected);
        assert_eq!(reassign(&expected, "operator", &wanted), None);
    }
}
