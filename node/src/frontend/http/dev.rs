//! `POST /dev/expire`, by which a test makes a session or a lease run out.
//!
//! Invariant: only `lockstep-node dev` has this route, which asks nobody for a right. Like the gateway, it is closed to the
//! pages of other sites.

use axum::{
    Router as Routes,
    body::Bytes,
    extract::State,
    http::{HeaderMap, StatusCode},
    middleware::from_fn_with_state,
    response::{IntoResponse as _, Response},
    routing::post,
};
use lockstep_model::SessionId;
use serde::Deserialize;
use tonic::Code;

use super::gateway::{
    host_check::{self, HostCheck},
    is_json, json,
};
use crate::{
    auth::Authorizer,
    error::fault::Fault,
    service::{context::EntryPoint, expiry},
};

const USAGE: &str = r#"must be application/json with one of {"lock": "NAME"}, {"session": "ID"} and {"queue": "NAME"}"#;

/// What is to run out.
#[derive(Deserialize)]
#[serde(rename_all = "lowercase")]
enum Target {
    Lock(String),
    /// In decimal. JavaScript's numbers are too small for it.
    Session(String),
    Queue(String),
}

pub(super) fn routes(entry: EntryPoint, authorizer: Authorizer) -> Routes {
    let host_check = HostCheck::new(entry.clone(), authorizer);
    Routes::new()
        .route("/dev/expire", post(answer))
        .with_state(entry)
        .route_layer(from_fn_with_state(host_check, host_check::guard))
}

async fn answer(State(entry): State<EntryPoint>, headers: HeaderMap, body: Bytes) -> Response {
    match expire(&entry, &headers, &body).await {
        Ok(count) => json(serde_json::json!({ "expired": count }).to_string()),
        Err(fault) => {
            let status = if matches!(fault.code, Code::InvalidArgument | Code::NotFound) {
                StatusCode::BAD_REQUEST
            } else {
                StatusCode::SERVICE_UNAVAILABLE
            };
            (status, format!("{}\n", fault.message)).into_response()
        }
    }
}

async fn expire(entry: &EntryPoint, headers: &HeaderMap, body: &[u8]) -> Result<u64, Fault> {
    let target = is_json(headers).ok();
    let target = target.and_then(|()| serde_json::from_slice(body).ok());
    let router = entry.router()?;
    match target.ok_or_else(|| Fault::invalid("body", USAGE))? {
        Target::Lock(name) => expiry::holders(&router, &name).await,
        Target::Queue(name) => expiry::leases(&router, &name).await,
        Target::Session(id) => {
            let wrong = |_| Fault::invalid("session", "must be a session's id, in decimal");
            expiry::session(&router, SessionId(id.parse().map_err(wrong)?)).await
        }
    }
}
