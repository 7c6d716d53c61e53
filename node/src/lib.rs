//! The Lockstep server.
//!
//! A request arrives at `api`; `router` finds its shard's leader; `replica` puts it into the log,
//! which `storage` stores and `raft` replicates; `lockstep_model` applies it.
//!
//! Invariant: only the model decides about locks and sessions, and only the log changes the model.

// The futures of a call nest deeper than the default allows. Only code generation notices: `cargo check` passes.
#![recursion_limit = "256"]

pub mod access;
pub mod accounts;
pub mod api;
pub mod boot_time;
pub mod cache;
pub mod clock;
pub mod coherence;
pub mod config;
pub mod console;
pub mod crash;
pub mod directory;
pub mod entry;
pub mod everywhere;
pub mod execute;
pub mod fault;
pub mod follow;
pub mod formation;
pub mod gateway;
pub mod http;
pub mod identity;
pub mod keygen;
pub mod locks;
pub mod log_filter;
pub mod memory;
pub mod metrics;
pub mod migration;
pub mod neighbours;
pub mod node;
pub mod peer;
pub mod peer_service;
pub mod placement;
pub mod placement_progress;
pub mod queues;
pub mod raft;
pub mod recover;
pub mod reload;
pub mod replica;
pub mod replica_host;
pub mod replication;
pub mod request;
pub mod route_error;
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a command has its kinds of reply; every other one is a peer's mistake"
)]
pub mod router;
pub mod scrape;
pub mod served;
pub mod session_ends;
pub mod shard_state;
pub mod signals;
pub mod state_turns;
pub mod status;
pub mod storage;
pub mod telling;
mod text_file;
pub mod throttle;
pub mod traces;
pub mod transport;
pub mod version;
pub mod watch;

/// The version of this server, with its commit as build metadata: `0.2.0+1a2b3c4`.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("LOCKSTEP_COMMIT"));
