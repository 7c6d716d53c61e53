//! What is stored about a name even while nobody holds it: a job's progress, or a semaphore's size.
//!
//! Invariant: its encoding is part of snapshots and backups.

use std::sync::Arc;

use super::{mode::MAX_PERMITS, schedule::JobProgress};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, put, within},
    collections::allocation::{block, shared},
    types::calendar::Calendar,
};

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockRecord {
    /// A periodic job.
    Job(JobProgress),
    /// A resized semaphore.
    Semaphore {
        /// Overrides the size that acquisitions name: 1..=[`MAX_PERMITS`].
        size: u32,
    },
}

impl LockRecord {
    /// Bytes of memory that it takes beside itself.
    pub(super) fn memory(&self) -> u64 {
        let Self::Job(job) = self else { return 0 };
        job.calendar.as_ref().map_or(0, |it| {
            shared(size_of::<Calendar>()) + block(it.cron.len()) + block(it.time_zone.len())
        })
    }
}

const JOB: u8 = 1;
const SEMAPHORE: u8 = 2;
const JOB_WITH_CALENDAR: u8 = 3;

impl Encode for LockRecord {
    fn encode_into(&self, out: &mut dyn Sink) {
        match self {
            Self::Job(job) => match &job.calendar {
                None => put(out, JOB, &[job]),
                Some(calendar) => put(out, JOB_WITH_CALENDAR, &[&**calendar, job]),
            },
            Self::Semaphore { size } => put(out, SEMAPHORE, &[size]),
        }
    }
}

impl Decode for LockRecord {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let what = "lock record";
        Ok(match input.byte()? {
            JOB => Self::Job(Decode::decode_from(input)?),
            SEMAPHORE => Self::Semaphore {
                size: within("number of permits", 1..=MAX_PERMITS)(input)?,
            },
            JOB_WITH_CALENDAR => Self::Job(JobProgress {
                calendar: Some(Arc::new(Decode::decode_from(input)?)),
                ..Decode::decode_from(input)?
            }),
            tag => return Err(DecodeError::UnknownTag { what, tag }),
        })
    }
}
