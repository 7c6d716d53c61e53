//! Saying what becomes of deliveries, at the partitions that they came from.
//!
//! Invariant: each settlement has an answer of its own, in the order in which they were given.

use std::collections::BTreeMap;

use futures::future::join_all;
use lockstep_model::{
    Millis, QueueCommand, QueueReply,
    queue::{
        ErrorText,
        command::{DeliveryError, MAX_VERDICTS, MessageVerdict, Settlement, Verdict},
        id::{ConsumerEpoch, PartitionId, Sequence},
    },
};
use lockstep_proto::queue::v1 as pb;

use super::{convert, definitions::Queue, publish::failure, receipt::Receipt};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::queues::propagate::{self, queue_reply},
};

/// One for each settlement.
pub type Settled = Vec<Result<(), Fault>>;

/// Settlements in one partition, either of one consumer or by sequence, with their places among all.
type Part<'a> = Vec<(usize, &'a SettleRequest)>;

/// What a consumer says of a delivery.
#[derive(Clone, Debug)]
pub struct SettleRequest {
    /// The delivery.
    pub receipt: Receipt,
    /// Its message, if that is meant even after the lease is over.
    pub sequence: Option<Sequence>,
    /// What becomes of it.
    pub settlement: Settlement,
    /// Why it failed.
    pub error: Option<ErrorText>,
    /// What its acknowledgement publishes. Only [`super::follow_up`] takes it.
    pub follow_up: Option<Box<pb::FollowUp>>,
}

impl SettleRequest {
    /// The consumer has not begun with it.
    #[must_use]
    pub const fn give_back(receipt: Receipt) -> Self {
        Self {
            receipt,
            sequence: None,
            settlement: Settlement::GiveBack,
            error: None,
            follow_up: None,
        }
    }
}

/// Settles deliveries of a queue.
pub async fn settle(router: &Router, queue: &Queue, all: &[SettleRequest]) -> Settled {
    let mut parts: BTreeMap<(PartitionId, Option<ConsumerEpoch>), Part<'_>> = BTreeMap::new();
    for (place, said) in all.iter().enumerate() {
        let consumer = said.sequence.is_none().then_some(said.receipt.consumer);
        let part = parts.entry((said.receipt.partition, consumer)).or_default();
        part.push((place, said));
    }
    let pieces = parts.values().flat_map(|part| part.chunks(MAX_VERDICTS));
    let settling =
        pieces.map(|piece| async move { (piece, settle_part(router, queue, piece).await) });
    let mut results = vec![Ok(()); all.len()];
    for (piece, settled) in join_all(settling).await {
        for (nth, (place, ..)) in piece.iter().enumerate() {
            if let Some(slot) = results.get_mut(*place) {
                *slot = result(&settled, nth);
            }
        }
    }
    results
}

/// What a command's answer says of one of its settlements.
pub(super) fn result(counts: &Result<Vec<u32>, Fault>, nth: usize) -> Result<(), Fault> {
    match counts {
        Ok(counts) if counts.get(nth).is_some_and(|count| *count > 0) => Ok(()),
        Ok(_) => Err(lost()),
        Err(fault) => Err(fault.clone()),
    }
}

/// Checks that the partition of a receipt belongs to this queue.
pub(super) fn check_queue(partition: PartitionId, queue: &Queue) -> Result<(), Fault> {
    if partition.queue == queue.record.queue {
        return Ok(());
    }
    let words = "the receipt is of another queue, or of one of this name that was deleted";
    Err(Fault::invalid("receipt", words))
}

async fn settle_part(
    router: &Router,
    queue: &Queue,
    part: &[(usize, &SettleRequest)],
) -> Result<Vec<u32>, Fault> {
    let Some(first) = part.first().map(|(_, said)| said.receipt) else {
        return Ok(Vec::new());
    };
    check_queue(first.partition, queue)?;
    let command = by_sequence(first.partition, part).unwrap_or_else(|| by_lease(first, part));
    let reply = propagate::command(router, queue, first.partition.number, command).await?;
    let QueueReply::Settled(counts) = queue_reply(reply)? else {
        return Ok(Vec::new());
    };
    Ok(counts)
}

fn by_sequence(partition: PartitionId, part: &[(usize, &SettleRequest)]) -> Option<QueueCommand> {
    let verdicts = part.iter().map(|(_, said)| {
        Some(MessageVerdict {
            sequence: said.sequence?,
            consumer: said.receipt.consumer,
            number: said.receipt.number,
            settlement: said.settlement,
        })
    });
    let verdicts = verdicts.collect::<Option<_>>()?;
    Some(QueueCommand::SettleBySequence {
        partition,
        verdicts,
    })
}

fn by_lease(first: Receipt, part: &[(usize, &SettleRequest)]) -> QueueCommand {
    let verdicts = part.iter().map(|(_, said)| Verdict {
        from: said.receipt.number,
        to: said.receipt.number,
        settlement: said.settlement,
    });
    let errors = part.iter().filter_map(|(_, said)| {
        let (number, text) = (said.receipt.number, said.error.clone()?);
        Some(DeliveryError { number, text })
    });
    let (verdicts, errors): (Vec<_>, Vec<_>) = (verdicts.collect(), errors.collect());
    let (partition, consumer) = (first.partition, first.consumer);
    if errors.is_empty() {
        QueueCommand::Settle {
            partition,
            consumer,
            verdicts,
        }
    } else {
        QueueCommand::SettleWithErrors {
            partition,
            consumer,
            verdicts,
            errors,
        }
    }
}

fn lost() -> Fault {
    let words =
        "the lease is over, or the delivery was settled before: the message may be delivered again";
    Fault::new(tonic::Code::FailedPrecondition, Reason::LeaseLost, words)
}

/// Reads what becomes of deliveries; `visibility` is the queue's.
///
/// # Errors
/// If one is malformed.
pub fn settlements(
    all: Vec<pb::Settlement>,
    visibility: Millis,
) -> Result<Vec<SettleRequest>, Fault> {
    let all = all.into_iter().enumerate().map(|(at, one)| {
        let (receipt, sequence) =
            Receipt::decode_extended(format_args!("settlements[{at}].receipt"), &one.receipt)?;
        let (settlement, error) = convert::settlement(at, one.verdict.as_ref(), visibility)?;
        let follow_up = if let Some(pb::settlement::Verdict::FollowUp(it)) = one.verdict {
            Some(Box::new(it))
        } else {
            None
        };
        Ok(SettleRequest {
            receipt,
            sequence,
            settlement,
            error,
            follow_up,
        })
    });
    all.collect()
}

/// The answers to settlements.
#[must_use]
pub fn results(settled: Settled) -> Vec<pb::SettleResult> {
    let results = settled.into_iter().map(|result| pb::SettleResult {
        failure: result.err().map(failure),
    });
    results.collect()
}
