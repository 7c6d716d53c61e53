//! The time by which a shard's cached values and messages expire, as this replica counts it.
//!
//! It runs on the monotonic clock, like the [shard's time](super::shard_clock), and so ignores wall clocks that jump.
//! But a replica that has just started only knows the time of its last batch. It has to be *synced* before it serves
//! queues or the cache: `cluster/clock_sync.rs` does that.
//!
//! Invariant: it never goes back. Until a leader has started it, it is the shard's time.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use lockstep_model::{ClockCommand, Millis, ShardTime};
use parking_lot::Mutex;

use super::shard_clock::ShardClock;
use crate::process::{boot_time::BootTime, clock};

/// Two clocks that are read in whole milliseconds, one after the other, seem to move against each other by so many.
const JITTER_MS: u64 = 2;

/// See the module.
pub struct ExpiryClock {
    shard: Arc<ShardClock>,
    /// None until the clock is known to be started.
    anchor: Mutex<Option<Anchor>>,
    is_synced: AtomicBool,
    /// By how many milliseconds this node's wall clock is ahead; it wraps around.
    unix_offset: AtomicU64,
}

/// What the time was, and when.
#[derive(Clone, Copy)]
struct Anchor {
    time: ShardTime,
    at: BootTime,
}

impl Anchor {
    fn count(self, now: BootTime) -> ShardTime {
        let passed = u64::try_from(now.since(self.at).as_millis());
        self.time.plus(Millis(passed.unwrap_or(u64::MAX)))
    }
}

impl ExpiryClock {
    /// One that follows the shard's time, and is not synced.
    #[must_use]
    pub const fn new(shard: Arc<ShardClock>) -> Self {
        Self {
            shard,
            anchor: Mutex::new(None),
            is_synced: AtomicBool::new(false),
            unix_offset: AtomicU64::new(0),
        }
    }

    /// The time. It may be far behind unless the clock [is synced](Self::is_synced).
    #[must_use]
    pub fn now(&self) -> ShardTime {
        let anchor = *self.anchor.lock();
        let counted = anchor.map(|anchor| anchor.count(BootTime::now()));
        self.shard.now().max(counted.unwrap_or_default())
    }

    /// A time as Unix milliseconds. The answer stays the same until one of the clocks really moves, so a client reads
    /// back the deadline that it has set.
    #[must_use]
    pub fn unix_ms(&self, time: ShardTime) -> u64 {
        let is_near = |one: u64, other: u64| one.abs_diff(other) <= JITTER_MS;
        let (before, unix, after) = (self.now().0, clock::now().0, self.now().0);
        let offset = unix.wrapping_sub(after);
        let kept = self.unix_offset.load(Ordering::Relaxed);
        // A thread that was interrupted between the readings has measured nothing.
        if is_near(kept, offset) || (kept != 0 && before != after) {
            return time.0.wrapping_add(kept);
        }
        self.unix_offset.store(offset, Ordering::Relaxed);
        time.0.wrapping_add(offset)
    }

    /// How long until it reaches this time.
    #[must_use]
    pub fn until(&self, time: ShardTime) -> Duration {
        Duration::from_millis(time.since(self.now()).0)
    }

    /// The time; none until the clock is started.
    #[must_use]
    pub fn replicated(&self) -> Option<ShardTime> {
        let is_replicated = self.anchor.lock().is_some();
        is_replicated.then(|| self.now())
    }

    /// The command that tells the state machine the time; none until the clock is started.
    #[must_use]
    pub fn advance(&self) -> Option<ClockCommand> {
        self.replicated().map(|time| ClockCommand::Advance { time })
    }

    /// It is at least this late. This starts the clock.
    pub fn raise(&self, time: ShardTime) {
        let at = BootTime::now();
        let mut anchor = self.anchor.lock();
        if anchor.is_none_or(|anchor| time > anchor.count(at)) {
            *anchor = Some(Anchor { time, at });
        }
    }

    /// True once the time in which this replica did not run is accounted for.
    #[must_use]
    pub fn is_synced(&self) -> bool {
        self.is_synced.load(Ordering::Acquire)
    }

    /// The clock is right now, and stays so for as long as the replica is open.
    pub fn set_synced(&self) {
        self.is_synced.store(true, Ordering::Release);
    }
}
