//! Telling agents when values expire, and deleting them: when they are asked for, or by a sweep.
//!
//! Invariant: a request for an expired value waits for the deletion of that value alone, not for the sweep of others.

use std::sync::{Arc, atomic::Ordering};

use lockstep_model::{
    CacheCommand, Machine, Millis,
    cache::{
        home::HomeEvent,
        id::{CacheKey, Term, Version},
        message::LineToAgent,
    },
};

use super::ShardHome;

/// Most values that end because of their age at one look: each takes a log entry's room.
const MAX_AGED: usize = 1_000;

impl ShardHome {
    /// Does what is due by the clocks.
    pub(super) fn tick(self: &Arc<Self>, term: Term) {
        self.step(term, HomeEvent::Tick);
        let time = self.replica.time.now();
        let (aged, forgets) = match &*self.replica.machine.read() {
            Machine::Data(shard) => {
                let memory = shard.cache();
                let aged = memory.aged(time).take(MAX_AGED);
                let aged: Vec<_> = aged.map(|(key, version)| (key.clone(), version)).collect();
                (aged, memory.next_due().is_some_and(|due| due <= time))
            }
            Machine::Meta(_) => return,
        };
        for (key, version) in aged {
            self.step(term, HomeEvent::Expire(key, version));
        }
        if forgets && !self.forgets.swap(true, Ordering::AcqRel) {
            let home = Arc::clone(self);
            tokio::spawn(async move {
                // If it is not done, it is due still.
                let _ = home
                    .replica
                    .proposer
                    .propose(CacheCommand::Forget.into())
                    .await;
                home.forgets.store(false, Ordering::Release);
            });
        }
    }

    /// For how long a key's value lives on, and its version; none if it has no TTL.
    pub(super) fn time_left(&self, key: &CacheKey) -> Option<(Millis, Version)> {
        let (expires, version) = self.memory(|memory| memory.expiry(key))??;
        // Rounded down: the present millisecond has begun. An owner sends a TTL that is already over as 1 ms.
        let now = self.replica.time.now().plus(Millis(1));
        Some((expires.since(now), version))
    }

    /// The version of a key that is applied, and the term of this home. None unless its value lives, and this replica
    /// surely still led after it was read.
    pub fn applied_version(&self, key: &CacheKey) -> Option<(Term, Version)> {
        let term = self.term()?;
        let view = self.memory(|memory| memory.found(key))?;
        let now = self.replica.time.now().plus(Millis(1));
        let lives = view.value.is_some() && view.expires.is_none_or(|expires| now < expires);
        (lives && self.replica.leads() && self.leads(term)).then_some((term, view.version))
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
