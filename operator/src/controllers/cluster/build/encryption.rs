//! How nodes get the keys that encrypt their data.
//!
//! Invariant: the operator never reads, makes or owns these keys, so they do not go with the SyncCluster.

use k8s_openapi::api::core::v1::{EnvVar, PodSpec, SecretVolumeSource, Volume, VolumeMount};

use super::{Valid, defaults::variable};

const VOLUME: &str = "lockstep-encryption";
const MOUNT: &str = "/etc/lockstep-encryption";

/// Does the node in such a pod encrypt its data?
pub(crate) fn encrypts(pod: &PodSpec) -> bool {
    pod.volumes
        .iter()
        .flatten()
        .any(|volume| volume.name == VOLUME)
}

pub(super) fn volume(valid: &Valid) -> Option<Volume> {
    valid.spec.encryption.as_ref().map(|encryption| Volume {
        name: VOLUME.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(encryption.secret_name.clone()),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    })
}

pub(super) fn mount(valid: &Valid) -> Option<VolumeMount> {
    valid.spec.encryption.as_ref().map(|_| VolumeMount {
        name: VOLUME.to_owned(),
        mount_path: MOUNT.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    })
}

pub(super) fn environment(valid: &Valid) -> Option<EnvVar> {
    let file = valid
        .spec
        .encryption
        .as_ref()
        .map(|_| format!("{MOUNT}/keys"));
    variable("LOCKSTEP_ENCRYPTION_KEY_FILE", file)
}
