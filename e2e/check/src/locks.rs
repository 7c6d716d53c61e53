//! Locks and sessions on a few shards: what clients, nodes and the network can do, and what has to hold.
//!
//! Invariant: see [`property`].

pub mod action;
pub mod bug;
pub mod calm;
pub mod chaser;
pub mod client;
pub mod cluster;
pub mod memo;
pub mod message;
pub mod property;
pub mod replica;
pub mod scenario;
pub mod truth;
pub mod witness;
