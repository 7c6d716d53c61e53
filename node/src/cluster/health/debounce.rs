//! A condition that counts only once it has lasted, and ends only once it has been gone for a while.
//!
//! Invariant: a condition that holds less than half of the time is never raised.

use std::time::Duration;

/// One debounced condition.
#[derive(Clone, Copy, Debug)]
pub(super) struct Debounce {
    raise_after: Duration,
    clear_after: Duration,
    /// While cleared: the time that it held, less the time that it did not. While raised: the time since it last held.
    counted: Duration,
    is_raised: bool,
    holds: bool,
}

impl Debounce {
    /// Both times are in milliseconds.
    pub(super) const fn new((raise_after, clear_after): (u64, u64)) -> Self {
        Self {
            raise_after: Duration::from_millis(raise_after),
            clear_after: Duration::from_millis(clear_after),
            counted: Duration::ZERO,
            is_raised: false,
            holds: false,
        }
    }

    /// Takes in whether the condition holds, `elapsed` after the last call. True if it is raised.
    pub(super) fn update(&mut self, holds: bool, elapsed: Duration) -> bool {
        self.holds = holds;
        self.counted = match (self.is_raised, holds) {
            (false, true) | (true, false) => self.counted + elapsed,
            (false, false) => self.counted.saturating_sub(elapsed),
            (true, true) => Duration::ZERO,
        };
        let flips = match self.is_raised {
            false => holds && self.counted >= self.raise_after,
            true => !holds && self.counted >= self.clear_after,
        };
        if flips {
            self.is_raised = !self.is_raised;
            self.counted = Duration::ZERO;
        }
        self.is_raised
    }

    pub(super) const fn is_raised(&self) -> bool {
        self.is_raised
    }

    /// True if it is raised, and not on its way to being cleared.
    pub(super) const fn is_acute(&self) -> bool {
        self.is_raised && self.holds
    }
}
