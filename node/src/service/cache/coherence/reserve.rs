//! The memory above the cache's watermark that is left to writes which lead out of a full node: scripts that take jobs,
//! and new TTLs.
//!
//! Invariant: the reserves end below the mark at which small queues and namespaces are refused.

use crate::process::memory::Memory;

/// A node that is further below the watermark than this does not share the shortage of its followers, in percent.
const NEAR_PERCENT: u64 = 10;

/// What a reserve is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reserve {
    /// TTLs and new names, which one client may give to every key.
    Ttls,
    /// Workers that take a job and note it elsewhere. It reaches above the mark of queues, or a backlog there would stop them.
    Workers,
}

impl Reserve {
    fn end(self, memory: &Memory) -> u64 {
        let percent = match self {
            Self::Ttls => 5,
            Self::Workers => 17,
        };
        memory.watermark() + memory.limit() / 100 * percent
    }

    /// True if a leader can tell that so many bytes fit into the reserve of its shard's replicas. It knows only its own.
    #[must_use]
    pub fn covers(self, memory: &Memory, bytes: u64) -> bool {
        let near = memory
            .watermark()
            .saturating_sub(memory.limit() / 100 * NEAR_PERCENT);
        memory.used() >= near && memory.live().saturating_add(bytes) <= self.end(memory)
    }

    /// True if this node has none left.
    #[must_use]
    pub fn is_used_up(self, memory: &Memory) -> bool {
        memory.limit() > 0 && memory.live() > self.end(memory)
    }
}
