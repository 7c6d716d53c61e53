//! The TTLs and delays of messages, by the time at which they end.
//!
//! Invariant: timers are ordered as pairs of their time and their [`Due`] are, because that order decides which of them
//! one log entry ends.

use std::collections::BTreeSet;

use super::{
    id::{PartitionId, PartitionNumber, QueueId, Sequence},
    index::Due,
};
use crate::types::id::ShardTime;

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Timers(BTreeSet<Timer>);

/// Flat, so that it has no padding: each delayed message has one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Timer {
    at: ShardTime,
    kind: TimerKind,
    queue: QueueId,
    number: PartitionNumber,
    sequence: Sequence,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum TimerKind {
    Delay,
    Ttl,
    Retention,
}

impl Timers {
    /// Starts or stops a timer. Returns false, and does nothing, if `due` is no timer.
    pub(crate) fn set(&mut self, at: ShardTime, due: &Due, is_in: bool) -> bool {
        let (kind, (PartitionId { queue, number }, sequence)) = match *due {
            Due::Delay(message) => (TimerKind::Delay, message),
            Due::Ttl(message) => (TimerKind::Ttl, message),
            Due::Retention(partition) => (TimerKind::Retention, (partition, Sequence(0))),
            Due::Sweep(_) | Due::Lease(_) | Due::Id(..) | Due::Window(..) | Due::Consumer(..) => {
                return false;
            }
        };
        let timer = Timer {
            at,
            kind,
            queue,
            number,
            sequence,
        };
        if is_in {
            self.0.insert(timer);
        } else {
            self.0.remove(&timer);
        }
        true
    }

    /// The earliest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (ShardTime, Due)> + '_ {
        self.0.iter().map(|timer| {
            let (queue, number) = (timer.queue, timer.number);
            let partition = PartitionId { queue, number };
            let due = match timer.kind {
                TimerKind::Delay => Due::Delay((partition, timer.sequence)),
                TimerKind::Ttl => Due::Ttl((partition, timer.sequence)),
                TimerKind::Retention => Due::Retention(partition),
            };
            (timer.at, due)
        })
    }

    pub(crate) fn first(&self) -> Option<(ShardTime, Due)> {
        self.iter().next()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timers_keep_the_order_of_what_is_due() {
        let (mut timers, mut expected) = (Timers::default(), BTreeSet::new());
        for bits in 0..16_u32 {
            let bit = |nth: u32| (bits >> nth) & 1;
            let (queue, number) = (QueueId(bit(0).into()), PartitionNumber(bit(1)));
            let message = (PartitionId { queue, number }, Sequence(bit(2).into()));
            for due in [
                Due::Retention(message.0),
                Due::Ttl(message),
                Due::Delay(message),
            ] {
                assert!(timers.set(ShardTime(bit(3).into()), &due, true));
                expected.insert((ShardTime(bit(3).into()), due));
            }
        }
        assert!(timers.iter().eq(expected));
    }
}
