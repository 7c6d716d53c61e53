//! Locks that can be held for seconds, such as a shard's state while it applies a huge entry.
//!
//! A node may have only two runtime workers. If both waited for one shard, no other shard would send a heartbeat.
//!
//! Invariant: a worker waits for such a lock only for a moment. Then it hands its other tasks to another thread.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};

use super::blocking::block_in_place;

/// Longer than ordinary entries take, because handing tasks over may start a thread.
const PATIENCE: Duration = Duration::from_millis(25);

/// Set while a waiter has run out of patience, so that later ones do not each hold up a worker as long.
#[derive(Debug, Default)]
struct Contention(AtomicBool);

impl Contention {
    #[cold]
    fn wait<G>(&self, briefly: impl FnOnce(Duration) -> Option<G>, long: impl FnOnce() -> G) -> G {
        if !self.0.load(Ordering::Relaxed)
            && let Some(guard) = briefly(PATIENCE)
        {
            return guard;
        }
        self.0.store(true, Ordering::Relaxed);
        let guard = block_in_place(long);
        self.0.store(false, Ordering::Relaxed);
        guard
    }
}

/// A read-write lock: see the module.
#[derive(Debug, Default)]
pub struct LongRwLock<T>(RwLock<T>, Contention);

impl<T> LongRwLock<T> {
    /// Unlocked.
    pub fn new(value: T) -> Self {
        Self(RwLock::new(value), Contention::default())
    }

    /// Locks it for reading.
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        let wait = || {
            self.1
                .wait(|time| self.try_read_for(time), || self.0.read())
        };
        self.0.try_read().unwrap_or_else(wait)
    }

    /// Locks it for writing.
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        let wait = || {
            self.1
                .wait(|time| self.try_write_for(time), || self.0.write())
        };
        self.0.try_write().unwrap_or_else(wait)
    }

    /// As [`Self::read`]; none if that takes longer.
    pub fn try_read_for(&self, time: Duration) -> Option<RwLockReadGuard<'_, T>> {
        self.0.try_read_for(time)
    }

    /// As [`Self::write`]; none if that takes longer.
    pub fn try_write_for(&self, time: Duration) -> Option<RwLockWriteGuard<'_, T>> {
        self.0.try_write_for(time)
    }
}

/// A mutex whose holder may wait for a [`LongRwLock`].
#[derive(Debug, Default)]
pub struct LongMutex<T>(Mutex<T>, Contention);

impl<T> LongMutex<T> {
    /// Unlocked.
    pub fn new(value: T) -> Self {
        Self(Mutex::new(value), Contention::default())
    }

    /// Locks it.
    pub fn lock(&self) -> MutexGuard<'_, T> {
        let wait = || {
            self.1
                .wait(|time| self.0.try_lock_for(time), || self.0.lock())
        };
        self.0.try_lock().unwrap_or_else(wait)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, mpsc};

    use super::*;

    #[test]
    fn waiters_leave_the_only_worker_to_other_tasks() {
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).build().unwrap();
        let locks = Arc::new((LongRwLock::new(7), LongMutex::new(())));
        let (started, starts) = mpsc::channel();
        let held = locks.0.write();
        let waiters = [(); 3].map(|()| {
            let (locks, started) = (Arc::clone(&locks), started.clone());
            runtime.spawn(async move {
                started.send(()).unwrap();
                let _outer = locks.1.lock();
                *locks.0.read()
            })
        });
        let all_started = (0..3).all(|_| starts.recv_timeout(Duration::from_secs(30)).is_ok());
        drop(held);
        assert!(all_started);
        assert_eq!(waiters.map(|it| runtime.block_on(it).unwrap()), [7; 3]);
    }
}
