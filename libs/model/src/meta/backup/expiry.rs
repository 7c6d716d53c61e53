//! The time between a backup and its restore, and what expired in it.
//!
//! Invariant: once a piece is aged, the wall clock of the leader that imports it has no effect on its deadlines.

use std::ops::AddAssign;

use super::{Moment, Piece};
use crate::{
    queue::id::QueueId,
    types::id::{Millis, Timestamp},
};

/// What ended between a backup and its restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// Messages whose TTL or retention is over.
    pub messages: u64,
    /// Cached values whose TTL is over.
    pub keys: u64,
    /// Delayed messages that are ready now.
    pub delays: u64,
}

impl AddAssign for Expired {
    fn add_assign(&mut self, other: Self) {
        self.messages += other.messages;
        self.keys += other.keys;
        self.delays += other.delays;
    }
}

impl Moment {
    /// An import adds the time by which the leader's wall clock is past `wall`. No clock is past the greatest
    /// timestamp, so leaders of every release add nothing more.
    const fn aged(self, now: Timestamp) -> Self {
        Self {
            time: self.time.plus(now.since(self.wall)),
            wall: Timestamp(u64::MAX),
        }
    }
}

impl Piece {
    /// Counts the time from the backup until `now` against its deadlines, and returns what has ended by then.
    /// `retention` is that of a queue.
    pub fn age(
        &mut self,
        now: Timestamp,
        retention: impl FnOnce(QueueId) -> Option<Millis>,
    ) -> Expired {
        let mut expired = Expired::default();
        match self {
            Self::Messages {
                partition,
                taken,
                items,
            } => {
                *taken = taken.aged(now);
                let retention = retention(partition.queue);
                for item in items {
                    if item.expiry(retention).is_some_and(|end| end <= taken.time) {
                        expired.messages += 1;
                    } else if item.delay().is_some_and(|end| end <= taken.time) {
                        expired.delays += 1;
                    }
                }
            }
            Self::Values { taken, values } => {
                *taken = taken.aged(now);
                let ends = values
                    .iter()
                    .filter_map(|value| value.body.and(value.expires));
                expired.keys = ends.filter(|end| *end <= taken.time).count() as u64;
            }
            Self::Collections { taken, parts } => {
                *taken = taken.aged(now);
                let firsts = parts.iter().filter(|part| part.offset == 0);
                let ends = firsts.filter_map(|part| part.expires);
                expired.keys = ends.filter(|end| *end <= taken.time).count() as u64;
            }
            Self::Queues(_)
            | Self::Namespaces(_)
            | Self::LastQueue(_)
            | Self::Accounts(_)
            | Self::MoveTasks(_)
            | Self::Quotas(_)
            | Self::Topics(_)
            | Self::Schedules(_)
            | Self::LockRecords(_) => {}
        }
        expired
    }
}
