//! A queue service under test, as the load sees it.
//!
//! Invariant: nothing here is specific to one service, so all get the same load.

use std::future::Future;

use bytes::Bytes;

use crate::{counters::Counters, usage::ProcessId};

/// Messages that a consumer may have at a time, before it acknowledges them. The same for all services.
pub const PREFETCH: u32 = 1_000;

/// A queue service that runs on this machine.
pub trait Peer {
    /// Sends messages over one connection.
    type Publisher: Publisher;
    /// Takes messages over one connection.
    type Consumer: Consumer;

    /// Its name in tables and figures: lower case, words joined by `_`.
    fn name(&self) -> &'static str;

    /// Creates a queue with three replicas, for so many consumers.
    ///
    /// # Errors
    /// If the service refuses.
    fn create(&self, queue: &str, consumers: usize) -> impl Future<Output = anyhow::Result<()>>;

    /// Connects to one node after the other, by `number`.
    ///
    /// # Errors
    /// If it cannot connect.
    fn publisher(
        &self,
        queue: &str,
        number: usize,
    ) -> impl Future<Output = anyhow::Result<Self::Publisher>>;

    /// As [`Self::publisher`].
    ///
    /// # Errors
    /// If it cannot connect.
    fn consumer(
        &self,
        queue: &str,
        number: usize,
    ) -> impl Future<Output = anyhow::Result<Self::Consumer>>;

    /// The processes of its servers.
    fn servers(&self) -> &[ProcessId];

    /// Log entries and synced writes of its servers since they were started, if they count them.
    ///
    /// # Errors
    /// If one of them does not say.
    fn counters(&self) -> impl Future<Output = anyhow::Result<Option<Counters>>> {
        std::future::ready(Ok(None))
    }

    /// Adds to an error where the servers' logs are, and keeps them.
    fn explain(&mut self, error: anyhow::Error) -> anyhow::Error;
}

/// Shared by many producers, as the connection of one busy program is.
pub trait Publisher: Clone + Send + Sync + 'static {
    /// Sends a message, and returns when the service has confirmed that it is stored.
    ///
    /// # Errors
    /// If it is not.
    fn publish(&self, body: Bytes) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// Has at most [`PREFETCH`] messages at a time.
pub trait Consumer: Send + 'static {
    /// Waits for the next message, acknowledges it, and returns its body. Each is acknowledged on its own,
    /// and nobody waits for the answer to that.
    ///
    /// # Errors
    /// If the service ends the stream.
    fn next(&mut self) -> impl Future<Output = anyhow::Result<Bytes>> + Send;
}
