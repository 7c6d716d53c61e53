//! How the clients of this process get into a protected cluster.
//!
//! Invariant: a process has one cluster at a time, so it has one set of credentials: those of the cluster that it has
//! prepared last, or else those that `LOCKSTEP_CA`, `LOCKSTEP_CERT` and `LOCKSTEP_KEY` name.

use std::{
    env, io,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock},
};

use anyhow::Context as _;
use hyper_util::rt::TokioIo;
use lockstep_client::ClientConfig;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_util::either::Either;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::resolver::resolve;

static CURRENT: LazyLock<Mutex<ClientConfig>> = LazyLock::new(|| {
    let file = |name| {
        env::var_os(name)
            .filter(|file| !file.is_empty())
            .map(PathBuf::from)
    };
    Mutex::new(ClientConfig {
        authority: file("LOCKSTEP_CA"),
        certificate: file("LOCKSTEP_CERT"),
        key: file("LOCKSTEP_KEY"),
        ..ClientConfig::new([""; 0])
    })
});

/// From now on clients show what `certs init` has written to this directory, or nothing.
pub(crate) fn adopt(dir: Option<&Path>) {
    let file = |name| dir.map(|dir| dir.join(name));
    *CURRENT.lock() = ClientConfig {
        authority: file("ca.crt"),
        certificate: file("tls.crt"),
        key: file("tls.key"),
        token_file: file("token"),
        ..ClientConfig::new([""; 0])
    };
}

/// The SDK's configuration for these nodes.
pub fn client_config(endpoints: impl IntoIterator<Item = impl Into<String>>) -> ClientConfig {
    ClientConfig {
        endpoints: endpoints.into_iter().map(Into::into).collect(),
        ..CURRENT.lock().clone()
    }
}

/// The variables with which `lockstepctl` gets in; empty where there is nothing to show.
#[must_use]
pub fn environment() -> [(&'static str, PathBuf); 2] {
    let now = CURRENT.lock().clone();
    [
        ("LOCKSTEP_CA", now.authority.unwrap_or_default()),
        ("LOCKSTEP_TOKEN_FILE", now.token_file.unwrap_or_default()),
    ]
}

/// A channel that connects when it is used, and shows the certificate.
#[must_use]
pub fn channel(endpoint: &Endpoint) -> Channel {
    if CURRENT.lock().authority.is_none() {
        return endpoint.connect_lazy();
    }
    endpoint.connect_with_connector_lazy(tower::service_fn(|to: Uri| async move {
        let host = to.host().unwrap_or_default().trim_matches(['[', ']']);
        connect(host, to.port_u16().unwrap_or_default())
            .await
            .map(TokioIo::new)
    }))
}

/// The same with another certificate: `STEM.crt` and `STEM.key`.
#[must_use]
pub fn channel_as(endpoint: &Endpoint, stem: &Path) -> Channel {
    let config = ClientConfig {
        certificate: Some(stem.with_extension("crt")),
        key: Some(stem.with_extension("key")),
        ..CURRENT.lock().clone()
    };
    endpoint.connect_with_connector_lazy(tower::service_fn(move |to: Uri| {
        let config = config.clone();
        async move {
            let host = to.host().unwrap_or_default().trim_matches(['[', ']']);
            let stream = connect_with(config, host, to.port_u16().unwrap_or_default());
            stream.await.map(TokioIo::new)
        }
    }))
}

/// A connection with any port of a node.
///
/// # Errors
/// If the node does not answer, or the files do not fit.
pub async fn connect(host: &str, port: u16) -> io::Result<Either<TcpStream, TlsStream<TcpStream>>> {
    let config = CURRENT.lock().clone();
    connect_with(config, host, port).await
}

async fn connect_with(
    config: ClientConfig,
    host: &str,
    port: u16,
) -> io::Result<Either<TcpStream, TlsStream<TcpStream>>> {
    let stream = TcpStream::connect(resolve(host, port).await?.as_slice()).await?;
    stream.set_nodelay(true)?;
    let Some(tls) = connector(config).map_err(io::Error::other)? else {
        return Ok(Either::Left(stream));
    };
    let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
    tls.connect(name, stream).await.map(Either::Right)
}

fn connector(now: ClientConfig) -> anyhow::Result<Option<TlsConnector>> {
    let Some(authority) = now.authority else {
        return Ok(None);
    };
    let (certificate, key) = now
        .certificate
        .zip(now.key)
        .context("LOCKSTEP_CA needs LOCKSTEP_CERT and LOCKSTEP_KEY")?;
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_file_iter(authority)?.flatten());
    let chain = CertificateDer::pem_file_iter(certificate)?
        .flatten()
        .collect();
    #[expect(deprecated, reason = "ring is the only provider of the workspace")]
    let provider = rustls::crypto::ring::default_provider();
    let config = rustls::ClientConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots)
        .with_client_auth_cert(chain, PrivateKeyDer::from_pem_file(key)?)?;
    Ok(Some(Arc::new(config).into()))
}
