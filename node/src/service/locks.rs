//! The lock service of a node, and the search for deadlocks that span shards.
//!
//! `entry` lists the operations, and `service` and `sessions` have their bodies.
//! `operation` handles locks on the session stream, and `convert` is
//! the one place that translates between wire types and the model's.

pub mod acquire;
pub mod changes;
pub mod chase;
pub mod convert;
mod cycle;
pub mod detached;
pub mod entry;
pub mod hold_timer;
pub mod lanes;
mod listing;
pub mod look;
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a command has its kinds of reply; every other one is a peer's mistake"
)]
pub mod operation;
pub mod owner;
mod periods;
mod properties;
mod records;
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a command has its kinds of reply; every other one is a peer's mistake"
)]
pub mod service;
pub mod session_ends;
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a command has its kinds of reply; every other one is a peer's mistake"
)]
mod sessions;
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a command has its kinds of reply; every other one is a peer's mistake"
)]
pub mod stream;
mod unanswered;
mod waiter;
pub mod watch;
pub mod withdrawal;
