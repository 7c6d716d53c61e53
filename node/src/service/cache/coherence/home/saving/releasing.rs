//! Leaving to Redis what nobody uses.
//!
//! Invariant: this goes on whenever Redis can be read, so what was loaded from it does not pile up.

use std::time::Duration;

use lockstep_model::cache::{home::HomeEvent, id::CacheKey};
use tokio::time::Instant;

use super::{MAX_LOOKED_AT, Work};

/// How long a home waits before it leaves anything to Redis. The agents have asked it for what they use by then.
const RELEASES_AFTER: Duration = Duration::from_secs(60);

/// A walk through the rows of a namespace, again and again.
pub(super) struct Releasing {
    began: Instant,
    /// The last row that was looked at; none at the start of a walk.
    looked_at: Option<CacheKey>,
    /// True if the last step found rows to release.
    has_found: bool,
}

impl Releasing {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            looked_at: None,
            has_found: false,
        }
    }

    /// Looks at the next rows, if that `is_due` or was worth it the last time.
    pub(super) fn go_on(&mut self, work: &Work, is_due: bool) {
        if !(is_due || self.has_found) || self.began.elapsed() < RELEASES_AFTER {
            return;
        }
        let rows = work.home.store(|store| {
            let after = self.looked_at.as_ref();
            let rows = store.releasable_after(work.namespace, after, MAX_LOOKED_AT);
            rows.collect::<Vec<_>>()
        });
        let mut rows = rows.unwrap_or_default();
        self.looked_at = rows.last().map(|(key, ..)| key.clone());
        {
            let home = work.home.home.lock();
            let is_used = |key: &CacheKey| home.as_ref().is_none_or(|home| home.is_used(key));
            rows.retain(|(key, _, may_go)| *may_go && !is_used(key));
        }
        self.has_found = !rows.is_empty();
        for (key, version, _) in rows {
            work.home.step(work.term, HomeEvent::Release(key, version));
        }
    }
}
