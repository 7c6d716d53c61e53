//! Why a lock, permit or leadership was not acquired, or a barrier not passed.
//!
//! Invariant: after any of these errors nothing is held.

use std::time::Duration;

use lockstep_model::id::NameError;

use super::{Loss, ServerError};

/// Why locks were not acquired. None of them is held.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum AcquireError {
    /// The session is over: open another.
    #[error("the session is lost: {0}")]
    SessionLost(Loss),
    /// A name is not a lock's name.
    #[error(transparent)]
    InvalidName(#[from] NameError),
    /// The request is out of bounds.
    #[error("{message}")]
    InvalidArgument {
        /// What happened, and what to do.
        message: String,
    },
    /// Somebody holds it, and the request would not wait.
    #[error("{message}")]
    Unavailable {
        /// What happened, and what to do.
        message: String,
    },
    /// It did not become free in time.
    #[error("{message}")]
    WaitTimeout {
        /// What happened, and what to do.
        message: String,
    },
    /// The wait was part of a deadlock, and was failed to break it: release what you hold, then try
    /// again. See [`crate::LockRequest::owner`] for which deadlocks are found.
    #[error(
        "the wait for lock {lock:?} was aborted to break a deadlock: {cycle}; release what you hold, then try again"
    )]
    Deadlock {
        /// The lock that was waited for.
        lock: String,
        /// A description of the cycle.
        cycle: String,
    },
    /// The name is in use as something else (a lock, a semaphore or a barrier of another size):
    /// choose another, or wait until it is free.
    #[error("{message}")]
    OtherUsage {
        /// What happened, and what to do.
        message: String,
    },
    /// This owner holds another number of permits: release them first, or use another owner.
    #[error("{message}")]
    OtherPermits {
        /// What happened, and what to do.
        message: String,
    },
    /// This owner is already waiting to upgrade it: retry once that is answered.
    #[error("{message}")]
    UpgradePending {
        /// What happened, and what to do.
        message: String,
    },
    /// This owner holds it shared: use [`crate::LockGuard::upgrade`].
    #[error("{message}")]
    UpgradeRequired {
        /// What happened, and what to do.
        message: String,
    },
    /// The lock's queue is full: try again later.
    #[error("{message}")]
    TooManyWaiters {
        /// What happened, and what to do.
        message: String,
    },
    /// This owner holds it too often: release some first.
    #[error("{message}")]
    TooManyHolds {
        /// What happened, and what to do.
        message: String,
    },
    /// The wait was cancelled.
    #[error("{message}")]
    Cancelled {
        /// What happened, and what to do.
        message: String,
    },
    /// No answer came in time. The attempt is cancelled; a grant that arrives later is released.
    #[error("no answer within {after:?}: gave up")]
    NoAnswer {
        /// The time that was spent.
        after: Duration,
    },
    /// Anything else.
    #[error(transparent)]
    Other(ServerError),
}
