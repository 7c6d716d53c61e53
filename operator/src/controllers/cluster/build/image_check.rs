//! The pod that finds out what an image supports.
//!
//! Invariant: it is pulled, scheduled and confined like a node, but has no volumes, no token and not a node's labels, so
//! it can touch no data and gets no traffic.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::core::v1::{Affinity, Container, Pod, PodSpec, PodTemplateSpec, ResourceRequirements},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};

use super::{
    CLUSTER_LABEL, CONTAINER, GENERATION_ANNOTATION, IMAGE_ANNOTATION, INSTANCE_LABEL,
    MANAGED_BY_LABEL, MANAGER, Valid, metadata,
};
use crate::limit_range::{DefaultAmount, Resource};

/// Small, so that the pod fits beside the nodes.
const RESOURCES: [DefaultAmount; 2] = [
    DefaultAmount {
        resource: Resource::Cpu,
        request: 100,
        limit: 100,
    },
    DefaultAmount {
        resource: Resource::Memory,
        request: 64 << 20,
        limit: 64 << 20,
    },
];

/// The container that prints what the image supports.
pub(crate) const VERSION: &str = "version";

/// The pod's name.
pub(crate) fn name(cluster: &str) -> String {
    format!("{cluster}-image-check")
}

/// The labels by which the pod is found.
pub(crate) fn selector(cluster: &str) -> BTreeMap<String, String> {
    [
        ("app.kubernetes.io/name", "lockstep"),
        ("app.kubernetes.io/component", "image-check"),
        (MANAGED_BY_LABEL, MANAGER),
        (CLUSTER_LABEL, cluster),
    ]
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .into()
}

/// The pod for the wanted image, modelled on the `template` of the nodes.
pub(super) fn pod(valid: &Valid, template: &PodTemplateSpec) -> Pod {
    let labels = template.metadata.clone().and_then(|found| found.labels);
    let mut labels = labels.unwrap_or_default();
    labels.remove(INSTANCE_LABEL);
    labels.extend(selector(&valid.name));
    let notes = [
        (GENERATION_ANNOTATION, valid.generation.to_string()),
        (IMAGE_ANNOTATION, valid.desired.image.clone()),
    ];
    let nodes = template.spec.clone().unwrap_or_default();
    let containers = vec![container(valid, &nodes)];
    // A required anti-affinity would keep it off every machine that has a node.
    let affinity = nodes.affinity.map(|affinity| Affinity {
        node_affinity: affinity.node_affinity,
        ..Affinity::default()
    });
    Pod {
        metadata: ObjectMeta {
            labels: Some(labels),
            annotations: Some(notes.map(|(key, value)| (key.to_owned(), value)).into()),
            ..metadata(valid, name(&valid.name))
        },
        spec: Some(PodSpec {
            affinity,
            automount_service_account_token: Some(false),
            containers,
            enable_service_links: Some(false),
            image_pull_secrets: nodes.image_pull_secrets,
            node_selector: nodes.node_selector,
            priority_class_name: nodes.priority_class_name,
            restart_policy: Some("Never".to_owned()),
            runtime_class_name: nodes.runtime_class_name,
            scheduler_name: nodes.scheduler_name,
            security_context: nodes.security_context,
            service_account_name: nodes.service_account_name,
            tolerations: nodes.tolerations,
            ..PodSpec::default()
        }),
        status: None,
    }
}

fn container(valid: &Valid, nodes: &PodSpec) -> Container {
    let node = nodes.containers.iter().find(|one| one.name == CONTAINER);
    let ranges = &valid.limit_ranges;
    let args = [VERSION, "--out=/dev/termination-log"];
    Container {
        name: VERSION.to_owned(),
        image: Some(valid.desired.image.clone()),
        image_pull_policy: node.and_then(|node| node.image_pull_policy.clone()),
        args: Some(args.map(str::to_owned).into()),
        resources: Some(ranges.complete(ResourceRequirements::default(), &RESOURCES)),
        security_context: node.and_then(|node| node.security_context.clone()),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        ..Container::default()
    }
}
