//! The ports of a node.
//!
//! Invariant: they are the same in every cluster.

/// The port for clients, everywhere.
pub const CLIENT_PORT: u16 = 7400;
/// The port for peers.
pub const PEER_PORT: u16 = 7401;
/// The port for health checks and metrics.
pub const HTTP_PORT: u16 = 7402;
