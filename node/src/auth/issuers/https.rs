//! One request over HTTPS, answered in JSON.
//!
//! Invariant: it is bounded in time and bytes, and follows no redirect.

use std::{io, path::Path, time::Duration};

use http::header::{ACCEPT, HOST, HeaderValue, USER_AGENT};
use http_body_util::{BodyExt as _, Limited};
use hyper_util::rt::TokioIo;
use serde::de::DeserializeOwned;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;
use tonic::codegen::StdError;

use crate::{net::transport, process::text_file};

/// How long it may take. No caller waits that long: the request goes on in the background.
const PATIENCE: Duration = Duration::from_secs(15);
/// Web application firewalls block requests that name no agent.
const AGENT: &str = concat!("lockstep/", env!("CARGO_PKG_VERSION"));
/// Largest answer: hundreds of keys.
const MAX_ANSWER_BYTES: usize = 1 << 20;

/// Sends a request to a server that one of the `authorities` has certified.
pub(super) async fn ask<T: DeserializeOwned>(
    request: http::request::Builder,
    body: String,
    authorities: &Path,
) -> io::Result<T> {
    let request = request.body(body).map_err(io::Error::other)?;
    let uri = request.uri().clone();
    let answer = timeout(PATIENCE, exchange(request, authorities)).await;
    let answer = answer.unwrap_or_else(|late| Err(late.into()));
    answer.map_err(|error| io::Error::other(format!("{uri}: {error}")))
}

async fn exchange<T: DeserializeOwned>(
    mut request: http::Request<String>,
    authorities: &Path,
) -> Result<T, StdError> {
    let pem = text_file::spawn(text_file::read_pem, authorities).await;
    let pem = pem.map_err(|error| format!("{}: {error}", authorities.display()))?;
    let uri = std::mem::take(request.uri_mut()).into_parts();
    let server = uri.authority.ok_or("it names no host")?;
    *request.uri_mut() = uri.path_and_query.ok_or("it has no path")?.into();
    let headers = request.headers_mut();
    headers.insert(HOST, server.as_str().parse()?);
    headers.insert(USER_AGENT, HeaderValue::from_static(AGENT));
    headers.insert(ACCEPT, HeaderValue::from_static("application/json, */*"));
    let host = server.host().trim_matches(['[', ']']);
    let tls = transport::tls::OutsideTls {
        authorities: &pem,
        identity: "",
    };
    let stream = transport::outside(host, server.port_u16().unwrap_or(443), Some(tls)).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let answer = sender.send_request(request).await?;
    if !answer.status().is_success() {
        return Err(answer.status().to_string().into());
    }
    let body = Limited::new(answer.into_body(), MAX_ANSWER_BYTES)
        .collect()
        .await?;
    Ok(serde_json::from_slice(&body.to_bytes())?)
}
