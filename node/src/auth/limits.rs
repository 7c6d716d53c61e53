//! How much one caller may ask of this node: requests a second, calls, streams, sessions, and bytes in flight.
//!
//! Invariant: a refusal names the limit and says when to come back. A caller uses up its own allowance and nobody else's.

use std::{
    collections::{HashMap, VecDeque},
    num::NonZeroU32,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use bytes::Bytes;
use futures::future::join_all;
use governor::{DefaultDirectRateLimiter, Quota, RateLimiter, clock::Clock as _};
use lockstep_model::SessionId;
use parking_lot::Mutex;
use tonic::Code;

use super::audit::Share;
use crate::{
    error::{fault::Fault, reason::Reason},
    process::config::CallerLimits,
};

/// Callers that are remembered while they have no call open: a few hundred bytes each.
const MAX_IDLE_CALLERS: usize = 16_384;
/// Sessions that are looked up when a caller seems to have too many: each lookup costs a round of heartbeats at most.
const LOOKUPS: usize = 64;

/// Refusals that are audited, of each caller and of all strangers together: more could push other lines out of the log.
/// The burst is for a deployment whose pods all start with a wrong token.
pub(super) const AUDITED_REFUSALS: Quota = Quota::per_second(NonZeroU32::MIN.saturating_add(9))
    .allow_burst(NonZeroU32::MIN.saturating_add(999));

/// The allowances of all callers.
pub(super) struct Limits {
    limits: CallerLimits,
    callers: Mutex<HashMap<Arc<str>, Arc<Allowance>>>,
}

/// What one caller uses.
pub(super) struct Allowance {
    limits: CallerLimits,
    rate: Option<DefaultDirectRateLimiter>,
    streams: Arc<AtomicUsize>,
    optional_streams: Arc<AtomicUsize>,
    calls: Arc<AtomicUsize>,
    unpaced_calls: Arc<AtomicUsize>,
    cache_watches: Arc<AtomicUsize>,
    bytes: Arc<AtomicUsize>,
    arriving: Arc<AtomicUsize>,
    unsent: Arc<AtomicUsize>,
    session_count: Arc<AtomicUsize>,
    gateway_bytes: Arc<AtomicUsize>,
    pub(super) audit: Share,
    /// Opened through this node and not known to be over; the one that was not looked up for longest comes first.
    sessions: Mutex<VecDeque<(SessionId, Charge)>>,
}

/// A part of an allowance, until it is dropped.
pub struct Charge {
    used: Arc<AtomicUsize>,
    amount: usize,
}

/// Counts a session: while it is being opened or looked up, and afterwards until a lookup finds it over.
pub struct SessionSlot {
    allowance: Arc<Allowance>,
    session: SessionId,
    charge: Option<Charge>,
}

impl Limits {
    pub(super) fn new(limits: CallerLimits) -> Self {
        Self {
            limits,
            callers: Mutex::default(),
        }
    }

    pub(super) fn of(&self, name: &Arc<str>) -> Arc<Allowance> {
        let mut callers = self.callers.lock();
        if let Some(allowance) = callers.get(name) {
            return Arc::clone(allowance);
        }
        if callers.len() >= MAX_IDLE_CALLERS {
            callers.retain(|_, allowance| Arc::strong_count(allowance) > 1);
        }
        let allowance = Arc::new(Allowance {
            limits: self.limits,
            rate: self
                .limits
                .requests_per_second
                .map(Quota::per_second)
                .map(RateLimiter::direct),
            streams: Arc::default(),
            optional_streams: Arc::default(),
            calls: Arc::default(),
            unpaced_calls: Arc::default(),
            cache_watches: Arc::default(),
            bytes: Arc::default(),
            arriving: Arc::default(),
            unsent: Arc::default(),
            session_count: Arc::default(),
            gateway_bytes: Arc::default(),
            audit: Share::default(),
            sessions: Mutex::default(),
        });
        callers.insert(Arc::clone(name), Arc::clone(&allowance));
        allowance
    }
}

impl Allowance {
    pub(super) fn request(&self) -> Result<(), Fault> {
        self.rate
            .as_ref()
            .map_or(Ok(()), |rate| pace(rate, "limit_requests_per_second"))
    }

    pub(super) fn gateway(&self, bytes: usize, most: usize) -> Result<Charge, Fault> {
        Charge::take(
            &self.gateway_bytes,
            bytes,
            most,
            "a caller's share of the gateway",
        )
    }

    pub(super) fn stream(&self) -> Result<Charge, Fault> {
        Charge::take(&self.streams, 1, self.limits.streams, "limit_streams")
    }

    pub(super) fn optional_stream(&self) -> Result<Charge, Fault> {
        Charge::take(
            &self.optional_streams,
            1,
            self.limits.streams,
            "limit_streams",
        )
    }

    pub(super) fn call(&self) -> Result<Charge, Fault> {
        Charge::take(&self.calls, 1, self.limits.streams, "limit_streams")
    }

    /// Counted apart, so that calls that wait for locks cannot keep out those that release them.
    pub(super) fn unpaced_call(&self) -> Result<Charge, Fault> {
        Charge::take(&self.unpaced_calls, 1, self.limits.streams, "limit_streams")
    }

    pub(super) fn cache_watch(&self, most: usize) -> Result<Charge, Fault> {
        Charge::take(
            &self.cache_watches,
            1,
            most,
            "a caller's share of the cache's watches",
        )
    }

    /// Of a message on a stream that is not whole yet. Counted apart, because a refusal ends the stream.
    pub(super) fn arriving(&self, bytes: usize) -> Result<Charge, Fault> {
        Charge::take(
            &self.arriving,
            bytes,
            self.limits.bytes_in_flight,
            "limit_mib_in_flight",
        )
    }

    /// Of an answer that the connection has not taken yet.
    pub(super) fn unsent(&self, bytes: usize) -> Result<Charge, Fault> {
        Charge::take(
            &self.unsent,
            bytes,
            self.limits.bytes_in_flight,
            "limit_mib_in_flight",
        )
    }

    pub(super) fn bytes(&self, bytes: usize) -> Result<Charge, Fault> {
        Charge::take(
            &self.bytes,
            bytes,
            self.limits.bytes_in_flight,
            "limit_mib_in_flight",
        )
    }

    pub(super) async fn session<F: Future<Output = bool>>(
        self: &Arc<Self>,
        session: SessionId,
        is_over: impl Fn(SessionId) -> F,
    ) -> Result<SessionSlot, Fault> {
        let slot = |(session, charge)| SessionSlot {
            allowance: Arc::clone(self),
            session,
            charge: Some(charge),
        };
        let take = || {
            Charge::take(
                &self.session_count,
                1,
                self.limits.sessions,
                "limit_sessions",
            )
        };
        if let Ok(charge) = take() {
            return Ok(slot((session, charge)));
        }
        let oldest: Vec<_> = std::iter::from_fn(|| self.sessions.lock().pop_front())
            .take(LOOKUPS)
            .map(slot)
            .collect();
        let lookups: Vec<_> = oldest.iter().map(|old| is_over(old.session)).collect();
        let found = join_all(lookups).await;
        for (mut old, is_over) in oldest.into_iter().zip(found) {
            old.charge.take_if(|_| is_over);
        }
        Ok(slot((session, take()?)))
    }
}

impl Charge {
    fn take(
        used: &Arc<AtomicUsize>,
        amount: usize,
        most: usize,
        limit: &str,
    ) -> Result<Self, Fault> {
        Self::try_take(used, amount, most).ok_or_else(|| exceeded(limit))
    }

    /// One charge always fits, so that a limit below the largest message refuses nothing for ever.
    pub(super) fn try_take(used: &Arc<AtomicUsize>, amount: usize, most: usize) -> Option<Self> {
        let grow = |used: usize| {
            used.checked_add(amount)
                .filter(|sum| used == 0 || *sum <= most)
        };
        used.try_update(Ordering::Relaxed, Ordering::Relaxed, grow)
            .ok()?;
        Some(Self {
            used: Arc::clone(used),
            amount,
        })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.used.fetch_sub(self.amount, Ordering::Relaxed);
    }
}

impl Drop for SessionSlot {
    fn drop(&mut self) {
        if let Some(charge) = self.charge.take() {
            self.allowance
                .sessions
                .lock()
                .push_back((self.session, charge));
        }
    }
}

/// Smaller answers are never dropped: they take less than their call does.
pub const LARGE_ANSWER_BYTES: usize = 8 << 10;

/// An answer that keeps `charge` for as long as any part of it lives.
pub fn charged(answer: Bytes, charge: impl Send + 'static) -> Bytes {
    struct Charged<T> {
        answer: Bytes,
        _charge: T,
    }
    impl<T> AsRef<[u8]> for Charged<T> {
        fn as_ref(&self) -> &[u8] {
            &self.answer
        }
    }
    Bytes::from_owner(Charged {
        answer,
        _charge: charge,
    })
}

/// Takes the place of an answer that has no room.
#[must_use]
pub fn answer_dropped() -> Fault {
    let words = "the answer was dropped, because too many are unread; the call may have taken effect: read answers, and ask for less at a time";
    Fault::new(Code::Unknown, Reason::UnknownOutcome, words)
}

/// Takes one from a rate.
pub(super) fn pace(rate: &DefaultDirectRateLimiter, limit: &str) -> Result<(), Fault> {
    rate.check().map_err(|not_until| {
        exceeded(limit).retry_after(not_until.wait_time_from(rate.clock().now()))
    })
}

fn exceeded(limit: &str) -> Fault {
    let words = format!(
        "a limit of this node is reached ({limit}): nothing was done; slow down, and try again"
    );
    Fault::new(Code::ResourceExhausted, Reason::LimitExceeded, words)
        .with("limit", limit)
        .retriable()
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn each_caller_has_its_own_allowance_and_gets_it_back() {
        let limits = Limits::new(CallerLimits {
            requests_per_second: NonZeroU32::new(1),
            streams: 1,
            sessions: 1,
            bytes_in_flight: 10,
        });
        for name in ["one", "other"] {
            let own = limits.of(&name.into());
            own.request().unwrap();
            let refused = (0..100).find_map(|_| own.request().err()).unwrap();
            assert!(refused.message.contains("limit_requests_per_second") && refused.retry_ms > 0);
            let held = (own.stream().unwrap(), own.bytes(11).unwrap());
            assert!(own.stream().is_err() && own.bytes(1).is_err());
            drop(held);
            assert!(own.stream().is_ok() && own.bytes(1).is_ok());
            assert!(own.session(SessionId(1), |_| ready(false)).await.is_ok());
            assert!(own.session(SessionId(2), |_| ready(false)).await.is_err());
            assert!(
                own.session(SessionId(2), |old| ready(old == SessionId(1)))
                    .await
                    .is_ok()
            );
        }
    }
}
