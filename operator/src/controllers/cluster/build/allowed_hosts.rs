//! The host names by which the nodes of a cluster without authentication may be reached.
//!
//! Invariant: the variable comes and goes with an image that reads it, so it causes no roll of its own when the operator
//! or the cluster is upgraded.

use k8s_openapi::api::core::v1::{EnvVar, PodSpec};

use super::{Valid, defaults::variable};
use crate::controllers::cluster::plan::Release;

const VARIABLE: &str = "LOCKSTEP_ALLOWED_HOSTS";

/// Nodes accept the Service's other names, and those that they advertise, by themselves.
pub(super) fn environment(valid: &Valid, release: &Release) -> Option<EnvVar> {
    let mut hosts = vec![format!("{}.{}", valid.name, valid.namespace)];
    hosts.extend(valid.spec.tls.iter().flat_map(|tls| &tls.hosts).cloned());
    hosts.extend(valid.client_ports().host);
    let is_used = release.reads_allowed_hosts && !valid.authenticates();
    variable(VARIABLE, is_used.then(|| hosts.join(",")))
}

/// Whether a pod has the variable.
pub(crate) fn has_allowed_hosts(pod: &PodSpec) -> bool {
    let containers = pod.containers.iter();
    let mut variables = containers.flat_map(|one| one.env.iter().flatten());
    variables.any(|variable| variable.name == VARIABLE)
}
