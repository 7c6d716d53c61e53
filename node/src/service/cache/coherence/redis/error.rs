//! Why a Redis cannot be used, in words and as clients see it.
//!
//! Invariant: nothing here has a password: what a server says is about it, not about what it was told.

use std::io;

use tonic::Code;

use super::BadAddress;
use crate::error::{fault::Fault, reason::Reason};

/// Characters of a server's refusal that are passed on.
const MAX_QUOTED: usize = 400;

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
    /// One side does not accept the other's certificate, or its TLS.
    #[error(
        "TLS with the Redis at {address} fails ({source}): it needs TLS 1.3, a certificate for its name that the namespace's CA has signed or that is given as the CA, and a client certificate if it asks for one"
    )]
    Tls {
        /// The server's address.
        address: String,
        /// The cause.
        source: io::Error,
    },
    /// It wants another user or password.
    #[error(
        "the Redis at {address} refuses the user or the password: update the namespace's credentials"
    )]
    Login {
        /// The server's address.
        address: String,
    },
    /// Its credentials were not in the backup that the namespace came from.
    #[error(
        "the Redis at {address} is not used until it has its credentials again, which an unencrypted backup left out: run `lockstepctl cache ns update` with {options}"
    )]
    Withheld {
        /// The server's address.
        address: String,
        /// Those that give what is missing.
        options: &'static str,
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
    /// It has used up its `maxmemory`.
    #[error(
        "the Redis at {address} is full (OOM): it is read and takes deletions, and other changes wait in the cluster; delete keys, or raise its maxmemory"
    )]
    Full {
        /// The server's address.
        address: String,
    },
    /// It has only some of the keys.
    #[error(
        "the Redis at {address} is a node of a Redis Cluster: use a single server or a primary"
    )]
    Cluster {
        /// The server's address.
        address: String,
    },
    /// It says something else.
    #[error("the Redis at {address} says: {words}{}", remedy(.words))]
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

fn remedy(words: &str) -> &'static str {
    if words.contains("READONLY ") {
        "; give the namespace the primary's address"
    } else if words.starts_with("NOPERM ")
        || words.contains("ACL")
        || words.contains("user executing")
    {
        "; its user needs the keys ~NAMESPACE:* and the commands get, set, del, pttl, strlen and eval"
    } else {
        ""
    }
}

impl RedisError {
    /// A connection could not be made, or has failed.
    pub(super) fn lost(address: String, source: io::Error) -> Self {
        match source
            .get_ref()
            .is_some_and(|cause| cause.is::<rustls::Error>())
        {
            true => Self::Tls { address, source },
            false => Self::Unreachable { address, source },
        }
    }

    /// The server has refused a command in these words.
    pub(super) fn refused(address: String, words: &str) -> Self {
        let is_login = ["WRONGPASS ", "NOAUTH ", "ERR invalid password", "ERR AUTH"];
        if is_login.iter().any(|word| words.starts_with(word)) {
            return Self::Login { address };
        }
        // Before version 7, a script's error has the command's in its middle.
        if words.contains("OOM command not allowed") {
            return Self::Full { address };
        }
        // Redis quotes what it was told where it does not know a command: keys, values, or the password.
        let words = words.split(", with args").next().unwrap_or_default();
        let words = words.split(" script: ").next().unwrap_or_default();
        let words = words
            .trim_end_matches('.')
            .chars()
            .filter(|symbol| !lockstep_model::text::is_control(*symbol));
        let words = words.take(MAX_QUOTED).collect();
        Self::Refuses { address, words }
    }

    /// True if the server has refused one command, and may carry out others over the same connection.
    #[must_use]
    pub const fn is_refusal(&self) -> bool {
        matches!(
            self,
            Self::Full { .. } | Self::Refuses { .. } | Self::FencedOff { .. }
        )
    }

    /// The stable reason.
    #[must_use]
    pub const fn reason(&self) -> Reason {
        match self {
            Self::Address(_) | Self::Unreachable { .. } | Self::Tls { .. } | Self::Here(_) => {
                Reason::RedisUnreachable
            }
            Self::Login { .. } | Self::Withheld { .. } => Reason::RedisLoginRefused,
            Self::Evicts { .. } => Reason::RedisEvicts,
            Self::Full { .. } => Reason::RedisFull,
            Self::Cluster { .. } | Self::Refuses { .. } | Self::FencedOff { .. } => {
                Reason::RedisRefuses
            }
        }
    }
}

impl From<RedisError> for Fault {
    fn from(error: RedisError) -> Self {
        let code = match error {
            RedisError::Address(_)
            | RedisError::Unreachable { .. }
            | RedisError::Tls { .. }
            | RedisError::FencedOff { .. }
            | RedisError::Here(_) => Code::Unavailable,
            RedisError::Full { .. } => Code::ResourceExhausted,
            RedisError::Login { .. }
            | RedisError::Withheld { .. }
            | RedisError::Cluster { .. }
            | RedisError::Evicts { .. }
            | RedisError::Refuses { .. } => Code::FailedPrecondition,
        };
        Self::new(code, error.reason(), error.to_string())
    }
}
