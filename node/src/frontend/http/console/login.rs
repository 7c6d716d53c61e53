//! Signing in to the console.
//!
//! Invariant: the cookie holds the caller's own token, so it counts on every node and ends when the token does. No script
//! can read it, browsers send it to the console's calls alone, and those that change something take JSON, which no other
//! site can send.

use axum::{
    body::Bytes,
    extract::{Request, State},
    http::{
        HeaderMap, HeaderValue,
        header::{AUTHORIZATION, COOKIE, SET_COOKIE},
        request::Parts,
    },
    response::IntoResponse,
};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use serde::Deserialize;

use super::Console;
use crate::{
    error::fault::Fault,
    frontend::http::gateway::{is_json, json, refusal::Refusal},
    net::transport::origin::{Origin, Remote},
};

const NAME: &str = "lockstep-token=";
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
    Ok((
        [(SET_COOKIE, cookie(&head, token.trim(), LIFE_SECONDS))],
        json("{}"),
    ))
}

pub(super) async fn logout(head: Parts) -> Result<impl IntoResponse, Refusal> {
    is_json(&head.headers)?;
    Ok(([(SET_COOKIE, cookie(&head, "", 0))], json("{}")))
}

/// Shows the cookie's token as a client would, unless the request shows one itself.
pub(super) async fn show_token(mut request: Request) -> Request {
    let headers = request.headers().get_all(COOKIE).iter();
    let mut cookies = headers
        .filter_map(|header| header.to_str().ok())
        .flat_map(|header| header.split(';'));
    let token = cookies.find_map(|cookie| {
        URL_SAFE_NO_PAD
            .decode(cookie.trim().strip_prefix(NAME)?)
            .ok()
    });
    if let Some(shown) = token.as_deref().and_then(bearer) {
        request.headers_mut().entry(AUTHORIZATION).or_insert(shown);
    }
    request
}

fn bearer(token: &[u8]) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_bytes(&[b"Bearer ", token].concat()).ok()?;
    value.set_sensitive(true);
    Some(value)
}

fn cookie(head: &Parts, token: &str, seconds: u32) -> String {
    let secure = if Remote::of(&head.extensions).origin == Origin::Unasked {
        ""
    } else {
        "; Secure"
    };
    let token = URL_SAFE_NO_PAD.encode(token);
    format!("{NAME}{token}; Max-Age={seconds}; HttpOnly; SameSite=Strict{secure}")
}
