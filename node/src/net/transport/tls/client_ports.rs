//! A second certificate for the client ports, such as a public one, and which callers see it.
//!
//! Invariant: it only identifies the server. Peers never see it, and its issuer is trusted for nothing.

use std::sync::Arc;

use rustls::{
    pki_types::ServerName,
    server::{ClientHello, ResolvesServerCert},
    sign::CertifiedKey,
};
use webpki::EndEntityCert;

use super::{Files, Port, Unusable, client_identity};

/// The certificate in `client-ports.pem`.
#[derive(Clone, Debug)]
pub(super) struct ClientPortsCertificate {
    key: Arc<CertifiedKey>,
    /// Hosts that keep the node's certificate although this one covers them.
    excepted: Vec<String>,
}

impl ClientPortsCertificate {
    /// None if there is no such file. An expired certificate is accepted, because it must not stop a node from starting.
    pub(super) fn parse(files: &Files) -> Result<Option<Self>, Unusable> {
        let Some(pem) = &files.client_ports else {
            return Ok(None);
        };
        let key = client_identity(&String::from_utf8_lossy(pem)).map_err(Unusable::ClientPorts)?;
        if leaf(&key).is_none() {
            return Err(Unusable::ClientPorts(
                "must be an X.509 v3 certificate with subject alternative names",
            ));
        }
        let excepted = String::from_utf8_lossy(&files.excepted_hosts).to_ascii_lowercase();
        Ok(Some(Self {
            key: Arc::new(key),
            excepted: excepted.split_whitespace().map(str::to_owned).collect(),
        }))
    }

    /// Whether a caller that asks for this host (SNI, in lower case) gets it.
    fn is_for(&self, port: Port, host: Option<&str>) -> bool {
        match (port, host) {
            // Without a host these callers use an IP address, as probes and tunnels do.
            (Port::Peers, _) | (Port::Clients | Port::Http, None) => false,
            // redis-cli, ioredis and node-redis send no SNI unless they are told to.
            (Port::Redis, None) => true,
            (Port::Clients | Port::Http | Port::Redis, Some(host)) => {
                self.covers(host) && !self.excepted.iter().any(|excepted| excepted == host)
            }
        }
    }

    fn covers(&self, host: &str) -> bool {
        let both = leaf(&self.key).zip(ServerName::try_from(host).ok());
        both.is_some_and(|(leaf, host)| leaf.verify_is_valid_for_subject_name(&host).is_ok())
    }
}

fn leaf(key: &CertifiedKey) -> Option<EndEntityCert<'_>> {
    EndEntityCert::try_from(key.cert.first()?).ok()
}

/// Chooses the certificate for each handshake on a port.
#[derive(Debug)]
pub(super) struct CertificateResolver {
    pub(super) port: Port,
    pub(super) node: Arc<CertifiedKey>,
    pub(super) client_ports: Option<ClientPortsCertificate>,
}

impl ResolvesServerCert for CertificateResolver {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        Some(Arc::clone(match &self.client_ports {
            Some(second) if second.is_for(self.port, hello.server_name()) => &second.key,
            Some(_) | None => &self.node,
        }))
    }
}
