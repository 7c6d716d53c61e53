//! The services: one for the names of the nodes, one for clients, and perhaps one for each node.
//!
//! Invariant: nodes have names before they are ready, or a cluster could never be founded; clients
//! only reach nodes that are ready, and none while a backup is being restored.

use k8s_openapi::{
    api::core::v1::{Service, ServicePort, ServiceSpec},
    apimachinery::pkg::util::intstr::IntOrString,
};
use kube::ResourceExt as _;

use super::{NODE_SERVICE_LABEL, Valid, external_host, metadata, non_empty, peers_name, selector};
use crate::{
    controllers::cluster::ports::{CLIENT_PORT, HTTP_PORT, PEER_PORT, of_protocols},
    crd::v1alpha1::ServiceKind,
};

/// A label that no pod has.
const CLOSED_LABEL: &str = "lockstep.dev/closed";
/// The label by which a StatefulSet names each pod.
const POD_LABEL: &str = "statefulset.kubernetes.io/pod-name";
/// Has ExternalDNS publish a service's address.
const HOSTNAME_ANNOTATION: &str = "external-dns.alpha.kubernetes.io/hostname";

fn port(name: &str, port: u16) -> ServicePort {
    ServicePort {
        name: Some(name.to_owned()),
        port: i32::from(port),
        target_port: Some(IntOrString::String(name.to_owned())),
        protocol: Some("TCP".to_owned()),
        ..ServicePort::default()
    }
}

pub(super) fn peers(valid: &Valid) -> Service {
    Service {
        metadata: metadata(valid, peers_name(&valid.name)),
        spec: Some(ServiceSpec {
            cluster_ip: Some("None".to_owned()),
            selector: Some(selector(&valid.name)),
            publish_not_ready_addresses: Some(true),
            ports: Some(vec![
                port("client", CLIENT_PORT),
                port("peer", PEER_PORT),
                port("http", HTTP_PORT),
            ]),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

pub(super) fn clients(valid: &Valid) -> Service {
    let service = &valid.spec.service;
    let mut metadata = metadata(valid, valid.name.clone());
    if !service.annotations.is_empty() {
        metadata.annotations = Some(service.annotations.clone());
    }
    let mut selector = selector(&valid.name);
    if valid.is_restoring {
        selector.insert(CLOSED_LABEL.to_owned(), "restoring".to_owned());
    }
    // The Go client calls the gateway. Other types of service would publish the console with it.
    let http = (service.kind == ServiceKind::ClusterIP).then_some(("http", HTTP_PORT));
    let ports = [("client", CLIENT_PORT)]
        .into_iter()
        .chain(of_protocols(&valid.spec))
        .chain(http);
    Service {
        metadata,
        spec: Some(ServiceSpec {
            type_: Some(service.kind.name().to_owned()),
            load_balancer_class: service.load_balancer_class.clone(),
            load_balancer_source_ranges: non_empty(&service.load_balancer_source_ranges),
            external_traffic_policy: service
                .external_traffic_policy
                .map(|policy| policy.name().to_owned()),
            selector: Some(selector),
            ports: Some(ports.map(|(name, number)| port(name, number)).collect()),
            ..ServiceSpec::default()
        }),
        status: None,
    }
}

pub(super) fn nodes(valid: &Valid, pods: u32) -> Vec<Service> {
    let services = (0..pods).filter_map(|ordinal| {
        let pod = format!("{}-{ordinal}", valid.name);
        let host = external_host(valid, &pod)?;
        let mut service = clients(valid);
        service
            .spec
            .as_mut()?
            .selector
            .as_mut()?
            .insert(POD_LABEL.to_owned(), pod.clone());
        service
            .annotations_mut()
            .insert(HOSTNAME_ANNOTATION.to_owned(), host);
        service
            .labels_mut()
            .insert(NODE_SERVICE_LABEL.to_owned(), valid.name.clone());
        service.metadata.name = Some(pod);
        Some(service)
    });
    services.collect()
}
