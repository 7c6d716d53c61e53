//! Counts a write against the state's budget from its admission on, since a few bytes of log can add many megabytes.
//!
//! Invariant: a claim counts until a measurement that began after its write had ended.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use super::Memory;

/// Of one node, in bytes.
#[derive(Debug, Default)]
pub(super) struct Claims {
    unmeasured: AtomicU64,
    /// The part of that whose writes have ended.
    ended: AtomicU64,
}

impl Claims {
    pub(super) fn bytes(&self) -> u64 {
        self.unmeasured.load(Relaxed)
    }

    /// Runs a measurement of the state, which replaces the claims that have ended. It is told whether there are any, and
    /// returns false if it may have missed their writes.
    pub(super) fn settle(&self, measure: impl FnOnce(bool) -> bool) {
        let ended = self.ended.swap(0, Relaxed);
        match measure(ended > 0) {
            true => self.unmeasured.fetch_sub(ended, Relaxed),
            false => self.ended.fetch_add(ended, Relaxed),
        };
    }
}

/// Growth of the state that is admitted. To be dropped when it is applied, or lost.
#[derive(Debug)]
pub struct StateClaim {
    memory: Arc<Memory>,
    bytes: u64,
}

impl Memory {
    /// An empty claim.
    #[must_use]
    pub fn claim(self: &Arc<Self>) -> StateClaim {
        StateClaim {
            memory: Arc::clone(self),
            bytes: 0,
        }
    }
}

impl StateClaim {
    /// Counts so many more bytes.
    pub fn add(&mut self, bytes: u64) {
        if bytes > 0 {
            self.memory.claims.unmeasured.fetch_add(bytes, Relaxed);
            self.bytes += bytes;
        }
    }
}

impl Drop for StateClaim {
    fn drop(&mut self) {
        self.memory.claims.ended.fetch_add(self.bytes, Relaxed);
    }
}
