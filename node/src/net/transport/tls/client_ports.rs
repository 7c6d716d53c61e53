//! A second certificate for the client ports, such as a public one, and which callers see it.
//!
//! Invariant: it only identifies the server. Peers never see it, and its issuer is trusted for nothing.

use std::sync::Arc;

use lockstep_model::text::without_comment;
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
        let (excepted, ignored) = excepted_hosts(&String::from_utf8_lossy(&files.excepted_hosts));
        for entry in ignored {
            tracing::warn!(
                "client-ports.except: {entry:?} is no host name, and is ignored; write one whole name a line, without a wildcard or a port"
            );
        }
        Ok(Some(Self {
            key: Arc::new(key),
            excepted,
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

/// The host names in `client-ports.except`, in lower case, and its entries that no caller can ask for.
fn excepted_hosts(text: &str) -> (Vec<String>, Vec<String>) {
    let entries = text
        .lines()
        .flat_map(|line| without_comment(line).split_whitespace());
    // SNI never has the trailing dot.
    let entries = entries.map(|it| it.strip_suffix('.').unwrap_or(it).to_ascii_lowercase());
    entries.partition(|it| {
        matches!(
            ServerName::try_from(it.as_str()),
            Ok(ServerName::DnsName(_))
        )
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn comments_except_no_host_and_other_entries_are_reported() {
        let text = "# a.example.test\nB.example.test. # c.example.test\n\n*.example.test d.example.test:443\ne,f 10.0.0.1\n";
        let (hosts, ignored) = excepted_hosts(text);
        assert_eq!(hosts, ["b.example.test"]);
        assert_eq!(
            ignored,
            ["*.example.test", "d.example.test:443", "e,f", "10.0.0.1"]
        );
    }
}
