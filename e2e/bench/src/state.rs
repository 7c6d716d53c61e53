//! What it costs to keep much: written bytes, restarts, memory, and moves. With Lockstep alone.
//!
//! - [`writes`]: bytes to the disk for each byte that clients send.
//! - [`restart`]: until a node with many sessions and locks serves again.
//! - [`idle`]: the memory of a node with many shards.
//! - [`transfer`]: a large shard moves to a new node under load.
//! - `pairs`: sessions that lock and unlock meanwhile.
//!
//! Invariant: each part has a cluster of its own, and can be measured alone.

pub mod idle;
mod pairs;
pub mod restart;
pub mod transfer;
pub mod writes;

/// Bytes of a mebibyte, to show bytes in.
const MIB: f64 = 1_048_576.0;
