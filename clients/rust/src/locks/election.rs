//! Leader election: a lock whose holder publishes a value.
//!
//! Invariant: at most one client leads, and only the leader can publish: a proclamation under a
//! stale token is refused.

mod candidate;
mod observer;

use std::{fmt, sync::Arc};

use lockstep_model::{locks::mode::Mode, value::Value};
use lockstep_proto::lock::v1::{ProclaimOperation, operation_result::Result as Answer};
use tokio::time::{Instant, timeout_at};

pub use self::{
    candidate::Candidate,
    observer::{Leader, Observer},
};
use crate::{
    error::{AcquireError, Failure, ProclaimError, ReleaseError, RenewError, unexpected},
    locks::{
        acquire::{Terms, acquire_one, terms},
        active_hold::{ActiveHold, hold_facts},
    },
    session::{Handle, Outcome, Reply, Session, Work},
};

/// A candidate in an election. It waits without limit by default. Candidates lead in order of
/// arrival.
#[derive(Clone)]
#[must_use = "a candidate does nothing until `campaign` is called"]
pub struct ElectionRequest {
    handle: Arc<Handle>,
    name: String,
    terms: Terms,
}

impl Session {
    /// Stands for election; see [`ElectionRequest`].
    pub fn election(&self, name: impl Into<String>) -> ElectionRequest {
        ElectionRequest::new(Arc::clone(self.handle()), name.into())
    }
}

impl ElectionRequest {
    pub(crate) fn new(handle: Arc<Handle>, name: String) -> Self {
        Self {
            handle,
            name,
            terms: Terms::default(),
        }
    }

    terms!();

    /// Waits to become the leader, and publishes `value` from that moment, such as its address: at
    /// most 4,096 bytes, for everybody who [observes](crate::Client::observe) the election.
    /// Dropping the future withdraws the candidate.
    ///
    /// # Errors
    /// See [`AcquireError`]: after any of them it does not lead.
    pub async fn campaign(self, value: impl Into<Vec<u8>>) -> Result<Leadership, AcquireError> {
        let terms = Terms {
            value: value.into(),
            ..self.terms
        };
        let granted = acquire_one(&self.handle, self.name, Mode::Lead, terms).await?;
        Ok(Leadership {
            hold: granted.hold,
            proclaiming: None,
        })
    }
}

/// Leadership in an election. Dropping it resigns in the background. Use [`Self::resign`] to be
/// sure, and before the process ends.
///
/// Stop acting as the leader once [`Self::lost`] resolves, and send [`Self::token`] with each
/// write, so that resources can refuse a leader that was replaced.
pub struct Leadership {
    hold: ActiveHold,
    /// A proclamation whose outcome is not known yet.
    proclaiming: Option<Reply>,
}

impl fmt::Debug for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leadership")
            .field("name", &self.name())
            .field("token", &self.token())
            .finish()
    }
}

impl Leadership {
    hold_facts!();

    /// Publishes another value: at most 4,096 bytes.
    ///
    /// # Errors
    /// See [`ProclaimError`].
    pub async fn proclaim(&mut self, value: impl Into<Vec<u8>>) -> Result<(), ProclaimError> {
        let value = value.into();
        Value::new(&value).map_err(|error| ProclaimError::InvalidArgument {
            message: error.to_string(),
        })?;
        // One after another, so that an older value never replaces a newer one.
        match self.answered().await {
            None | Some(Ok(_) | Err(Failure::Refused(_))) => {}
            Some(Err(failure @ (Failure::NoAnswer { .. } | Failure::Lost(_)))) => {
                return Err(failure.into());
            }
        }
        let work = Work::Proclaim(ProclaimOperation {
            name: self.name().to_owned(),
            token: self.token().0,
            value,
        });
        self.proclaiming = Some(self.hold.submit(work, None).await?);
        match self.answered().await {
            Some(Ok(Answer::Proclaimed(_))) => Ok(()),
            Some(Ok(
                Answer::Granted(_)
                | Answer::Released(_)
                | Answer::Renewed(_)
                | Answer::Downgraded(_)
                | Answer::Error(_),
            ))
            | None => Err(ProclaimError::Other(unexpected("something else"))),
            Some(Err(failure)) => {
                self.hold.failed(&failure);
                Err(failure.into())
            }
        }
    }

    /// Confirms with the cluster that it leads.
    ///
    /// # Errors
    /// If it does not, or no answer came within the request timeout.
    pub async fn renew(&mut self) -> Result<(), RenewError> {
        self.hold.renew().await
    }

    /// Resigns, and the next candidate leads. If the future is dropped, this continues.
    ///
    /// # Errors
    /// If leadership was lost before, or no answer came within the request timeout; resigning then
    /// continues in the background.
    pub async fn resign(mut self) -> Result<(), ReleaseError> {
        self.hold.release().await.map(|_| ())
    }

    /// The outcome of the proclamation in progress, if there is one.
    async fn answered(&mut self) -> Option<Outcome> {
        let reply = self.proclaiming.as_mut()?;
        let started = Instant::now();
        let Ok(outcome) = timeout_at(started + self.hold.request_timeout(), reply).await else {
            let after = started.elapsed();
            return Some(Err(Failure::NoAnswer { after }));
        };
        self.proclaiming = None;
        Some(outcome)
    }
}
