//! Turns to have a shard's whole state in memory.
//!
//! Invariant: a node gives [`MAX_AT_ONCE`] at a time.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::net::request::RequestError;

/// States that a node hands out at once: each may have gigabytes, in addition to the machine
/// itself.
const MAX_AT_ONCE: usize = 1;

/// Permits for readers to hold a shard's state in memory.
pub struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_AT_ONCE)))
    }
}

impl Turns {
    pub(crate) fn take(&self) -> Result<OwnedSemaphorePermit, RequestError> {
        let turn = Arc::clone(&self.0).try_acquire_owned();
        turn.map_err(|_| RequestError::Busy)
    }
}
