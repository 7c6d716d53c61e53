//! The ports of a node.
//!
//! Invariant: they are the same in every cluster.

use crate::crd::v1alpha1::SyncClusterSpec;

/// The port for clients, everywhere.
pub const CLIENT_PORT: u16 = 7400;
/// The port for peers.
pub const PEER_PORT: u16 = 7401;
/// The port for health checks and metrics.
pub const HTTP_PORT: u16 = 7402;
/// The port for SQS clients: where other servers of that protocol listen.
pub const SQS_PORT: u16 = 9324;
/// The port for Redis clients.
pub const REDIS_PORT: u16 = 6379;

/// The names and ports of the protocols that a spec turns on.
pub(crate) fn of_protocols(
    spec: &SyncClusterSpec,
) -> impl Iterator<Item = (&'static str, u16)> + use<> {
    let protocols = spec.protocols.unwrap_or_default();
    let sqs = protocols.sqs.then_some(("sqs", SQS_PORT));
    sqs.into_iter()
        .chain(protocols.redis.then_some(("redis", REDIS_PORT)))
}
