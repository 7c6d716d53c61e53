//! How many operations of a session may be in flight.
//!
//! Invariant: releases have places of their own. So waiters that fill the session never hold up the release that they
//! wait for.

use tokio::sync::{Semaphore, SemaphorePermit, TryAcquireError};

use crate::config::{MAX_IN_FLIGHT, RESERVED_FOR_RELEASES};

/// The places of one session.
pub(super) struct Room {
    common: Semaphore,
    reserved: Semaphore,
}

impl Room {
    pub(super) const fn new() -> Self {
        Self {
            common: Semaphore::const_new(MAX_IN_FLIGHT),
            reserved: Semaphore::const_new(RESERVED_FOR_RELEASES),
        }
    }

    /// The places that are free for any operation.
    pub(super) fn available(&self) -> usize {
        self.common.available_permits()
    }

    /// Takes a place if one is free.
    pub(super) fn try_take(&self, is_release: bool) -> Result<(), TryAcquireError> {
        let permit = match self.common.try_acquire() {
            Err(TryAcquireError::NoPermits) if is_release => self.reserved.try_acquire(),
            permit => permit,
        };
        permit.map(SemaphorePermit::forget)
    }

    /// Waits for a place. False if the session is over.
    pub(super) async fn take(&self, is_release: bool) -> bool {
        // Freed places refill the reserve first, so a release gets the next one.
        let places = if is_release {
            &self.reserved
        } else {
            &self.common
        };
        places.acquire().await.map(SemaphorePermit::forget).is_ok()
    }

    /// An operation has ended.
    pub(super) fn free(&self) {
        if self.reserved.available_permits() < RESERVED_FOR_RELEASES {
            self.reserved.add_permits(1);
        } else {
            self.common.add_permits(1);
        }
    }

    /// The session is over.
    pub(super) fn close(&self) {
        self.common.close();
        self.reserved.close();
    }
}
