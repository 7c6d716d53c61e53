//! Reads the settings that were fixed when the cluster was created, from its StatefulSet or its volume claims.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{
        apps::v1::StatefulSet,
        core::v1::{PersistentVolumeClaim, Pod as KubePod},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt as _;

use super::{
    annotated, capacity, requested, requested_class, size, storage_class, storage_template, tls,
};
use crate::controllers::cluster::{
    build::{
        ENCRYPTED_ANNOTATION, LOCK_SHARDS_ANNOTATION, REPLICATION_FACTOR_ANNOTATION,
        SHARDS_ANNOTATION, TLS_ANNOTATION, encrypts,
    },
    early_releases::is_unprotected,
    observed::Ordinal,
    stage::{Progress, Stage},
    validate::{Founded, FoundedStorage},
};

/// What was decided before, if the cluster was made.
pub(super) fn founded(
    cluster: &str,
    set: Option<&StatefulSet>,
    pods: &[KubePod],
    volumes: &BTreeMap<Ordinal, PersistentVolumeClaim>,
) -> Option<Founded> {
    // Pods may be there without a set, and are what others talk to. What is being deleted may be a predecessor's.
    let stays = |metadata: &ObjectMeta| metadata.deletion_timestamp.is_none();
    let running = pods.iter().find(|pod| stays(&pod.metadata));
    let founded = set.map(|set| founded_by(set, volumes)).or_else(|| {
        let mut kept = volumes
            .values()
            .filter(|claim| running.is_some() || stays(&claim.metadata));
        let noted = kept
            .clone()
            .map(founded_on)
            .find(|founded| founded.shards.is_some());
        // Its clients do not expect TLS.
        let plain = kept.find(|claim| is_unprotected(claim, cluster));
        noted.or_else(|| plain.map(founded_on))
    })?;
    Some(Founded {
        tls: tls::progress(set, pods).or(founded.tls),
        ..founded
    })
}

fn founded_by(set: &StatefulSet, volumes: &BTreeMap<Ordinal, PersistentVolumeClaim>) -> Founded {
    let largest = volumes.values().filter_map(capacity).max();
    let template = storage_template(set);
    let pod = set
        .spec
        .as_ref()
        .and_then(|spec| spec.template.spec.as_ref());
    Founded {
        shards: annotated(set, SHARDS_ANNOTATION),
        lock_shards: annotated(set, LOCK_SHARDS_ANNOTATION),
        replication_factor: annotated(set, REPLICATION_FACTOR_ANNOTATION),
        storage: Some(FoundedStorage {
            class: template.and_then(storage_class),
            requested_class: requested_class(set),
            size: template.and_then(size).unwrap_or_default().to_owned(),
            least_bytes: template.and_then(requested).min(largest).unwrap_or(0),
            is_annotated: template.is_none_or(|one| !one.annotations().is_empty()),
        }),
        tls: None,
        encrypts: pod.map(encrypts),
    }
}

/// What is for ever of a cluster whose volumes alone are left. Their class may be the default one's name, and
/// one of them may be larger than the others.
fn founded_on(volume: &PersistentVolumeClaim) -> Founded {
    let has_tls = volume.annotations().contains_key(TLS_ANNOTATION);
    let stage = if has_tls {
        Stage::Require
    } else {
        Stage::Plain
    };
    Founded {
        shards: annotated(volume, SHARDS_ANNOTATION),
        lock_shards: annotated(volume, LOCK_SHARDS_ANNOTATION),
        replication_factor: annotated(volume, REPLICATION_FACTOR_ANNOTATION),
        storage: None,
        tls: Some(Progress::stopped(stage)),
        encrypts: Some(volume.annotations().contains_key(ENCRYPTED_ANNOTATION)),
    }
}
