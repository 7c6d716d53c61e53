//! What can go wrong with something that is held.
//!
//! Invariant: where the operation could have changed the hold, the variant says what is held now.

use std::time::Duration;

use super::{Loss, ServerError};

/// Why a hold was not released.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ReleaseError {
    /// The session is over, and the lock was released with it.
    #[error("the session is lost, and the lock with it: {0}")]
    SessionLost(Loss),
    /// The token is stale: the hold was lost before. Nothing changed.
    #[error("{message}")]
    StaleToken {
        /// What happened, and what to do.
        message: String,
    },
    /// No answer came in time. The release continues in the background until it is answered or the
    /// session ends.
    #[error("no answer within {after:?}: the release continues in the background")]
    NoAnswer {
        /// The time that was spent.
        after: Duration,
    },
    /// Anything else.
    #[error(transparent)]
    Other(ServerError),
}

/// Why a lock could not be confirmed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum RenewError {
    /// The session is over, and the lock was released with it.
    #[error("the session is lost, and the lock with it: {0}")]
    SessionLost(Loss),
    /// The lock is no longer held under this token.
    #[error("{message}")]
    StaleToken {
        /// What happened, and what to do.
        message: String,
    },
    /// No answer came in time. The lock may or may not be held.
    #[error("no answer within {after:?}: the lock may or may not be held")]
    NoAnswer {
        /// The time that was spent.
        after: Duration,
    },
    /// Anything else.
    #[error(transparent)]
    Other(ServerError),
}

/// Why a leader's value was not changed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ProclaimError {
    /// The session is over, and leadership with it.
    #[error("the session is lost, and the lead with it: {0}")]
    SessionLost(Loss),
    /// It no longer leads under this token. Nothing changed.
    #[error("{message}")]
    StaleToken {
        /// What happened, and what to do.
        message: String,
    },
    /// The value is too long.
    #[error("{message}")]
    InvalidArgument {
        /// What happened, and what to do.
        message: String,
    },
    /// No answer came in time. The proclamation continues in the background; the next one waits for
    /// its outcome.
    #[error("no answer within {after:?}: the proclamation continues in the background")]
    NoAnswer {
        /// The time that was spent.
        after: Duration,
    },
    /// Anything else.
    #[error(transparent)]
    Other(ServerError),
}

/// Why a shared hold did not become exclusive. It is still shared, unless the variant says
/// otherwise.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum UpgradeError {
    /// The session is over, and the lock was released with it.
    #[error("the session is lost, and the lock with it: {0}")]
    SessionLost(Loss),
    /// The lock is no longer held under this token.
    #[error("{message}")]
    StaleToken {
        /// What happened, and what to do.
        message: String,
    },
    /// It is held exclusively already.
    #[error("{message}")]
    WrongMode {
        /// What happened, and what to do.
        message: String,
    },
    /// This owner holds it more than once, and its other guards would not learn of the change:
    /// release the others first.
    #[error("{message}")]
    HeldAgain {
        /// What happened, and what to do.
        message: String,
    },
    /// Other readers hold it, and the request would not wait.
    #[error("{message}")]
    Unavailable {
        /// What happened, and what to do.
        message: String,
    },
    /// The other readers did not leave in time.
    #[error("{message}")]
    WaitTimeout {
        /// What happened, and what to do.
        message: String,
    },
    /// Another holder waits to upgrade, and each would wait for the other: release, then acquire
    /// exclusively.
    #[error("{message}")]
    SecondUpgrade {
        /// What happened, and what to do.
        message: String,
    },
    /// The wait was part of a deadlock, and was failed to break it: release what you hold, this
    /// lock included, then acquire it exclusively.
    #[error(
        "the upgrade of lock {lock:?} was aborted to break a deadlock: {cycle}; release the lock, then acquire it exclusively"
    )]
    Deadlock {
        /// The lock.
        lock: String,
        /// A description of the cycle.
        cycle: String,
    },
    /// The lock's queue is full: try again later.
    #[error("{message}")]
    TooManyWaiters {
        /// What happened, and what to do.
        message: String,
    },
    /// The wait was cancelled.
    #[error("{message}")]
    Cancelled {
        /// What happened, and what to do.
        message: String,
    },
    /// The request is out of bounds.
    #[error("{message}")]
    InvalidArgument {
        /// What happened, and what to do.
        message: String,
    },
    /// No answer came in time. The upgrade is cancelled; the next operation on the guard waits for
    /// its outcome.
    #[error("no answer within {after:?}: gave up")]
    NoAnswer {
        /// The time that was spent.
        after: Duration,
    },
    /// Anything else.
    #[error(transparent)]
    Other(ServerError),
}

/// Why an exclusive hold did not become shared.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum DowngradeError {
    /// The session is over, and the lock was released with it.
    #[error("the session is lost, and the lock with it: {0}")]
    SessionLost(Loss),
    /// The lock is no longer held under this token.
    #[error("{message}")]
    StaleToken {
        /// What happened, and what to do.
        message: String,
    },
    /// It is held shared already.
    #[error("{message}")]
    WrongMode {
        /// What happened, and what to do.
        message: String,
    },
    /// This owner holds it more than once, and its other guards would not learn of the change:
    /// release the others first.
    #[error("{message}")]
    HeldAgain {
        /// What happened, and what to do.
        message: String,
    },
    /// No answer came in time; the next operation on the guard waits for the outcome.
    #[error("no answer within {after:?}: the downgrade continues in the background")]
    NoAnswer {
        /// The time that was spent.
        after: Duration,
    },
    /// Anything else.
    #[error(transparent)]
    Other(ServerError),
}
