//! Reserves keys for transactions, and commits these.
//!
//! Invariant: a transaction is proposed once, and its keys stay reserved until it is applied or never will be.

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use lockstep_model::{
    CacheCommand, Machine, ShardTime,
    body::BodyRef,
    cache::{
        home::HomeEvent,
        id::{CacheKey, CacheValue, ReservationId, Term, Version},
        read_lease::Changed,
    },
};
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{Instant, sleep, timeout},
};

use super::{PAUSE, ShardHome, TICK, now};
use crate::{
    net::request::RequestError, process::blocking::block_in_place_if, replica::proposer::Enqueued,
};

/// How long a reservation waits: longer than a new home does for agents that are gone.
const PATIENCE: Duration = Duration::from_secs(5);

/// Those that wait for their keys.
#[derive(Default)]
pub(super) struct Reservations {
    last: AtomicU64,
    waiting: Mutex<HashMap<ReservationId, oneshot::Sender<Version>>>,
}

impl Reservations {
    /// One has all its keys.
    pub(super) fn complete(&self, id: ReservationId, base: Version) {
        if let Some(waiting) = self.waiting.lock().remove(&id) {
            let _ = waiting.send(base);
        }
    }
}

/// Keys that no agent has, or gets until this is dropped.
pub struct Reservation {
    home: Arc<ShardHome>,
    term: Term,
    id: ReservationId,
    keys: Vec<CacheKey>,
    /// Its writes get versions above this.
    pub base: Version,
}

impl ShardHome {
    /// True if the home is here, and a majority's answers keep arriving, however late.
    #[must_use]
    pub fn is_serving(&self) -> bool {
        self.term().is_some_and(|term| self.leads(term)) && self.replica.is_followed()
    }

    /// Reads values from their rows or the log. [`Self::value_blocking`] reports why one is missing.
    pub async fn values(&self, wanted: &[(CacheKey, BodyRef)]) -> Vec<Option<CacheValue>> {
        self.replica.cache_values(wanted).await
    }

    /// Reads a value on a thread that may block.
    #[must_use]
    pub fn value_blocking(&self, body: BodyRef) -> Option<CacheValue> {
        let read = self.replica.bodies.body_blocking(body);
        let read =
            read.inspect_err(|error| tracing::error!(%error, "a cached value cannot be read"));
        CacheValue::new(&read.ok()??).ok()
    }

    /// Those of these keys of which an agent has a line.
    pub fn held_keys<'k>(&self, keys: impl Iterator<Item = &'k CacheKey>) -> Vec<CacheKey> {
        let (home, now) = (self.home.lock(), now());
        let Some(home) = home.as_ref() else {
            return Vec::new();
        };
        let held = keys.filter(|key| home.holders(now, key).next().is_some());
        held.cloned().collect()
    }

    /// Takes keys from all agents. None if the home ends first, or it takes too long.
    pub async fn reserve(self: &Arc<Self>, keys: Vec<CacheKey>) -> Option<Reservation> {
        let term = self.term()?;
        let id = ReservationId(self.reservations.last.fetch_add(1, Ordering::Relaxed));
        let (sender, mut complete) = oneshot::channel();
        self.reservations.waiting.lock().insert(id, sender);
        let mut reservation = Reservation {
            home: Arc::clone(self),
            term,
            id,
            keys: keys.clone(),
            base: Version::NONE,
        };
        block_in_place_if(keys.len() >= Machine::HEAVY_WORK, || {
            self.step(term, HomeEvent::Reserve(id, keys));
        });
        let began = Instant::now();
        while began.elapsed() < PATIENCE {
            match timeout(TICK, &mut complete).await {
                Ok(base) => {
                    reservation.base = base.ok()?;
                    return Some(reservation);
                }
                Err(_) if self.leads(term) => {}
                Err(_) => break,
            }
        }
        None
    }
}

impl Reservation {
    /// The home.
    #[must_use]
    pub const fn home(&self) -> &Arc<ShardHome> {
        &self.home
    }

    /// Its keys.
    #[must_use]
    pub fn keys(&self) -> &[CacheKey] {
        &self.keys
    }

    /// The shard's expiry time.
    #[must_use]
    pub fn time(&self) -> ShardTime {
        self.home.replica.time.now()
    }

    /// True if the leader's lease shows that no other home has begun: what was read under the reservation before was
    /// the latest. It must be visible too.
    #[must_use]
    pub fn stands(&self) -> bool {
        let is_visible = self.home.replica.read_leases.is_visible([Changed::All]);
        is_visible && self.home.replica.leads() && self.home.leads(self.term)
    }

    /// The same, but it waits: for a majority, and for the holders of read leases.
    pub async fn confirm(&self) -> bool {
        let is_confirmed = self.home.confirm().await == Some(self.term);
        is_confirmed && self.home.await_visible().await && self.home.leads(self.term)
    }

    /// Gives a transaction of its keys the next place in the log.
    ///
    /// # Errors
    /// If it has none, and so is never applied.
    pub fn propose(
        &self,
        command: CacheCommand,
        values: Vec<CacheValue>,
    ) -> Result<Enqueued, RequestError> {
        let Some(proposer) = self.home.proposer(self.term) else {
            return Err(RequestError::NotLeader { leader: None });
        };
        let bodies = values.into_iter().map(Bytes::from_owner).collect();
        proposer.enqueue_with(command.into(), bodies)
    }

    /// Returns when a transaction whose outcome is unknown cannot be applied under this home any more.
    pub async fn settle(&self) {
        while self.home.leads(self.term) {
            // Any command will do that follows it in the log.
            let behind = CacheCommand::ForgetTraced.into();
            if self.home.replica.proposer.propose(behind).await.is_ok() {
                return;
            }
            sleep(PAUSE).await;
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        block_in_place_if(self.keys.len() >= Machine::HEAVY_WORK, || self.release());
    }
}

impl Reservation {
    fn release(&mut self) {
        let (home, keys) = (&self.home, std::mem::take(&mut self.keys));
        home.reservations.waiting.lock().remove(&self.id);
        let evicts = |key: &CacheKey| home.store(|store| store.evicts(key.namespace()));
        if keys.first().and_then(evicts) == Some(true) {
            for key in &keys {
                home.applied(key);
            }
        }
        home.step(self.term, HomeEvent::Unreserve(self.id, keys));
    }
}
