//! Locks that can be held for seconds, such as a shard's state while it applies a huge entry.
//!
//! A node may have only two runtime workers. If both waited for one shard, no other shard would send a heartbeat.
//!
//! Invariant: a worker waits for such a lock only for a moment. Then it hands its other tasks to another thread. That
//! takes a thread for each waiter, and holds up the waiter's whole task, so clients' requests wait asynchronously or not at all.

use std::{
    mem,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::Notify;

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

/// A read-write lock: see the module. Its value is freed off the workers too.
#[derive(Debug, Default)]
pub struct LongRwLock<T: Default> {
    lock: RwLock<T>,
    contention: Contention,
    /// Set during [`Self::run_heavy`].
    is_heavy: AtomicBool,
    heavy_ended: Notify,
}

/// Ends [`LongRwLock::run_heavy`], also if its work panics.
struct Heavy<'a, T: Default>(&'a LongRwLock<T>);

impl<T: Default> Drop for Heavy<'_, T> {
    fn drop(&mut self) {
        self.0.is_heavy.store(false, Ordering::SeqCst);
        self.0.heavy_ended.notify_waiters();
    }
}

impl<T: Default> LongRwLock<T> {
    /// Unlocked.
    pub fn new(value: T) -> Self {
        Self {
            lock: RwLock::new(value),
            contention: Contention::default(),
            is_heavy: AtomicBool::new(false),
            heavy_ended: Notify::new(),
        }
    }

    /// Runs work that will hold the lock for long, after the worker has handed its other tasks over. One at a time.
    pub fn run_heavy<R>(&self, work: impl FnOnce() -> R) -> R {
        self.is_heavy.store(true, Ordering::SeqCst);
        let _heavy = Heavy(self);
        block_in_place(work)
    }

    /// Locks it for reading.
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        let wait = || {
            self.contention
                .wait(|time| self.try_read_for(time), || self.lock.read())
        };
        self.lock.try_read().unwrap_or_else(wait)
    }

    /// As [`Self::read`]; none if that would wait for [heavy work](Self::run_heavy).
    pub fn read_unless_heavy(&self) -> Option<RwLockReadGuard<'_, T>> {
        let is_heavy = || self.is_heavy.load(Ordering::SeqCst);
        self.lock.try_read().or_else(|| {
            if is_heavy() {
                return None;
            }
            // Heavy work may be next, and get the lock first.
            let guard = self.try_read_for(PATIENCE);
            guard.or_else(|| (!is_heavy()).then(|| self.read()))
        })
    }

    /// Reads it. Its task goes on with other things during [heavy work](Self::run_heavy).
    pub async fn read_with<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        loop {
            let ended = self.heavy_ended.notified();
            if let Some(guard) = self.read_unless_heavy() {
                return read(&guard);
            }
            ended.await;
        }
    }

    /// Locks it for writing.
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        let wait = || {
            self.contention
                .wait(|time| self.try_write_for(time), || self.lock.write())
        };
        self.lock.try_write().unwrap_or_else(wait)
    }

    /// As [`Self::read`]; none if that takes longer.
    pub fn try_read_for(&self, time: Duration) -> Option<RwLockReadGuard<'_, T>> {
        self.lock.try_read_for(time)
    }

    /// As [`Self::write`]; none if that takes longer.
    pub fn try_write_for(&self, time: Duration) -> Option<RwLockWriteGuard<'_, T>> {
        self.lock.try_write_for(time)
    }
}

impl<T: Default> Drop for LongRwLock<T> {
    fn drop(&mut self) {
        let value = mem::take(self.lock.get_mut());
        block_in_place(move || drop(value));
    }
}

/// A mutex whose holder may take long, or wait for a [`LongRwLock`].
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

    use futures::FutureExt as _;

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

    #[test]
    fn readers_that_must_not_block_decline_or_wait_for_the_end_of_heavy_work() {
        let lock = LongRwLock::new(7);
        let mut read = Box::pin(lock.read_with(|value| *value));
        lock.run_heavy(|| {
            assert_eq!(lock.read_unless_heavy().as_deref(), Some(&7));
            let mut value = lock.write();
            assert!(lock.read_unless_heavy().is_none());
            assert_eq!(read.as_mut().now_or_never(), None);
            *value = 8;
        });
        assert_eq!(read.now_or_never(), Some(8));
    }
}
