//! The cluster itself: its status, its nodes, its version, and backups.
//!
//! Invariant: nothing reaches the log unchecked, and every refusal carries a gRPC code, a stable
//! reason and a message that says what to do.

pub mod backup;
pub mod cluster;
pub mod cluster_version;
pub mod entry;
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a command has its kinds of reply; every other one is a peer's mistake"
)]
pub mod nodes;
