//! What can go wrong with keys of the cache, and what to do about it.
//!
//! Invariant: an error of a write says whether it took effect: no, or unknown.

use std::time::Duration;

use super::{ServerError, names_full, unserved};

/// Why an operation on a key has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CacheError {
    /// No node would take it. It was not sent.
    #[error("not sent: {reason}")]
    Invalid {
        /// What is wrong with it.
        reason: String,
    },
    /// The cluster refused. Nothing was changed, unless [`ServerError::is_in_doubt`].
    #[error(transparent)]
    Refused(#[from] ServerError),
    /// No node answered in time, or the cluster was full all that time. Nothing was changed.
    #[error("{}", unanswered(*.after, .last))]
    Unreachable {
        /// For how long it was tried.
        after: Duration,
        /// The last error.
        last: String,
    },
    /// A write was sent and not answered in time: it may or may not have taken effect. Read the key to
    /// find out.
    #[error(
        "no answer within {after:.1?} ({last}): the key may or may not have been written; read it"
    )]
    UnknownOutcome {
        /// For how long it was tried.
        after: Duration,
        /// The last error.
        last: String,
    },
}

fn unanswered(after: Duration, last: &str) -> String {
    if names_full(last) {
        return unserved(after, last);
    }
    format!("no answer within {after:.1?} ({last}): check that a majority of the nodes is running")
}
