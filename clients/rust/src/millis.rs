//! Spans of time on the wire, in milliseconds.
//!
//! Invariant: what is not zero here is not zero there, where that would mean a default or nothing.

use std::time::Duration;

/// Milliseconds of the wire.
pub(crate) const fn millis(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// A span on the wire, rounded up.
pub(crate) fn to_millis(span: Duration) -> u64 {
    u64::try_from(span.as_nanos().div_ceil(1_000_000)).unwrap_or(u64::MAX)
}
