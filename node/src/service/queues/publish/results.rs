//! The answer to a request to publish.
//!
//! Invariant: it is a fault only if no message of the request was stored.

use lockstep_model::{
    QueueRefusal,
    queue::{
        Published,
        id::{PartitionNumber, QueueId},
    },
};
use lockstep_proto::queue::v1 as pb;

use super::{Incoming, failure};
use crate::{error::fault::Fault, telemetry::metrics};

/// What became of each message of a request.
pub(super) struct Results {
    of_each: Vec<pb::PublishResult>,
    /// How many have failed with their partitions, and why the last did.
    failed: usize,
    fault: Option<Fault>,
}

impl Results {
    pub(super) fn new(count: usize) -> Self {
        Self {
            of_each: vec![pb::PublishResult::default(); count],
            failed: 0,
            fault: None,
        }
    }

    pub(super) fn tell(&mut self, of: &Incoming, result: pb::publish_result::Result) {
        if let Some(told) = self.of_each.get_mut(of.place) {
            told.result = Some(result);
        }
    }

    /// These messages were refused together.
    pub(super) fn refuse(&mut self, queue: QueueId, all: &[Incoming], fault: &Fault) {
        self.failed += all.len();
        self.fault = Some(fault.clone());
        let failure = pb::publish_result::Result::Failure(failure(fault.clone()));
        for one in all {
            metrics::get().queues.refused(queue, fault.reason.as_str());
            self.tell(one, failure.clone());
        }
    }

    /// A fault, if no partition has taken anything.
    pub(super) fn into_response(self) -> Result<pb::PublishResponse, Fault> {
        match self.fault {
            Some(fault) if self.failed == self.of_each.len() => Err(fault),
            Some(_) | None => Ok(pb::PublishResponse {
                results: self.of_each,
            }),
        }
    }
}

pub(super) fn told(
    queue: QueueId,
    partition: PartitionNumber,
    published: Published,
) -> pb::publish_result::Result {
    use pb::publish_result::Result as Told;
    match published {
        Published::Stored(sequence) => Told::Stored(pb::Stored {
            partition: partition.0,
            sequence: sequence.0,
        }),
        Published::Duplicate => Told::Duplicate(pb::Duplicate::default()),
        Published::DuplicateOf(sequence) => Told::Duplicate(pb::Duplicate {
            partition: partition.0,
            sequence: sequence.0,
        }),
        Published::Refused(refusal) => refused(queue, refusal),
    }
}

pub(super) fn refused(queue: QueueId, refusal: QueueRefusal) -> pb::publish_result::Result {
    let fault = Fault::from(refusal);
    metrics::get().queues.refused(queue, fault.reason.as_str());
    pb::publish_result::Result::Failure(failure(fault))
}
