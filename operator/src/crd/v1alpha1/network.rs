//! How a cluster is reached, and by whom.
//!
//! Invariant: as of [`super::SyncCluster`]: every field is documented with its default.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The service that clients connect to.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, Default, PartialEq, Eq)]
#[serde(rename_all = "camelCase")]
pub struct ClientService {
    /// `ClusterIP` (default), `NodePort` or `LoadBalancer`.
    #[serde(default, rename = "type")]
    pub kind: ServiceKind,
    /// Annotations of the service, for example for a cloud's load balancer. Default none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// With `LoadBalancer`: the networks that may connect, such as `10.0.0.0/8`. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub load_balancer_source_ranges: Vec<String>,
    /// With `LoadBalancer`: which implementation provides it. Default: the cloud's. It changes only with `type`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_balancer_class: Option<String>,
    /// With `NodePort` or `LoadBalancer`: `Cluster` (default), or `Local`, which keeps the addresses of clients.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "TrafficPolicy")]
    pub external_traffic_policy: Option<TrafficPolicy>,
    /// Gives each node such a service of its own, named after its pod, and the address `POD.DOMAIN:7400`, so that
    /// clients outside reach leaders directly. All clients must be able to resolve these names. Not with `NodePort`.
    /// Default none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 190))]
    pub node_domain: Option<String>,
}

/// Where a machine sends connections from outside.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, PartialEq, Eq)]
pub enum TrafficPolicy {
    /// To any pod.
    Cluster,
    /// To its own pods.
    Local,
}

impl TrafficPolicy {
    /// As Kubernetes spells it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "Cluster",
            Self::Local => "Local",
        }
    }
}

/// From where a service is reached.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ServiceKind {
    /// From inside of the Kubernetes cluster.
    #[default]
    ClusterIP,
    /// At a port of every machine too.
    NodePort,
    /// Through a cloud's load balancer too.
    LoadBalancer,
}

impl ServiceKind {
    /// As Kubernetes spells it.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ClusterIP => "ClusterIP",
            Self::NodePort => "NodePort",
            Self::LoadBalancer => "LoadBalancer",
        }
    }
}

/// Who may connect.
#[derive(Serialize, Deserialize, JsonSchema, Clone, Debug, PartialEq)]
pub struct NetworkPolicySpec {
    /// Creates a `NetworkPolicy` that admits only the cluster's own nodes to the peer port 7401. Default
    /// `true`.
    #[serde(default = "yes")]
    pub enabled: bool,
    /// Who may reach the client port 7400 and those of `protocols`, besides the nodes and the operator. Default: anybody.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub clients: Vec<NetworkPolicyPeer>,
    /// Who may reach port 7402, with metrics, the console and the HTTP gateway, besides the nodes and the operator.
    /// Default: as `clients`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub monitors: Vec<NetworkPolicyPeer>,
}

impl Default for NetworkPolicySpec {
    fn default() -> Self {
        Self {
            enabled: true,
            clients: Vec::new(),
            monitors: Vec::new(),
        }
    }
}

const fn yes() -> bool {
    true
}
