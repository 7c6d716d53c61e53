//! The Kubernetes operator of Lockstep: reconciles each `SyncCluster`, the queues, caches and users in it, and its
//! backups.
//!
//! Invariant: functions without a client make all decisions (`cluster/{validate,plan,build}`, `external/plan`); the
//! rest reads, writes and says when.

mod amount;
pub mod context;
pub mod controller;
pub mod controllers;
pub mod crd;
mod events;
mod finalizer;
pub mod health;
pub mod http;
pub mod job;
pub mod kubernetes;
pub mod lease;
pub mod limit_range;
mod managed_fields;
pub mod members;
pub mod metrics;
mod pod_status;
pub mod run;
mod secret;
pub mod sentinel;
pub mod served;
pub mod telemetry;
pub mod token;
pub mod transfer;

/// This build's version and commit, such as `1.2.0+1a2b3c4`.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("LOCKSTEP_COMMIT"));
