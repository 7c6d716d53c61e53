//! Read-through: loading a missing value once for all processes.
//!
//! Invariants: a loaded value is stored only under its key's lock, and only if the key was neither written nor deleted
//! since the load began. A process waits for one load of another, never for a series of them.
//!
//! The Python client uses the same lock names, so programs in both languages share their loads.

mod flight;
mod lease;

use std::{
    convert::Infallible,
    fmt::Display,
    time::{Duration, Instant},
};

use bytes::Bytes;
use parking_lot::Mutex;
use ring::digest::{SHA256, digest};
use tokio::sync::Mutex as AsyncMutex;
use tonic::Code;

use self::{
    flight::Flights,
    lease::{LoadLease, Turn},
};
use super::{Cache, CacheError, write};
use crate::{
    client::Client,
    error::{AcquireError, RequestError, ServerError},
    session::{Session, SessionOptions, SessionState},
};

/// Bytes of the key's SHA-256 in the name of its lock: a key may be longer than a lock name, and need not be text.
const HASH_BYTES: usize = 16;
/// A full namespace fails every miss, and must not flood the log.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

tokio::task_local! {
    /// The locks of the loads that the current future runs inside of.
    static ENCLOSING: Vec<String>;
}

/// Why [`Cache::get_or_load`] has no value.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError<E> {
    /// The loader failed. Nothing was stored.
    #[error("the loader failed: {0}")]
    Loader(E),
    /// The key could not be read.
    #[error(transparent)]
    Cache(#[from] CacheError),
    /// No session could be opened for the key's lock.
    #[error(transparent)]
    Session(#[from] RequestError),
    /// The key's lock was refused.
    #[error(transparent)]
    Lock(#[from] AcquireError),
    /// The call waited for another caller's loader, which failed. That caller has its error.
    #[error("another caller's loader failed for this key: see its error")]
    OtherLoader,
}

/// True for a wrong name, argument or right. Loading without the cache would hide that for good.
const fn is_mistake(refusal: &ServerError) -> bool {
    matches!(
        refusal.code,
        Code::InvalidArgument | Code::NotFound | Code::PermissionDenied
    )
}

/// What the loads of a [`Cache`] and its clones share.
#[derive(Debug, Default)]
pub(super) struct Loads {
    /// Opened by the first miss.
    session: AsyncMutex<Option<Session>>,
    flights: Flights,
    /// Apart from `flights`, whose callers need a value.
    optional_flights: Flights,
    last_warning: Mutex<Option<Instant>>,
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

impl Cache {
    /// The value of a key. If it has none, one caller among all processes runs `load` and stores the result for `ttl`
    /// (`None`: the namespace's default); the others wait for that value. A write or a delete of the key during the load
    /// keeps its result out of the cache.
    ///
    /// If the cluster is down or refuses the value, the loaded value is returned all the same, and a warning is logged.
    /// If a load stores nothing, each process that waited loads for itself. A loader that hangs holds the others up, so
    /// give it a timeout. If a loader asks for its own key in the same task, the inner loader runs at once. Cancel safe.
    ///
    /// A miss takes the lock `cache-load/NAMESPACE/HASH`, in a session that this value and its clones share. That needs
    /// the right `lock use cache-load/NAMESPACE/*`.
    ///
    /// # Errors
    /// The loader's error, and [`LoadError::OtherLoader`] for callers that waited for it on a clone of this value. Also if
    /// the key or `ttl` is out of bounds, there is no such namespace, or a right is missing.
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
        let load = || async move { load().await.map(|value| Some(value.into())) };
        let read = self.read_through(&self.loads.flights, key.as_ref(), ttl.into(), load);
        Ok(read.await?.unwrap_or_default())
    }

    /// As [`Self::get_or_load`], for a loader that may find nothing. `None` is not stored.
    ///
    /// # Errors
    /// As [`Self::get_or_load`].
    pub async fn get_or_load_optional<V, E, F>(
        &self,
        key: impl AsRef<[u8]>,
        ttl: impl Into<Option<Duration>>,
        load: impl FnOnce() -> F,
    ) -> Result<Option<Bytes>, LoadError<E>>
    where
        V: Into<Bytes>,
        F: Future<Output = Result<Option<V>, E>>,
    {
        let load = || async move { load().await.map(|value| value.map(Into::into)) };
        let flights = &self.loads.optional_flights;
        self.read_through(flights, key.as_ref(), ttl.into(), load)
            .await
    }

    async fn read_through<E, F: Future<Output = Result<Option<Bytes>, E>>>(
        &self,
        flights: &Flights,
        key: &[u8],
        ttl: Option<Duration>,
        load: impl FnOnce() -> F,
    ) -> Result<Option<Bytes>, LoadError<E>> {
        let read = match self.get(key).await {
            Ok(Some(entry)) => return Ok(Some(entry.value)),
            read => read.map(drop),
        };
        write::check_lifetime(Some(write::lifetime(ttl)))?;
        let name = lock_name(&self.namespace, key);
        let mut enclosing = ENCLOSING.try_with(Vec::clone).unwrap_or_default();
        if enclosing.contains(&name) {
            // It would wait for itself. The outer load stores the value.
            return Box::pin(load()).await.map_err(LoadError::Loader);
        }
        enclosing.push(name.clone());
        let load = || ENCLOSING.scope(enclosing, load());
        // Boxed, so that hits do not carry the state of a miss.
        let miss = Box::pin(async {
            let turn = match read {
                Ok(()) => Box::pin(self.wait_for_turn(key, &name)).await,
                Err(error) => Err(error.into()),
            };
            let turn = turn.or_else(|error| self.bypass::<E>(error))?;
            let mut lease = match turn {
                Turn::Found(value) => return Ok(Some(value)),
                Turn::Uncached => return load().await.map_err(LoadError::Loader),
                Turn::Leased(lease) => lease,
            };
            let loaded = lease
                .during(Box::pin(load()))
                .await
                .map_err(LoadError::Loader)?;
            let Some(value) = loaded else { return Ok(None) };
            let stored = lease.store(value.clone(), ttl).await;
            let newer = stored.inspect_err(|error| self.warn(error));
            Ok(newer.unwrap_or_default().or(Some(value)))
        });
        flights.share(&name, miss).await
    }

    async fn wait_for_turn<'a>(
        &'a self,
        key: &'a [u8],
        name: &str,
    ) -> Result<Turn<'a>, LoadError<Infallible>> {
        let mut has_waited = false;
        loop {
            if let Some(entry) = self.get(key).await? {
                return Ok(Turn::Found(entry.value));
            }
            let session = self.loads.session(&self.client).await?;
            match session.lock(name).try_().acquire().await {
                Ok(guard) => return Ok(LoadLease::take(self, key, guard).await?),
                Err(AcquireError::Unavailable { .. }) if has_waited => return Ok(Turn::Uncached),
                Err(AcquireError::Unavailable { .. }) => {}
                Err(AcquireError::SessionLost(_)) => continue,
                Err(error) => return Err(error.into()),
            }
            // Passed on at once: if each waiter kept it for a load that fails, the last would wait for all of them.
            let guard = session.lock(name).acquire().await?;
            let _lost = guard.release().await;
            has_waited = true;
        }
    }

    /// Goes on without the cache, unless the error is the program's mistake.
    fn bypass<E>(&self, error: LoadError<Infallible>) -> Result<Turn<'_>, LoadError<E>> {
        match error {
            LoadError::Cache(error @ CacheError::Invalid { .. }) => Err(error.into()),
            LoadError::Cache(CacheError::Refused(it)) if is_mistake(&it) => {
                Err(CacheError::Refused(it).into())
            }
            LoadError::Session(RequestError::Refused(it)) if is_mistake(&it) => {
                Err(RequestError::Refused(it).into())
            }
            LoadError::Lock(AcquireError::Other(it)) if is_mistake(&it) => {
                Err(AcquireError::Other(it).into())
            }
            LoadError::Loader(never) => match never {},
            LoadError::Cache(_)
            | LoadError::Session(_)
            | LoadError::Lock(_)
            | LoadError::OtherLoader => {
                self.warn(&error);
                Ok(Turn::Uncached)
            }
        }
    }

    fn warn(&self, error: &dyn Display) {
        let mut last = self.loads.last_warning.lock();
        if last.is_none_or(|last| last.elapsed() >= WARNING_INTERVAL) {
            *last = Some(Instant::now());
            tracing::warn!(namespace = &*self.namespace, %error, "a loaded value is not cached");
        }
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
}
