//! When a line's value expires, by the agent's clock.
//!
//! Invariant: a call that arrives at that time or later does not use the value. The line is asked for again, and the home
//! deletes the value first if its TTL is over. So no agent ever decides that a value is absent: a wrong deadline could
//! make a TTL inexact, but not a read stale.

use super::{Line, State, Task};
use crate::{
    cache::{
        id::BootTime,
        operation::{Change, Store, Ttl},
    },
    types::id::{Millis, ShardTime},
};

/// A deadline is earlier by one part in so many of the TTL: the home's clock may run faster, by far less than this.
const MARGIN: u64 = 1_024;

/// The deadline of a value that had so much time left when the home answered a message that was `sent` then.
#[must_use]
pub const fn deadline(sent: BootTime, left: Millis) -> BootTime {
    match left.0 {
        // Also for calls that came before: they may have waited for a write that was already expired.
        0 => BootTime(0),
        left => sent.plus(Millis(left - left / MARGIN)),
    }
}

/// About how much time a value has left that has this [`deadline`]: never more, and less by at most the margin of the
/// time since it was granted.
#[must_use]
pub const fn time_left(deadline: BootTime, now: BootTime) -> Millis {
    let left = deadline.since(now).0;
    Millis(left.saturating_add(left / MARGIN))
}

/// An agent's estimate of its home's expiry clock. It is never ahead, and behind by about the quickest recent answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HomeClock {
    /// What the home read.
    pub time: ShardTime,
    /// When that arrived.
    pub heard: BootTime,
}

impl HomeClock {
    /// The home's clock reads at least this.
    #[must_use]
    pub const fn at(self, now: BootTime) -> ShardTime {
        let passed = now.since(self.heard).0;
        self.time.plus(Millis(passed - passed / MARGIN))
    }

    /// The better of it and a newer reading, which may have been delayed.
    #[must_use]
    pub fn or_newer(self, newer: Self) -> Self {
        match self.at(newer.heard) > newer.time {
            true => self,
            false => newer,
        }
    }
}

/// The deadline after a change that was made at `now`. A namespace's default TTL is not known until the home answers.
pub(super) const fn after(
    change: &Change,
    now: BootTime,
    before: Option<BootTime>,
) -> Option<BootTime> {
    match (&change.store, change.ttl) {
        (Store::Remove, _) | (_, Ttl::Never | Ttl::Usual | Ttl::Until(_)) => None,
        (_, Ttl::After(span)) => Some(now.plus(span)),
        (_, Ttl::Unchanged | Ttl::IfNew(_)) => before,
    }
}

impl Task {
    /// When it came to the agent.
    pub(super) const fn arrival(&self) -> BootTime {
        self.since.plus(self.call.age)
    }

    /// From when its TTL counts. What is written again after a lost lease gets no more time than it had.
    pub(super) const fn ttl_start(&self, now: BootTime) -> BootTime {
        if self.is_answered {
            self.arrival()
        } else {
            now
        }
    }
}

impl Line {
    /// From when on its value is not used; none if it has no TTL, as far as is known.
    #[must_use]
    pub const fn expires(&self) -> Option<BootTime> {
        self.expires
    }

    pub(super) fn is_expired(&self, now: BootTime) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }

    /// True if the next call came too late for the value.
    pub(super) fn waits_for_expiry(&self) -> bool {
        self.calls
            .first()
            .is_some_and(|task| self.is_expired(task.arrival()))
    }

    /// Shortens the TTL of a write that waits to be sent: it counts from when the write is sent, at the earliest.
    pub(super) fn count_down(&mut self, now: BootTime) {
        if let Some(expires) = self.expires
            && let State::Owned {
                writes: Some(writes),
                ..
            } = &mut self.state
        {
            writes.limit_ttl(expires.since(now).max(Millis(1)));
        }
    }
}
