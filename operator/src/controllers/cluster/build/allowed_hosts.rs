//! The host names by which the nodes of a cluster without authentication may be reached.

use k8s_openapi::api::core::v1::EnvVar;

use super::{Valid, defaults::variable};

const VARIABLE: &str = "LOCKSTEP_ALLOWED_HOSTS";

/// Nodes accept the Service's other names, and those that they advertise, by themselves.
pub(super) fn environment(valid: &Valid) -> Option<EnvVar> {
    let mut hosts = vec![format!("{}.{}", valid.name, valid.namespace)];
    hosts.extend(valid.spec.tls.iter().flat_map(|tls| &tls.hosts).cloned());
    hosts.extend(valid.client_ports().host);
    variable(VARIABLE, (!valid.authenticates()).then(|| hosts.join(",")))
}
