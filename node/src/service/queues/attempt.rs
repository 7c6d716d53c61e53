//! Receives that a client of Amazon SQS repeats under their `ReceiveRequestAttemptId`.
//!
//! The partitions keep an attempt with its leases, so a repeat finds it at any node, also after a change of leaders.
//!
//! Invariant: a repeat gets all messages of its attempt, or none of them.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use lockstep_model::{
    Answer, Millis, Query, QueueAnswer, QueueCommand, QueueQuery, QueueReply, Refusal, Reply,
    queue::{
        QueueRefusal,
        attempt::{Attempted, ReceiveAttempt},
        query::MessageState,
    },
};
use lockstep_proto::queue::v1 as pb;
use xxhash_rust::xxh3::xxh3_64;

use super::{
    consumer::Delivered, content, definitions::Queue, partition::moved_from, propagate,
    receipt::Receipt,
};
use crate::{auth::Caller, cluster::router::Router, error::fault::Fault, process::clock};

/// For how long a receive can be repeated, as in SQS.
const LIFE: Millis = Millis(300_000);

/// What names the attempts of an id. Users who choose the same id do not get each other's messages.
#[must_use]
pub fn id_of(caller: &Caller, id: &str) -> u64 {
    let user = caller.name().map_or("", |name| &**name);
    xxh3_64(format!("{user}\0{id}").as_bytes())
}

/// The latest attempt of an id whose messages are all as it has left them, and these in their order.
pub(super) async fn find(
    router: &Router,
    queue: &Queue,
    id: u64,
) -> Result<Option<(ReceiveAttempt, Vec<Delivered>)>, Fault> {
    let query = Query::Queue(QueueQuery::Attempt {
        queue: queue.record.queue,
        id,
    });
    let shards: BTreeSet<_> = queue.partitions().map(|it| queue.shard_of(it)).collect();
    let answers = shards.iter().map(|it| router.query(*it, query.clone()));
    let mut attempts: BTreeMap<ReceiveAttempt, Vec<Attempted>> = BTreeMap::new();
    for answer in try_join_all(answers).await? {
        if let Answer::Queue(QueueAnswer::Attempted(leases)) = answer {
            for lease in leases {
                attempts.entry(lease.attempt).or_default().push(lease);
            }
        }
    }
    let now = clock::now();
    let is_whole = |(attempt, leases): &(ReceiveAttempt, Vec<Attempted>)| {
        leases.len() == attempt.messages as usize && now.0.saturating_sub(attempt.at.0) < LIFE.0
    };
    let Some((attempt, leases)) = attempts.into_iter().rfind(is_whole) else {
        return Ok(None);
    };
    let reads = leases.into_iter().map(|it| deliver(router, queue, it));
    let all: Option<Vec<_>> = try_join_all(reads).await?.into_iter().collect();
    Ok(all.map(|all| (attempt, all)))
}

/// None if the message was settled meanwhile.
async fn deliver(
    router: &Router,
    queue: &Queue,
    lease: Attempted,
) -> Result<Option<Delivered>, Fault> {
    let Attempted {
        partition,
        message: view,
        first_received,
        now,
        ..
    } = lease;
    let MessageState::Leased {
        consumer,
        number,
        deadline,
    } = view.state
    else {
        return Ok(None);
    };
    let shard = queue.shard_of(partition.number);
    let Some(body) = router.read_body(shard, &view.body).await? else {
        return Ok(None);
    };
    let Ok(mut message) = content::unpack(body.clone()) else {
        return Ok(None);
    };
    content::restore_key(&mut message, view.key.as_ref());
    message.priority = view.priority.get().into();
    let receipt = Receipt {
        partition,
        consumer,
        number,
    };
    let in_source = view
        .origin
        .and_then(|_| content::first_received(body.clone()));
    let delivery = pb::Delivery {
        receipt: receipt.encode(),
        message: Some(message),
        partition: partition.number.0,
        sequence: view.sequence.0,
        attempts: view.attempts,
        age_ms: now.since(view.since).0,
        lease_ms: deadline.since(now).0,
        // Clients of Amazon SQS are not told.
        attempt_ms: 0,
        origin: view.origin.map(|it| content::origin(moved_from(&it), body)),
    };
    Ok(Some(Delivered {
        delivery,
        receipt,
        first_received: in_source.or(first_received),
        previous: None,
    }))
}

/// Hides an attempt's messages for so long from now on. Returns the receipts of those that were still leased.
pub(super) async fn hide(
    router: &Router,
    queue: &Queue,
    attempt: ReceiveAttempt,
    receipts: &[Receipt],
    by: Millis,
) -> Result<BTreeSet<Receipt>, Fault> {
    let mut parts: BTreeMap<_, Vec<Receipt>> = BTreeMap::new();
    for it in receipts {
        parts
            .entry((it.partition, it.consumer))
            .or_default()
            .push(*it);
    }
    let parts = parts
        .into_iter()
        .map(|((partition, consumer), receipts)| async move {
            let command = QueueCommand::ExtendForAttempt {
                partition,
                consumer,
                numbers: receipts.iter().map(|it| it.number).collect(),
                by,
                attempt,
            };
            let shard = queue.shard_of(partition.number);
            let mut reply = router.command(shard, command.into()).await?;
            if matches!(
                reply,
                Reply::Refused(Refusal::Queue(QueueRefusal::NoConsumer { .. }))
            ) {
                reply = Reply::Queue(QueueReply::Settled(Vec::new()));
            }
            let QueueReply::Settled(counts) = propagate::queue_reply(propagate::answered(reply)?)?
            else {
                return Ok(Vec::new());
            };
            let leased = receipts.into_iter().zip(counts).filter(|it| it.1 > 0);
            Ok::<Vec<_>, Fault>(leased.map(|it| it.0).collect())
        });
    Ok(try_join_all(parts).await?.into_iter().flatten().collect())
}
