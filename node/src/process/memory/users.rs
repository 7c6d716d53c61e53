//! Who takes a node's memory: each queue, each namespace, and all locks and sessions together.
//!
//! Invariant: sizes are estimates of this node's replicas, and up to a few seconds old.

use std::{collections::BTreeMap, fmt};

use lockstep_model::{cache::id::NamespaceId, queue::id::QueueId};

/// Something that is refused as a whole when it has taken its share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryUser {
    /// All locks and sessions.
    Locks,
    /// A queue.
    Queue(QueueId),
    /// A namespace of the cache, or a Redis database.
    Namespace(NamespaceId),
}

impl MemoryUser {
    /// Its kind, in metrics and messages.
    #[must_use]
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Locks => "locks",
            Self::Queue(_) => "queue",
            Self::Namespace(_) => "namespace",
        }
    }
}

/// One of the largest users.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedUser {
    /// Which.
    pub user: MemoryUser,
    /// Empty for locks.
    pub name: String,
    /// About how much it takes.
    pub bytes: u64,
}

impl fmt::Display for NamedUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = self.bytes.div_ceil(1 << 20);
        match self.user {
            MemoryUser::Locks => write!(f, "locks and sessions ({mib} MiB)"),
            MemoryUser::Queue(_) | MemoryUser::Namespace(_) => {
                write!(f, "{} {} ({mib} MiB)", self.user.kind(), self.name)
            }
        }
    }
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct Users {
    /// About how many bytes each takes.
    pub bytes: BTreeMap<MemoryUser, u64>,
    /// A few, the largest first.
    pub largest: Vec<NamedUser>,
}
