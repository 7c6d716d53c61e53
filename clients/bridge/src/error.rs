//! One type for all of the SDK's errors, from which a host makes its exceptions.
//!
//! Invariant: only [`ErrorKind::UnknownOutcome`] and [`ErrorKind::Internal`] leave open whether a call took effect.

use std::fmt::Display;

use lockstep_client::{
    AcquireError, CacheError, CloseError, ConnectError, DowngradeError, Loss, ProclaimError,
    PublishError, Reason, ReleaseError, RenewError, RequestError, SecurityError, ServerError,
    SettleError, UpgradeError,
};

/// Why a call has no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// Which type of exception it is.
    pub kind: ErrorKind,
    /// One of `docs/reference/errors.md`, or `SESSION_LOST`; empty if none applies.
    pub reason: String,
    /// What happened, and what to do.
    pub message: String,
}

/// What a caller can conclude from an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// An argument is wrong.
    InvalidArgument,
    /// The cluster refused, for [`Error::reason`].
    Refused,
    /// No node answered in time.
    Unreachable,
    /// The call may have taken effect.
    UnknownOutcome,
    /// The session is over, and somebody else may hold its locks.
    SessionLost,
    /// The client, or the object that the call names, was closed, released or settled.
    Closed,
    /// The loader of another caller, which this one waited for, failed.
    OtherLoader,
    /// A fault in Lockstep's code.
    Internal,
}

impl ErrorKind {
    /// How hosts know it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::InvalidArgument => "invalidArgument",
            Self::Refused => "refused",
            Self::Unreachable => "unreachable",
            Self::UnknownOutcome => "unknownOutcome",
            Self::SessionLost => "sessionLost",
            Self::Closed => "closed",
            Self::OtherLoader => "otherLoader",
            Self::Internal => "internal",
        }
    }
}

impl Error {
    fn new(kind: ErrorKind, reason: &str, message: impl Display) -> Self {
        Self {
            kind,
            reason: reason.to_owned(),
            message: message.to_string(),
        }
    }

    pub(crate) fn invalid(message: impl Display) -> Self {
        let reason = Reason::InvalidArgument;
        Self::new(ErrorKind::InvalidArgument, reason.as_str(), message)
    }

    pub(crate) fn refused(reason: &Reason, message: impl Display) -> Self {
        Self::new(ErrorKind::Refused, reason.as_str(), message)
    }

    pub(crate) fn closed(what: &str) -> Self {
        let message = format!("this {what} is no longer open");
        Self::new(ErrorKind::Closed, "", message)
    }

    pub(crate) fn cut_short() -> Self {
        Self::unknown_outcome(
            "the client was closed before the answer came: the call may have taken effect",
        )
    }

    pub(crate) fn internal(message: impl Display) -> Self {
        let message = format!("a fault in the Lockstep client, please report it: {message}");
        Self::new(ErrorKind::Internal, "", message)
    }

    pub(crate) fn other_loader(message: impl Display) -> Self {
        Self::new(ErrorKind::OtherLoader, "", message)
    }

    fn unreachable(message: impl Display) -> Self {
        Self::new(ErrorKind::Unreachable, "", message)
    }

    fn unknown_outcome(message: impl Display) -> Self {
        let reason = Reason::UnknownOutcome;
        Self::new(ErrorKind::UnknownOutcome, reason.as_str(), message)
    }
}

impl From<ServerError> for Error {
    fn from(error: ServerError) -> Self {
        let kind = if error.is_in_doubt() {
            ErrorKind::UnknownOutcome
        } else if error.reason == Reason::InvalidArgument {
            ErrorKind::InvalidArgument
        } else {
            ErrorKind::Refused
        };
        Self::new(kind, error.reason.as_str(), &error)
    }
}

impl From<Loss> for Error {
    fn from(loss: Loss) -> Self {
        if let Loss::Ended {
            reason: reason @ Reason::StaleToken,
            message,
        } = &loss
        {
            return Self::refused(reason, message);
        }
        let message = format!("the session is lost, and its locks with it: {loss}");
        Self::new(ErrorKind::SessionLost, "SESSION_LOST", message)
    }
}

/// For each error type: the variants that wrap another error, those that are a refusal for a reason, and those of a kind.
macro_rules! conversions {
    ($($type:ident {
        wraps: $($wrapper:ident),*;
        refused: $($refusal:ident => $reason:ident),*;
        $($constructor:ident: $($variant:ident),+;)*
    })*) => {$(
        impl From<$type> for Error {
            fn from(error: $type) -> Self {
                match error {
                    $($type::$wrapper(inner) => inner.into(),)*
                    $($type::$refusal { .. } => Self::refused(&Reason::$reason, error),)*
                    $($($type::$variant { .. })|+ => Self::$constructor(error),)*
                }
            }
        }
    )*};
}

conversions! {
    ConnectError {
        wraps: Security;
        refused: ;
        invalid: NoEndpoints, Endpoint;
        unreachable: Unreachable;
    }
    SecurityError {
        wraps: ;
        refused: Handshake => Unauthenticated;
        invalid: Unreadable, Lacks, Incomplete, Misfit;
    }
    CloseError {
        wraps: SessionLost, Request;
        refused: ;
    }
    AcquireError {
        wraps: SessionLost, Other;
        refused: Unavailable => LockUnavailable, WaitTimeout => WaitTimeout, Deadlock => Deadlock,
            OtherUsage => OtherUsage, OtherPermits => OtherPermits, UpgradePending => UpgradePending,
            UpgradeRequired => UpgradeRequired, TooManyWaiters => TooManyWaiters, TooManyHolds => TooManyHolds,
            Cancelled => Cancelled;
        invalid: InvalidName, InvalidArgument;
        unreachable: NoAnswer;
    }
    ReleaseError {
        wraps: SessionLost, Other;
        refused: StaleToken => StaleToken;
        unknown_outcome: NoAnswer;
    }
    RenewError {
        wraps: SessionLost, Other;
        refused: StaleToken => StaleToken;
        unreachable: NoAnswer;
    }
    ProclaimError {
        wraps: SessionLost, Other;
        refused: StaleToken => StaleToken;
        invalid: InvalidArgument;
        unknown_outcome: NoAnswer;
    }
    UpgradeError {
        wraps: SessionLost, Other;
        refused: StaleToken => StaleToken, WrongMode => WrongMode, HeldAgain => HeldAgain,
            Unavailable => LockUnavailable, WaitTimeout => WaitTimeout, SecondUpgrade => UpgradeDeadlock,
            Deadlock => Deadlock, TooManyWaiters => TooManyWaiters, Cancelled => Cancelled;
        invalid: InvalidArgument;
        unknown_outcome: NoAnswer;
    }
    DowngradeError {
        wraps: SessionLost, Other;
        refused: StaleToken => StaleToken, WrongMode => WrongMode, HeldAgain => HeldAgain;
        unknown_outcome: NoAnswer;
    }
    SettleError {
        wraps: Refused;
        refused: LeaseLost => LeaseLost;
        unknown_outcome: UnknownOutcome;
    }
    CacheError {
        wraps: Refused;
        refused: ;
        invalid: Invalid;
        unreachable: Unreachable;
        unknown_outcome: UnknownOutcome;
    }
}

impl From<RequestError> for Error {
    fn from(error: RequestError) -> Self {
        match error {
            RequestError::Refused(refusal) => refusal.into(),
            RequestError::Unreachable { .. } if error.is_in_doubt() => Self::unknown_outcome(error),
            RequestError::Unreachable { .. } => Self::unreachable(error),
            RequestError::InvalidName(_) | RequestError::Backup(_) => Self::invalid(error),
        }
    }
}

impl From<PublishError> for Error {
    fn from(error: PublishError) -> Self {
        match error {
            PublishError::Refused(refusal) => refusal.into(),
            PublishError::Invalid { .. } => Self::invalid(error),
            PublishError::Unreachable { .. } => Self::unreachable(error),
            PublishError::UnknownOutcome { .. } => Self::unknown_outcome(error),
            PublishError::Closed => Self::closed("producer"),
        }
    }
}
