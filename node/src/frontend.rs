//! The protocols that a node serves, one folder each.

mod buffered;
pub mod grpc;
pub mod http;
pub mod peer;
pub mod redis;
pub mod sqs;
