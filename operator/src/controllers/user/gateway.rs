//! Where pods find a cluster's HTTP gateway, which the Go client calls.
//!
//! Invariant: each host is in the nodes' certificates.

use kube::ResourceExt as _;

use crate::{
    controllers::cluster::{build::peers_name, ports::HTTP_PORT},
    crd::v1alpha1::{ServiceKind, SyncCluster},
};

/// Enough to find a node that is up. More would change every user's Secret whenever the cluster is scaled.
const MAX_PODS: usize = 3;

/// Addresses, separated by commas. A Service that is published lacks the gateway, so then they are those of pods.
pub(super) fn endpoints(cluster: Option<&SyncCluster>, service_host: &str) -> String {
    let Some(cluster) =
        cluster.filter(|cluster| cluster.spec.service.kind != ServiceKind::ClusterIP)
    else {
        return format!("{service_host}:{HTTP_PORT}");
    };
    let (name, namespace) = (cluster.name_any(), cluster.namespace().unwrap_or_default());
    let peers = peers_name(&name);
    let ordinals = (0..cluster.spec.nodes).take(MAX_PODS);
    let pods =
        ordinals.map(|ordinal| format!("{name}-{ordinal}.{peers}.{namespace}.svc:{HTTP_PORT}"));
    pods.collect::<Vec<_>>().join(",")
}
