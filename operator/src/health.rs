//! Whether the operator sees what it has to act on.
//!
//! Invariant: an operator that cannot watch its clusters (the CRD is missing, it lacks the rights,
//! or the API server does not answer) is not ready, and says why. It is still alive, because it
//! keeps trying.

use std::time::{Duration, Instant};

use kube::runtime::watcher;
use parking_lot::Mutex;

/// So long a failed watch counts: one that goes on failing fails again within half a minute, which is the longest
/// pause between two attempts.
const COUNTS: Duration = Duration::from_secs(45);

/// Whether the operator sees what it has to act on.
#[derive(Debug, Default)]
pub struct Health {
    failed: Mutex<Option<(Instant, String)>>,
}

impl Health {
    /// Logs a watch's error, and counts it unless the API server only asks for a pause, as it does while it fills its
    /// cache for a new CRD.
    pub fn watch_ended(&self, error: &watcher::Error) {
        tracing::warn!(%error, "a watch failed, and is begun anew");
        let is_throttled = matches!(
            error,
            watcher::Error::InitialListFailed(kube::Error::Api(status))
            | watcher::Error::WatchStartFailed(kube::Error::Api(status))
            | watcher::Error::WatchError(status) if status.code == 429
        );
        if !is_throttled {
            self.watch_failed(error.to_string());
        }
    }

    /// A watch has failed, and is begun anew.
    pub fn watch_failed(&self, why: String) {
        *self.failed.lock() = Some((Instant::now(), why));
    }

    /// Why the operator is not ready, if it is not.
    pub fn unready(&self) -> Option<String> {
        self.unready_at(Instant::now())
    }

    fn unready_at(&self, now: Instant) -> Option<String> {
        let failed = self.failed.lock();
        let (at, why) = failed.as_ref()?;
        (now.saturating_duration_since(*at) < COUNTS).then(|| why.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn answer(code: u16) -> kube::Error {
        kube::Error::Api(Box::new(kube::core::Status {
            code,
            message: "not now".to_owned(),
            ..kube::core::Status::default()
        }))
    }

    #[test]
    fn a_throttled_watch_does_not_count() {
        let health = Health::default();
        health.watch_ended(&watcher::Error::InitialListFailed(answer(429)));
        assert_eq!(health.unready(), None);
        health.watch_ended(&watcher::Error::InitialListFailed(answer(403)));
        assert!(health.unready().is_some());
    }

    #[test]
    fn a_failed_watch_counts_for_some_time() {
        let health = Health::default();
        assert_eq!(health.unready(), None);
        health.watch_failed("not found".to_owned());
        assert_eq!(health.unready().as_deref(), Some("not found"));
        assert_eq!(health.unready_at(Instant::now() + COUNTS), None);
    }
}
