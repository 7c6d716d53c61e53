//! How a group marks in its log that a majority was put back to an earlier state: its term jumps.
//!
//! Such replicas raise their votes before they open, so every later leader has a term beyond the jump. Its first entry is
//! then the first that is committed, and whoever applies that sees the jump. No command could be so sure to come first.
//!
//! Invariant: elections never make a jump. Pre-vote keeps terms from rising without a majority.

use lockstep_model::shard::rollback::MAX_ROLLBACK_SECONDS;

use super::types::LogId;

/// The least jump, and how much it grows with each second of the earlier state's age. The oldest state keeps the term below
/// 2^53, up to which metrics and JSON are exact.
const STEP: u64 = 1 << 24;

/// The term that follows a log's last one if its state is so many seconds old.
#[must_use]
pub fn after(term: u64, seconds: u64) -> u64 {
    term.saturating_add((seconds.min(MAX_ROLLBACK_SECONDS) + 1) * STEP)
}

/// The age that a jump from one term to another stands for; none if there is no jump.
#[must_use]
pub const fn seconds(from: u64, to: u64) -> Option<u64> {
    (to.saturating_sub(from) / STEP).checked_sub(1)
}

/// The same from one entry of a log to the next.
#[must_use]
pub fn between(last: Option<LogId>, next: LogId) -> Option<u64> {
    seconds(last?.leader_id.term, next.leader_id.term)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_keeps_its_age_through_elections_and_elections_alone_make_none() {
        for age in [0, 1, 86_400] {
            assert_eq!(seconds(7, after(7, age) + 1_000), Some(age));
        }
        assert_eq!(seconds(7, 1_000_000), None);
        assert_eq!(seconds(after(7, 5), 7), None);
        assert!(after(7, u64::MAX) < 1 << 53);
    }
}
