//! Clients limit their holds, and keep their sessions alive until those have ended.
//!
//! Checks: a hold does not end before its limit. One that never ends shows as a lack of progress.

use std::time::Duration;

use lockstep_proto::lock::v1 as pb;
use tokio::time::{Instant, sleep, sleep_until};
use tonic::Status;

use super::{
    calls::{Session, lock_spec},
    turns::{LOCK_WAIT, Turn, check},
};

const POLL: Duration = Duration::from_millis(250);

pub struct LimitedHolds;

impl Turn for LimitedHolds {
    async fn take(&self, session: &mut Session) -> Result<(), Status> {
        let name = format!("limited/{}", session.id);
        let spec = lock_spec(&name, pb::LockMode::Exclusive);
        let token = session.acquire(spec, LOCK_WAIT).await?;
        let max_hold_ms: u64 = rand::random_range(200..2_000);
        let request = pb::LimitHoldRequest {
            session_id: session.id,
            session_secret: session.secret.clone(),
            name: name.clone(),
            token,
            max_hold_ms,
        };
        let (sent, limit) = (Instant::now(), Duration::from_millis(max_hold_ms));
        session.locks.limit_hold(request).await?;
        // What clients are told to count on.
        let least = limit - limit / 20;
        let margin = Duration::from_millis(rand::random_range(10..100));
        sleep_until(sent + least - margin).await;
        loop {
            let is_held = session.is_held(&name, token).await?;
            let after = sent.elapsed();
            // It also shows that the hold has not ended with the session.
            session.keep_alive().await?;
            if !is_held {
                check(after >= least, || {
                    format!("{name} with a limit of {limit:?} is gone after {after:?}")
                });
                return Ok(());
            }
            sleep(POLL).await;
        }
    }
}
