//! Taking changes off the memory's list as soon as Redis confirms that they are on its disks.
//!
//! Invariant: this only shortens the wait. Whatever fails here, changes still leave the list after a minute.

use std::{convert::Infallible, future::pending, time::Duration};

use lockstep_model::cache::{flush::KEPT_AFTER, id::Change};
use tokio::time::{Instant, sleep};

use super::{CHECK, MAX_LOADS, Work};
use crate::service::cache::coherence::redis::{Durability, Fence, RedisError, Session};

/// Pause after a failure: Redis may forbid the command for good.
const RETRY: Duration = Duration::from_secs(10);

impl Work {
    /// Runs beside the connection that writes, and has to end with it.
    pub(super) async fn confirm(
        &self,
        durability: Option<Durability>,
        fence: &Fence,
    ) -> Infallible {
        let Some(mut durability) = durability else {
            loop {
                pending::<()>().await;
            }
        };
        loop {
            let Err(error) = self.confirm_all(&mut durability, fence).await;
            tracing::debug!(namespace = %self.namespace, %error, "Redis does not confirm its writes");
            sleep(RETRY).await;
        }
    }

    async fn confirm_all(
        &self,
        durability: &mut Durability,
        fence: &Fence,
    ) -> Result<Infallible, RedisError> {
        let mut session = Session::open(&self.redis).await?;
        let mut confirmed = Change::default();
        // After a restart of Redis its replicas may connect later than the home. Until then they are only counted.
        let trusted = Instant::now() + Duration::from_millis(KEPT_AFTER.0);
        loop {
            sleep(CHECK).await;
            let written = self.progress.lock().written;
            if written > confirmed
                && durability.confirm(&mut session, fence).await?
                && Instant::now() >= trusted
            {
                // A load under way may carry a value that has expired since. Only the list keeps that out.
                drop(self.loads.acquire_many(MAX_LOADS as u32).await);
                self.kept(written).await?;
                confirmed = written;
            }
        }
    }
}
