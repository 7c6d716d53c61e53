//! The right to store a loaded value: the key's lock, and a mark on the key that any write or delete removes.
//!
//! Invariant: a mark is relied on for half of the minute for which nodes remember it.

use std::time::Duration;

use bytes::Bytes;
use lockstep_model::cache::id::Version;
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

use crate::{
    cache::{Cache, CacheError, Written},
    locks::guard::LockGuard,
};

/// Leaves the other half of the nodes' minute to the put.
const MARK_LIFE: Duration = Duration::from_secs(30);
/// A value that came and went explains one refused mark. A key that keeps changing is not worth storing.
const MARK_TRIES: u32 = 2;
/// So that one renewal may fail.
const RENEWAL: Duration = Duration::from_secs(10);

/// What a caller that has missed does next.
pub(super) enum Turn<'a> {
    /// Another caller has stored the value.
    Found(Bytes),
    /// It loads and stores.
    Leased(Box<LoadLease<'a>>),
    /// It loads only for its own process.
    Uncached,
}

pub(super) struct LoadLease<'a> {
    cache: &'a Cache,
    key: &'a [u8],
    guard: LockGuard,
    /// The key's version, and when it was asked for.
    mark: (Version, Instant),
}

impl<'a> LoadLease<'a> {
    pub(super) async fn take(
        cache: &'a Cache,
        key: &'a [u8],
        guard: LockGuard,
    ) -> Result<Turn<'a>, CacheError> {
        for _ in 0..MARK_TRIES {
            let asked = Instant::now();
            if let Written::Yes(version) = cache.delete(key).mark_loading().await? {
                return Ok(Turn::Leased(Box::new(Self {
                    cache,
                    key,
                    guard,
                    mark: (version, asked),
                })));
            }
            if let Some(entry) = cache.get(key).await? {
                return Ok(Turn::Found(entry.value));
            }
        }
        Ok(Turn::Uncached)
    }

    /// Keeps the mark while `load` runs. A renewal is never cut short: its version would be lost.
    pub(super) async fn during<T>(&mut self, load: impl Future<Output = T>) -> T {
        let done = Notify::new();
        let loading = async {
            let loaded = load.await;
            done.notify_one();
            loaded
        };
        let renewing = async {
            while timeout(RENEWAL, done.notified()).await.is_err() && self.is_valid() {
                let (version, _) = self.mark;
                let asked = Instant::now();
                let renewal = self
                    .cache
                    .delete(self.key)
                    .mark_loading()
                    .if_version(version);
                if let Ok(Written::Yes(version)) = renewal.await {
                    self.mark = (version, asked);
                }
            }
        };
        tokio::join!(loading, renewing).0
    }

    /// Stores a value unless the lease is void. Returns the value that another writer has stored instead, if any.
    pub(super) async fn store(
        &self,
        value: Bytes,
        ttl: Option<Duration>,
    ) -> Result<Option<Bytes>, CacheError> {
        if !self.is_valid() {
            return Ok(None);
        }
        let (version, _) = self.mark;
        let mut put = self.cache.put(self.key, value).if_version(version);
        if let Some(ttl) = ttl {
            put = put.ttl(ttl);
        }
        if put.await?.is_written() {
            return Ok(None);
        }
        Ok(self.cache.get(self.key).await?.map(|entry| entry.value))
    }

    fn is_valid(&self) -> bool {
        let (_, asked) = self.mark;
        self.guard.is_held() && asked.elapsed() < MARK_LIFE
    }
}
