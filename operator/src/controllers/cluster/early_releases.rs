//! Recognizes claims of the first two releases, which do not note their cluster version.
//!
//! Invariant: no other module tells one earlier release from another by its claims.

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt as _;

use super::{
    build::{CLUSTER_VERSION_ANNOTATION, ENCRYPTED_ANNOTATION, SHARDS_ANNOTATION, TLS_ANNOTATION},
    dereference::{annotated, is_labelled},
    observed::ClusterVersion,
};
use crate::members::early_releases::{FIRST, SECOND};

/// The version of a claim that notes none. The first release's operator labelled its claims, and noted nothing on them.
/// A claim without labels comes from a snapshot or from a person, and may hold anything.
pub(super) fn of_claim(claim: &PersistentVolumeClaim, cluster: &str) -> Option<ClusterVersion> {
    let marks = [SHARDS_ANNOTATION, TLS_ANNOTATION, ENCRYPTED_ANNOTATION];
    if marks
        .iter()
        .any(|mark| claim.annotations().contains_key(*mark))
    {
        return Some(SECOND);
    }
    let noted = annotated(claim, CLUSTER_VERSION_ANNOTATION).map(ClusterVersion);
    (is_labelled(claim, cluster) && noted.is_none_or(|noted| noted == FIRST)).then_some(FIRST)
}

/// Whether a claim without the settings of its cluster is known to have served without TLS or encryption.
pub(super) fn is_unprotected(claim: &PersistentVolumeClaim, cluster: &str) -> bool {
    of_claim(claim, cluster) == Some(FIRST)
}
