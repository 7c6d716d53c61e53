//! An attempt at a message whose queue has an attempt timeout.
//!
//! The cluster ends such a lease, but cannot tell a handler that hangs from a message that was only fetched ahead. So the
//! consumer says which it was, shortly before.
//!
//! Invariant: an attempt counts as failed only if the program has had the message for most of its time.

use std::time::Duration;

use lockstep_model::queue::ATTEMPT_TIMED_OUT;

use super::held::Verdict;
use crate::lease_time::LeaseTime;

/// One part in so many of the time may pass before the message is handed out. As much is left for the verdict's way.
const SLACK_PARTS: u32 = 10;
/// But that way takes no longer than this.
const MAX_MARGIN: Duration = Duration::from_secs(1);

/// The time that the program has for one delivery, and whether it has begun with it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Attempt {
    pub(super) length: Duration,
    /// When the consumer ends it.
    pub(super) end: LeaseTime,
    begin_by: LeaseTime,
    has_begun: bool,
}

impl Attempt {
    /// None if there is no timeout, which a length of zero stands for.
    pub(super) fn new(now: LeaseTime, length: Duration) -> Option<Self> {
        (!length.is_zero()).then(|| Self {
            length,
            end: now + length.saturating_sub(MAX_MARGIN.min(length / SLACK_PARTS)),
            begin_by: now + length / SLACK_PARTS,
            has_begun: false,
        })
    }

    /// The program takes the message. False if too little time is left for that.
    pub(super) fn begin(&mut self, now: LeaseTime) -> bool {
        self.has_begun = now <= self.begin_by;
        self.has_begun
    }

    /// What becomes of the message at the end.
    pub(super) fn verdict(&self) -> Verdict {
        if self.has_begun {
            Verdict::Backoff(ATTEMPT_TIMED_OUT.to_owned())
        } else {
            Verdict::GiveBack
        }
    }
}
