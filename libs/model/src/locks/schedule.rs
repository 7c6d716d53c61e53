//! The periods of a job.
//!
//! Invariant: a period is named by its start in Unix time, so all replicas of a program mean the same one.

use std::{ops::RangeInclusive, sync::Arc};

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds, fields, put},
    types::{
        calendar::Calendar,
        id::{Millis, Timestamp},
    },
};

/// The bounds of a period. A run takes four commits; the longest is a leap year.
pub const PERIOD_RANGE: RangeInclusive<Millis> = Millis(100)..=Millis(366 * 86_400_000);

/// When a job is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Timing {
    /// In periods of one length. A new job starts with the current one.
    Every(Schedule),
    /// The same, but a new job starts with the next one.
    FromNext(Schedule),
    /// By a calendar.
    Calendar(Box<CalendarPeriod>),
}

/// The next period of a job, as a node has computed it from a calendar and the job's progress.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CalendarPeriod {
    /// Only for display.
    pub calendar: Calendar,
    /// A time of the calendar.
    pub start: Timestamp,
    /// Until its next time.
    pub length: Millis,
    /// Earlier periods that are too old to be caught up on.
    pub skipped: u64,
}

/// Periods of one length.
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
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobProgress {
    /// The job's first period.
    pub first: Timestamp,
    /// The latest one that a holder was told to run; 0 if there is none.
    pub begun: Timestamp,
    /// The length of the period that was begun last.
    pub length: Millis,
    /// The latest one that was completed.
    pub completed: Option<Timestamp>,
    /// When that one ends.
    pub completed_end: Timestamp,
    /// The calendar of the period that was begun last. [`LockRecord`](super::record::LockRecord) encodes it.
    pub calendar: Option<Arc<Calendar>>,
}

impl JobProgress {
    /// Of a job that has not begun its first period.
    pub(super) const fn new(first: Timestamp, length: Millis) -> Self {
        Self {
            first,
            begun: Timestamp(0),
            length,
            completed: None,
            completed_end: first,
            calendar: None,
        }
    }

    /// True while it waits for its first period. It still counts as new then, so that a mistaken timing can be corrected.
    #[must_use]
    pub fn is_new(&self, now: Timestamp) -> bool {
        self.begun == Timestamp(0) && self.first > now
    }
}

impl From<Schedule> for Timing {
    fn from(schedule: Schedule) -> Self {
        Self::Every(schedule)
    }
}

/// Precedes the tag of a timing. [`Timing::Every`] has none: it has the bytes of its schedule, whose period is never 0.
const TAGGED: u8 = 0;
const FROM_NEXT: u8 = 1;
const CALENDAR: u8 = 2;

impl Encode for Timing {
    fn encode_into(&self, out: &mut dyn Sink) {
        match self {
            Self::Every(schedule) => schedule.encode_into(out),
            Self::FromNext(schedule) => put(out, TAGGED, &[&FROM_NEXT, schedule]),
            Self::Calendar(period) => put(out, TAGGED, &[&CALENDAR, &**period]),
        }
    }
}

impl Decode for Timing {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        if input.clone().byte()? != TAGGED {
            return Decode::decode_from(input).map(Self::Every);
        }
        input.byte()?;
        let what = "timing of a job";
        match input.byte()? {
            FROM_NEXT => Decode::decode_from(input).map(Self::FromNext),
            CALENDAR => Ok(Self::Calendar(Box::new(Decode::decode_from(input)?))),
            tag => Err(DecodeError::UnknownTag { what, tag }),
        }
    }
}

fields!(CalendarPeriod {
    calendar,
    start,
    length,
    skipped
});
fields!(Schedule { period, offset, catch_up } check check_schedule);
fields!(JobProgress {
    first,
    begun,
    length,
    completed,
    completed_end;
    calendar: None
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
