//! What a command to the cache memory answers: the fact, not the words.
//!
//! Invariant: what was refused changed nothing.

mod codec;

use crate::cache::id::{NamespaceId, Version};

/// The answer to a [`super::CacheCommand`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheReply {
    /// Done, now or before.
    Done,
    /// So many things were forgotten.
    Forgotten {
        /// Their number.
        count: u32,
        /// True if there are more: again.
        more: bool,
    },
}

/// Why a command was not done. Each says what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CacheRefusal {
    /// The shard was not told of the namespace.
    #[error("namespace {namespace} is not known to this shard (yet): try again")]
    NoNamespace {
        /// The namespace.
        namespace: NamespaceId,
    },
    /// The namespace was deleted.
    #[error("namespace {namespace} was deleted, with all its keys")]
    NamespaceGone {
        /// The namespace.
        namespace: NamespaceId,
    },
    /// Somebody else has written since: the writer did not own the key any more.
    #[error("the key has version {version} by now: read it, and write anew")]
    Outdated {
        /// The present one.
        version: Version,
    },
}
