//! Why a Redis cannot be used, in words and as clients see it.
//!
//! Invariant: nothing here has a password: what a server says is about it, not about what it was told.

use std::io;

use tonic::Code;

use super::BadAddress;
use crate::fault::Fault;

/// See the module.
#[derive(Debug, thiserror::Error)]
pub enum RedisError {
    /// Its address is none.
    #[error(transparent)]
    Address(#[from] BadAddress),
    /// It is not there, or the connection was lost.
    #[error(
        "the Redis at {address} does not answer ({source}): is it up, and can the nodes reach it?"
    )]
    Unreachable {
        /// The server's address.
        address: String,
        /// The cause.
        source: io::Error,
    },
    /// It wants another user or password.
    #[error(
        "the Redis at {address} refuses the user or the password: give the namespace those that it knows"
    )]
    Login {
        /// The server's address.
        address: String,
    },
    /// It may drop what it has.
    #[error(
        "the Redis at {address} evicts keys when its memory is full ({policy}): set its maxmemory-policy to noeviction"
    )]
    Evicts {
        /// The server's address.
        address: String,
        /// By which policy.
        policy: String,
    },
    /// It says something else.
    #[error("the Redis at {address} says: {words}")]
    Refuses {
        /// The server's address.
        address: String,
        /// The reason.
        words: String,
    },
    /// A later connection writes now.
    #[error(
        "somebody else writes this namespace's keys to the Redis at {address}: two clusters need two databases"
    )]
    FencedOff {
        /// The server's address.
        address: String,
    },
    /// It is this node that is not ready.
    #[error("{0}")]
    Here(String),
}

impl RedisError {
    /// The stable reason.
    #[must_use]
    pub const fn reason(&self) -> &'static str {
        match self {
            Self::Address(_) | Self::Unreachable { .. } | Self::Here(_) => "REDIS_UNREACHABLE",
            Self::Login { .. } => "REDIS_LOGIN_REFUSED",
            Self::Evicts { .. } => "REDIS_EVICTS",
            Self::Refuses { .. } | Self::FencedOff { .. } => "REDIS_REFUSES",
        }
    }
}

impl From<RedisError> for Fault {
    fn from(error: RedisError) -> Self {
        let code = match error {
            RedisError::Address(_)
            | RedisError::Unreachable { .. }
            | RedisError::FencedOff { .. }
            | RedisError::Here(_) => Code::Unavailable,
            RedisError::Login { .. } | RedisError::Evicts { .. } | RedisError::Refuses { .. } => {
                Code::FailedPrecondition
            }
        };
        Self::new(code, error.reason(), error.to_string())
    }
}
