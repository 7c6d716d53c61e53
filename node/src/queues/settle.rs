//! Saying what becomes of deliveries, at the partitions that they came from.
//!
//! Invariant: each settlement has an answer of its own, in the order in which they were given.

use std::collections::BTreeMap;

use futures::future::join_all;
use lockstep_model::{
    QueueCommand, QueueReply,
    queue::{
        command::{MAX_VERDICTS, Settlement, Verdict},
        id::{ConsumerEpoch, PartitionId},
    },
};

use super::{
    definitions::Queue,
    receipt::Receipt,
    telling::{self, queue_reply},
};
use crate::{fault::Fault, router::Router};

/// One for each settlement.
pub type Settled = Vec<Result<(), Fault>>;

/// Settlements of one consumer in one partition, with their places among all.
type Part = Vec<(usize, Receipt, Settlement)>;

/// Settles deliveries of a queue.
pub async fn settle(router: &Router, queue: &Queue, all: &[(Receipt, Settlement)]) -> Settled {
    let mut parts: BTreeMap<(PartitionId, ConsumerEpoch), Part> = BTreeMap::new();
    for (place, (receipt, settlement)) in all.iter().enumerate() {
        let part = parts
            .entry((receipt.partition, receipt.consumer))
            .or_default();
        part.push((place, *receipt, *settlement));
    }
    let pieces = parts.values().flat_map(|part| part.chunks(MAX_VERDICTS));
    let settling =
        pieces.map(|piece| async move { (piece, settle_part(router, queue, piece).await) });
    let mut results = vec![Ok(()); all.len()];
    for (piece, settled) in join_all(settling).await {
        for (nth, (place, ..)) in piece.iter().enumerate() {
            let result = match &settled {
                Ok(counts) if counts.get(nth).is_some_and(|count| *count > 0) => Ok(()),
                Ok(_) => Err(lost()),
                Err(fault) => Err(fault.clone()),
            };
            if let Some(slot) = results.get_mut(*place) {
                *slot = result;
            }
        }
    }
    results
}

async fn settle_part(
    router: &Router,
    queue: &Queue,
    part: &[(usize, Receipt, Settlement)],
) -> Result<Vec<u32>, Fault> {
    let Some((_, first, _)) = part.first() else {
        return Ok(Vec::new());
    };
    if first.partition.queue != queue.record.queue {
        let words = "the receipt is of another queue, or of one of this name that was deleted";
        return Err(Fault::invalid("receipt", words));
    }
    let verdicts = part.iter().map(|(_, receipt, settlement)| Verdict {
        from: receipt.number,
        to: receipt.number,
        settlement: *settlement,
    });
    let command = QueueCommand::Settle {
        partition: first.partition,
        consumer: first.consumer,
        verdicts: verdicts.collect(),
    };
    let reply = telling::command(router, queue, first.partition.number, command).await?;
    let QueueReply::Settled(counts) = queue_reply(reply)? else {
        return Ok(Vec::new());
    };
    Ok(counts)
}

fn lost() -> Fault {
    let words =
        "the lease is over, or the delivery was settled before: the message may be delivered again";
    Fault::new(tonic::Code::FailedPrecondition, "LEASE_LOST", words)
}
