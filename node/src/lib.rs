//! The Lockstep server.
//!
//! A request arrives at `frontend` and goes to a `service`; `cluster` finds its shard's leader; `replica` puts it into the log,
//! which `storage` stores and `raft` replicates; `lockstep_model` applies it.
//!
//! Invariant: only the model decides about locks and sessions, and only the log changes the model.

// The futures of a call nest deeper than the default allows. Only code generation notices: `cargo check` passes.
#![recursion_limit = "256"]

pub mod auth;
pub mod cluster;
pub mod error;
pub mod frontend;
pub mod net;
pub mod process;
pub mod raft;
pub mod replica;
pub mod server;
pub mod service;
pub mod storage;
pub mod telemetry;

/// The version of this server, with its commit as build metadata: `0.2.0+1a2b3c4`.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("LOCKSTEP_COMMIT"));
