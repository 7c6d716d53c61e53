//! The host names by which the nodes of a cluster without authentication may be reached.
//!
//! Invariant: the variable comes and goes with an image that reads it, so it causes no roll of its own when the operator
//! or the cluster is upgraded.

use k8s_openapi::api::core::v1::EnvVar;

use super::{Valid, defaults::variable};
use crate::controllers::cluster::plan::Release;

const VARIABLE: &str = "LOCKSTEP_ALLOWED_HOSTS";

/// Nodes accept the Service's other names, and those that they advertise, by themselves.
pub(super) fn environment(valid: &Valid, release: &Release) -> Option<EnvVar> {
    let mut hosts = vec![format!("{}.{}", valid.name, valid.namespace)];
    hosts.extend(valid.spec.tls.iter().flat_map(|tls| &tls.hosts).cloned());
    hosts.extend(valid.client_ports().host);
    let is_used = release.supports_fourth && !valid.authenticates();
    variable(VARIABLE, is_used.then(|| hosts.join(",")))
}
