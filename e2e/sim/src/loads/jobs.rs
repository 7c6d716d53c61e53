//! Clients compete for the periods of a job. Some give a run up, and some complete it too late.
//!
//! Checks: a completed period is never due again, none is left out without being counted as skipped, and only the
//! lock's holder completes one.

use lockstep_proto::lock::v1 as pb;
use parking_lot::Mutex;
use tonic::Status;

use super::{
    calls::{Session, lock_spec},
    turns::{LOCK_WAIT, Turn, check},
};

const NAME: &str = "job";
const PERIOD_MS: u64 = 500;
/// So few that an outage skips periods.
const CATCH_UP: u32 = 2;

/// Starts of periods.
#[derive(Clone, Copy, Default)]
struct Completions {
    /// The latest that a holder has tried to complete.
    attempted: Option<u64>,
    /// The latest whose completion was confirmed.
    confirmed: Option<u64>,
}

#[derive(Default)]
pub struct Job(Mutex<Completions>);

impl Job {
    fn completions(&self) -> Completions {
        *self.0.lock()
    }

    fn note(&self, start: u64, is_confirmed: bool) {
        let mut completions = self.0.lock();
        completions.attempted = completions.attempted.max(Some(start));
        completions.confirmed = completions.confirmed.max(is_confirmed.then_some(start));
    }

    async fn begin(
        &self,
        session: &mut Session,
        token: u64,
    ) -> Result<pb::BeginRunResponse, Status> {
        let request = pb::BeginRunRequest {
            session_id: session.id,
            session_secret: session.secret.clone(),
            name: NAME.to_owned(),
            token,
            period_ms: PERIOD_MS,
            offset_ms: 0,
            catch_up: CATCH_UP,
            ..pb::BeginRunRequest::default()
        };
        let confirmed = self.completions().confirmed;
        let run = session.locks.begin_run(request).await?.into_inner();
        check(Some(run.start_ms) > confirmed, || {
            format!("token {token} gets {run:?} after the completion of {confirmed:?}")
        });
        let attempted = self.completions().attempted;
        let oldest = run.start_ms - run.skipped * PERIOD_MS;
        check(attempted.is_none_or(|it| oldest <= it + PERIOD_MS), || {
            format!("token {token} gets {run:?}, but no period after {attempted:?} was completed")
        });
        Ok(run)
    }
}

async fn complete(session: &mut Session, token: u64, start_ms: u64) -> Result<(), Status> {
    let request = pb::CompleteRunRequest {
        session_id: session.id,
        session_secret: session.secret.clone(),
        name: NAME.to_owned(),
        token,
        start_ms,
    };
    session.locks.complete_run(request).await.map(drop)
}

impl Turn for Job {
    async fn take(&self, session: &mut Session) -> Result<(), Status> {
        let spec = lock_spec(NAME, pb::LockMode::Exclusive);
        let token = session.acquire(spec, LOCK_WAIT).await?;
        let run = self.begin(session, token).await?;
        // After wrong clocks, the next period may be a day away.
        if run.wait_ms > 0 {
            return Ok(());
        }
        if rand::random_ratio(1, 5) {
            session.release(NAME, token).await?;
            let completed = complete(session, token, run.start_ms).await;
            check(completed.is_err(), || {
                format!("token {token} has completed {run:?} after its release")
            });
            return Ok(());
        }
        self.note(run.start_ms, false);
        complete(session, token, run.start_ms).await?;
        self.note(run.start_ms, true);
        Ok(())
    }
}
