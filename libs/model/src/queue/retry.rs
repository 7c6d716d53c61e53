//! A queue's retry policy: how long an attempt may take, how long a failed message waits, and what its end does to its key.
//!
//! Invariant: a backoff lies between the policy's two bounds, and every replica computes the same one.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    command::MAX_SPAN,
    definition::MIN_VISIBILITY,
    id::{PartitionId, Sequence},
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, check_bounds, fields},
    types::id::Millis,
};

/// The backoff after the first failed try, unless the queue says otherwise.
pub const DEFAULT_MIN_BACKOFF: Millis = Millis(1_000);
/// The longest backoff, likewise: the default of 16 tries then takes about ten minutes.
pub const DEFAULT_MAX_BACKOFF: Millis = Millis(60_000);
/// Jitter moves a backoff by up to one part in so many, as in gRPC's connection backoff.
const JITTER_PARTS: u64 = 5;

/// A queue's settings for attempts that fail or hang. The default is that of a queue which says nothing of retries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetryPolicy {
    /// The backoff after the first failed try, which doubles with each: 1 ms..=[`MAX_SPAN`].
    pub min_backoff: Option<Millis>,
    /// The longest backoff: `min_backoff`..=[`MAX_SPAN`].
    pub max_backoff: Option<Millis>,
    /// No lease lasts longer, however often it is extended: [`MIN_VISIBILITY`]..=[`MAX_SPAN`].
    pub attempt_timeout: Option<Millis>,
    /// A dead letter that stays in the queue holds back the other messages of its key.
    pub dead_letters_block_key: bool,
}

impl RetryPolicy {
    /// True if it has a bound of the backoff. Every failed try without a delay of its own is then followed by one.
    #[must_use]
    pub const fn has_backoff(&self) -> bool {
        self.min_backoff.is_some() || self.max_backoff.is_some()
    }

    /// How long a message waits after so many failed tries. Messages that fail together come back at different times.
    #[must_use]
    pub fn backoff(&self, (id, sequence): (PartitionId, Sequence), failures: u32) -> Millis {
        let most = self.max_backoff.unwrap_or(DEFAULT_MAX_BACKOFF);
        let least = self.min_backoff.unwrap_or(DEFAULT_MIN_BACKOFF.min(most));
        let (least, most) = (least.0, most.0.max(least.0));
        let factor = 2_u64.saturating_pow(failures.saturating_sub(1));
        let middle = least.saturating_mul(factor).min(most);
        let jitter = middle / JITTER_PARTS;
        let (low, high) = (least.max(middle - jitter), most.min(middle + jitter));
        let seed = (u64::from(id.number.0) << u32::BITS) | u64::from(failures);
        Millis(low + xxh3_64_with_seed(&sequence.0.to_le_bytes(), seed) % (high - low + 1))
    }
}

fields!(RetryPolicy { min_backoff, max_backoff, attempt_timeout, dead_letters_block_key } check check_spans);

fn check_spans(policy: &RetryPolicy) -> Result<(), DecodeError> {
    let check = |what, span: Option<Millis>, least: Millis| {
        span.map_or(Ok(()), |it| check_bounds(what, it.0, least.0, MAX_SPAN.0))
    };
    let least = policy.min_backoff.unwrap_or(Millis(1));
    check("shortest backoff in ms", policy.min_backoff, Millis(1))?;
    check("longest backoff in ms", policy.max_backoff, least)?;
    let timeout = policy.attempt_timeout;
    check("attempt timeout in ms", timeout, MIN_VISIBILITY)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The shortest and the longest backoff of many messages.
    fn range(min: Option<u64>, max: Option<u64>, failures: u32) -> (u64, u64) {
        let policy = RetryPolicy {
            min_backoff: min.map(Millis),
            max_backoff: max.map(Millis),
            ..RetryPolicy::default()
        };
        let backoff = |nth| policy.backoff((PartitionId::default(), Sequence(nth)), failures);
        let all = (1..200_000).map(backoff);
        all.fold((u64::MAX, 0), |(low, high), it| {
            (low.min(it.0), high.max(it.0))
        })
    }

    #[test]
    fn a_backoff_doubles_and_spreads_within_its_bounds() {
        assert_eq!(
            [1, 2, 3, 7, u32::MAX].map(|failures| range(None, None, failures)),
            [
                (1_000, 1_200),
                (1_600, 2_400),
                (3_200, 4_800),
                (48_000, 60_000),
                (48_000, 60_000)
            ]
        );
        assert_eq!(range(Some(500), Some(500), 9), (500, 500));
        assert_eq!(range(None, Some(200), 1), (200, 200));
        assert_eq!(range(Some(90_000), None, 3), (90_000, 90_000));
    }

    /// Stored entries depend on it.
    #[test]
    fn the_jitter_is_pinned() {
        let at = (PartitionId::default(), Sequence(7));
        let backoffs = [1, 2, 9].map(|failures| RetryPolicy::default().backoff(at, failures).0);
        assert_eq!(backoffs, [1_046, 2_258, 48_329]);
    }
}
