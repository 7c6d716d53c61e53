//! `SyncUser`: a caller of a cluster, and what it may do.
//!
//! Invariant: a spec cannot choose the user's name, so it cannot pose as somebody else.

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{ClusterRef, Disposal, ExternalStatus};

/// A user of a Lockstep cluster, with a Secret that has all it needs to connect.
#[derive(CustomResource, KubeSchema, Serialize, Deserialize, Clone, Debug, PartialEq)]
#[kube(
    group = "lockstep.dev",
    version = "v1alpha1",
    kind = "SyncUser",
    plural = "syncusers",
    shortname = "syncu",
    namespaced,
    status = "ExternalStatus",
    derive = "PartialEq",
    doc = "A user of a Lockstep cluster, with a Secret that has all it needs to connect.",
    printcolumn(
        name = "Cluster",
        type_ = "string",
        json_path = ".spec.clusterRef.name"
    ),
    printcolumn(name = "User", type_ = "string", json_path = ".status.name"),
    printcolumn(name = "Secret", type_ = "string", json_path = ".status.binding.name"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(
        name = "Age",
        type_ = "date",
        json_path = ".metadata.creationTimestamp"
    )
)]
#[serde(rename_all = "camelCase")]
pub struct SyncUserSpec {
    /// The cluster that the user calls. Cannot be changed later.
    #[x_kube(validation = Rule::new("self == oldSelf").message("clusterRef is fixed when the user is created"))]
    pub cluster_ref: ClusterRef,
    /// How the user proves who it is. Cannot be changed later.
    #[serde(default)]
    #[x_kube(validation = Rule::new("self == oldSelf").message("authentication is fixed when the user is created"))]
    pub authentication: Authentication,
    /// With the type `token`: where the token comes from, and how it is replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<TokenSpec>,
    /// The Secret that the operator writes, in this namespace. Default: the name of this object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub secret_name: Option<String>,
    /// What the user may do: at most 256 entries. Default: nothing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub permissions: Vec<Permission>,
    /// What becomes of the user and its Secret when this object is deleted: `Delete` (default) deletes both; with
    /// `Retain` both stay and keep working.
    #[serde(default = "default_deletion_policy")]
    pub deletion_policy: Disposal,
}

/// Unlike a queue, a user holds no data, and whoever deletes it expects its access to end.
const fn default_deletion_policy() -> Disposal {
    Disposal::Delete
}

/// How a user proves who it is.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Authentication {
    /// `token` (default), `tls` for a client certificate, or `serviceAccount`.
    #[serde(default, rename = "type")]
    pub kind: Proof,
    /// With `serviceAccount`: which one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account: Option<AccountRef>,
}

/// Where a user's token comes from, and how it is replaced.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct TokenSpec {
    /// Your own token: 16 to 1,024 random ASCII characters without spaces. A new value replaces it within a minute.
    /// Default: the operator generates one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<SecretKeyRef>,
    /// Any number: each change has the operator generate a new token. Not with `secretKeyRef`. Default 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rotation: Option<i64>,
    /// How long a replaced token goes on working. It also applies to those that were replaced earlier, so `0s` revokes
    /// them. Default `24h`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^([0-9]{1,6}(s|m|h))+$"))]
    pub grace_period: Option<String>,
}

/// Names an entry of a Secret in the same namespace.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
pub struct SecretKeyRef {
    /// The Secret. The operator only reads it.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The entry. Default `token`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub key: Option<String>,
}

/// What a user shows.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub enum Proof {
    /// A token: see `spec.token`.
    #[default]
    Token,
    /// A certificate that the operator issues and renews.
    Tls,
    /// A token that Kubernetes gives its pod.
    ServiceAccount,
}

/// Names a ServiceAccount.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct AccountRef {
    /// Its name.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// Its namespace. Default: this object's. Only a user in the cluster's namespace may name another.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,
}

/// Allows some verbs on some names.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct Permission {
    /// `lock`, `queue`, `cache` (by namespace of keys) or `cluster`.
    pub service: Service,
    /// All names that begin so. Default: all names.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    #[schemars(length(max = 512))]
    pub prefix: String,
    /// Any of `read`, `use` and `admin`. Each includes those before it. Queues also have `publish`, `consume` and `redrive`.
    #[schemars(length(min = 1, max = 6))]
    pub verbs: Vec<Verb>,
}

/// What a permission is about.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum Service {
    /// Locks, semaphores, elections and barriers.
    Lock,
    /// Queues.
    Queue,
    /// Namespaces of the cache.
    Cache,
    /// Nodes, users and backups.
    Cluster,
}

/// What a permission allows.
#[derive(
    Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord,
)]
#[serde(rename_all = "lowercase")]
pub enum Verb {
    /// Look.
    Read,
    /// Only send messages to a queue or topic.
    Publish,
    /// Look, take messages from a queue, and subscribe to a topic.
    Consume,
    /// Look, and send a queue's dead letters back.
    Redrive,
    /// Look, take locks, send and take messages, and write keys.
    Use,
    /// Also create, change and delete.
    Admin,
}
