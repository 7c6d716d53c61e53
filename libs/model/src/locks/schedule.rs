//! The periods of a job.
//!
//! Invariant: a period is named by its start in Unix time, so all replicas of a program mean the same one.

use std::ops::RangeInclusive;

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, check_bounds, fields},
    types::id::{Millis, Timestamp},
};

/// The bounds of a period. A run takes four commits; the longest is a leap year.
pub const PERIOD_RANGE: RangeInclusive<Millis> = Millis(100)..=Millis(366 * 86_400_000);

/// When a job is due.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// Within [`PERIOD_RANGE`].
    pub period: Millis,
    /// Periods start at the Unix times `offset + n * period`. Less than `period`.
    pub offset: Millis,
    /// How many periods before the current one may still be run.
    pub catch_up: u32,
}

/// How far a job has come, as the starts of periods. Unlike their numbers, those stay valid if the schedule changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobProgress {
    /// The period in which the job was created.
    pub first: Timestamp,
    /// The latest one that a holder was told to run.
    pub begun: Timestamp,
    /// The length of the period that was begun last.
    pub length: Millis,
    /// The latest one that was completed.
    pub completed: Option<Timestamp>,
    /// When that one ends.
    pub completed_end: Timestamp,
}

fields!(Schedule { period, offset, catch_up } check check_schedule);
fields!(JobProgress {
    first,
    begun,
    length,
    completed,
    completed_end
});

fn check_schedule(schedule: &Schedule) -> Result<(), DecodeError> {
    let (min, max) = PERIOD_RANGE.into_inner();
    check_bounds("period", schedule.period.0, min.0, max.0)?;
    check_bounds("offset", schedule.offset.0, 0, schedule.period.0 - 1)
}

impl Schedule {
    /// The start of the period that contains a time.
    pub(super) fn start_of(self, time: Timestamp) -> Timestamp {
        let into = time.0.saturating_sub(self.offset.0) % self.period.0.max(1);
        Timestamp(time.0 - into)
    }
}
