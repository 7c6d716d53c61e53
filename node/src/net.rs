//! Connections: listeners, TLS, the other nodes, and where each shard lives.

pub mod directory;
pub mod framing;
pub mod peer;
pub mod request;
pub mod served;
pub mod transport;
