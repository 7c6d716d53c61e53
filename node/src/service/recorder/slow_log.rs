//! The latest slow requests and scripts of a node.
//!
//! One stall makes thousands of requests slow. So like requests that were slow together share an entry, and scripts have a
//! ring of their own.
//!
//! Invariant: requests never push a script out.

use std::{
    collections::VecDeque,
    time::{Duration, Instant},
};

use lockstep_proto::diagnostics::v1::{Kind, SlowRequest};
use parking_lot::Mutex;

use crate::process::clock;

/// Entries of each ring: twice Redis's default.
pub const MAX_ENTRIES: usize = 256;
/// How many of the latest entries a request may join. While a node is overloaded, every request searches them.
const MAX_SEARCHED: usize = 32;
/// A script is slow from this part of the threshold on, because its whole database waits for it.
const SCRIPT_DIVISOR: u32 = 10;

/// A bounded log of slow requests and scripts.
pub struct SlowLog {
    threshold: Duration,
    rings: Mutex<Rings>,
}

#[derive(Default)]
struct Rings {
    /// Newest first.
    requests: VecDeque<Entry>,
    scripts: VecDeque<Entry>,
    last_id: u64,
}

struct Entry {
    request: SlowRequest,
    /// When the first of its requests ended.
    ended: Instant,
    /// True for a Redis command, until `SLOWLOG RESET`.
    is_in_slowlog: bool,
}

/// What is known of a slow request without an allocation.
#[derive(Clone, Copy)]
pub struct Slow<'a> {
    /// A method, or a Redis command.
    pub operation: &'static str,
    /// True for the latter.
    pub is_redis: bool,
    /// What `name` stands for.
    pub kind: Kind,
    /// Empty if there is none.
    pub name: &'a str,
    /// Likewise.
    pub user: &'a str,
    /// How many requests were sent together.
    pub count: u64,
    /// How long they took.
    pub duration: Duration,
}

impl Slow<'_> {
    fn duration_us(&self) -> u64 {
        u64::try_from(self.duration.as_micros()).unwrap_or(u64::MAX)
    }

    /// True if it spent most of its time together with a like request. Locks are too many to tell apart.
    fn joins(&self, entry: &Entry, now: Instant) -> bool {
        let other = &entry.request;
        now.saturating_duration_since(entry.ended) < self.duration / 2
            && (self.operation, self.is_redis) == (&*other.operation, entry.is_in_slowlog)
            && (self.kind, self.user) == (other.kind(), &*other.user)
            && (self.kind == Kind::Lock || self.name == other.name)
    }

    fn with(&self, details: SlowRequest) -> SlowRequest {
        SlowRequest {
            at_ms: clock::now().0,
            duration_us: self.duration_us(),
            operation: self.operation.to_owned(),
            kind: self.kind.into(),
            name: self.name.to_owned(),
            count: self.count,
            user: self.user.to_owned(),
            ..details
        }
    }
}

impl Rings {
    fn push(&mut self, mut request: SlowRequest, is_redis: bool, ended: Instant) {
        self.last_id = request.at_ms.max(self.last_id + 1);
        request.id = self.last_id;
        let ring = match request.script.is_empty() {
            true => &mut self.requests,
            false => &mut self.scripts,
        };
        ring.truncate(MAX_ENTRIES - 1);
        ring.push_front(Entry {
            request,
            ended,
            is_in_slowlog: is_redis,
        });
    }
}

impl SlowLog {
    pub(super) fn new(threshold: Duration) -> Self {
        let rings = Mutex::default();
        Self { threshold, rings }
    }

    /// Requests are slow from this on.
    #[must_use]
    pub const fn threshold(&self) -> Duration {
        self.threshold
    }

    /// The same for the run of a script.
    #[must_use]
    pub fn script_threshold(&self) -> Duration {
        self.threshold / SCRIPT_DIVISOR
    }

    /// Logs a request that has just ended. `details` gives the fields that [`Slow`] lacks, if they are needed.
    #[cold]
    pub fn add(&self, slow: &Slow<'_>, details: &dyn Fn() -> SlowRequest) {
        let (mut rings, now) = (self.rings.lock(), Instant::now());
        let mut latest = rings.requests.iter_mut().take(MAX_SEARCHED);
        let Some(Entry { request, .. }) = latest.find(|entry| slow.joins(entry, now)) else {
            return rings.push(slow.with(details()), slow.is_redis, now);
        };
        let (id, count) = (request.id, request.count + slow.count);
        if slow.duration_us() > request.duration_us {
            *request = slow.with(details());
        }
        (request.id, request.count) = (id, count);
    }

    /// Logs the run of a script. `details` has its SHA-1.
    #[cold]
    pub fn add_script(&self, slow: &Slow<'_>, details: SlowRequest) {
        let request = slow.with(details);
        self.rings.lock().push(request, true, Instant::now());
    }

    /// All entries, or those that Redis's `SLOWLOG` shows. Only scripts have a `script`. Ids are unique on this node.
    #[must_use]
    pub fn entries(&self, only_slowlog: bool) -> Vec<SlowRequest> {
        let rings = self.rings.lock();
        let all = rings.scripts.iter().chain(&rings.requests);
        let wanted = all.filter(|entry| entry.is_in_slowlog || !only_slowlog);
        wanted.map(|entry| entry.request.clone()).collect()
    }

    /// Takes the entries of these namespaces out of `SLOWLOG`. They stay for operators: an application may not erase them.
    pub fn reset_slowlog(&self, namespaces: &[String]) {
        let Rings {
            requests, scripts, ..
        } = &mut *self.rings.lock();
        for entry in requests.iter_mut().chain(scripts) {
            entry.is_in_slowlog &= !namespaces.contains(&entry.request.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn slow(user: &str, duration: Duration) -> Slow<'_> {
        Slow {
            operation: "set",
            is_redis: true,
            kind: Kind::Namespace,
            name: "redis-0",
            user,
            count: 1,
            duration,
        }
    }

    #[test]
    fn requests_that_were_slow_together_share_an_entry_and_none_pushes_a_script_out() {
        let log = SlowLog::new(Duration::ZERO);
        let script = SlowRequest {
            script: "ab".to_owned(),
            ..SlowRequest::default()
        };
        log.add_script(&slow("a", Duration::ZERO), script);
        for _ in 0..2 * MAX_ENTRIES {
            log.add(&slow("a", Duration::ZERO), &SlowRequest::default);
        }
        for (user, hours) in [("b", 1), ("c", 1), ("b", 3), ("b", 2)] {
            let details = || SlowRequest {
                key: vec![hours],
                ..SlowRequest::default()
            };
            log.add(&slow(user, Duration::from_hours(hours.into())), &details);
        }
        let entries = log.entries(true);
        assert_eq!(entries.len(), 1 + MAX_ENTRIES);
        assert_eq!(entries[0].script, "ab");
        let shown = [1, 2, 3].map(|at| (&*entries[at].user, entries[at].count, &*entries[at].key));
        assert_eq!(shown, [("c", 1, &[1][..]), ("b", 3, &[3]), ("a", 1, &[])]);
    }
}
