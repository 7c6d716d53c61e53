//! Where a node is asked, and what the operator shows it.
//!
//! Invariant: where a node speaks TLS, nothing is said to anybody who does not prove to be of its cluster. The
//! operator's key is in no debug output.

use std::{fmt, sync::Arc, time::Duration};

use lockstep_authority::Pair;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};

use crate::controllers::cluster::ports::CLIENT_PORT;

/// How long a connection may take to open.
const CONNECT: Duration = Duration::from_secs(1);

/// What the operator shows nodes that speak TLS, and whom it believes.
#[derive(Clone)]
pub struct Credentials(Arc<ClientTlsConfig>);

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").finish_non_exhaustive()
    }
}

impl Credentials {
    /// The operator's certificate, the authorities that it believes, and a host name that the nodes of this cluster
    /// have and no others.
    #[must_use]
    pub fn new(own: &Pair, believed: &str, host: &str) -> Self {
        let config = ClientTlsConfig::new()
            .identity(Identity::from_pem(&own.certificate, &own.key))
            .ca_certificate(Certificate::from_pem(believed))
            .domain_name(host);
        Self(Arc::new(config))
    }
}

/// A pod's address.
#[derive(Clone, Debug)]
pub struct Address {
    host: String,
    /// None: plain text.
    credentials: Option<Credentials>,
}

impl Address {
    /// Of a pod with this IP.
    #[must_use]
    pub const fn new(host: String, credentials: Option<Credentials>) -> Self {
        Self { host, credentials }
    }

    /// To the node, whose answers may take so long.
    pub(crate) fn channel(&self, deadline: Duration) -> Option<Channel> {
        let host = if self.host.contains(':') {
            format!("[{}]", self.host)
        } else {
            self.host.clone()
        };
        let endpoint = match &self.credentials {
            None => Endpoint::from_shared(format!("http://{host}:{CLIENT_PORT}")).ok()?,
            Some(Credentials(config)) => {
                let endpoint =
                    Endpoint::from_shared(format!("https://{host}:{CLIENT_PORT}")).ok()?;
                endpoint.tls_config(ClientTlsConfig::clone(config)).ok()?
            }
        };
        let endpoint = endpoint.connect_timeout(CONNECT).timeout(deadline);
        Some(endpoint.connect_lazy())
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.host)
    }
}
