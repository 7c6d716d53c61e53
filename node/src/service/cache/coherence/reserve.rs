//! The memory above the cache's watermark that is left to writes which lead out of a full node: scripts that take jobs,
//! and new TTLs.
//!
//! Invariant: the reserve ends well below the mark at which locks are refused.

use crate::process::memory::Memory;

/// Its size, in percent of the node's memory.
const PERCENT: u64 = 5;
/// A node that is further below the watermark than this does not share the shortage of its followers, in percent.
const NEAR_PERCENT: u64 = 10;

fn end(memory: &Memory) -> u64 {
    memory.watermark() + memory.limit() / 100 * PERCENT
}

/// True if a leader can tell that so many bytes fit into the reserve of its shard's replicas. It knows only its own.
#[must_use]
pub fn covers(memory: &Memory, bytes: u64) -> bool {
    let near = memory
        .watermark()
        .saturating_sub(memory.limit() / 100 * NEAR_PERCENT);
    memory.used() >= near && memory.live().saturating_add(bytes) <= end(memory)
}

/// True if this node has none left.
#[must_use]
pub fn is_used_up(memory: &Memory) -> bool {
    memory.limit() > 0 && memory.live() > end(memory)
}
