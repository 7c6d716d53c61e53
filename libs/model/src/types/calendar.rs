//! The times of a job or a schedule, as its user has written them.
//!
//! Invariant: to the model a calendar is only text. A node evaluates it, and the log carries the times, so replicas with
//! different time zone rules agree.

use crate::codec::{Decode, DecodeError, Encode, Reader, count_within, fields};

/// Longest cron expression, in bytes: room for a list of all minutes.
pub const MAX_CRON_BYTES: usize = 256;
/// Longest name of a time zone, in bytes: twice the longest that there is.
pub const MAX_TIME_ZONE_BYTES: usize = 64;
/// Most missed times that are caught up on: a node computes them all, and a schedule publishes them one by one.
pub const MAX_CATCH_UP: u32 = 1_000;

/// A cron expression with its time zone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Calendar {
    /// A cron expression of 1..=[`MAX_CRON_BYTES`].
    pub cron: String,
    /// A name such as `Europe/Berlin`, of 1..=[`MAX_TIME_ZONE_BYTES`].
    pub time_zone: String,
}

fields!(Calendar {
    cron: count_within("length of a cron expression", 1..=MAX_CRON_BYTES),
    time_zone: count_within("length of a time zone's name", 1..=MAX_TIME_ZONE_BYTES),
});
