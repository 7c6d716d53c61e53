//! Writes to a connection all that has gathered since the last write.
//!
//! Invariant: bytes leave in the order in which they were put in. What waits is bounded by the load: nobody
//! publishes more than it waits for.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::{io::AsyncWriteExt as _, net::tcp::OwnedWriteHalf, sync::Notify};

/// What is to be written.
#[derive(Default)]
pub(super) struct Outgoing {
    bytes: Mutex<Vec<u8>>,
    more: Notify,
}

impl Outgoing {
    /// Adds something; nobody comes between what `write` writes.
    pub(super) fn put<T>(&self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        let written = write(&mut self.bytes.lock());
        self.more.notify_one();
        written
    }

    /// Until the connection fails.
    pub(super) async fn run(self: Arc<Self>, mut to: OwnedWriteHalf) -> std::io::Result<()> {
        let mut bytes = Vec::new();
        loop {
            self.more.notified().await;
            std::mem::swap(&mut *self.bytes.lock(), &mut bytes);
            to.write_all(&bytes).await?;
            bytes.clear();
        }
    }
}
