//! The pods' template.
//!
//! Invariants: fit for the restricted Pod Security Standard; the same for every pod (what differs comes
//! from the pod's own fields); only what `spec` says about a node's program is in it.

use k8s_openapi::{
    api::core::v1::{
        Capabilities, Container, ContainerPort, DownwardAPIVolumeFile, DownwardAPIVolumeSource,
        EnvVar, EnvVarSource, HTTPGetAction, LocalObjectReference, ObjectFieldSelector,
        PodSecurityContext, PodSpec, PodTemplateSpec, Probe, ResourceRequirements, SeccompProfile,
        SecurityContext, Volume, VolumeMount,
    },
    apimachinery::pkg::{apis::meta::v1::ObjectMeta, util::intstr::IntOrString},
};

use super::{
    BuildError, CONTAINER, IMAGE_ANNOTATION, MACHINE_ANNOTATION, VOLUME, VOLUME_ANNOTATION, Valid,
    ZONE_ANNOTATION, allowed_hosts, defaults, encryption, external_host, keygen, labels, non_empty,
    oidc, overlay, pod_host, separation, tls,
};
use crate::{
    controllers::cluster::ports::{CLIENT_PORT, HTTP_PORT, PEER_PORT, of_protocols},
    limit_range::{has_memory_limit, quantities},
    served::Served,
};

/// The unprivileged user of the image.
const USER: i64 = 65_532;
/// Where the volume is.
pub(super) const MOUNT: &str = "/var/lib/lockstep";
/// Where a node keeps its data, on that volume.
pub(super) const DATA_DIR: &str = "/var/lib/lockstep/data";
/// The volume with what the operator tells of the pod's machine; its name is not one that a user would take.
const ZONE_VOLUME: &str = "lockstep-zone";
/// Where that is.
const ZONE_MOUNT: &str = "/etc/lockstep-zone";
/// The file with the machine's zone. Kubernetes writes it anew when the annotation comes, which may be after
/// the node has started.
const ZONE_FILE: &str = "zone";
/// The same with the machine's name.
const MACHINE_FILE: &str = "machine";
/// The same with what the operator knows of the volume.
const VOLUME_FILE: &str = "volume";
/// How long a node may take to hand its leads over and stop, in seconds.
const GRACE_SECONDS: i64 = 60;
/// How long a node may take to open its data, in probes of 2 s: ten minutes, after which it hangs.
const STARTUP_PROBES: i32 = 300;

pub(super) fn template(
    valid: &Valid,
    image: Option<&String>,
    served: Served,
) -> Result<PodTemplateSpec, BuildError> {
    let mut template = preset(valid, served);
    if let Some(patch) = &valid.spec.pod_template {
        template = overlay::lay(template, patch, &valid.name)?;
    }
    if let Some(pod) = &mut template.spec {
        if pod.image_pull_secrets.is_none() {
            let names = valid.default_pull_secrets.iter().cloned();
            let secrets: Vec<_> = names.map(|name| LocalObjectReference { name }).collect();
            pod.image_pull_secrets = non_empty(&secrets);
        }
        let has_sidecars = pod.containers.len() > 1;
        let needs_limit =
            valid.has_default_memory && !pod.resources.as_ref().is_some_and(has_memory_limit);
        // After the overlay, so that only the plan chooses the image.
        for node in pod
            .containers
            .iter_mut()
            .filter(|one| one.name == CONTAINER)
        {
            node.image = image.cloned();
            if needs_limit {
                let resources = node.resources.get_or_insert_default();
                valid.limit_ranges.default_node_memory(resources);
            }
            if let Some(resources) = &mut node.resources {
                valid.limit_ranges.fit_node(resources, has_sidecars);
            }
        }
        separation::enforce(pod, valid);
        if valid.has_tls() {
            keygen::add(pod);
        }
    }
    if let Some(image) = image {
        let metadata = template.metadata.get_or_insert_default();
        let annotations = metadata.annotations.get_or_insert_default();
        annotations.insert(IMAGE_ANNOTATION.to_owned(), image.clone());
    }
    Ok(template)
}

fn preset(valid: &Valid, served: Served) -> PodTemplateSpec {
    let user = (!served.assigns_users).then_some(USER);
    PodTemplateSpec {
        metadata: Some(ObjectMeta {
            labels: Some(labels(valid)),
            annotations: Some(
                [(
                    "kubectl.kubernetes.io/default-container".to_owned(),
                    CONTAINER.to_owned(),
                )]
                .into(),
            ),
            ..ObjectMeta::default()
        }),
        spec: Some(PodSpec {
            affinity: valid.spec.affinity.clone(),
            automount_service_account_token: Some(defaults::audience(valid).is_some()),
            containers: vec![container(valid, served)],
            enable_service_links: Some(false),
            image_pull_secrets: non_empty(&valid.spec.image_pull_secrets),
            priority_class_name: valid.spec.priority_class_name.clone(),
            security_context: Some(PodSecurityContext {
                run_as_non_root: Some(true),
                run_as_user: user,
                run_as_group: user,
                fs_group: user,
                fs_group_change_policy: Some("OnRootMismatch".to_owned()),
                seccomp_profile: Some(SeccompProfile {
                    type_: "RuntimeDefault".to_owned(),
                    localhost_profile: None,
                }),
                ..PodSecurityContext::default()
            }),
            service_account_name: Some(valid.account_name.clone()),
            termination_grace_period_seconds: Some(GRACE_SECONDS),
            tolerations: non_empty(&valid.spec.tolerations),
            topology_spread_constraints: Some(separation::constraints(valid)),
            volumes: Some(
                [zone_volume()]
                    .into_iter()
                    .chain(tls::volume(valid))
                    .chain(oidc::volume(valid))
                    .chain(encryption::volume(valid))
                    .collect(),
            ),
            ..PodSpec::default()
        }),
    }
}

fn container(valid: &Valid, served: Served) -> Container {
    let ports = [
        ("client", CLIENT_PORT),
        ("peer", PEER_PORT),
        ("http", HTTP_PORT),
    ];
    let ports = ports.into_iter().chain(of_protocols(&valid.spec));
    let port = |(name, port): (&str, u16)| ContainerPort {
        name: Some(name.to_owned()),
        container_port: i32::from(port),
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    };
    Container {
        name: CONTAINER.to_owned(),
        image_pull_policy: Some(valid.spec.image_pull_policy.name().to_owned()),
        args: Some(vec!["serve".to_owned()]),
        env: Some(environment(valid, served)),
        ports: Some(ports.map(port).collect()),
        startup_probe: Some(probe(valid, "/healthz", 2, STARTUP_PROBES)),
        liveness_probe: Some(probe(valid, "/healthz", 10, 3)),
        readiness_probe: Some(probe(valid, "/readyz", 2, 2)),
        resources: Some(resources(valid)),
        security_context: Some(SecurityContext {
            allow_privilege_escalation: Some(false),
            capabilities: Some(Capabilities {
                drop: Some(vec!["ALL".to_owned()]),
                add: None,
            }),
            read_only_root_filesystem: Some(true),
            ..SecurityContext::default()
        }),
        termination_message_policy: Some("FallbackToLogsOnError".to_owned()),
        volume_mounts: Some(mounts(valid)),
        ..Container::default()
    }
}

fn mounts(valid: &Valid) -> Vec<VolumeMount> {
    let data = VolumeMount {
        name: VOLUME.to_owned(),
        mount_path: MOUNT.to_owned(),
        ..VolumeMount::default()
    };
    let zone = VolumeMount {
        name: ZONE_VOLUME.to_owned(),
        mount_path: ZONE_MOUNT.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    };
    [data, zone]
        .into_iter()
        .chain(tls::mount(valid))
        .chain(oidc::mount(valid))
        .chain(encryption::mount(valid))
        .collect()
}

fn zone_volume() -> Volume {
    let file = |path: &str, annotation: &str| DownwardAPIVolumeFile {
        path: path.to_owned(),
        field_ref: Some(ObjectFieldSelector {
            api_version: Some("v1".to_owned()),
            field_path: format!("metadata.annotations['{annotation}']"),
        }),
        ..DownwardAPIVolumeFile::default()
    };
    let items = vec![
        file(ZONE_FILE, ZONE_ANNOTATION),
        file(MACHINE_FILE, MACHINE_ANNOTATION),
        file(VOLUME_FILE, VOLUME_ANNOTATION),
    ];
    Volume {
        name: ZONE_VOLUME.to_owned(),
        downward_api: Some(DownwardAPIVolumeSource {
            items: Some(items),
            default_mode: None,
        }),
        ..Volume::default()
    }
}

fn probe(valid: &Valid, path: &str, period: i32, failures: i32) -> Probe {
    Probe {
        http_get: Some(HTTPGetAction {
            path: Some(path.to_owned()),
            port: IntOrString::String("http".to_owned()),
            // Kubelets do not ask who answers.
            scheme: valid.has_tls().then(|| "HTTPS".to_owned()),
            ..HTTPGetAction::default()
        }),
        period_seconds: Some(period),
        timeout_seconds: Some(3),
        failure_threshold: Some(failures),
        ..Probe::default()
    }
}

fn resources(valid: &Valid) -> ResourceRequirements {
    let amounts = |amounts| Some(quantities(amounts)).filter(|amounts| !amounts.is_empty());
    ResourceRequirements {
        requests: amounts(&valid.spec.resources.requests),
        limits: amounts(&valid.spec.resources.limits),
        claims: None,
    }
}

/// The peers' addresses of those that found the cluster: as few as can, because each has to be there.
fn founders(valid: &Valid) -> String {
    let address = |ordinal| {
        let pod = format!("{}-{ordinal}", valid.name);
        format!("{}:{PEER_PORT}", pod_host(valid, &pod))
    };
    let count = valid.spec.replication_factor + u32::from(valid.has_second_seed);
    let addresses: Vec<String> = (0..count).map(address).collect();
    addresses.join(",")
}

/// Whether `initial_nodes` names more than pod 0.
pub(crate) fn has_second_seed(pod: &PodSpec) -> bool {
    let nodes = pod.containers.iter().filter(|one| one.name == CONTAINER);
    nodes
        .flat_map(|node| node.env.iter().flatten())
        .filter(|variable| variable.name == "LOCKSTEP_INITIAL_NODES")
        .any(|variable| {
            variable
                .value
                .as_ref()
                .is_some_and(|list| list.contains(','))
        })
}

fn environment(valid: &Valid, served: Served) -> Vec<EnvVar> {
    let host = pod_host(valid, "$(LOCKSTEP_NAME)");
    let public = external_host(valid, "$(LOCKSTEP_NAME)").unwrap_or_else(|| host.clone());
    let any = if served.is_ipv6 { "[::]" } else { "0.0.0.0" };
    let spec = &valid.spec;
    let mut environment = vec![
        field("LOCKSTEP_NAME", "metadata.name"),
        value("LOCKSTEP_ZONE_FILE", format!("{ZONE_MOUNT}/{ZONE_FILE}")),
        value("LOCKSTEP_DATA_DIR", DATA_DIR.to_owned()),
        value("LOCKSTEP_CLIENT_LISTEN", format!("{any}:{CLIENT_PORT}")),
        value("LOCKSTEP_PEER_LISTEN", format!("{any}:{PEER_PORT}")),
        value("LOCKSTEP_HTTP_LISTEN", format!("{any}:{HTTP_PORT}")),
        value(
            "LOCKSTEP_CLIENT_ADVERTISE",
            format!("{public}:{CLIENT_PORT}"),
        ),
        value("LOCKSTEP_PEER_ADVERTISE", format!("{host}:{PEER_PORT}")),
        value("LOCKSTEP_INITIAL_NODES", founders(valid)),
        value("LOCKSTEP_SHARDS", spec.shards.to_string()),
        value(
            "LOCKSTEP_REPLICATION_FACTOR",
            spec.replication_factor.to_string(),
        ),
        value(
            "LOCKSTEP_ELECTION_TIMEOUT_MS",
            spec.raft.election_timeout_ms.to_string(),
        ),
        value("LOCKSTEP_HEARTBEAT_MS", spec.raft.heartbeat_ms.to_string()),
        value(
            "LOCKSTEP_SNAPSHOT_ENTRIES",
            spec.raft.snapshot_entries.to_string(),
        ),
        // The operator alone decides that, by what it knows about machines and volumes.
        value("LOCKSTEP_REPLACE_LOST_AFTER_SECONDS", "0".to_owned()),
        value("LOCKSTEP_LOG", spec.log.filter.clone()),
        value("LOCKSTEP_LOG_FORMAT", spec.log.format.name().to_owned()),
    ];
    environment.extend(of_protocols(spec).map(|(name, port)| {
        let variable = format!("LOCKSTEP_{}_LISTEN", name.to_uppercase());
        value(&variable, format!("{any}:{port}"))
    }));
    environment.extend(defaults::variable("LOCKSTEP_LOCK_SHARDS", spec.lock_shards));
    environment.extend(tls::environment(valid));
    environment.extend(encryption::environment(valid));
    environment.extend(oidc::environment(valid));
    environment.extend(defaults::environment(valid));
    environment.extend(allowed_hosts::environment(valid));
    environment.extend(annotation_environment());
    environment
}

/// Where a node reads what the operator notes at its pod.
fn annotation_environment() -> [EnvVar; 3] {
    let path = |file| format!("{ZONE_MOUNT}/{file}");
    [
        value("LOCKSTEP_MACHINE_FILE", path(MACHINE_FILE)),
        value("LOCKSTEP_VOLUME_FILE", path(VOLUME_FILE)),
        field("LOCKSTEP_POD_UID", "metadata.uid"),
    ]
}

fn value(name: &str, value: String) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value: Some(value),
        value_from: None,
    }
}

/// A variable with a field of the pod.
fn field(name: &str, path: &str) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                api_version: Some("v1".to_owned()),
                field_path: path.to_owned(),
            }),
            ..EnvVarSource::default()
        }),
        value: None,
    }
}
