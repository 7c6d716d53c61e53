//! Random choices and durations.

use std::time::Duration;

use rand::RngExt;

pub const MICROSECOND: Duration = Duration::from_micros(1);
pub const MILLISECOND: Duration = Duration::from_millis(1);
pub const SECOND: Duration = Duration::from_secs(1);

/// Each order of magnitude is about equally likely. It uses integers, because `exp` differs between C libraries.
pub fn log_uniform(rng: &mut impl RngExt, least: Duration, most: Duration) -> Duration {
    let doublings = (most.as_nanos() / least.as_nanos()).max(1).ilog2();
    let upper = most / (1 << rng.random_range(0..=doublings));
    rng.random_range((upper / 2).max(least).min(upper)..=upper)
}

pub fn pick<T: Copy, const N: usize>(rng: &mut impl RngExt, values: [T; N]) -> T {
    values[rng.random_range(0..N)]
}
