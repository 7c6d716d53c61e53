//! Errors in the form that AWS's SDKs read, and which of them each refusal of the queues is.
//!
//! Invariant: what a retry may cure is a 503 or `RequestThrottled`, which the SDKs retry by themselves; nothing else is.

use axum::{
    http::{StatusCode, header},
    response::{IntoResponse as _, Response},
};
use lockstep_proto::queue::v1 as pb;
use serde_json::json;
use tonic::Code;

use super::{headers::Protocol, xml};
use crate::{
    error::{fault::Fault, reason::Reason},
    telemetry::metrics,
};

/// Most characters of a request that an error quotes.
const MAX_QUOTED: usize = 200;

/// An error, or the failure of one entry of a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Error {
    pub(super) kind: Kind,
    pub(super) message: String,
}

macro_rules! kinds {
    ($($name:ident = $status:ident $(as $code:literal)?,)*) => {
        /// The errors' names in SQS.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(super) enum Kind {
            $($name,)*
        }

        impl Kind {
            pub(super) const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => stringify!($name),)*
                }
            }

            /// Its name in the query protocol, which is still what programs compare with.
            pub(super) const fn code(self) -> &'static str {
                match self {
                    $(Self::$name => kinds!(@code $name $($code)?),)*
                }
            }

            const fn status(self) -> StatusCode {
                match self {
                    $(Self::$name => StatusCode::$status,)*
                }
            }
        }
    };
    (@code $name:ident) => { stringify!($name) };
    (@code $name:ident $code:literal) => { $code };
}

kinds! {
    AccessDenied = FORBIDDEN,
    BatchEntryIdsNotDistinct = BAD_REQUEST as "AWS.SimpleQueueService.BatchEntryIdsNotDistinct",
    BatchRequestTooLong = BAD_REQUEST as "AWS.SimpleQueueService.BatchRequestTooLong",
    EmptyBatchRequest = BAD_REQUEST as "AWS.SimpleQueueService.EmptyBatchRequest",
    IncompleteSignature = BAD_REQUEST,
    InternalError = INTERNAL_SERVER_ERROR,
    InvalidAction = BAD_REQUEST,
    InvalidAttributeName = BAD_REQUEST,
    InvalidAttributeValue = BAD_REQUEST,
    InvalidBatchEntryId = BAD_REQUEST as "AWS.SimpleQueueService.InvalidBatchEntryId",
    InvalidClientTokenId = FORBIDDEN,
    InvalidMessageContents = BAD_REQUEST,
    InvalidParameterValue = BAD_REQUEST,
    InvalidSecurity = FORBIDDEN,
    MalformedQueryString = BAD_REQUEST,
    MissingAction = BAD_REQUEST,
    MissingParameter = BAD_REQUEST,
    OverLimit = FORBIDDEN,
    QueueDoesNotExist = BAD_REQUEST as "AWS.SimpleQueueService.NonExistentQueue",
    QueueNameExists = BAD_REQUEST as "QueueAlreadyExists",
    ReceiptHandleIsInvalid = NOT_FOUND,
    RequestEntityTooLarge = PAYLOAD_TOO_LARGE,
    RequestThrottled = BAD_REQUEST,
    ResourceNotFoundException = NOT_FOUND,
    SerializationException = BAD_REQUEST,
    ServiceUnavailable = SERVICE_UNAVAILABLE,
    SignatureDoesNotMatch = FORBIDDEN,
    TooManyEntriesInBatchRequest = BAD_REQUEST as "AWS.SimpleQueueService.TooManyEntriesInBatchRequest",
    UnsupportedOperation = BAD_REQUEST as "AWS.SimpleQueueService.UnsupportedOperation",
}

impl Kind {
    pub(super) fn because(self, message: impl Into<String>) -> Error {
        Error {
            kind: self,
            message: message.into(),
        }
    }

    /// False if the same request may succeed later.
    pub(super) fn is_senders_fault(self) -> bool {
        !self.status().is_server_error()
            && !matches!(self, Self::RequestThrottled | Self::OverLimit)
    }

    /// Whose error it is, in the words of the query protocol.
    pub(super) fn side(self) -> &'static str {
        if self.status().is_server_error() {
            "Receiver"
        } else {
            "Sender"
        }
    }

    fn of(code: Code, reason: &str) -> Self {
        match (Reason::parse(reason), code) {
            (Some(Reason::QueueNotFound | Reason::QueueGone), _) => Self::QueueDoesNotExist,
            (Some(Reason::QueueExists), _) => Self::QueueNameExists,
            (Some(Reason::TlsRequired), _) => Self::InvalidSecurity,
            (Some(Reason::Overloaded | Reason::LimitExceeded), _) => Self::RequestThrottled,
            (Some(Reason::OtherRevision), _) => Self::ServiceUnavailable,
            (Some(Reason::NoDeadLetterQueue | Reason::DeadLetterCycle), _) => {
                Self::InvalidAttributeValue
            }
            (_, Code::Unauthenticated) => Self::InvalidClientTokenId,
            (_, Code::PermissionDenied) => Self::AccessDenied,
            (_, Code::InvalidArgument) => Self::InvalidParameterValue,
            (_, Code::ResourceExhausted) => Self::OverLimit,
            (_, Code::FailedPrecondition) => Self::UnsupportedOperation,
            (_, Code::Internal) => Self::InternalError,
            (_, _) => Self::ServiceUnavailable,
        }
    }
}

impl Error {
    pub(super) fn missing(parameter: &str) -> Self {
        let words = format!("The request must contain the parameter {parameter}.");
        Kind::MissingParameter.because(words)
    }

    pub(super) fn invalid(parameter: &str, value: impl ToString, reason: &str) -> Self {
        let value = quoted(&value.to_string());
        let words = format!("Value {value} for parameter {parameter} is invalid. Reason: {reason}");
        Kind::InvalidParameterValue.because(words)
    }

    fn refused(code: Code, reason: &str, message: &str) -> Self {
        let kind = Kind::of(code, reason);
        if matches!(kind, Kind::QueueDoesNotExist) {
            // Programs compare this text.
            return kind.because("The specified queue does not exist.");
        }
        kind.because(format!("{message} ({reason})"))
    }

    pub(super) fn into_response(self, protocol: Protocol, request_id: &str) -> Response {
        if protocol == Protocol::Query {
            let headers = [(header::CONTENT_TYPE, protocol.media_type())];
            return (self.kind.status(), headers, xml::error(&self, request_id)).into_response();
        }
        let Self { kind, message } = self;
        let (name, code, side) = (kind.name(), kind.code(), kind.side());
        let headers = [
            ("content-type", protocol.media_type().to_owned()),
            ("x-amzn-query-error", format!("{code};{side}")),
        ];
        let body = json!({"__type": format!("com.amazonaws.sqs#{name}"), "message": message});
        (kind.status(), headers, body.to_string()).into_response()
    }
}

impl From<Fault> for Error {
    fn from(fault: Fault) -> Self {
        metrics::get().refused(fault.reason.as_str());
        Self::refused(fault.code, fault.reason.as_str(), &fault.message)
    }
}

impl From<pb::Failure> for Error {
    fn from(failure: pb::Failure) -> Self {
        Self::refused(failure.code.into(), &failure.reason, &failure.message)
    }
}

/// The beginning of a client's text, fit for an error.
pub(super) fn quoted(text: &str) -> String {
    let beginning: String = text.chars().take(MAX_QUOTED).collect();
    lockstep_model::text::printable(&beginning)
}

/// A parameter that is a number from `min` to `max`.
pub(super) fn bounded(parameter: &str, value: i64, min: u32, max: u32) -> Result<u32, Error> {
    let number = u32::try_from(value).ok();
    number
        .filter(|number| (min..=max).contains(number))
        .ok_or_else(|| {
            Error::invalid(
                parameter,
                value,
                &format!("{parameter} must be >= {min} and <= {max}."),
            )
        })
}
