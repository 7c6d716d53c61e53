//! What can go wrong, by operation, and what to do about it.
//!
//! Invariant: each variant is a fact that a caller can act on, and keeps the server's message.

mod acquire;
mod backup;
pub(crate) mod cache;
mod hold;
mod loss;
mod reason;
mod refusal;

use std::time::Duration;

use lockstep_model::id::NameError;

pub use self::{
    acquire::AcquireError,
    backup::BackupError,
    hold::{DowngradeError, ProclaimError, ReleaseError, RenewError, UpgradeError},
    loss::Loss,
    reason::Reason,
    refusal::ServerError,
};
pub(crate) use self::{
    reason::Disposition,
    refusal::{Failure, may_have_run, unexpected},
};
use crate::{address::AddressError, security::SecurityError};

/// Why [`crate::Client::connect`] failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConnectError {
    /// No endpoint was given.
    #[error("no endpoint is configured: name at least one node as host:port")]
    NoEndpoints,
    /// An endpoint is not an address.
    #[error(transparent)]
    Endpoint(#[from] AddressError),
    /// A certificate, key or token cannot be used, or is refused.
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// No endpoint answered.
    #[error(
        "no endpoint answered ({last}): check that the nodes are running and the endpoints are right"
    )]
    Unreachable {
        /// The last error, with its endpoint.
        last: String,
    },
}

/// Why a request that is not part of a session's stream failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RequestError {
    /// No node answered within the request timeout, or the cluster was full all that time. See [`Self::is_in_doubt`].
    #[error("{}", unserved(*.after, .last))]
    Unreachable {
        /// The time that was spent.
        after: Duration,
        /// The last error, with its node.
        last: String,
    },
    /// The name is not a lock's name.
    #[error(transparent)]
    InvalidName(#[from] NameError),
    /// The cluster refused. See [`Self::is_in_doubt`].
    #[error(transparent)]
    Refused(#[from] ServerError),
    /// The backup is damaged or incomplete.
    #[error(transparent)]
    Backup(#[from] BackupError),
}

/// Ends the text of an error after an attempt that may have taken effect. Released variants can get no field for that.
pub(crate) const DOUBT: &str = "; an attempt may have taken effect";

/// The message for a request that ran out of time, and whose last error was `last`.
fn unserved(after: Duration, last: &str) -> String {
    if names_full(last) {
        return format!("the cluster is full, and refused the request for {after:.1?}: {last}");
    }
    format!(
        "the cluster did not answer within {after:?} ({last}): check that a majority of its nodes is running"
    )
}

/// True if this is the text of a refusal for lack of memory or disk space.
fn names_full(last: &str) -> bool {
    let last = last.strip_suffix(DOUBT).unwrap_or(last);
    last.ends_with("(MEMORY_LOW)") || last.ends_with("(DISK_LOW)")
}

impl RequestError {
    /// True if the request may have taken effect all the same, because an attempt got no final answer. Otherwise nothing
    /// was done.
    #[must_use]
    pub fn is_in_doubt(&self) -> bool {
        match self {
            Self::Unreachable { last, .. } => last.ends_with(DOUBT),
            Self::Refused(refusal) => refusal.is_in_doubt(),
            Self::InvalidName(_) | Self::Backup(_) => false,
        }
    }

    /// The manager that a refusal names as the only one that may make the change.
    pub(crate) fn manager(&self) -> Option<String> {
        let Self::Refused(refusal) = self else {
            return None;
        };
        refusal.metadata.get("manager").cloned()
    }
}

/// Why [`crate::Session::close`] failed. The session's locks are released in any case, at the
/// latest when its TTL ends.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum CloseError {
    /// It was lost before, and its locks were released.
    #[error("the session was lost before it was closed: {0}")]
    SessionLost(Loss),
    /// The cluster could not be told.
    #[error(transparent)]
    Request(#[from] RequestError),
}
