//! Telling agents when values expire, and deleting those that are asked for too late.
//!
//! Invariant: a request for an expired value waits for the deletion of that value alone, not for the sweep of others.

use std::sync::Arc;

use lockstep_model::{
    Millis,
    cache::{
        home::HomeEvent,
        id::{CacheKey, Term, Version},
        message::LineToAgent,
    },
};

use super::ShardHome;

impl ShardHome {
    /// For how long a key's value lives on, and its version; none if it has no TTL.
    pub(super) fn time_left(&self, key: &CacheKey) -> Option<(Millis, Version)> {
        let (expires, version) = self.memory(|memory| memory.expiry(key))??;
        // Rounded down: the present millisecond has begun. An owner sends a TTL that is already over as 1 ms.
        let now = self.replica.time.now().plus(Millis(1));
        Some((expires.since(now), version))
    }

    /// The TTL that goes with a message about a key.
    pub(super) fn ttl_with(&self, key: &CacheKey, message: &LineToAgent) -> Option<Millis> {
        match message {
            LineToAgent::Grant { .. } | LineToAgent::Written { .. } => {
                self.time_left(key).map(|(left, _)| left)
            }
            LineToAgent::Recall { .. } | LineToAgent::Refuse { .. } => None,
        }
    }

    /// Has a key's value deleted before whatever is asked next, if it has expired.
    pub(super) fn expire_first(self: &Arc<Self>, term: Term, key: &CacheKey) {
        if let Some((Millis(0), version)) = self.time_left(key) {
            self.step(term, HomeEvent::Expire(key.clone(), version));
        }
    }
}
