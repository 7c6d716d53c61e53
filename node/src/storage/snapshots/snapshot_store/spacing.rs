//! How far a large shard's log grows between two snapshots.
//!
//! A snapshot costs the same however little has changed. So the larger it is, the more writes have to share that cost.
//!
//! Invariant: the spacing grows in proportion to the state, so a write's share of the snapshots does not.

/// A snapshot of at most this size is made as often as the number of log entries says: it costs little.
const SMALL_BYTES: u64 = 16 << 20;
/// A larger one is made again only when the log has grown by this share of its size. So snapshots write at
/// most twice as much as the log does.
const GROWTH_SHARE: u64 = 2;
/// The log may also grow by about one write for each cached key. A key is only a few bytes in a snapshot, but visiting it
/// and listing its body take far longer than writing those.
const KEY_BYTES: u64 = 256;
/// For that, a log takes at most this fraction of the disk's spare room, so it shrinks as the disk fills.
const SPARE_SHARE: u64 = 8;

/// Bytes of log after a snapshot of so many `bytes` and cached `keys`, on a disk with `spare` bytes.
pub(super) fn spacing(bytes: u64, keys: u64, spare: u64) -> u64 {
    if bytes <= SMALL_BYTES {
        return 0;
    }
    let for_keys = keys.saturating_mul(KEY_BYTES).min(spare / SPARE_SHARE);
    for_keys.max(bytes / GROWTH_SHARE)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn each_write_pays_for_as_many_keys_at_any_size() {
        for keys in [1 << 20, 1 << 23, 1 << 26] {
            assert_eq!(spacing(32 * keys, keys, u64::MAX), KEY_BYTES * keys);
        }
        assert_eq!(spacing(SMALL_BYTES, 1 << 19, u64::MAX), 0);
        assert_eq!(spacing(900 * MIB, 10, u64::MAX), 450 * MIB);
    }

    #[test]
    fn a_disk_that_fills_gets_shorter_logs() {
        let found = [8_192, 1_024, 128, 0].map(|spare| spacing(64 * MIB, 2 << 20, spare * MIB));
        assert_eq!(found, [512, 128, 32, 32].map(|mib| mib * MIB));
    }
}
