//! TLS with servers that are no nodes, such as a Redis.
//!
//! Invariant: such a server is shown no certificate of the node.

use std::{env, io, path::PathBuf, sync::Arc};

pub use lockstep_authority::outside::{OutsideTls, authorities, client_identity};
use rustls::{pki_types::ServerName, version::TLS13};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Where Debian has the public authorities.
const PUBLIC_AUTHORITIES: &str = "/etc/ssl/certs/ca-certificates.crt";

/// The file with the public authorities, unless `SSL_CERT_FILE` names another.
#[must_use]
pub fn public_authorities() -> PathBuf {
    env::var_os("SSL_CERT_FILE").map_or_else(|| PUBLIC_AUTHORITIES.into(), PathBuf::from)
}

/// Has the server behind a connection prove that it is called `host`.
///
/// # Errors
/// If it does not.
pub(in crate::net::transport) async fn outside(
    stream: TcpStream,
    host: &str,
    tls: OutsideTls<'_>,
) -> io::Result<TlsStream<TcpStream>> {
    let config = lockstep_authority::outside::client_config(tls, &[&TLS13])?;
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(name, stream).await
}
