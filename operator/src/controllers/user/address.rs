//! Where a user's clients connect, and whether with TLS.
//!
//! Invariant: it follows what the nodes serve, not what the cluster's spec asks for.

use crate::{
    controllers::cluster::certificates::client_ports::ClientPortsState, crd::v1alpha1::Proof,
};

/// What the addresses in a user's Secret have in common.
pub(super) struct Address<'a> {
    pub(super) host: &'a str,
    has_tls: bool,
}

impl<'a> Address<'a> {
    pub(super) fn new(ports: &'a ClientPortsState, service_host: &'a str, proof: Proof) -> Self {
        let has_tls = !ports.accepts_plain_text || proof == Proof::Tls;
        // Plain text goes only to the Service: another name may lead out of the mesh.
        let host = ports
            .host
            .as_deref()
            .filter(|_| has_tls)
            .unwrap_or(service_host);
        Self { host, has_tls }
    }

    pub(super) const fn http_scheme(&self) -> &'static str {
        if self.has_tls { "https" } else { "http" }
    }

    pub(super) const fn redis_scheme(&self) -> &'static str {
        if self.has_tls { "rediss" } else { "redis" }
    }
}
