//! The session that a client opens by itself, for locks that are taken without one.
//!
//! Invariant: a lost session is replaced, and a wait goes on in the new one; a lost hold is never taken again.

use std::sync::Arc;

use lockstep_model::locks::mode::Mode;
use tokio::time::{Instant, sleep, timeout};

use crate::{
    backoff,
    client::Client,
    config::MAX_IN_FLIGHT,
    error::{AcquireError, Failure, unexpected},
    locks::{
        acquire::{Granted, Terms, Wait, acquire},
        task_owner::TaskOwners,
    },
    session::{Handle, SessionOptions},
};

/// Where a request gets its session.
#[derive(Clone)]
pub(crate) enum SessionSource {
    Explicit(Arc<Handle>),
    Default(Client),
}

impl SessionSource {
    pub(crate) async fn acquire(
        &self,
        locks: Vec<(String, Mode)>,
        terms: Terms,
    ) -> Result<Vec<Granted>, AcquireError> {
        match self {
            Self::Explicit(handle) => acquire(handle, locks, terms).await,
            Self::Default(client) => {
                let default = client.default_session::<DefaultSession>();
                Box::pin(default.acquire(client, &locks, terms)).await
            }
        }
    }

    pub(crate) async fn acquire_one(
        &self,
        name: String,
        mode: Mode,
        terms: Terms,
    ) -> Result<Granted, AcquireError> {
        let granted = self.acquire(vec![(name, mode)], terms).await?.pop();
        granted.ok_or_else(|| AcquireError::Other(unexpected("no lock")))
    }
}

type Slot = tokio::sync::Mutex<Option<Arc<Handle>>>;

#[derive(Default)]
struct DefaultSession {
    current: Slot,
    /// For requests that name their owner, which has to stay in one session to be re-entrant.
    named: Slot,
    owners: Arc<parking_lot::Mutex<TaskOwners>>,
}

impl DefaultSession {
    async fn acquire(
        &self,
        client: &Client,
        locks: &[(String, Mode)],
        mut terms: Terms,
    ) -> Result<Vec<Granted>, AcquireError> {
        let (started, wait) = (Instant::now(), terms.wait);
        let mut failures = 0;
        loop {
            let mut is_nested = false;
            let error = match self
                .attempt(client, locks, terms.clone(), &mut is_nested)
                .await
            {
                // A task whose other locks are lost too has to hear of it.
                Err(error @ (AcquireError::SessionLost(_) | AcquireError::NoAnswer { .. }))
                    if !is_nested =>
                {
                    error
                }
                decided => return decided,
            };
            failures += 1;
            sleep(backoff::pause(failures)).await;
            terms.wait = match wait {
                Wait::Forever => wait,
                Wait::AtMost(limit) if started.elapsed() < limit => {
                    Wait::AtMost(limit.saturating_sub(started.elapsed()))
                }
                Wait::Try if failures == 1 && matches!(error, AcquireError::SessionLost(_)) => wait,
                Wait::Try | Wait::AtMost(_) => return Err(error),
            };
            if failures == 1 {
                let lock = locks.first().map(|(name, _)| name);
                tracing::warn!(lock, %error, "asking for the lock again");
            }
        }
    }

    async fn attempt(
        &self,
        client: &Client,
        locks: &[(String, Mode)],
        terms: Terms,
        is_nested: &mut bool,
    ) -> Result<Vec<Granted>, AcquireError> {
        // One limit for the whole, or callers would wait for each other's attempts in turn.
        let after = client.request_timeout();
        let is_named = terms.owner.as_ref().is_some_and(|owner| !owner.is_empty());
        let session = timeout(after, self.session(client, is_named)).await;
        let session = session.map_err(|_| AcquireError::NoAnswer { after })??;
        // Permits form no cycles that the detector could find.
        let is_lock = matches!(locks.first(), Some((_, Mode::Shared | Mode::Exclusive)));
        if terms.owner.is_some() || !is_lock {
            return acquire(&session, locks.to_vec(), terms).await;
        }
        let names: Vec<&str> = locks.iter().map(|(name, _)| name.as_str()).collect();
        let request = TaskOwners::claim(&self.owners, session, &names).await;
        *is_nested = request.is_nested;
        let terms = Terms {
            owner: request.owner,
            ..terms
        };
        let mut grants = acquire(&request.session, locks.to_vec(), terms).await?;
        for (grant, claim) in grants.iter_mut().zip(request.claims) {
            grant.hold.keep(claim.granted());
        }
        Ok(grants)
    }

    /// A crowded session is replaced too: waiters must leave room for the releases that they wait for. It closes with
    /// its last guard.
    async fn session(&self, client: &Client, is_named: bool) -> Result<Arc<Handle>, Failure> {
        let slot = if is_named { &self.named } else { &self.current };
        let mut current = slot.lock().await;
        if let Some(handle) = &*current
            && handle.is_alive()
            && (is_named || handle.free_slots() > MAX_IN_FLIGHT / 2)
        {
            return Ok(Arc::clone(handle));
        }
        let client = client.without_default_session();
        let session = client.open_session(SessionOptions::default()).await?;
        *current = Some(Arc::clone(session.handle()));
        Ok(Arc::clone(session.handle()))
    }
}
