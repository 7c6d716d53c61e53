//! openraft and what surrounds it: types and messages.
//!
//! Invariant: only this folder, `replication`, `replica`, `storage`, `replica_host` and code that reads a group's
//! state name openraft.

pub mod batch_bytes;
pub mod committed_conflict;
pub mod config;
pub mod confirmations;
pub mod log_floor;
pub mod responder;
pub mod runtime;
pub mod snapshot_content;
pub mod snapshot_pace;
pub mod task_group;
pub mod term_jump;
pub mod together;
pub mod types;
pub mod wire;

pub use config::MAX_PAYLOAD_ENTRIES;
