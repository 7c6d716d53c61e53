//! What a leader sends to its followers: entries, votes, snapshots and the bodies that these refer to.
//!
//! Invariant: nothing here blocks Raft for longer than it asked for.

pub mod conflict;
pub mod kept_entries;
pub mod network;
pub mod snapshot_receive;
pub mod snapshot_send;
