//! Puts the end of a call on a node's clock, so that the cluster drops a copy of the call that arrives after it.
//!
//! Invariant: the deadline errs on the early side. A node that refuses one tells its time, so the next attempt is right.

use std::time::Duration;

use parking_lot::Mutex;
use tonic::metadata::{Ascii, MetadataValue};

use crate::lease_time::LeaseTime;

/// By how much of the time since a reading two clocks may differ: one part of so many, ten times what quartz does.
pub(crate) const DRIFT: u32 = 1_000;

/// The last reading that a node has given.
#[derive(Debug, Default)]
pub(crate) struct ClusterClock(Mutex<Option<Reading>>);

#[derive(Debug)]
struct Reading {
    clock: String,
    time: Duration,
    heard: LeaseTime,
}

impl ClusterClock {
    /// A node has just told its time, as `CLOCK:MILLIS`.
    pub(crate) fn hear(&self, text: &str) {
        if let Some((clock, millis)) = text.split_once(':')
            && let Ok(millis) = millis.parse()
        {
            *self.0.lock() = Some(Reading {
                clock: clock.to_owned(),
                time: Duration::from_millis(millis),
                heard: LeaseTime::now(),
            });
        }
    }

    /// The value of the metadata `lockstep-deadline`, for a call that has so much time left.
    pub(crate) fn deadline(&self, left: Duration) -> Option<MetadataValue<Ascii>> {
        let reading = self.0.lock();
        let Reading { clock, time, heard } = reading.as_ref()?;
        let passed = LeaseTime::now() - *heard;
        let deadline = (*time + passed - passed / DRIFT).saturating_add(left);
        let millis = u64::try_from(deadline.as_millis()).unwrap_or(u64::MAX);
        format!("{clock}:{millis}").try_into().ok()
    }
}
