//! The Lockstep server.
//!
//! A request arrives at `frontend` and goes to a `service`; `cluster` finds its shard's leader; `replica` puts it into the log,
//! which `storage` stores and `raft` replicates; `lockstep_model` applies it.
//!
//! Invariant: only the model decides about locks and sessions, and only the log changes the model.

// The futures of a call nest deeper than the default allows. Only code generation notices: `cargo check` passes.
#![recursion_limit = "256"]

pub mod auth;
pub mod build_info;
pub mod cluster;
pub mod error;
pub mod frontend;
pub mod net;
pub mod process;
pub mod program;
pub mod raft;
pub mod replica;
pub mod server;
pub mod service;
pub mod storage;
pub mod telemetry;
