//! Telling agents when values expire, and deleting them: when they are asked for, or by a sweep.
//!
//! Invariant: a request for an expired value waits for the deletion of that value alone, not for the sweep of others.

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use lockstep_model::{
    CacheCommand, Millis, Reply, ShardTime,
    cache::{
        CacheStore,
        home::HomeEvent,
        id::{CacheKey, Term, Version},
        message::LineToAgent,
        store::{CacheReply, tombstones::MAX_DELETION_BYTES},
    },
};
use tokio::time::{Instant, sleep, timeout};

use super::ShardHome;

/// Most values that one step of a sweep deletes: a quarter of the commands that a shard queues.
const MAX_AGED: usize = 2_048;
/// How long a step waits for its last value, whose holder may not answer.
const STEP_PATIENCE: Duration = Duration::from_secs(1);
/// A sweep is behind when a value has expired so long ago.
const MAX_LAG: Millis = Millis(500);
/// Or when so many bytes of tombstones are yet to be dropped.
const MAX_EXCESS_BYTES: u64 = 2 * MAX_DELETION_BYTES;
/// While a sweep is behind, a batch waits so long for each key that it has left to it: several times what that takes.
const PACE: Duration = Duration::from_micros(50);
/// Batches with fewer such keys cannot outrun a sweep.
const MIN_PACED_KEYS: usize = 256;
/// The longest that a batch waits: others wait behind it.
const MAX_PACE: Duration = Duration::from_secs(1);
/// How often it looks whether the sweep has caught up.
const PACE_LOOK: Duration = Duration::from_millis(5);

impl ShardHome {
    /// Does what is due by the clocks.
    pub(super) fn tick(self: &Arc<Self>, term: Term) {
        self.step(term, HomeEvent::Tick);
        if self.has_expired_for(Millis(0)) && !self.sweeps.swap(true, Ordering::AcqRel) {
            let home = Arc::clone(self);
            tokio::spawn(async move {
                while home.leads(term) && home.sweep(term).await {}
                home.sweeps.store(false, Ordering::Release);
            });
        }
        if !self.keys_with_expired_fields(1).is_empty() {
            self.fields_expired.notify_one();
        }
        let forgets = self.is_due_to_forget() || self.excess_deletion_bytes() > 0;
        if forgets && !self.forgets.swap(true, Ordering::AcqRel) {
            let home = Arc::clone(self);
            tokio::spawn(async move {
                // If it is not done, it is due still.
                while home.is_due_to_forget() && home.forget(CacheCommand::ForgetTraced).await {}
                while home.excess_deletion_bytes() > 0
                    && home.forget(CacheCommand::ForgetDeletions).await
                {}
                home.forgets.store(false, Ordering::Release);
            });
        }
    }

    /// The first hashes that have an expired field. None unless the home is here.
    #[must_use]
    pub fn keys_with_expired_fields(&self, limit: usize) -> Vec<CacheKey> {
        let now = self.replica.time.now();
        let due = |store: &CacheStore| {
            store
                .with_expired_fields(now)
                .take(limit)
                .cloned()
                .collect()
        };
        self.term()
            .and_then(|_| self.store(due))
            .unwrap_or_default()
    }

    /// The Unix time in milliseconds that a time of the expiry clock stands for.
    #[must_use]
    pub fn unix_ms(&self, time: ShardTime) -> u64 {
        self.replica.time.unix_ms(time)
    }

    fn has_expired_for(&self, span: Millis) -> bool {
        let oldest = self.store(CacheStore::next_age).flatten();
        oldest.is_some_and(|at| at.plus(span) <= self.replica.time.now())
    }

    /// Deletes the oldest expired values. True if the next step is to follow at once.
    async fn sweep(self: &Arc<Self>, term: Term) -> bool {
        // A row goes when its entry is applied, but its key stays busy until the home hears of that. Every tick visits all
        // busy keys, so a backlog of them would take the time that is needed to work it off.
        if self.expiring.len() >= MAX_AGED {
            sleep(PACE_LOOK).await;
            return true;
        }
        let time = self.replica.time.now();
        let aged = self.store(|store| store.aged(time).take(MAX_AGED).collect::<Vec<_>>());
        let aged = aged.unwrap_or_default();
        let last = aged.get(MAX_AGED - 1).cloned();
        for (key, version) in aged {
            self.step(term, HomeEvent::Expire(key, version));
        }
        let Some((key, version)) = last else {
            return false;
        };
        let is_gone = async {
            loop {
                let changed = self.changed.notified();
                if self.time_left(&key).is_none_or(|(_, it)| it != version) {
                    return;
                }
                changed.await;
            }
        };
        timeout(STEP_PATIENCE, is_gone).await.is_ok()
    }

    /// Bytes of the tombstones that are to go early.
    fn excess_deletion_bytes(&self) -> u64 {
        self.store(CacheStore::excess_deletion_bytes).unwrap_or(0)
    }

    fn is_due_to_forget(&self) -> bool {
        let due = self.store(CacheStore::next_due).flatten();
        due.is_some_and(|due| due <= self.replica.time.now())
    }

    /// True if the command has done all that one may, so that the next is to follow at once.
    async fn forget(&self, command: CacheCommand) -> bool {
        let reply = self.replica.proposer.propose(command.into()).await;
        matches!(
            reply,
            Ok(Reply::Cache(CacheReply::Forgotten { more: true, .. }))
        )
    }

    /// Slows a writer down that has left so many TTLs and tombstones, while the sweeps are behind.
    pub async fn wait_for_sweeps(&self, keys: usize) {
        if keys < MIN_PACED_KEYS {
            return;
        }
        let pause = PACE.saturating_mul(u32::try_from(keys).unwrap_or(u32::MAX));
        // A node that is short of CPU sweeps far more slowly, and with little memory it cannot afford to fall behind.
        let is_urgent = self.replica.node_memory().is_tight();
        let end = Instant::now()
            + if is_urgent {
                MAX_PACE
            } else {
                pause.min(MAX_PACE)
            };
        while Instant::now() < end
            && (self.has_expired_for(MAX_LAG) || self.excess_deletion_bytes() > MAX_EXCESS_BYTES)
        {
            sleep(PACE_LOOK).await;
        }
    }

    /// For how long a key's value lives on, and its version; none if it has no TTL.
    pub(super) fn time_left(&self, key: &CacheKey) -> Option<(Millis, Version)> {
        let (expires, version) = self.store(|store| store.expiry(key))??;
        // Rounded down: the present millisecond has begun. An owner sends a TTL that is already over as 1 ms.
        let now = self.replica.time.now().plus(Millis(1));
        Some((expires.since(now), version))
    }

    /// The version of a key that is applied, and the term of this home. None unless its value lives, and this replica
    /// surely still led after it was read.
    pub fn applied_version(&self, key: &CacheKey) -> Option<(Term, Version)> {
        let term = self.term()?;
        let view = self.store(|store| store.found(key))?;
        let now = self.replica.time.now().plus(Millis(1));
        let lives = view.value.is_some() && view.expires.is_none_or(|expires| now < expires);
        let is_shown = lives && self.replica.read_leases.is_visible([key.into()]);
        (is_shown && self.replica.leads() && self.leads(term)).then_some((term, view.version))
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

    /// As [`Self::expire_first`], for keys that are about to be watched: a later deletion would count as a change.
    pub fn expire_before_watch<'k>(self: &Arc<Self>, keys: impl Iterator<Item = &'k CacheKey>) {
        for key in keys {
            if let Some(term) = self.term() {
                self.expire_first(term, key);
            }
        }
    }

    /// Has a key's value deleted before whatever is asked next, if it has expired.
    pub(super) fn expire_first(self: &Arc<Self>, term: Term, key: &CacheKey) {
        if let Some((Millis(0), version)) = self.time_left(key) {
            self.step(term, HomeEvent::Expire(key.clone(), version));
        }
    }
}
