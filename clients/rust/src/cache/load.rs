//! Read-through: loading a missing value once for all processes.
//!
//! Invariants: a loader runs only under its key's lock, and only if the key had no value after that lock was granted. A
//! loaded value never replaces one that was written meanwhile.
//!
//! The Python client uses the same lock names, so programs in both languages share their loads.

use std::{collections::HashMap, sync::Arc, time::Duration};

use bytes::Bytes;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::sync::Mutex as AsyncMutex;

use super::{Cache, CacheError};
use crate::{
    client::Client,
    error::{AcquireError, RequestError},
    session::{Session, SessionOptions, SessionState},
};

/// Bytes of the key's SHA-256 in the name of its lock: a key may be longer than a lock name, and need not be text.
const HASH_BYTES: usize = 16;

/// Why [`Cache::get_or_load`] has no value.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError<E> {
    /// The loader failed. Nothing was stored.
    #[error("the loader failed: {0}")]
    Loader(E),
    /// The key could not be read or written.
    #[error(transparent)]
    Cache(#[from] CacheError),
    /// No session could be opened for the key's lock.
    #[error(transparent)]
    Session(#[from] RequestError),
    /// The key's lock was refused.
    #[error(transparent)]
    Lock(#[from] AcquireError),
}

/// What the loads of a [`Cache`] and its clones share.
#[derive(Debug, Default)]
pub(super) struct Loads {
    /// Opened by the first miss.
    session: AsyncMutex<Option<Session>>,
    /// One caller per key goes to the cluster's lock; the others wait here. Bounded by the calls in progress.
    local_locks: Mutex<HashMap<String, Arc<AsyncMutex<()>>>>,
}

impl Loads {
    async fn session(&self, client: &Client) -> Result<Session, RequestError> {
        let mut session = self.session.lock().await;
        if let Some(open) = session.as_ref()
            && matches!(open.state(), SessionState::Alive { .. })
        {
            return Ok(open.clone());
        }
        let opened = client.open_session(SessionOptions::default()).await?;
        Ok(session.insert(opened).clone())
    }
}

/// A reference to a key's local lock. The last one removes the lock from the map.
struct LocalLock<'a> {
    loads: &'a Loads,
    name: &'a str,
    mutex: Arc<AsyncMutex<()>>,
}

impl<'a> LocalLock<'a> {
    fn new(loads: &'a Loads, name: &'a str) -> Self {
        let mutex = Arc::clone(loads.local_locks.lock().entry(name.to_owned()).or_default());
        Self { loads, name, mutex }
    }
}

impl Drop for LocalLock<'_> {
    fn drop(&mut self) {
        let mut locks = self.loads.local_locks.lock();
        // Dropped under the map's lock, so that of two last references one sees that it is alone.
        drop(std::mem::take(&mut self.mutex));
        if locks
            .get(self.name)
            .is_some_and(|it| Arc::strong_count(it) == 1)
        {
            locks.remove(self.name);
        }
    }
}

impl Cache {
    /// The value of a key. If it has none, one caller among all processes runs `load` and stores the result for `ttl`
    /// (`None`: the namespace's default); the others wait for that value.
    ///
    /// If the loader fails or is cancelled, the next caller loads at once; if its process dies, after ten seconds, when
    /// its session has expired. A loader that hangs holds the others up, so give it a timeout. Cancel safe.
    ///
    /// A miss takes the lock `cache-load/NAMESPACE/HASH`, in a session that this value and its clones share. That needs
    /// the right `lock use cache-load/NAMESPACE/*`.
    ///
    /// # Errors
    /// The loader's error, which only its own caller gets; or as [`Self::get`] and [`Self::put`].
    pub async fn get_or_load<V, E, F>(
        &self,
        key: impl AsRef<[u8]>,
        ttl: impl Into<Option<Duration>>,
        load: impl FnOnce() -> F,
    ) -> Result<Bytes, LoadError<E>>
    where
        V: Into<Bytes>,
        F: Future<Output = Result<V, E>>,
    {
        let (key, ttl) = (key.as_ref(), ttl.into());
        match self.get(key).await? {
            Some(entry) => Ok(entry.value),
            // Boxed, so that hits do not carry the state of a miss.
            None => Box::pin(self.load_once(key, ttl, load)).await,
        }
    }

    async fn load_once<V, E, F>(
        &self,
        key: &[u8],
        ttl: Option<Duration>,
        load: impl FnOnce() -> F,
    ) -> Result<Bytes, LoadError<E>>
    where
        V: Into<Bytes>,
        F: Future<Output = Result<V, E>>,
    {
        let name = lock_name(&self.namespace, key);
        let local = LocalLock::new(&self.loads, &name);
        let _turn = local.mutex.lock().await;
        let guard = loop {
            if let Some(entry) = self.get(key).await? {
                return Ok(entry.value);
            }
            let session = self.loads.session(&self.client).await?;
            let acquired = session.lock(name.as_str()).acquire().await;
            if !matches!(acquired, Err(AcquireError::SessionLost(_))) {
                break acquired?;
            }
        };
        if let Some(entry) = self.get(key).await? {
            return Ok(entry.value);
        }
        let value: Bytes = load().await.map_err(LoadError::Loader)?.into();
        // After a long pause the value may be older than one that has come and gone since.
        if !guard.is_held() {
            return Ok(value);
        }
        let mut put = self.put(key, value.clone()).if_absent();
        if let Some(ttl) = ttl {
            put = put.ttl(ttl);
        }
        if put.await?.is_written() {
            return Ok(value);
        }
        Ok(self.get(key).await?.map_or(value, |entry| entry.value))
    }
}

fn lock_name(namespace: &str, key: &[u8]) -> String {
    let hash = hex::encode(digest(&SHA256, key));
    format!(
        "cache-load/{namespace}/{hash:.digits$}",
        digits = 2 * HASH_BYTES
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The Python client's tests have the same name.
    #[test]
    fn the_lock_name_is_shared_with_other_clients() {
        assert_eq!(
            lock_name("users", b"abc"),
            "cache-load/users/ba7816bf8f01cfea414140de5dae2223"
        );
    }

    #[test]
    fn the_last_reference_removes_a_local_lock() {
        let loads = Loads::default();
        let (first, second) = (LocalLock::new(&loads, "a"), LocalLock::new(&loads, "a"));
        assert!(Arc::ptr_eq(&first.mutex, &second.mutex));
        drop(first);
        assert_eq!(loads.local_locks.lock().len(), 1);
        drop(second);
        assert!(loads.local_locks.lock().is_empty());
    }
}
