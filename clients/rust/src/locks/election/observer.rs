//! Follows who leads.
//!
//! Invariant: each reported leader did lead at some moment, and differs from the one reported
//! before. After an interruption the observer continues with the current leader.

use lockstep_model::{
    id::{FencingToken, SessionId},
    locks::{change::ChangeKind, mode::Mode},
};

use crate::{
    client::Client,
    error::RequestError,
    locks::watch::{Change, Target, Watch, WatchEvent},
};

/// The leader of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leader {
    /// Its session.
    pub session: SessionId,
    /// Which of the session's owners.
    pub owner: String,
    /// Its fencing token: greater than those of all earlier leaders.
    pub token: FencingToken,
    /// The value that it publishes.
    pub value: Vec<u8>,
}

/// Follows who leads an election; created by [`crate::Client::observe`].
#[derive(Debug)]
pub struct Observer {
    watch: Watch,
    leader: Option<Leader>,
    /// Whether `leader` is final: not while the current holders are still being reported.
    settled: bool,
    /// What was reported last.
    told: Option<Option<Leader>>,
}

impl Client {
    /// Follows who leads an election. Must be called within a tokio runtime.
    ///
    /// # Errors
    /// If the name is not valid.
    pub fn observe(&self, election: impl Into<String>) -> Result<Observer, RequestError> {
        let target = Target::Name(election.into());
        Ok(Observer::new(self.watch(target, [])?))
    }
}

impl Observer {
    pub(crate) const fn new(watch: Watch) -> Self {
        Self {
            watch,
            leader: None,
            settled: false,
            told: None,
        }
    }

    /// The first call returns the current leader, each later one the next change of the leader or
    /// its value; `None` while nobody leads. The answer may be stale, so use
    /// [`crate::Client::validate`] where it matters. Cancel-safe: nothing is missed.
    ///
    /// # Errors
    /// If the cluster refuses the watch. If it does not answer, the observer keeps trying.
    pub async fn next(&mut self) -> Result<Option<Leader>, RequestError> {
        loop {
            match self.watch.next().await? {
                WatchEvent::OtherCluster { .. } | WatchEvent::Began { .. } => {
                    self.leader = None;
                    self.settled = false;
                }
                WatchEvent::Changed(change) => self.learn(change),
                WatchEvent::Current { .. } => self.settled = true,
                WatchEvent::Interrupted { .. } | WatchEvent::Resumed => {}
            }
            if self.settled && self.told.as_ref() != Some(&self.leader) {
                self.told = Some(self.leader.clone());
                return Ok(self.leader.clone());
            }
        }
    }

    fn learn(&mut self, change: Change) {
        let is_over = matches!(change.kind, Some(ChangeKind::Released) | None);
        if change.mode == Some(Mode::Lead) && !is_over {
            self.leader = Some(Leader {
                session: change.session,
                owner: change.owner,
                token: change.token,
                value: change.value,
            });
        } else {
            self.leader.take_if(|leader| leader.token == change.token);
        }
    }
}
