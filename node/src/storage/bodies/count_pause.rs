//! How long the [collector](super::collector) of a busy node waits before it counts the journal's entries again.
//!
//! A count reads the place of every large entry, however few have died. While there is plenty of room, nothing depends on
//! freeing a segment a few seconds sooner.
//!
//! Invariant: a node that is short of disk space never waits for this.

use std::time::Duration;

/// The pause for each place that a count has read. Far longer than reading one takes.
const PER_PLACE: Duration = Duration::from_micros(30);
/// The longest pause.
const LONGEST: Duration = Duration::from_secs(5);
/// The spare room that a pause needs: more than a node writes in the longest.
const MIN_SPARE_BYTES: u64 = 2 << 30;

/// The pause after a count of so many places, on a disk with `spare` bytes.
pub(super) fn count_pause(places: u32, spare: u64) -> Duration {
    if spare < MIN_SPARE_BYTES {
        return Duration::ZERO;
    }
    PER_PLACE.saturating_mul(places).min(LONGEST)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_grows_with_the_journal_but_only_while_there_is_room() {
        let millis =
            |spare| [0, 100, 20_000, u32::MAX].map(|it| count_pause(it, spare).as_millis());
        assert_eq!(millis(MIN_SPARE_BYTES), [0, 3, 600, 5_000]);
        assert_eq!(millis(MIN_SPARE_BYTES - 1), [0; 4]);
    }
}
