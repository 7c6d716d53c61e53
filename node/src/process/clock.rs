//! The one place that reads the wall clock.
//!
//! Invariant: wall time is for people, for the wait after a recovery, and for what expires while a whole shard is
//! down. It decides about no lock, session or wait: leases are counted by [`crate::process::boot_time`], and every other timeout by the
//! monotonic clock.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use lockstep_model::Timestamp;
use rustix::time::{ClockId, clock_gettime};

#[cfg(target_os = "linux")]
const COARSE: ClockId = ClockId::MonotonicCoarse;
#[cfg(not(target_os = "linux"))]
const COARSE: ClockId = ClockId::Monotonic;

/// Unix time now; 0 for a clock before 1970.
#[must_use]
pub fn now() -> Timestamp {
    let millis = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |since| since.as_millis());
    Timestamp(u64::try_from(millis).unwrap_or(u64::MAX))
}

/// The monotonic clock as of the kernel's last tick, a few milliseconds ago at most. It is cheap enough to time every request.
#[must_use]
pub fn coarse() -> Duration {
    Duration::try_from(clock_gettime(COARSE)).unwrap_or_default()
}
