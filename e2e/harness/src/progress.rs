//! How often each client of a load was served. A total would hide one that is stuck.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use parking_lot::Mutex;

/// A counter for each client.
#[derive(Default)]
pub struct ClientProgress(Mutex<Vec<ServedCounter>>);

/// One client's successful operations.
#[derive(Clone, Default)]
pub struct ServedCounter(Arc<AtomicU64>);

impl ClientProgress {
    /// Adds a client, and returns its counter.
    #[must_use]
    pub fn add_client(&self) -> ServedCounter {
        let counter = ServedCounter::default();
        self.0.lock().push(counter.clone());
        counter
    }

    /// In the order in which the clients were added.
    #[must_use]
    pub fn counts(&self) -> Vec<u64> {
        let count = |counter: &ServedCounter| counter.0.load(Ordering::Relaxed);
        self.0.lock().iter().map(count).collect()
    }
}

impl ServedCounter {
    /// Counts one operation.
    pub fn increment(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}
