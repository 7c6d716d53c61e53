//! A cache under test, as the load sees it.
//!
//! Invariant: nothing here is specific to one store, so all get the same load.

pub mod lockstep;
pub mod redis;

use std::future::Future;

use crate::usage::ProcessId;

/// Bytes of each value.
pub(super) const VALUE: [u8; 100] = [b'v'; 100];

/// What all servers have done. Not a number: the store does not count it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counts {
    /// Log entries that they have agreed on.
    pub entries: f64,
    /// Synced writes.
    pub syncs: f64,
    /// Messages between agents and homes, those inside a node too.
    pub messages: f64,
}

impl Counts {
    /// What was counted since an earlier moment.
    #[must_use]
    pub fn since(self, earlier: Self) -> Self {
        Self {
            entries: self.entries - earlier.entries,
            syncs: self.syncs - earlier.syncs,
            messages: self.messages - earlier.messages,
        }
    }
}

/// A cache that runs on this machine.
pub trait Store {
    /// One of its clients.
    type Client: StoreClient;

    /// Its name in tables and figures: lower case, one word.
    fn name(&self) -> &'static str;

    /// What is lost of acknowledged writes, and what a read may miss: for the table.
    fn guarantees(&self) -> &'static str;

    /// A client. Clients of equal `connection`, from 0, share one; where there are nodes, it leads to the node
    /// of that number.
    ///
    /// # Errors
    /// If there is no such connection.
    fn client(&self, connection: usize) -> anyhow::Result<Self::Client>;

    /// The processes of its servers.
    fn servers(&self) -> &[ProcessId];

    /// What its servers have done since they were started.
    ///
    /// # Errors
    /// If one of them does not say.
    fn counts(&self) -> impl Future<Output = anyhow::Result<Counts>>;
}

/// A client of a cache.
pub trait StoreClient: Send + 'static {
    /// Reads a key.
    ///
    /// # Errors
    /// If it is not answered, or the key has no value.
    fn get(&mut self, key: usize) -> impl Future<Output = anyhow::Result<()>> + Send;

    /// Writes a key, and returns when that is acknowledged.
    ///
    /// # Errors
    /// If it is not.
    fn put(&mut self, key: usize) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// The name of a key: 16 bytes.
fn name(key: usize) -> String {
    format!("bench/key/{key:06}")
}
