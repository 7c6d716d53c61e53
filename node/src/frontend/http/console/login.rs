//! Signing in to the console.
//!
//! Invariant: the cookie holds the caller's own token, so it counts on every node and ends when the token does. No script
//! can read it, browsers send it to the console's calls alone, and those that change something take JSON, which no other
//! site can send.

use axum::{
    body::Bytes,
    extract::{Request, State},
    http::{
        HeaderMap, HeaderName, HeaderValue,
        header::{AUTHORIZATION, COOKIE, SET_COOKIE},
        request::Parts,
    },
    response::{AppendHeaders, IntoResponse},
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::Deserialize;

use super::Console;
use crate::{
    error::fault::Fault,
    frontend::http::gateway::{is_json, json, refusal::Refusal},
    net::transport::origin::Remote,
};

/// Holds a short token, in base64.
const NAME: &str = "lockstep-token";
/// Hold the pieces of a long one, which is a JWT and needs no encoding. With more, requests would pass the 16 KiB of headers
/// that HTTP/2 servers take.
const PIECES: [&str; 4] = [
    "lockstep-jwt-1",
    "lockstep-jwt-2",
    "lockstep-jwt-3",
    "lockstep-jwt-4",
];
/// Browsers silently drop a cookie of over 4 KiB, with its name and attributes.
const MAX_COOKIE_BYTES: usize = 3_500;
/// How long a browser keeps it: a working day.
const LIFE_SECONDS: u32 = 12 * 3_600;

#[derive(Deserialize)]
struct Login {
    token: String,
}

pub(super) async fn login(
    State(console): State<Console>,
    head: Parts,
    body: Bytes,
) -> Result<impl IntoResponse, Refusal> {
    is_json(&head.headers)?;
    let token = serde_json::from_slice::<Login>(&body).map(|login| login.token);
    let token = token.map_err(|_| Fault::invalid("token", "must be a string"))?;
    let shown = bearer(token.trim().as_bytes())
        .ok_or_else(|| Fault::unauthenticated("the token contains invalid characters"))?;
    let headers = HeaderMap::from_iter([(AUTHORIZATION, shown)]);
    console
        .authorizer
        .authenticate(&Remote::of(&head.extensions), &headers)
        .await?;
    Ok((set_cookies(&head, token.trim())?, json("{}")))
}

pub(super) async fn logout(head: Parts) -> Result<impl IntoResponse, Refusal> {
    is_json(&head.headers)?;
    Ok((set_cookies(&head, "")?, json("{}")))
}

/// Shows the cookie's token as a client would, unless the request shows one itself.
pub(super) async fn show_token(mut request: Request) -> Request {
    let headers = request.headers();
    let token = match cookie(headers, NAME) {
        Some(short) => URL_SAFE_NO_PAD.decode(short).unwrap_or_default(),
        None => PIECES
            .iter()
            .filter_map(|name| cookie(headers, name))
            .flat_map(str::bytes)
            .collect(),
    };
    if let Some(shown) = bearer(&token).filter(|_| !token.is_empty()) {
        request.headers_mut().entry(AUTHORIZATION).or_insert(shown);
    }
    request
}

fn bearer(token: &[u8]) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn cookie<'a>(headers: &'a HeaderMap, name: &str) -> Option<&'a str> {
    let headers = headers
        .get_all(COOKIE)
        .iter()
        .filter_map(|header| header.to_str().ok());
    let mut cookies = headers.flat_map(|header| header.split(';'));
    cookies.find_map(|cookie| cookie.trim().strip_prefix(name)?.strip_prefix('='))
}

/// Stores a token, and deletes what is left of an earlier one.
fn set_cookies(
    head: &Parts,
    token: &str,
) -> Result<AppendHeaders<Vec<(HeaderName, String)>>, Fault> {
    let encoded = URL_SAFE_NO_PAD.encode(token);
    let (short, long) = if encoded.len() <= MAX_COOKIE_BYTES {
        (encoded.as_str(), "")
    } else {
        ("", token)
    };
    let most = PIECES.len() * MAX_COOKIE_BYTES;
    if long.len() > most
        || !long
            .chars()
            .all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
    {
        let words = format!(
            "has {} bytes, and the console takes a JWT of up to {most}: get one with fewer groups",
            long.len()
        );
        return Err(Fault::invalid("token", words));
    }
    let secure = if Remote::of(&head.extensions).origin.has_tls() {
        "; Secure"
    } else {
        ""
    };
    let mut chunks = long
        .as_bytes()
        .chunks(MAX_COOKIE_BYTES)
        .flat_map(str::from_utf8);
    let pieces = PIECES.map(|name| (name, chunks.next().unwrap_or_default()));
    let pieces = pieces
        .into_iter()
        .filter(|(name, value)| !value.is_empty() || cookie(&head.headers, name).is_some());
    let headers = pieces.chain([(NAME, short)]).map(|(name, value)| {
        let seconds = if value.is_empty() { 0 } else { LIFE_SECONDS };
        (
            SET_COOKIE,
            format!("{name}={value}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}"),
        )
    });
    Ok(AppendHeaders(headers.collect()))
}
