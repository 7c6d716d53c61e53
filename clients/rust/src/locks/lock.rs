//! Requests for locks.
//!
//! Invariant: these locks are held shared or exclusively; semaphores, barriers and elections have
//! requests of their own.

use std::sync::Arc;

use lockstep_model::locks::mode::Mode;
use lockstep_proto::lock::v1::LockMode;

use crate::{
    client::Client,
    error::{AcquireError, unexpected},
    locks::{
        acquire::{Granted, Terms, invalid, terms},
        default_session::SessionSource,
        guard::LockGuard,
    },
    session::Session,
};

/// A request for one lock. By default it is exclusive and waits without limit.
///
/// Locks are granted in the order of the requests; adjacent readers share. Without [`Self::owner`]
/// every request is an owner of its own, so two tasks of one session exclude each other like two
/// sessions.
#[derive(Clone)]
#[must_use = "a request does nothing until `acquire` is called"]
pub struct LockRequest {
    source: SessionSource,
    name: String,
    mode: Mode,
    terms: Terms,
}

/// A request for several locks, all or nothing.
#[derive(Clone)]
#[must_use = "a request does nothing until `acquire` is called"]
pub struct LockManyRequest {
    source: SessionSource,
    locks: Vec<(String, Mode)>,
    terms: Terms,
}

impl Client {
    /// Asks for one lock, in a session that the client opens, and opens again when it is lost; see [`LockRequest`].
    ///
    /// The calling task is known to the deadlock detector. It cannot re-enter its lock. Set an empty
    /// [`owner`](LockRequest::owner) if the guard goes to another task, or is held in one branch of a `join!` or
    /// `select!` while another branch locks.
    pub fn lock(&self, name: impl Into<String>) -> LockRequest {
        LockRequest::new(SessionSource::Default(self.clone()), name.into())
    }

    /// As [`Session::lock_many`], in the session of [`Self::lock`].
    pub fn lock_many<N: Into<String>>(
        &self,
        locks: impl IntoIterator<Item = (N, Mode)>,
    ) -> LockManyRequest {
        let locks = locks.into_iter().map(|(name, mode)| (name.into(), mode));
        LockManyRequest::new(SessionSource::Default(self.clone()), locks.collect())
    }
}

impl Session {
    /// Asks for one lock; see [`LockRequest`].
    pub fn lock(&self, name: impl Into<String>) -> LockRequest {
        LockRequest::new(
            SessionSource::Explicit(Arc::clone(self.handle())),
            name.into(),
        )
    }

    /// Asks for several different locks, 1 to 64, all or nothing; see [`LockManyRequest`].
    pub fn lock_many<N: Into<String>>(
        &self,
        locks: impl IntoIterator<Item = (N, Mode)>,
    ) -> LockManyRequest {
        let locks = locks
            .into_iter()
            .map(|(name, mode)| (name.into(), mode))
            .collect();
        LockManyRequest::new(SessionSource::Explicit(Arc::clone(self.handle())), locks)
    }
}

impl LockRequest {
    pub(crate) fn new(source: SessionSource, name: String) -> Self {
        Self {
            source,
            name,
            mode: Mode::Exclusive,
            terms: Terms::default(),
        }
    }

    /// Shares the lock with other shared holders.
    pub fn shared(self) -> Self {
        self.mode(Mode::Shared)
    }

    /// Holds the lock alone. The default.
    pub fn exclusive(self) -> Self {
        self.mode(Mode::Exclusive)
    }

    /// Shared or exclusive; other modes fail with [`AcquireError::InvalidArgument`].
    pub fn mode(self, mode: Mode) -> Self {
        Self { mode, ..self }
    }

    terms!();

    /// Acquires the lock. Dropping the future cancels the request, and nothing stays held.
    ///
    /// # Errors
    /// See [`AcquireError`]: after any of them the lock is not held.
    pub async fn acquire(self) -> Result<LockGuard, AcquireError> {
        check(self.mode)?;
        guard(
            self.source
                .acquire_one(self.name, self.mode, self.terms)
                .await?,
        )
    }
}

impl LockManyRequest {
    pub(crate) fn new(source: SessionSource, locks: Vec<(String, Mode)>) -> Self {
        Self {
            source,
            locks,
            terms: Terms::default(),
        }
    }

    terms!();

    /// Acquires all the locks, or none. Returns one guard each, in the order of the request; you
    /// can release them separately. Dropping the future cancels the request.
    ///
    /// # Errors
    /// See [`AcquireError`]: after any of them none of the locks is held.
    pub async fn acquire(self) -> Result<Vec<LockGuard>, AcquireError> {
        self.locks.iter().try_for_each(|(_, mode)| check(*mode))?;
        let granted = self.source.acquire(self.locks, self.terms).await?;
        granted.into_iter().map(guard).collect()
    }
}

/// Refuses what could not be upgraded or downgraded.
fn check(mode: Mode) -> Result<(), AcquireError> {
    match mode {
        Mode::Shared | Mode::Exclusive => Ok(()),
        Mode::Permits { .. } => Err(invalid("permits are taken with `Session::semaphore`")),
        Mode::Meet { .. } => Err(invalid("parties meet with `Session::barrier`")),
        Mode::Lead => Err(invalid("leaders are elected with `Session::election`")),
    }
}

fn guard(Granted { hold, mode }: Granted) -> Result<LockGuard, AcquireError> {
    let mode = match mode {
        LockMode::Shared => Mode::Shared,
        LockMode::Exclusive => Mode::Exclusive,
        LockMode::Unspecified | LockMode::Semaphore | LockMode::Barrier | LockMode::Lead => {
            return Err(AcquireError::Other(unexpected("another kind of lock")));
        }
    };
    Ok(LockGuard::new(hold, mode))
}
