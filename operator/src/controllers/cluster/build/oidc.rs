//! How nodes get the CA of an OpenID Connect provider that no public CA has certified.
//!
//! Invariant: only a cluster that names one has it in its template.

use k8s_openapi::api::core::v1::{EnvVar, SecretVolumeSource, Volume, VolumeMount};

use super::{AUTHORITIES, Valid, defaults::variable};

const VOLUME: &str = "lockstep-oidc";
const MOUNT: &str = "/etc/lockstep-oidc";

fn secret(valid: &Valid) -> Option<&String> {
    let auth = valid.spec.auth.as_ref().filter(|_| valid.authenticates())?;
    auth.oidc.as_ref()?.ca_secret_name.as_ref()
}

pub(super) fn volume(valid: &Valid) -> Option<Volume> {
    secret(valid).map(|name| Volume {
        name: VOLUME.to_owned(),
        secret: Some(SecretVolumeSource {
            secret_name: Some(name.clone()),
            // A missing one refuses these tokens, and keeps no node from starting.
            optional: Some(true),
            ..SecretVolumeSource::default()
        }),
        ..Volume::default()
    })
}

pub(super) fn mount(valid: &Valid) -> Option<VolumeMount> {
    secret(valid).map(|_| VolumeMount {
        name: VOLUME.to_owned(),
        mount_path: MOUNT.to_owned(),
        read_only: Some(true),
        ..VolumeMount::default()
    })
}

pub(super) fn environment(valid: &Valid) -> Option<EnvVar> {
    variable(
        "SSL_CERT_FILE",
        secret(valid).map(|_| format!("{MOUNT}/{AUTHORITIES}")),
    )
}
