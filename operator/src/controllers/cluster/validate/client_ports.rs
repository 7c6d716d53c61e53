//! Checks `spec.tls.clientPorts`.

use std::net::IpAddr;

use super::{Checker, Valid};
use crate::{
    controllers::cluster::certificates::internal_host,
    crd::v1alpha1::{ClientPorts, SyncCluster, TlsMode},
};

impl Valid {
    /// What the client ports are to offer.
    #[must_use]
    pub fn client_ports(&self) -> ClientPorts {
        self.tls
            .as_ref()
            .and_then(|tls| tls.client_ports.clone())
            .unwrap_or_default()
    }
}

impl Checker {
    pub(super) fn client_ports(&mut self, cluster: &SyncCluster) {
        let Some(tls) = &cluster.spec.tls else { return };
        let ports = tls.client_ports.clone().unwrap_or_default();
        if tls.mode == TlsMode::Disabled && ports != ClientPorts::default() {
            let remedy = "needs TLS between the nodes: set spec.tls.mode to Required";
            self.problem("spec.tls.clientPorts", remedy.to_owned());
        }
        let Some(host) = &ports.host else { return };
        let internal = internal_host(
            cluster.metadata.name.as_deref().unwrap_or_default(),
            cluster.metadata.namespace.as_deref().unwrap_or_default(),
        );
        let remedy = if ports.secret_name.is_none() {
            "has no effect without secretName: set that, or remove it".to_owned()
        } else if !lockstep_authority::is_host(host) || host.parse::<IpAddr>().is_ok() {
            format!(
                "{host:?} is not a DNS name: write one without a port or a star, such as locks.example.com"
            )
        } else if host.eq_ignore_ascii_case(&internal) {
            format!(
                "{internal} keeps the cluster's own certificate, for the operator: use {internal}.svc"
            )
        } else {
            return;
        };
        self.problem("spec.tls.clientPorts.host", remedy);
    }
}
