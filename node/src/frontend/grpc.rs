//! The client port: gRPC.

pub mod health;
pub mod layer;
