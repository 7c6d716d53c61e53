//! Brings follow-ups from the outboxes of a shard's partitions to their queues.
//!
//! Invariants: each attempt begins with the first follow-up that a partition has for a queue, and leaves none out, so none
//! overtakes another. A queue that is full, missing or slow holds up only its own follow-ups.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt as _, future::join_all, stream::FuturesUnordered};
use lockstep_model::{
    Machine, QueueCommand, QueueReply,
    queue::{
        MAX_FOLLOW_UPS, PendingFollowUp, Published,
        command::NewMessage,
        id::{MessageId, MoveNumber, PartitionId, PartitionNumber, ProducerSequence, QueueName},
        route::{partition_of_id, partition_of_move},
    },
};

use super::{
    cancel, content,
    definitions::{Definitions, Queue, is_gone},
    move_backoff::MoveBackoffs,
    propagate::{self, answered, queue_reply},
    publish::MAX_PUBLISH_BYTES,
    sqs,
};
use crate::{cluster::router::Router, error::fault::Fault, replica::Replica, storage::LastEntry};

/// How often a leader looks for follow-ups of which no effect tells it: those of its predecessor, or of a resting route.
const PERIOD: Duration = Duration::from_millis(200);
/// Routes that are served at once. Each has up to [`MAX_PUBLISH_BYTES`] in memory.
const MAX_RUNNING: usize = 8;

/// Where follow-ups wait, and the queue that they wait for.
type Route = (PartitionId, QueueName);

/// Follow-ups for one partition.
#[derive(Default)]
struct Load {
    numbers: Vec<MoveNumber>,
    messages: Vec<NewMessage>,
    cancel_ids: Vec<Option<MessageId>>,
    bodies: Vec<Bytes>,
}

/// Serves the routes of a replica while it leads. Never returns.
pub(super) async fn run(replica: &Replica, router: &Router) {
    let queues = &Definitions::default();
    let mut ticks = router.ticks.every(PERIOD);
    let mut running = FuturesUnordered::new();
    let (mut busy, mut rests) = (BTreeSet::<Route>::new(), MoveBackoffs::<Route>::default());
    let mut last: Option<Route> = None;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = replica.consumers.follow_ups_waiting.notified() => {}
            Some((route, has_progressed)) = running.next() => {
                busy.remove(&route);
                if has_progressed {
                    rests.took(&route);
                } else {
                    rests.refused(route, Instant::now());
                }
            }
        }
        let mut routes = routes(replica);
        rests.retain(|route| routes.binary_search(route).is_ok());
        // They take turns.
        let next = routes.partition_point(|route| Some(route) <= last.as_ref());
        routes.rotate_left(next);
        for route in routes {
            if busy.len() < MAX_RUNNING
                && !rests.is_resting(&route, Instant::now())
                && busy.insert(route.clone())
            {
                last = Some(route.clone());
                running.push(Box::pin(serve(replica, router, queues, route)));
            }
        }
    }
}

fn routes(replica: &Replica) -> Vec<Route> {
    if !replica.probably_leads() {
        return Vec::new();
    }
    match &*replica.machine.read() {
        Machine::Data(shard) => shard.follow_up_routes(),
        Machine::Meta(_) => Vec::new(),
    }
}

/// Forwards the first follow-ups of a route, and says whether any have left their outbox.
async fn serve(
    replica: &Replica,
    router: &Router,
    queues: &Definitions,
    route: Route,
) -> (Route, bool) {
    let (partition, to) = (route.0, &route.1);
    let moves = match queues.find(router, to).await {
        Ok(queue) => forward(replica, router, queues, partition, &queue).await,
        Err(fault) => {
            tracing::warn!(%partition, %to, fault.message, "follow-ups wait for their queue");
            Vec::new()
        }
    };
    if moves.is_empty() {
        return (route, false);
    }
    // If it is not done, they come again, and are known there.
    let confirm = QueueCommand::ConfirmMoves { partition, moves };
    let is_confirmed = replica.proposer.propose(confirm.into()).await.is_ok();
    (route, is_confirmed)
}

/// Returns the numbers of those that need not be sent again.
async fn forward(
    replica: &Replica,
    router: &Router,
    queues: &Definitions,
    source: PartitionId,
    queue: &Queue,
) -> Vec<MoveNumber> {
    let to = &queue.record.name;
    let pending = first_of(replica, source, to);
    let confirmed_below = pending.first().map(|it| it.0).unwrap_or_default();
    let (mut loads, mut done) = (BTreeMap::new(), Vec::new());
    let mut entry = LastEntry::default();
    for (number, one) in pending {
        if let Ok(Some(body)) = replica.bodies.body_of_many(&one.body, &mut entry).await {
            load(&mut loads, queue, (source, number), one.message, body);
        } else if replica.bodies.is_lost(&one.body) {
            // It would stop its partition for ever.
            tracing::error!(partition = %source, %to, "a follow-up is dropped: no replica has its body intact");
            done.push(number);
        } else {
            break;
        }
    }
    drop(entry);
    let mut storing = Vec::new();
    for (number, load) in loads {
        storing.push(store(
            router,
            queue,
            number,
            (source, confirmed_below),
            load,
        ));
    }
    for stored in join_all(storing).await {
        match stored {
            Ok(numbers) => done.extend(numbers),
            Err(fault) if is_gone(&fault) => queues.forget(to),
            Err(fault) => {
                tracing::debug!(partition = %source, %to, fault.message, "follow-ups are yet to be stored");
            }
        }
    }
    done
}

/// As many as one attempt takes.
fn first_of(
    replica: &Replica,
    source: PartitionId,
    to: &QueueName,
) -> Vec<(MoveNumber, PendingFollowUp)> {
    let Machine::Data(shard) = &*replica.machine.read() else {
        return Vec::new();
    };
    let (mut all, mut bytes) = (Vec::new(), 0);
    for (number, one) in shard.queues().follow_ups(source, to) {
        bytes += one.body.length as usize;
        if all.len() as u64 == MAX_FOLLOW_UPS || (bytes > MAX_PUBLISH_BYTES && !all.is_empty()) {
            break;
        }
        all.push((number, one.clone()));
    }
    all
}

/// Adds a follow-up to the load of its partition, which is the same at each attempt.
fn load(
    loads: &mut BTreeMap<PartitionNumber, Load>,
    queue: &Queue,
    (source, number): (PartitionId, MoveNumber),
    mut message: NewMessage,
    body: Bytes,
) {
    // The shard's id may be confined to a group. The body has it as it was given.
    let given = message.id.as_ref().map(|_| content::unpack(body.clone()));
    let id = given.and_then(|given| MessageId::new(&given.ok()?.id).ok());
    let partitions = queue.record.definition.partitions;
    let partition = match (&message.key, &id) {
        (Some(key), _) => queue.ring.partition_of_key(key),
        (None, Some(id)) => partition_of_id(id, partitions),
        (None, None) => partition_of_move(source, number, partitions),
    };
    message.number = Some(ProducerSequence(number.0));
    let load = loads.entry(partition).or_default();
    load.numbers.push(number);
    load.cancel_ids.push(id.filter(|_| message.delay.0 > 0));
    load.messages.push(message);
    load.bodies.push(body);
}

/// Returns the numbers of those that the partition has now.
async fn store(
    router: &Router,
    queue: &Queue,
    number: PartitionNumber,
    (source, confirmed_below): (PartitionId, MoveNumber),
    load: Load,
) -> Result<Vec<MoveNumber>, Fault> {
    let command = QueueCommand::ReceiveFollowUps {
        partition: PartitionId {
            queue: queue.record.queue,
            number,
        },
        source,
        confirmed_below,
        messages: load.messages,
    };
    let command = cancel::with_ids(sqs::hold_groups(command, &queue.record), load.cancel_ids);
    let shard = queue.shard_of(number);
    let reply = router.store(shard, command.into(), load.bodies).await?;
    if propagate::is_unknown(&reply) {
        propagate::tell_shard(router, &queue.record, shard).await?;
    }
    let QueueReply::Published(all) = queue_reply(answered(reply)?)? else {
        return Ok(Vec::new());
    };
    let all = load.numbers.into_iter().zip(all);
    let stored = all.filter(|(_, one)| !matches!(one, Published::Refused(_)));
    Ok(stored.map(|(number, _)| number).collect())
}
