//! Semaphores: names with a number of permits.
//!
//! Invariant: no more permits are granted than exist. The cluster makes sure that everybody who
//! uses the name means the same number.

use std::{fmt, sync::Arc};

use lockstep_model::locks::mode::Mode;

use crate::{
    client::Client,
    error::{AcquireError, ReleaseError, RenewError},
    locks::{
        acquire::{Terms, terms},
        active_hold::{ActiveHold, hold_facts},
        default_session::SessionSource,
    },
    session::Session,
};

/// A request for permits of a semaphore. By default it is for one, and waits without limit.
///
/// Permits are granted in the order of the requests, so small requests do not overtake large ones.
/// Deadlocks through semaphores are not detected, because any holder can let a waiter in.
#[derive(Clone)]
#[must_use = "a request does nothing until `acquire` is called"]
pub struct SemaphoreRequest {
    source: SessionSource,
    name: String,
    count: u32,
    of: u32,
    terms: Terms,
}

impl Client {
    /// As [`Session::semaphore`], in the session of [`Self::lock`].
    pub fn semaphore(&self, name: impl Into<String>, of: u32) -> SemaphoreRequest {
        SemaphoreRequest::new(SessionSource::Default(self.clone()), name.into(), of)
    }
}

impl Session {
    /// Asks for permits of a semaphore that has `of` in all: 1 to 65,536, and the same for
    /// everybody who uses the name, unless it was [resized](Client::resize_semaphore); see [`SemaphoreRequest`].
    pub fn semaphore(&self, name: impl Into<String>, of: u32) -> SemaphoreRequest {
        SemaphoreRequest::new(
            SessionSource::Explicit(Arc::clone(self.handle())),
            name.into(),
            of,
        )
    }
}

impl SemaphoreRequest {
    pub(crate) fn new(source: SessionSource, name: String, of: u32) -> Self {
        Self {
            source,
            name,
            count: 1,
            of,
            terms: Terms::default(),
        }
    }

    /// How many permits to take, from 1 to all of them.
    pub fn permits(self, count: u32) -> Self {
        Self { count, ..self }
    }

    terms!();

    /// Acquires the permits. Dropping the future cancels the request, and nothing stays held.
    ///
    /// # Errors
    /// See [`AcquireError`]: after any of them nothing is held.
    pub async fn acquire(self) -> Result<PermitGuard, AcquireError> {
        let (count, of) = (self.count, self.of);
        let mode = Mode::Permits { count, of };
        let granted = self.source.acquire_one(self.name, mode, self.terms).await?;
        Ok(PermitGuard {
            hold: granted.hold,
            permits: count,
        })
    }
}

/// Permits of a semaphore. Dropping them releases them in the background. Use [`Self::release`] to
/// be sure, and before the process ends.
///
/// As with [`crate::LockGuard`], stop once [`Self::lost`] resolves, and send [`Self::token`] to the
/// resource that the permits protect.
pub struct PermitGuard {
    hold: ActiveHold,
    permits: u32,
}

impl fmt::Debug for PermitGuard {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PermitGuard")
            .field("name", &self.name())
            .field("token", &self.token())
            .field("permits", &self.permits)
            .finish()
    }
}

impl PermitGuard {
    hold_facts!();

    /// How many permits it has.
    #[must_use]
    pub const fn permits(&self) -> u32 {
        self.permits
    }

    /// Confirms with the cluster that the permits are held under this token.
    ///
    /// # Errors
    /// If they are not, or no answer came within the request timeout.
    pub async fn renew(&mut self) -> Result<(), RenewError> {
        self.hold.renew().await
    }

    /// Releases all these permits, and returns how many holds their owner has left: 0 unless they
    /// are held re-entrantly. If the future is dropped, the release continues.
    ///
    /// # Errors
    /// If they were lost before, or no answer came within the request timeout; the release then
    /// continues in the background.
    pub async fn release(mut self) -> Result<u32, ReleaseError> {
        self.hold.release().await
    }
}
