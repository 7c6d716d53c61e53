//! Who may connect, and what Prometheus scrapes.
//!
//! Invariant: only the cluster's own nodes reach the peer port. The other ports are open to anybody
//! unless the spec names peers, and always to the operator. The client port is always open to backups, and
//! during a restore to nobody else.

use k8s_openapi::{
    api::networking::v1::{
        NetworkPolicy, NetworkPolicyIngressRule, NetworkPolicyPeer, NetworkPolicyPort,
        NetworkPolicySpec,
    },
    apimachinery::pkg::{apis::meta::v1::LabelSelector, util::intstr::IntOrString},
};
use kube::core::{ApiResource, DynamicObject, GroupVersionKind};
use serde_json::json;

use super::{Valid, label_selector, metadata, tls};
use crate::{
    controllers::cluster::ports::{CLIENT_PORT, HTTP_PORT, PEER_PORT, of_protocols},
    job,
};

fn port(port: u16) -> NetworkPolicyPort {
    NetworkPolicyPort {
        port: Some(IntOrString::Int(i32::from(port))),
        protocol: Some("TCP".to_owned()),
        end_port: None,
    }
}

/// The pods of the operators whose lease is `keeper`, which is `NAMESPACE/NAME`.
fn operators(keeper: &str) -> NetworkPolicyPeer {
    let labelled = |key: &str, value: &str| LabelSelector {
        match_labels: Some([(key.to_owned(), value.to_owned())].into()),
        match_expressions: None,
    };
    let namespace = keeper.split('/').next().unwrap_or_default();
    NetworkPolicyPeer {
        namespace_selector: Some(labelled("kubernetes.io/metadata.name", namespace)),
        pod_selector: Some(labelled("app.kubernetes.io/name", "lockstep-operator")),
        ip_block: None,
    }
}

pub(super) fn policy(valid: &Valid, keeper: &str) -> NetworkPolicy {
    let nodes = NetworkPolicyPeer {
        pod_selector: Some(label_selector(&valid.name)),
        ..NetworkPolicyPeer::default()
    };
    let ours = [nodes.clone(), operators(keeper)];
    let rule = |number, named: &[NetworkPolicyPeer]| NetworkPolicyIngressRule {
        ports: Some(vec![port(number)]),
        from: (!named.is_empty()).then(|| [named, &ours].concat()),
    };
    let backups = [NetworkPolicyPeer {
        pod_selector: Some(LabelSelector {
            match_labels: Some(job::selector(&valid.name)),
            match_expressions: None,
        }),
        ..NetworkPolicyPeer::default()
    }];
    let clients = match valid.spec.network_policy.clients.as_slice() {
        _ if valid.is_restoring => rule(CLIENT_PORT, &backups),
        [] => rule(CLIENT_PORT, &[]),
        named => rule(CLIENT_PORT, &[named, &backups].concat()),
    };
    // The gateway serves data on this port too, so it is never more open than the client port by default.
    let monitors = match valid.spec.network_policy.monitors.as_slice() {
        _ if valid.is_restoring => rule(HTTP_PORT, &backups),
        [] => rule(HTTP_PORT, &valid.spec.network_policy.clients),
        named => rule(HTTP_PORT, named),
    };
    let peers = NetworkPolicyIngressRule {
        ports: Some(vec![port(PEER_PORT)]),
        from: Some(vec![nodes]),
    };
    let open = of_protocols(&valid.spec).filter(|_| !valid.is_restoring);
    let protocols = open.map(|(_, port)| rule(port, &valid.spec.network_policy.clients));
    NetworkPolicy {
        metadata: metadata(valid, valid.account_name.clone()),
        spec: Some(NetworkPolicySpec {
            pod_selector: Some(label_selector(&valid.name)),
            policy_types: Some(vec!["Ingress".to_owned()]),
            ingress: Some(
                [clients, monitors, peers]
                    .into_iter()
                    .chain(protocols)
                    .collect(),
            ),
            egress: None,
        }),
    }
}

/// How the Prometheus operator's `PodMonitor` is asked for.
#[must_use]
pub(crate) fn pod_monitor_resource() -> ApiResource {
    ApiResource::from_gvk(&GroupVersionKind::gvk(
        "monitoring.coreos.com",
        "v1",
        "PodMonitor",
    ))
}

pub(super) fn pod_monitor(valid: &Valid) -> DynamicObject {
    let mut object = DynamicObject::new(&valid.name, &pod_monitor_resource());
    object.metadata = metadata(valid, valid.name.clone());
    if let Some(labels) = &mut object.metadata.labels {
        labels.extend(valid.spec.monitoring.labels.clone());
    }
    object.data = json!({"spec": {
        "selector": label_selector(&valid.name),
        "podMetricsEndpoints": [tls::scrape(valid)],
    }});
    object
}

#[cfg(test)]
mod tests;
