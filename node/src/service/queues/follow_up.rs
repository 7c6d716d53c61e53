//! Acknowledgements that carry a message for another queue.
//!
//! Invariant: one whose follow-up can never be taken counts as a failed try, so its message neither hangs nor is lost.

use std::{collections::BTreeMap, slice};

use bytes::Bytes;
use futures::future::{join, join_all};
use lockstep_model::{
    QueueCommand, QueueReply,
    queue::{
        ErrorText,
        command::{FollowUp, MAX_VERDICTS, Settlement},
        id::{ConsumerEpoch, PartitionId},
    },
};
use lockstep_proto::queue::v1 as pb;
use tonic::Code;

use super::{
    convert,
    definitions::{Definitions, Queue},
    propagate::{answered, queue_reply},
    publish::{self, MAX_PUBLISH_BYTES},
    receipt::Receipt,
    settle::{self, SettleRequest, Settled},
    sqs,
};
use crate::{
    auth::{Access, Verb},
    cluster::router::Router,
    error::fault::Fault,
};

/// Acknowledgements of one consumer in one partition, which fit into one command.
#[derive(Default)]
struct Acks {
    /// Among all settlements.
    places: Vec<usize>,
    follow_ups: Vec<FollowUp>,
    bodies: Vec<Bytes>,
    bytes: usize,
}

/// Settles deliveries of a queue for a caller, and takes the follow-ups out of `all`.
pub(super) async fn settle(
    router: &Router,
    (queues, access): (&Definitions, &Access),
    queue: &Queue,
    all: &mut [SettleRequest],
) -> Settled {
    if all.iter().all(|said| said.follow_up.is_none()) {
        return settle::settle(router, queue, all).await;
    }
    Box::pin(settle_with_follow_ups(router, (queues, access), queue, all)).await
}

async fn settle_with_follow_ups(
    router: &Router,
    (queues, access): (&Definitions, &Access),
    queue: &Queue,
    all: &mut [SettleRequest],
) -> Settled {
    let mut results: Settled = vec![Ok(()); all.len()];
    let mut acks: BTreeMap<(PartitionId, ConsumerEpoch), Vec<Acks>> = BTreeMap::new();
    let (mut places, mut others) = (Vec::new(), Vec::new());
    for (place, (said, result)) in all.iter_mut().zip(&mut results).enumerate() {
        if let Some(follow_up) = said.follow_up.take() {
            let receipt = said.receipt;
            match prepare(router, (queues, access), receipt, *follow_up).await {
                Ok((follow_up, body)) => {
                    let own = acks.entry((receipt.partition, receipt.consumer));
                    add(own.or_default(), place, follow_up, body);
                    continue;
                }
                Err(fault) if is_final(&fault) => {
                    let words = format!("the follow-up was refused: {}", fault.message);
                    (said.settlement, said.sequence) = (Settlement::Backoff, None);
                    said.error = ErrorText::truncated(&words);
                    *result = Err(fault);
                }
                Err(fault) => {
                    *result = Err(fault);
                    continue;
                }
            }
        }
        places.push(place);
        others.push(said.clone());
    }
    let mut acking = Vec::new();
    for (of, pieces) in acks {
        for piece in pieces {
            acking.push(acknowledge(router, queue, of, piece));
        }
    }
    let (settled, acked) = join(settle::settle(router, queue, &others), join_all(acking)).await;
    let outcomes = places.into_iter().zip(settled);
    for (place, outcome) in outcomes.chain(acked.into_iter().flatten()) {
        if let (Some(result), Err(fault)) = (results.get_mut(place), outcome) {
            *result = Err(fault);
        }
    }
    results
}

fn is_final(fault: &Fault) -> bool {
    matches!(
        fault.code,
        Code::InvalidArgument | Code::NotFound | Code::PermissionDenied
    )
}

/// Checks a follow-up as a publish would, and packs its body.
async fn prepare(
    router: &Router,
    (queues, access): (&Definitions, &Access),
    receipt: Receipt,
    follow_up: pb::FollowUp,
) -> Result<(FollowUp, Bytes), Fault> {
    let to = convert::name("follow_up.queue", &follow_up.queue)?;
    access.may(Verb::Publish, [to.as_str()])?;
    let Some(mut message) = follow_up.message else {
        return Err(Fault::invalid("follow_up.message", "must be set"));
    };
    if message.number != 0 {
        return Err(Fault::invalid("follow_up.message.number", "must be 0"));
    }
    sqs::correct_sender(access, slice::from_mut(&mut message));
    let target = queues.find(router, &to).await?;
    let (message, body) = publish::prepare(&target, message)?;
    let follow_up = FollowUp {
        number: receipt.number,
        to,
        message,
    };
    Ok((follow_up, body))
}

fn add(pieces: &mut Vec<Acks>, place: usize, follow_up: FollowUp, body: Bytes) {
    let has_room = |last: &mut Acks| {
        last.places.len() < MAX_VERDICTS && last.bytes + body.len() <= MAX_PUBLISH_BYTES
    };
    let mut acks = pieces.pop_if(has_room).unwrap_or_default();
    acks.bytes += body.len();
    acks.places.push(place);
    acks.follow_ups.push(follow_up);
    acks.bodies.push(body);
    pieces.push(acks);
}

async fn acknowledge(
    router: &Router,
    queue: &Queue,
    (partition, consumer): (PartitionId, ConsumerEpoch),
    acks: Acks,
) -> Vec<(usize, Result<(), Fault>)> {
    let command = QueueCommand::AckWithFollowUps {
        partition,
        consumer,
        follow_ups: acks.follow_ups,
    };
    let counts = async {
        settle::check_queue(partition, queue)?;
        let shard = queue.shard_of(partition.number);
        let reply = router.store(shard, command.into(), acks.bodies).await?;
        let QueueReply::Settled(counts) = queue_reply(answered(reply)?)? else {
            return Ok(Vec::new());
        };
        Ok(counts)
    };
    let counts: Result<Vec<u32>, Fault> = counts.await;
    let places = acks.places.into_iter().enumerate();
    let results = places.map(|(nth, place)| (place, settle::result(&counts, nth)));
    results.collect()
}
