//! How a node divides the volume of its data directory.
//!
//! Invariant: whatever is configured, logs get at most a quarter of the volume. The rest is for the
//! journal's segments, table files that are dead but not yet compacted, the copies that compactions
//! make, snapshots, and the reserve below.

const MIB: u64 = 1 << 20;

/// Most of the volume that logs may have, as a share of it.
const LOG_SHARE: u64 = 4;
/// The default limit for logs. A restart applies the log after the last snapshot again, so longer
/// logs make restarts slower; and a follower that lacks more catches up faster with a snapshot.
const DEFAULT_LOG_BYTES: u64 = 1_024 * MIB;
/// Minimum for all logs, so that some batches fit on the smallest volume.
const MIN_LOG_BYTES: u64 = 16 * MIB;
/// Minimum for one shard's log, however many shards there are: a few of the largest batches.
const MIN_SHARD_LOG_BYTES: u64 = 4 * MIB;
/// The size of a journal segment as a fraction of the logs' bytes: at most three are on disk, beside
/// those that are kept for their entries.
const SEGMENT_SHARE: u64 = 16;
/// Bounds of a segment. A restart reads two of the upper one in a moment; the lower one holds the largest group of writes.
const SEGMENT_BYTES: std::ops::RangeInclusive<u64> = 4 * MIB..=64 * MIB;
/// Below this fraction of free space, large users of the disk are refused.
const LOW_SHARE: u64 = 10;
/// Lower bound of that mark, in segments: four for a compaction (see `engine`), one for a flush, and one for the journal.
const LOW_SEGMENTS: u64 = 6;
/// Upper bound of that mark: enough for all shards' snapshots and for compactions.
const MAX_LOW_BYTES: u64 = 512 * MIB;

/// See the module. All in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    /// The logs of all shards of the node together.
    pub log: u64,
    /// A journal segment of this size is followed by another.
    pub segment: u64,
    /// With less free space than this, the disk counts as nearly full.
    pub low: u64,
    /// With this much free space, the disk counts as ample again.
    pub ample: u64,
    /// The reserve that is released when nothing is free: enough for one change of segments, which
    /// takes a new segment and the tables of the previous one.
    pub ballast: u64,
}

impl Budget {
    /// The budget of a volume of `volume` bytes, with `configured` bytes for logs, or the default.
    #[must_use]
    pub fn of(volume: u64, configured: Option<u64>) -> Self {
        let log = configured
            .unwrap_or(DEFAULT_LOG_BYTES)
            .min(volume / LOG_SHARE)
            .max(MIN_LOG_BYTES);
        let segment = (log / SEGMENT_SHARE).clamp(*SEGMENT_BYTES.start(), *SEGMENT_BYTES.end());
        let ballast = 2 * segment;
        let low = (volume / LOW_SHARE)
            .min(MAX_LOW_BYTES)
            .max(LOW_SEGMENTS * segment);
        Self {
            log,
            segment,
            low,
            ample: low / 2 * 3,
            ballast,
        }
    }

    /// The share of each shard's log if there are this many.
    #[must_use]
    pub fn share(&self, shards: usize) -> u64 {
        let shards = u64::try_from(shards).unwrap_or(u64::MAX).max(1);
        (self.log / shards).max(MIN_SHARD_LOG_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_get_a_quarter_of_the_volume_at_most() {
        for gib in [1, 10, 100, 10_000] {
            let volume = gib << 30;
            for configured in [None, Some(0), Some(100 * MIB), Some(u64::MAX)] {
                let budget = Budget::of(volume, configured);
                assert!(budget.log <= volume / 4, "{volume} {configured:?}");
                assert!(budget.log >= MIN_LOG_BYTES);
                assert!(budget.low < budget.ample && budget.ample < (volume / 4).max(40 * MIB));
            }
        }
        assert_eq!(Budget::of(100 << 30, None).log, DEFAULT_LOG_BYTES);
        assert_eq!(Budget::of(100 << 30, Some(2 << 30)).log, 2 << 30);
    }

    #[test]
    fn a_small_volume_has_small_segments_and_a_large_one_is_as_before() {
        let small = Budget::of(300 * MIB, None);
        assert_eq!((small.log, small.low), (75 * MIB, 30 * MIB));
        let journal = 3 * small.segment;
        assert!(journal + small.log + small.ballast < 150 * MIB, "{small:?}");
        let large = Budget::of(10 << 30, None);
        assert_eq!((large.segment, large.ballast), (64 * MIB, 128 * MIB));
        assert_eq!(large.low, MAX_LOW_BYTES);
    }

    #[test]
    fn shards_share_alike_and_none_gets_too_little() {
        let budget = Budget::of(10 << 30, None);
        assert_eq!(budget.share(0), budget.log);
        assert_eq!(budget.share(8), budget.log / 8);
        assert_eq!(budget.share(1_000_000), MIN_SHARD_LOG_BYTES);
    }
}
