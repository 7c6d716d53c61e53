//! A candidate that outlives its sessions.
//!
//! Invariant: it has one session at a time, so it never waits for one that it has lost.

use lockstep_model::id::SessionId;
use tokio::time::sleep;

use super::Leadership;
use crate::{
    backoff,
    client::Client,
    error::{AcquireError, RequestError},
    session::{Session, SessionOptions, SessionState},
};

/// A candidate in an election that opens its own sessions; created by [`Client::candidate`]. Dropping it, and its
/// [`Leadership`], closes the session.
#[derive(Debug)]
pub struct Candidate {
    client: Client,
    election: String,
    options: SessionOptions,
    session: Option<Session>,
}

impl Client {
    /// A candidate in an election that opens its own sessions, with these options, and campaigns again when one is
    /// lost; see [`Candidate`].
    pub fn candidate(&self, election: impl Into<String>, options: SessionOptions) -> Candidate {
        Candidate::new(self.clone(), election.into(), options)
    }
}

impl Candidate {
    pub(crate) const fn new(client: Client, election: String, options: SessionOptions) -> Self {
        Self {
            client,
            election,
            options,
            session: None,
        }
    }

    /// The session that it uses, or has used last.
    #[must_use]
    pub fn session_id(&self) -> Option<SessionId> {
        self.session.as_ref().map(Session::id)
    }

    /// Waits to become the leader, and publishes `value` from that moment. If its session is lost meanwhile, or the
    /// cluster cannot be reached, it campaigns again. Call it again when the leadership is over. Dropping the
    /// future withdraws the candidate.
    ///
    /// # Errors
    /// If the cluster refuses and would refuse again: it does not lead.
    pub async fn lead(&mut self, value: impl Into<Vec<u8>>) -> Result<Leadership, AcquireError> {
        let value = value.into();
        let mut failures = 0;
        loop {
            let error = match self.session().await {
                Ok(session) => {
                    let campaign = session.election(&self.election).campaign(value.clone());
                    match campaign.await {
                        Err(
                            error @ (AcquireError::SessionLost(_) | AcquireError::NoAnswer { .. }),
                        ) => error.to_string(),
                        decided => return decided,
                    }
                }
                Err(RequestError::Refused(error)) if error.is_token_lapse() => error.to_string(),
                Err(RequestError::Refused(error)) => return Err(AcquireError::Other(error)),
                Err(RequestError::InvalidName(error)) => return Err(error.into()),
                Err(error @ (RequestError::Unreachable { .. } | RequestError::Backup(_))) => {
                    error.to_string()
                }
            };
            tracing::debug!(election = self.election, error, "campaigning again");
            failures += 1;
            sleep(backoff::pause(failures)).await;
        }
    }

    /// The present session, or a new one if that is lost.
    async fn session(&mut self) -> Result<Session, RequestError> {
        let present = self.session.as_ref();
        let living = |session: &&Session| matches!(session.state(), SessionState::Alive { .. });
        if let Some(session) = present.filter(living) {
            return Ok(session.clone());
        }
        let session = self.client.open_session(self.options.clone()).await?;
        self.session = Some(session.clone());
        Ok(session)
    }
}
