//! A refusal in one form, whether it came from a stream or as a status.
//!
//! Invariant: a status without Lockstep's error details comes from the transport, not from the
//! service.

use std::{collections::BTreeMap, error::Error as _, fmt, time::Duration};

use lockstep_proto::{cache::v1 as cache, lock::v1::OperationError, queue::v1 as queue};
use tonic::{Code, Status};
use tonic_types::StatusExt as _;

use super::{
    AcquireError, DOUBT, DowngradeError, Loss, ProclaimError, ReleaseError, RenewError,
    RequestError, UpgradeError,
    reason::{DOMAIN, Disposition, Reason},
};

/// An error as the server gave it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerError {
    /// The gRPC status code.
    pub code: Code,
    /// The stable reason.
    pub reason: Reason,
    /// What happened, and what to do.
    pub message: String,
    /// Facts that belong to the reason.
    pub metadata: BTreeMap<String, String>,
    /// When to retry, if the server says so.
    pub retry_after: Option<Duration>,
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.reason.as_str() {
            "" => write!(f, "{} ({})", self.message, self.code),
            reason => write!(f, "{} ({reason})", self.message),
        }
    }
}

impl std::error::Error for ServerError {}

impl ServerError {
    /// True if the request may have taken effect all the same, because an earlier attempt got no final answer.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        self.reason == Reason::UnknownOutcome || self.message.ends_with(DOUBT)
    }

    /// The same refusal, after an attempt that may have taken effect.
    pub(crate) fn in_doubt(mut self) -> Self {
        self.message.push_str(DOUBT);
        self
    }

    /// True if the cluster lacks memory or disk space.
    pub(crate) const fn is_full(&self) -> bool {
        matches!(self.reason, Reason::MemoryLow | Reason::DiskLow)
    }

    /// The same refusal, once its retries are given up. It says so if the cluster is full.
    pub(crate) fn given_up(mut self) -> Self {
        if self.is_full() {
            self.message.insert_str(0, "the cluster is full: ");
        }
        self
    }

    /// An answer that does not fit its question.
    pub(crate) fn protocol(message: impl Into<String>) -> Self {
        Self::new(Code::Internal, Reason::Unknown(String::new()), message)
    }

    /// A field that nodes would ignore, refused as they refuse others.
    pub(crate) fn invalid(field: &str, remedy: &str) -> Self {
        let message = format!("{field}: {remedy}");
        Self {
            metadata: [("field".to_owned(), field.to_owned())].into(),
            ..Self::new(Code::InvalidArgument, Reason::InvalidArgument, message)
        }
    }

    /// An error that the SDK finds by itself.
    pub(crate) fn new(code: Code, reason: Reason, message: impl Into<String>) -> Self {
        Self {
            code,
            reason,
            message: message.into(),
            metadata: BTreeMap::new(),
            retry_after: None,
        }
    }

    pub(crate) fn from_operation(error: OperationError) -> Self {
        let retry_after = Duration::from_millis(error.retry_after_ms);
        Self {
            code: Code::from_i32(error.code),
            reason: Reason::parse(&error.reason),
            message: error.message,
            metadata: error.metadata.into_iter().collect(),
            retry_after: (!retry_after.is_zero()).then_some(retry_after),
        }
    }

    #[doc(hidden)]
    #[must_use]
    pub fn from_failure(failure: queue::Failure) -> Self {
        Self::from_operation(OperationError {
            code: failure.code,
            reason: failure.reason,
            message: failure.message,
            metadata: failure.metadata,
            retry_after_ms: failure.retry_after_ms,
        })
    }

    pub(crate) fn from_cache(failure: cache::Failure) -> Self {
        Self::from_operation(OperationError {
            code: failure.code,
            reason: failure.reason,
            message: failure.message,
            metadata: failure.metadata,
            retry_after_ms: failure.retry_after_ms,
        })
    }

    pub(crate) fn from_status(status: &Status) -> Self {
        let info = status
            .get_details_error_info()
            .filter(|info| info.domain == DOMAIN);
        let (reason, metadata) = match info {
            Some(info) => (
                Reason::parse(&info.reason),
                info.metadata.into_iter().collect(),
            ),
            None => (Reason::Unknown(String::new()), BTreeMap::new()),
        };
        Self {
            code: status.code(),
            reason,
            message: describe(status),
            metadata,
            retry_after: status
                .get_details_retry_info()
                .and_then(|info| info.retry_delay),
        }
    }

    /// For a deadlock: the lock that was waited for, and the description of the cycle.
    fn circle(&self) -> (String, String) {
        let fact = |key| self.metadata.get(key).cloned();
        let cycle = fact("cycle").unwrap_or_else(|| self.message.clone());
        (fact("lock").unwrap_or_default(), cycle)
    }

    /// True if the same request may succeed later: the server says so, or it is the nature of the
    /// reason.
    #[doc(hidden)]
    #[must_use]
    pub fn may_pass(&self) -> bool {
        self.retry_after.is_some() || self.disposition() == Disposition::Retry
    }

    /// True if the token was refused, and its file may yet be renewed.
    pub(crate) fn is_token_lapse(&self) -> bool {
        self.reason == Reason::Unauthenticated && self.retry_after.is_some()
    }

    /// What the SDK does about it.
    pub(crate) fn disposition(&self) -> Disposition {
        if self.is_token_lapse() {
            return Disposition::Retry;
        }
        if let Some(disposition) = self.reason.disposition() {
            return disposition;
        }
        let by_service = !self.reason.as_str().is_empty();
        match self.code {
            Code::Unavailable => Disposition::Retry,
            Code::ResourceExhausted if self.retry_after.is_some() => Disposition::Retry,
            // What transports and proxies answer when a node is away.
            Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Unknown
            | Code::Internal
            | Code::Aborted
                if !by_service =>
            {
                Disposition::Retry
            }
            Code::Ok
            | Code::DeadlineExceeded
            | Code::Cancelled
            | Code::Unknown
            | Code::Internal
            | Code::Aborted
            | Code::InvalidArgument
            | Code::NotFound
            | Code::AlreadyExists
            | Code::PermissionDenied
            | Code::ResourceExhausted
            | Code::FailedPrecondition
            | Code::OutOfRange
            | Code::Unimplemented
            | Code::DataLoss
            | Code::Unauthenticated => Disposition::Final,
        }
    }
}

/// An answer that does not belong to its operation.
pub(crate) fn unexpected(what: &str) -> ServerError {
    ServerError::protocol(format!(
        "the server answered an operation with {what}: client and server are incompatible"
    ))
}

/// The message of a status, with its cause.
fn describe(status: &Status) -> String {
    /// What rustls says when the other side has ended the handshake.
    const ALERT: &str = "received fatal alert";
    let mut cause = status.source();
    while let Some(deeper) = cause.and_then(|error| error.source()) {
        cause = Some(deeper);
    }
    match cause {
        Some(cause) if cause.to_string().contains(ALERT) => format!(
            "the node does not accept this client's certificate ({cause}): is it of this cluster, and still valid?"
        ),
        Some(cause) if !status.message().contains(&cause.to_string()) => {
            format!("{}: {cause}", status.message())
        }
        // A node says nothing about a method that it does not know.
        None if status.code() == Code::Unimplemented && status.message().is_empty() => {
            "the node does not know this call: it runs an older release than this client; upgrade the cluster".to_owned()
        }
        Some(_) | None => status.message().to_owned(),
    }
}

/// Why an operation of a session has no result.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Failure {
    /// The session is over.
    Lost(Loss),
    /// No answer came in time.
    NoAnswer { after: Duration },
    /// The server refused.
    Refused(ServerError),
}

impl Failure {
    /// True if it means that the lock is no longer held.
    pub(crate) fn is_stale(&self) -> bool {
        matches!(self, Self::Refused(error) if error.reason == Reason::StaleToken)
    }
}

impl From<ServerError> for Failure {
    fn from(error: ServerError) -> Self {
        Self::Refused(error)
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Unreachable { after, last } => {
                // The errors of locks have no field for the cause.
                if super::names_full(&last) {
                    tracing::warn!("{}", super::unserved(after, &last));
                }
                Self::NoAnswer { after }
            }
            RequestError::Refused(error) if error.disposition() == Disposition::SessionOver => {
                Self::Lost(Loss::Ended {
                    reason: error.reason,
                    message: error.message,
                })
            }
            RequestError::Refused(error) => Self::Refused(error),
            other @ (RequestError::InvalidName(_) | RequestError::Backup(_)) => {
                Self::Refused(ServerError::protocol(other.to_string()))
            }
        }
    }
}

impl From<Failure> for AcquireError {
    fn from(failure: Failure) -> Self {
        let error = match failure {
            Failure::Lost(loss) => return Self::SessionLost(loss),
            Failure::NoAnswer { after } => return Self::NoAnswer { after },
            Failure::Refused(error) => error,
        };
        let message = error.message.clone();
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the others are told as they are"
        )]
        match error.reason {
            Reason::InvalidArgument => Self::InvalidArgument { message },
            Reason::LockUnavailable => Self::Unavailable { message },
            Reason::WaitTimeout => Self::WaitTimeout { message },
            Reason::Deadlock => {
                let (lock, cycle) = error.circle();
                Self::Deadlock { lock, cycle }
            }
            Reason::OtherUsage => Self::OtherUsage { message },
            Reason::OtherPermits => Self::OtherPermits { message },
            Reason::UpgradePending => Self::UpgradePending { message },
            Reason::UpgradeRequired => Self::UpgradeRequired { message },
            Reason::TooManyWaiters => Self::TooManyWaiters { message },
            Reason::TooManyHolds => Self::TooManyHolds { message },
            Reason::Cancelled => Self::Cancelled { message },
            _ => Self::Other(error),
        }
    }
}

impl From<Failure> for ReleaseError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Lost(loss) => Self::SessionLost(loss),
            Failure::NoAnswer { after } => Self::NoAnswer { after },
            Failure::Refused(error) if error.reason == Reason::StaleToken => Self::StaleToken {
                message: error.message,
            },
            Failure::Refused(error) => Self::Other(error),
        }
    }
}

impl From<Failure> for RenewError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Lost(loss) => Self::SessionLost(loss),
            Failure::NoAnswer { after } => Self::NoAnswer { after },
            Failure::Refused(error) if error.reason == Reason::StaleToken => Self::StaleToken {
                message: error.message,
            },
            Failure::Refused(error) => Self::Other(error),
        }
    }
}

impl From<Failure> for ProclaimError {
    fn from(failure: Failure) -> Self {
        let error = match failure {
            Failure::Lost(loss) => return Self::SessionLost(loss),
            Failure::NoAnswer { after } => return Self::NoAnswer { after },
            Failure::Refused(error) => error,
        };
        let message = error.message.clone();
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the others are told as they are"
        )]
        match error.reason {
            Reason::StaleToken => Self::StaleToken { message },
            Reason::InvalidArgument => Self::InvalidArgument { message },
            _ => Self::Other(error),
        }
    }
}

impl From<Failure> for UpgradeError {
    fn from(failure: Failure) -> Self {
        let error = match failure {
            Failure::Lost(loss) => return Self::SessionLost(loss),
            Failure::NoAnswer { after } => return Self::NoAnswer { after },
            Failure::Refused(error) => error,
        };
        let message = error.message.clone();
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the others are told as they are"
        )]
        match error.reason {
            Reason::StaleToken => Self::StaleToken { message },
            Reason::WrongMode => Self::WrongMode { message },
            Reason::HeldAgain => Self::HeldAgain { message },
            Reason::LockUnavailable => Self::Unavailable { message },
            Reason::WaitTimeout => Self::WaitTimeout { message },
            Reason::UpgradeDeadlock => Self::SecondUpgrade { message },
            Reason::Deadlock => {
                let (lock, cycle) = error.circle();
                Self::Deadlock { lock, cycle }
            }
            Reason::TooManyWaiters => Self::TooManyWaiters { message },
            Reason::Cancelled => Self::Cancelled { message },
            Reason::InvalidArgument => Self::InvalidArgument { message },
            _ => Self::Other(error),
        }
    }
}

impl From<Failure> for DowngradeError {
    fn from(failure: Failure) -> Self {
        let error = match failure {
            Failure::Lost(loss) => return Self::SessionLost(loss),
            Failure::NoAnswer { after } => return Self::NoAnswer { after },
            Failure::Refused(error) => error,
        };
        #[expect(
            clippy::wildcard_enum_match_arm,
            reason = "the others are told as they are"
        )]
        match error.reason {
            Reason::StaleToken => Self::StaleToken {
                message: error.message,
            },
            Reason::WrongMode => Self::WrongMode {
                message: error.message,
            },
            Reason::HeldAgain => Self::HeldAgain {
                message: error.message,
            },
            _ => Self::Other(error),
        }
    }
}

/// True if the request that failed so may have been carried out.
pub(crate) fn may_have_run(status: &Status) -> bool {
    let reason = ServerError::from_status(status).reason;
    if !reason.as_str().is_empty() {
        return reason == Reason::UnknownOutcome;
    }
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    status.code() != Code::Unimplemented && !causes.any(|cause| cause.is::<tonic::ConnectError>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_call_that_an_older_node_lacks_says_what_to_do() {
        let message = |text| ServerError::from_status(&Status::unimplemented(text)).message;
        assert!(message("").ends_with("upgrade the cluster"));
        assert_eq!(message("not offered"), "not offered");
    }
}
