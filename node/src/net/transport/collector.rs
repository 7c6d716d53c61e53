//! TLS with the collector of traces, as OpenTelemetry's variables configure it.
//!
//! Invariant: the files are read for each connection, so renewed certificates need no restart.

use std::{io, path::Path, sync::Arc, time::Duration};

use anyhow::Context as _;
use hyper_util::rt::TokioIo;
use lockstep_authority::outside::{OutsideTls, client_config};
use rustls::{ClientConfig, pki_types::ServerName, version::TLS13};
use tokio::{net::TcpStream, task::spawn_blocking};
use tokio_rustls::{TlsConnector, client::TlsStream};
use tonic::transport::{Channel, Endpoint, Uri};

use super::tls::public_authorities;
use crate::{
    process::text_file,
    telemetry::{throttle::Throttle, traces::exporter_variable},
};

/// The port of an `https` URL that names none.
const HTTPS_PORT: u16 = 443;

/// A channel to the collector at an `https` URL. It connects when first used, and gives each export `limit`.
///
/// # Errors
/// If the URL names no host, or a certificate or the key cannot be read.
pub fn channel(url: &str, limit: Duration) -> anyhow::Result<Channel> {
    let url: Uri = url.parse()?;
    let authority = url.authority().context("it names no host")?.clone();
    let port = authority.port_u16().unwrap_or(HTTPS_PORT);
    let host = authority.host().trim_matches(['[', ']']).to_owned();
    configure()?;
    let connector = tower::service_fn(move |_: Uri| {
        let host = host.clone();
        async move {
            let stream = connect(host, port).await.inspect_err(warn);
            stream.map(TokioIo::new).map_err(io::Error::other)
        }
    });
    // With the scheme `https`, tonic would want to speak TLS itself.
    let endpoint = Endpoint::from_shared(format!("http://{authority}"))?.origin(url);
    let endpoint = endpoint.timeout(limit).connect_timeout(limit);
    Ok(endpoint.connect_with_connector_lazy(connector))
}

async fn connect(host: String, port: u16) -> anyhow::Result<TlsStream<TcpStream>> {
    let connector = TlsConnector::from(Arc::new(spawn_blocking(configure).await??));
    let stream = TcpStream::connect((host.as_str(), port)).await?;
    stream.set_nodelay(true)?;
    let name = ServerName::try_from(host)?;
    Ok(connector.connect(name, stream).await?)
}

fn configure() -> anyhow::Result<ClientConfig> {
    let read = |path: &Path| text_file::read_pem(path).with_context(|| path.display().to_string());
    let authorities = exporter_variable("CERTIFICATE").map_or_else(public_authorities, Into::into);
    let identity = match (
        exporter_variable("CLIENT_CERTIFICATE"),
        exporter_variable("CLIENT_KEY"),
    ) {
        (None, None) => String::new(),
        (Some(certificate), Some(key)) => read(certificate.as_ref())? + "\n" + &read(key.as_ref())?,
        (Some(_), None) | (None, Some(_)) => anyhow::bail!(
            "set both OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE and OTEL_EXPORTER_OTLP_CLIENT_KEY, or neither"
        ),
    };
    let tls = OutsideTls {
        authorities: &read(&authorities)?,
        identity: &identity,
    };
    let mut config = client_config(tls, &[&TLS13])?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// The exporter itself drops spans silently.
fn warn(error: &anyhow::Error) {
    static WARNINGS: Throttle = Throttle::new();
    if WARNINGS.happened().is_some() {
        tracing::warn!("traces are lost: cannot connect to the collector: {error:#}");
    }
}
