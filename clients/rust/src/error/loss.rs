//! Why a session is over.
//!
//! Invariant: a session that is over stays so, and has one such reason.

use std::{fmt, time::Duration};

use super::Reason;

/// Why a session is over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Loss {
    /// No keep-alive was confirmed within the TTL. For the cluster the session may live a little
    /// longer.
    Silence {
        /// The TTL.
        ttl: Duration,
    },
    /// The cluster said so.
    Ended {
        /// [`Reason::SessionNotFound`], [`Reason::SessionExpired`] or [`Reason::SessionClosed`]. Or
        /// [`Reason::StaleToken`], for a hold that has reached its time limit or was taken away; its session lives on.
        reason: Reason,
        /// The server's message.
        message: String,
    },
    /// It was closed here: by [`crate::Session::close`], or by dropping its last handle and guard.
    Closed,
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Silence { ttl } => {
                write!(f, "the cluster confirmed no keep-alive within {ttl:?}")
            }
            Self::Ended { reason, message } => write!(f, "{message} ({})", reason.as_str()),
            Self::Closed => f.write_str("it was closed"),
        }
    }
}
