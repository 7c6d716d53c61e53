//! What can go wrong with messages, and what to do about it.
//!
//! Invariant: an error says whether the message is stored: no, or unknown.

use std::time::Duration;

use crate::error::ServerError;

/// Why a message was not confirmed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublishError {
    /// No queue would take it. It was not sent.
    #[error("the message was not sent: {reason}")]
    Invalid {
        /// What is wrong with it.
        reason: String,
    },
    /// The cluster refused it. It is not stored; but if one subscription of a topic refused it, the others may have it.
    #[error(transparent)]
    Refused(#[from] ServerError),
    /// No node took it in time. It is not stored.
    #[error(
        "no node took the message within {after:?} ({last}): check that a majority of the nodes is running"
    )]
    Unreachable {
        /// For how long it was tried.
        after: Duration,
        /// The last error.
        last: String,
    },
    /// No answer came in time. Whether it is stored is unknown: a message with an id can be published
    /// again within the queue's id window, and is stored once.
    #[error("no answer within {after:?} ({last}): the message may or may not be stored")]
    UnknownOutcome {
        /// For how long it was tried.
        after: Duration,
        /// The last error.
        last: String,
    },
    /// The producer was closed before, or its runtime was shut down.
    #[error("the producer is closed")]
    Closed,
}

/// Why a message was not settled as its consumer wished.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettleError {
    /// The lease was over, or the message was settled before. It may be delivered again.
    #[error("the lease of the message is over: it may be delivered again")]
    LeaseLost,
    /// No answer came before the lease was over. It may be delivered again.
    #[error("no node confirmed it before the lease was over: the message may be delivered again")]
    UnknownOutcome,
    /// The cluster refused it.
    #[error(transparent)]
    Refused(#[from] ServerError),
}
