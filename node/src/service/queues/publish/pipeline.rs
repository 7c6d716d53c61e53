//! Keeps the order of requests that a producer sends on one stream without waiting for their answers.
//!
//! Requests are carried out side by side, and an earlier one may be refused or come late. So each command names the last
//! message that the stream has sent to its partition, and the partition stores nothing ahead of that one.
//!
//! Invariant: a request that follows another is proposed only if that one was sorted into the partitions of the same queue.

use std::collections::BTreeMap;

use lockstep_model::{
    QueueRefusal,
    queue::id::{PartitionNumber, ProducerId, ProducerSequence, QueueId},
};
use parking_lot::Mutex;

/// The number of the last message, by partition.
pub(super) type LastNumbers = BTreeMap<PartitionNumber, ProducerSequence>;

/// What a stream has sent since its last request that followed none.
#[derive(Default)]
pub struct Pipeline(Mutex<Option<Sent>>);

struct Sent {
    by: (QueueId, ProducerId),
    /// The number of the last request's last message.
    last: ProducerSequence,
    partitions: LastNumbers,
}

/// The place of a request in its stream.
#[derive(Clone, Copy)]
pub struct Place<'a> {
    pipeline: &'a Pipeline,
    follows: Option<ProducerSequence>,
    last: ProducerSequence,
}

impl Pipeline {
    /// Of a request whose last message has the number `last`. `follows` is that of the request before it, or 0.
    #[must_use]
    pub fn place(&self, follows: u64, last: u64) -> Place<'_> {
        Place {
            pipeline: self,
            follows: (follows != 0).then_some(ProducerSequence(follows)),
            last: ProducerSequence(last),
        }
    }
}

impl Place<'_> {
    /// The same for a part of the request that is sent again to another queue. No request can follow that: the messages
    /// that were left out would be overtaken.
    pub(super) const fn for_a_part(self) -> Self {
        Self {
            last: ProducerSequence(0),
            ..self
        }
    }

    /// Notes what the request sends to each partition, and returns what must be stored there before.
    ///
    /// # Errors
    /// If the request that it follows has not come this far.
    pub(super) fn take(
        self,
        by: (QueueId, ProducerId),
        sending: LastNumbers,
    ) -> Result<LastNumbers, QueueRefusal> {
        let mut sent = self.pipeline.0.lock();
        let before = match (self.follows, sent.as_ref()) {
            (None, _) => LastNumbers::new(),
            (Some(number), Some(sent)) if (sent.by, sent.last) == (by, number) => {
                sent.partitions.clone()
            }
            (Some(number), Some(_) | None) => return Err(QueueRefusal::OutOfOrder { number }),
        };
        let mut partitions = before.clone();
        partitions.extend(sending);
        *sent = Some(Sent {
            by,
            last: self.last,
            partitions,
        });
        Ok(before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BY: (QueueId, ProducerId) = (QueueId(1), ProducerId(7));

    fn numbers(all: &[(u32, u64)]) -> LastNumbers {
        let all = all.iter();
        all.map(|&(partition, number)| (PartitionNumber(partition), ProducerSequence(number)))
            .collect()
    }

    #[test]
    fn a_request_waits_for_all_earlier_ones_in_its_partitions() {
        let stream = Pipeline::default();
        let take = |follows, last, sending| stream.place(follows, last).take(BY, numbers(sending));
        assert_eq!(take(0, 2, &[(0, 1), (1, 2)]), Ok(numbers(&[])));
        assert_eq!(take(2, 3, &[(1, 3)]), Ok(numbers(&[(0, 1), (1, 2)])));
        assert_eq!(take(3, 4, &[(0, 4)]), Ok(numbers(&[(0, 1), (1, 3)])));
        assert_eq!(take(0, 4, &[(0, 4)]), Ok(numbers(&[])), "sent again");
    }

    #[test]
    fn a_request_is_refused_unless_the_one_before_went_to_the_same_queue() {
        let stream = Pipeline::default();
        let take = |by, follows, last| stream.place(follows, last).take(by, numbers(&[(0, last)]));
        let behind = |number| {
            Err(QueueRefusal::OutOfOrder {
                number: ProducerSequence(number),
            })
        };
        assert_eq!(take(BY, 1, 2), behind(1));
        assert_eq!(take(BY, 0, 1), Ok(numbers(&[])));
        assert_eq!(take(BY, 2, 3), behind(2));
        assert_eq!(take((QueueId(2), BY.1), 1, 2), behind(1));
        assert_eq!(take((BY.0, ProducerId(8)), 1, 2), behind(1));
        assert_eq!(take(BY, 1, 2), Ok(numbers(&[(0, 1)])));
        let part = stream.place(0, 5).for_a_part();
        assert_eq!(part.take(BY, numbers(&[(0, 5)])), Ok(numbers(&[])));
        assert_eq!(take(BY, 5, 6), behind(5));
    }
}
