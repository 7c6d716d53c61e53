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
        DEFAULT_MEMORY_ANNOTATION, ENCRYPTED_ANNOTATION, LOCK_SHARDS_ANNOTATION,
        REPLICATION_FACTOR_ANNOTATION, SHARDS_ANNOTATION, TLS_ANNOTATION, encrypts,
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
    let founded = set.map(|set| founded_by(set, volumes)).or_else(|| {
        let mut kept = kept(pods, volumes);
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

/// True for a new cluster, and for one that says it was founded so.
pub(super) fn has_default_memory(
    set: Option<&StatefulSet>,
    pods: &[KubePod],
    volumes: &BTreeMap<Ordinal, PersistentVolumeClaim>,
) -> bool {
    if let Some(set) = set {
        return set.annotations().contains_key(DEFAULT_MEMORY_ANNOTATION);
    }
    let mut kept = kept(pods, volumes).peekable();
    kept.peek().is_none()
        || kept.any(|claim| claim.annotations().contains_key(DEFAULT_MEMORY_ANNOTATION))
}

/// The claims that a cluster without a StatefulSet goes on with.
fn kept<'a>(
    pods: &[KubePod],
    volumes: &'a BTreeMap<Ordinal, PersistentVolumeClaim>,
) -> impl Iterator<Item = &'a PersistentVolumeClaim> + Clone {
    // Pods may be there without a set, and are what others talk to. What is being deleted may be a predecessor's.
    let stays = |metadata: &ObjectMeta| metadata.deletion_timestamp.is_none();
    let is_running = pods.iter().any(|pod| stays(&pod.metadata));
    volumes
        .values()
        .filter(move |claim| is_running || stays(&claim.metadata))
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
