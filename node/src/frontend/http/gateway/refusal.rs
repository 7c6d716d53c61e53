//! Why a call over HTTP was not done, in JSON: `code`, `reason` and `message`, as gRPC clients get them.
//!
//! Invariant: codes are written, and mapped to those of HTTP, as the Connect protocol has it.

use std::{collections::BTreeMap, time::Duration};

use axum::{
    http::{StatusCode, header},
    response::{IntoResponse, Response},
};
use lockstep_model::text::{printable, shorten};
use serde::Serialize;
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use crate::{cluster::router::RouteError, error::fault::Fault};

/// Characters that a refusal quotes from each end of a caller's text.
const EXCERPT_CHARS: usize = 100;

/// A caller's text as a refusal quotes it: without its middle if it is long, and with control characters escaped.
pub(crate) fn excerpt(text: &str) -> String {
    printable(&shorten(text, 2 * EXCERPT_CHARS))
}

/// A refusal.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Refusal {
    code: &'static str,
    /// As in docs/reference/errors.md; empty if there is none.
    reason: String,
    message: String,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    metadata: BTreeMap<String, String>,
    #[serde(skip)]
    retry: Option<Duration>,
    #[serde(skip)]
    status: StatusCode,
}

impl Refusal {
    /// A mistake in this program.
    pub(crate) fn internal(error: &impl ToString) -> Self {
        Status::internal(error.to_string()).into()
    }
}

impl From<Status> for Refusal {
    fn from(status: Status) -> Self {
        let info = status.get_details_error_info();
        let (reason, metadata) = info
            .map(|info| (info.reason, info.metadata.into_iter().collect()))
            .unwrap_or_default();
        let (code, http) = spoken(status.code());
        Self {
            code,
            reason,
            metadata,
            retry: status
                .get_details_retry_info()
                .and_then(|info| info.retry_delay),
            message: status.message().to_owned(),
            status: http,
        }
    }
}

impl From<Fault> for Refusal {
    fn from(fault: Fault) -> Self {
        Status::from(fault).into()
    }
}

impl From<RouteError> for Refusal {
    fn from(error: RouteError) -> Self {
        Fault::from(error).into()
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let text = serde_json::to_vec(&self).unwrap_or_default();
        let headers = [
            (header::CONTENT_TYPE, "application/json"),
            (header::CACHE_CONTROL, "no-store"),
        ];
        let retry = self
            .retry
            .map(|pause| [(header::RETRY_AFTER, pause.as_secs() + 1)]);
        let challenge = (self.status == StatusCode::UNAUTHORIZED)
            .then_some([(header::WWW_AUTHENTICATE, "Bearer")]);
        (self.status, headers, retry, challenge, text).into_response()
    }
}

fn spoken(code: Code) -> (&'static str, StatusCode) {
    match code {
        Code::Ok | Code::Unknown => ("unknown", StatusCode::INTERNAL_SERVER_ERROR),
        Code::Cancelled => ("canceled", StatusCode::REQUEST_TIMEOUT),
        Code::InvalidArgument => ("invalid_argument", StatusCode::BAD_REQUEST),
        Code::DeadlineExceeded => ("deadline_exceeded", StatusCode::GATEWAY_TIMEOUT),
        Code::NotFound => ("not_found", StatusCode::NOT_FOUND),
        Code::AlreadyExists => ("already_exists", StatusCode::CONFLICT),
        Code::PermissionDenied => ("permission_denied", StatusCode::FORBIDDEN),
        Code::ResourceExhausted => ("resource_exhausted", StatusCode::TOO_MANY_REQUESTS),
        Code::FailedPrecondition => ("failed_precondition", StatusCode::BAD_REQUEST),
        Code::Aborted => ("aborted", StatusCode::CONFLICT),
        Code::OutOfRange => ("out_of_range", StatusCode::BAD_REQUEST),
        Code::Unimplemented => ("unimplemented", StatusCode::NOT_IMPLEMENTED),
        Code::Internal => ("internal", StatusCode::INTERNAL_SERVER_ERROR),
        Code::Unavailable => ("unavailable", StatusCode::SERVICE_UNAVAILABLE),
        Code::DataLoss => ("data_loss", StatusCode::INTERNAL_SERVER_ERROR),
        Code::Unauthenticated => ("unauthenticated", StatusCode::UNAUTHORIZED),
    }
}
