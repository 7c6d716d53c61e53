//! Cyclic barriers: names at which parties wait for each other.
//!
//! Invariant: nobody passes before the named number of parties waits at the same time. They all
//! pass under one token, greater than that of the previous round. Nothing is held afterwards.

use std::{sync::Arc, time::Duration};

use lockstep_model::{id::FencingToken, locks::mode::Mode};

use crate::{
    error::AcquireError,
    locks::acquire::{Terms, Wait, acquire_one},
    session::{Handle, Session},
};

/// A party at a barrier. It waits without limit by default. Each call of [`Self::wait`] is a party
/// of its own, even within one session.
#[derive(Clone)]
#[must_use = "a request does nothing until `wait` is called"]
pub struct BarrierRequest {
    handle: Arc<Handle>,
    name: String,
    parties: u32,
    terms: Terms,
}

impl Session {
    /// Arrives at a barrier for this many `parties`: 1 to 65,536, and the same for everybody who
    /// uses the name; see [`BarrierRequest`].
    pub fn barrier(&self, name: impl Into<String>, parties: u32) -> BarrierRequest {
        BarrierRequest::new(Arc::clone(self.handle()), name.into(), parties)
    }
}

impl BarrierRequest {
    pub(crate) fn new(handle: Arc<Handle>, name: String, parties: u32) -> Self {
        Self {
            handle,
            name,
            parties,
            terms: Terms::default(),
        }
    }

    /// Waits at most this long, then fails with [`AcquireError::WaitTimeout`]. The party then does
    /// not count as arrived, and the others keep waiting.
    pub fn timeout(mut self, limit: Duration) -> Self {
        self.terms.wait = Wait::AtMost(limit);
        self
    }

    /// Waits until all parties have arrived, and returns the generation: a number that all who pass
    /// together share, greater than every earlier one. Dropping the future cancels the wait.
    ///
    /// # Errors
    /// See [`AcquireError`].
    pub async fn wait(self) -> Result<FencingToken, AcquireError> {
        let parties = self.parties;
        let mode = Mode::Meet { parties };
        let granted = acquire_one(&self.handle, self.name, mode, self.terms).await?;
        Ok(granted.hold.token())
    }
}
