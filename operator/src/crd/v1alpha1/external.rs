//! What all objects have that describe a resource of a cluster, such as a queue.
//!
//! Invariant: a kind adds only what its resource is; see [`crate::controllers::external`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::Condition;

/// Names a `SyncCluster`.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
pub struct ClusterRef {
    /// Its name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Its namespace. Default: this object's. Another one works only if the cluster's `allowedNamespaces` selects this
    /// object's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
}

/// Names an object in the same namespace.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
pub struct LocalRef {
    /// Its name.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9][-.a-z0-9]*$"))]
    pub name: String,
}

/// What becomes of a user or a backup whose object is deleted.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Disposal {
    /// It stays.
    #[default]
    Retain,
    /// It goes.
    Delete,
}

/// What becomes of a resource whose object is deleted.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DeletionPolicy {
    /// It stays, with all that it holds.
    #[default]
    Retain,
    /// It goes, with all that it holds.
    Delete,
    /// It goes once it is empty.
    DeleteIfEmpty,
}

impl From<Disposal> for DeletionPolicy {
    fn from(disposal: Disposal) -> Self {
        match disposal {
            Disposal::Retain => Self::Retain,
            Disposal::Delete => Self::Delete,
        }
    }
}

/// What the operator says about a resource.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq)]
#[serde(rename_all = "camelCase")]
pub struct ExternalStatus {
    /// The generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,
    /// `Available` and `Ready`: it is as `spec` says.
    #[serde(default)]
    #[schemars(extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["type"]))]
    pub conditions: Vec<Condition>,
    /// Its name in the cluster.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub name: String,
    /// Of a user: its Secret, as Service Binding looks for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<LocalRef>,
    /// Of a cache with a Redis: the version of the Secret that the cluster was last given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_version: Option<String>,
}
