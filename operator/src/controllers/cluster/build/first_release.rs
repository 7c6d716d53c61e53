//! The pods of a cluster that still runs release 7544b96.
//!
//! Invariant: their template is the one that the operator of that release wrote, so upgrading the operator restarts
//! none of them.

use k8s_openapi::api::core::v1::{EnvVar, EnvVarSource, ObjectFieldSelector, PodSpec};

use super::VOLUME;

/// The variables that it was given, without the prefix `LOCKSTEP_`.
const KNOWN: [&str; 17] = [
    "NAME",
    "ZONE",
    "DATA_DIR",
    "CLIENT_LISTEN",
    "PEER_LISTEN",
    "HTTP_LISTEN",
    "CLIENT_ADVERTISE",
    "PEER_ADVERTISE",
    "INITIAL_NODES",
    "SHARDS",
    "REPLICATION_FACTOR",
    "ELECTION_TIMEOUT_MS",
    "HEARTBEAT_MS",
    "SNAPSHOT_ENTRIES",
    "REPLACE_LOST_AFTER_SECONDS",
    "LOG",
    "LOG_FORMAT",
];

/// Takes all later settings out of a pod, before the user's overlay is applied.
pub(super) fn confine(pod: &mut PodSpec) {
    pod.volumes = None;
    for node in &mut pod.containers {
        let mounts = node.volume_mounts.get_or_insert_default();
        mounts.retain(|mount| mount.name == VOLUME);
        let variables = node.env.get_or_insert_default();
        for variable in variables.iter_mut() {
            if variable.name == "LOCKSTEP_ZONE_FILE" {
                *variable = zone();
            }
        }
        variables.retain(|variable| {
            let setting = variable.name.strip_prefix("LOCKSTEP_");
            setting.is_some_and(|setting| KNOWN.contains(&setting))
        });
    }
}

/// That release reads its zone once, so the operator's annotation would come too late. The label is there from the start,
/// where Kubernetes copies it from the machine.
fn zone() -> EnvVar {
    EnvVar {
        name: "LOCKSTEP_ZONE".to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector {
                api_version: Some("v1".to_owned()),
                field_path: "metadata.labels['topology.kubernetes.io/zone']".to_owned(),
            }),
            ..EnvVarSource::default()
        }),
        value: None,
    }
}
