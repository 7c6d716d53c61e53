//! Brings messages from one queue to another: dead letters, and those that get another chance.
//!
//! Invariants: a message stays where it was until it is known to be stored in the other queue, which knows it again if
//! it comes twice; a queue that takes no more holds up no message for another one, and is tried again less and less
//! often, because each try writes the messages to its log.

use std::{collections::BTreeMap, time::Instant};

use bytes::Bytes;
use lockstep_model::{
    Answer, Machine, Query, QueueAnswer, QueueCommand, QueueQuery, QueueRefusal, QueueReply,
    Refusal, Reply,
    body::Body,
    meta::QueueRecord,
    queue::{
        MoveOrder, Published,
        command::{MoveCause, MovedMessage},
        id::{MoveNumber, PartitionId, PartitionNumber, QueueId, Sequence},
        route::{PartitionRing, partition_of_move, shard_of_partition},
    },
};

use super::{
    content, dead_letter_maker, definitions,
    move_backoff::{LONGEST_REST, MoveBackoffs},
    sqs,
};
use crate::{
    auth::Authorizer, cluster::router::Router, error::fault::Fault, process::clock,
    replica::Replica, service::queues::propagate, storage::LastEntry,
};

/// Messages that are looked at in one round. Those of queues that are not tried are only passed over.
const MAX_LOOKED_AT: usize = 4_096;
/// Messages that are brought to one queue in one round, and of one log entry at most.
const MAX_MOVES: usize = 256;
/// Bytes of these messages in one command, unless one alone is larger.
const MAX_MOVE_BYTES: usize = 1 << 20;

/// What the leader of a shard has found out about moves. It is only about when to try: forgetting it is safe.
#[derive(Debug, Default)]
pub struct Moves {
    /// The messages at the front whose queues are left alone, if they are many.
    passed: Option<Passed>,
    rests: MoveBackoffs<QueueId>,
}

/// Messages that are not looked at again for a while.
#[derive(Clone, Copy, Debug)]
struct Passed {
    since: Instant,
    last: (PartitionId, MoveNumber),
}

/// Messages on their way to one partition.
struct Load {
    command: QueueCommand,
    bodies: Vec<Bytes>,
    moves: Vec<MoveNumber>,
    /// True if some were left out because their bodies cannot be had here.
    is_short: bool,
}

/// What became of messages for one queue.
enum Outcome {
    /// These are stored there. The others were refused, or had no room in the command.
    Stored {
        moves: Vec<MoveNumber>,
        /// These exceed its limit of bytes, so no room would help.
        too_large: Vec<MoveNumber>,
        is_refusing: bool,
    },
    /// There is no such queue any more.
    NoQueue,
    /// These dead letters [must not go there](dead_letter_maker). Other messages come again in the next round.
    Suspended(Vec<MoveNumber>),
}

impl Moves {
    /// Does one round.
    pub async fn carry_out(&mut self, replica: &Replica, router: &Router, authorizer: &Authorizer) {
        for ((source, to), orders) in self.next(replica, Instant::now()) {
            let moves = orders.iter().map(|order| order.number).collect();
            let partition = source;
            let command = match deliver(replica, router, authorizer, (source, to), orders).await {
                Ok(Outcome::Stored {
                    moves,
                    too_large,
                    is_refusing,
                }) => {
                    if !too_large.is_empty() {
                        tracing::warn!(partition = %source, %to, count = too_large.len(), "messages stay where they are: they exceed the other queue's max_bytes");
                        let abandon = QueueCommand::AbandonMoves {
                            partition,
                            moves: too_large,
                        };
                        let _ = replica.proposer.propose(abandon.into()).await;
                    }
                    if is_refusing {
                        self.rests.refused(to, Instant::now());
                    } else {
                        self.rests.took(&to);
                    }
                    if moves.is_empty() {
                        continue;
                    }
                    QueueCommand::ConfirmMoves { partition, moves }
                }
                Ok(Outcome::NoQueue) => QueueCommand::AbandonMoves { partition, moves },
                Ok(Outcome::Suspended(moves)) => {
                    tracing::warn!(partition = %source, %to, count = moves.len(), "dead letters stay where they are: the user who set their dead-letter queue has lost the right");
                    QueueCommand::AbandonMoves { partition, moves }
                }
                Err(fault) => {
                    self.rests.refused(to, Instant::now());
                    tracing::debug!(shard = %replica.shard, %to, fault.message, "messages are yet to be moved");
                    continue;
                }
            };
            // If it is not done, the moves come again, and are known there.
            let _ = replica.proposer.propose(command.into()).await;
        }
    }

    /// The next messages that are to go somewhere, by where from and where to.
    fn next(
        &mut self,
        replica: &Replica,
        now: Instant,
    ) -> BTreeMap<(PartitionId, QueueId), Vec<MoveOrder>> {
        let mut groups: BTreeMap<_, Vec<MoveOrder>> = BTreeMap::new();
        let machine = replica.machine.read();
        let Machine::Data(shard) = &*machine else {
            return groups;
        };
        self.passed = self
            .passed
            .filter(|passed| now.duration_since(passed.since) < LONGEST_REST);
        let after = self.passed.map(|passed| passed.last);
        let (mut count, mut last) = (0, None);
        for order in shard.pending_moves(after).take(MAX_LOOKED_AT) {
            count += 1;
            last = Some((order.source, order.number));
            if self.rests.is_resting(&order.to, now) {
                continue;
            }
            let group = groups.entry((order.source, order.to)).or_default();
            if group.len() == MAX_MOVES {
                break;
            }
            group.push(order);
        }
        // In order: what is moved now is gone in the next round, and the rest of it comes first again.
        if groups.is_empty() {
            let since = self.passed.map_or(now, |passed| passed.since);
            let last = last.filter(|_| count == MAX_LOOKED_AT);
            self.passed = last.map(|last| Passed { since, last });
        }
        groups
    }
}

async fn deliver(
    replica: &Replica,
    router: &Router,
    authorizer: &Authorizer,
    (source, to): (PartitionId, QueueId),
    mut orders: Vec<MoveOrder>,
) -> Result<Outcome, Fault> {
    let Some(record) = target(replica, router, to, &mut orders).await? else {
        return Ok(Outcome::NoQueue);
    };
    apply_delay(&mut orders, &record);
    let to = record.queue;
    let from = definitions::of_id(router, source.queue).await?;
    if let Some(from) = &from
        && let Some(moves) = suspended(router, authorizer, from, &record, &orders).await?
    {
        return Ok(Outcome::Suspended(moves));
    }
    let from = from.as_ref().map_or("", |record| record.name.as_str());
    let shards = router.directory().settings.queue_shards();
    let groups = by_partition(orders, source, record.definition.partitions);
    let (mut stored, mut too_large, mut is_refusing) = (Vec::new(), Vec::new(), false);
    for (number, orders) in groups {
        let shard = shard_of_partition(to, number, shards);
        let partition = PartitionId { queue: to, number };
        let Load {
            command,
            bodies,
            moves,
            is_short,
        } = load(replica, (source, from), partition, orders).await;
        // Those that were left out are tried less and less often, as if they had been refused.
        is_refusing |= is_short;
        // A command without messages could not be read back from the log.
        if moves.is_empty() {
            continue;
        }
        let command = sqs::hold_groups(QueueCommand::InOrder(Box::new(command), None), &record);
        let mut reply = router
            .store(shard, command.clone().into(), bodies.clone())
            .await?;
        if propagate::is_unknown(&reply) {
            propagate::tell_shard(router, &record, shard).await?;
            reply = router.store(shard, command.into(), bodies).await?;
        }
        if let Reply::Refused(refusal) = reply {
            if let Refusal::Queue(QueueRefusal::QueueGone { .. }) = refusal {
                return Ok(Outcome::NoQueue);
            }
            return Err(refusal.into());
        }
        let Reply::Queue(QueueReply::Published(all)) = reply else {
            return Err(crate::cluster::router::unexpected(&reply).into());
        };
        for (number, one) in moves.into_iter().zip(all) {
            match one {
                Published::Stored(_) | Published::Duplicate | Published::DuplicateOf(_) => {
                    stored.push(number);
                }
                Published::Refused(QueueRefusal::TooLarge { .. }) => too_large.push(number),
                Published::Refused(_) => is_refusing = true,
            }
        }
    }
    Ok(Outcome::Stored {
        moves: stored,
        too_large,
        is_refusing,
    })
}

/// The dead letters among these messages, if there are any and they must stay.
async fn suspended(
    router: &Router,
    authorizer: &Authorizer,
    from: &QueueRecord,
    to: &QueueRecord,
    orders: &[MoveOrder],
) -> Result<Option<Vec<MoveNumber>>, Fault> {
    let is_dead = |order: &&MoveOrder| matches!(order.cause, MoveCause::Dead { .. });
    let dead: Vec<_> = orders.iter().filter(is_dead).map(|it| it.number).collect();
    let must_stay = !dead.is_empty()
        && dead_letter_maker::is_suspended(router, authorizer, from, to.name.as_str()).await?;
    Ok(must_stay.then_some(dead))
}

/// A move task sends as an SQS client does, so the queue's delay applies. It does not to a native redrive.
fn apply_delay(orders: &mut [MoveOrder], destination: &QueueRecord) {
    for order in orders {
        if let MoveCause::Task { delay } = &mut order.cause {
            *delay = sqs::delay(&destination.definition);
        }
    }
}

/// Messages by the partition that they go to, of so many.
fn by_partition(
    orders: Vec<MoveOrder>,
    source: PartitionId,
    partitions: u32,
) -> BTreeMap<PartitionNumber, Vec<MoveOrder>> {
    let ring = PartitionRing::new(partitions);
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for order in orders {
        let partition = match &order.key {
            Some(key) => ring.partition_of_key(key),
            None => partition_of_move(source, order.number, partitions),
        };
        groups.entry(partition).or_default().push(order);
    }
    groups
}

/// The queue that messages go to. If it was deleted, those that go back to it go to the one that has its name now; the
/// others are left for the next round.
async fn target(
    replica: &Replica,
    router: &Router,
    to: QueueId,
    orders: &mut Vec<MoveOrder>,
) -> Result<Option<QueueRecord>, Fault> {
    if let Some(record) = definitions::of_id(router, to).await? {
        return Ok(Some(record));
    }
    orders.retain(|order| {
        !matches!(order.cause, MoveCause::Dead { .. }) && is_returning(replica, order)
    });
    for order in orders.iter() {
        let body = replica.bodies.body(&order.body).await.ok().flatten();
        if let Some(name) = body.and_then(content::source) {
            return definitions::of_name(router, &name).await;
        }
    }
    Ok(None)
}

/// False if a move task sends a message to another queue than it came from.
fn is_returning(replica: &Replica, order: &MoveOrder) -> bool {
    let query = Query::Queue(QueueQuery::Peek {
        partition: order.source,
        after: Sequence(order.sequence.0.saturating_sub(1)),
        limit: 1,
    });
    let Answer::Queue(QueueAnswer::Messages(found)) = replica.machine.read().query(&query) else {
        return false;
    };
    let origin = found.first().and_then(|view| view.origin);
    origin.is_some_and(|origin| origin.source.queue == order.to)
}

/// The body that a message has in the other queue; `from` is the name of this one.
fn repack(replica: &Replica, order: &MoveOrder, from: &str, bytes: Bytes) -> (Body, Bytes) {
    let (from, error, first_received) = match (order.cause, &*replica.machine.read()) {
        (MoveCause::Dead { .. }, Machine::Data(shard)) => (
            from,
            shard.last_error(order.source, order.sequence).cloned(),
            shard.first_received(order.source, order.sequence),
        ),
        (MoveCause::Redrive | MoveCause::Task { .. }, _) | (_, Machine::Meta(_)) => {
            ("", None, None)
        }
    };
    let error = error.as_ref().map_or("", |text| text.as_str());
    let resent = matches!(order.cause, MoveCause::Task { .. }).then(clock::now);
    content::repack(bytes.clone(), from, error, first_received, resent).unwrap_or_else(
        |_unreadable| {
            let body = Body {
                length: order.body.length,
                checksum: crc32fast::hash(&bytes),
            };
            (body, bytes)
        },
    )
}

/// The command that stores messages in another queue, as many as fit, with their bodies.
async fn load(
    replica: &Replica,
    (source, from): (PartitionId, &str),
    partition: PartitionId,
    orders: Vec<MoveOrder>,
) -> Load {
    let confirmed_below = match &*replica.machine.read() {
        Machine::Data(shard) => shard.moves_confirmed_below(source),
        Machine::Meta(_) => MoveNumber(0),
    };
    let (mut messages, mut bodies, mut moves, mut size) = (Vec::new(), Vec::new(), Vec::new(), 0);
    let (mut is_short, mut entry) = (false, LastEntry::default());
    for order in orders {
        let body = match replica.bodies.body_of_many(&order.body, &mut entry).await {
            Ok(Some(body)) => body,
            // It was confirmed meanwhile.
            Ok(None) => {
                is_short = true;
                continue;
            }
            Err(error) => {
                tracing::error!(partition = %source, sequence = %order.sequence, %error, "a message stays where it is, because its body cannot be read");
                is_short = true;
                continue;
            }
        };
        let (described, body) = repack(replica, &order, from, body);
        size += body.len();
        messages.push(MovedMessage {
            number: order.number,
            sequence: order.sequence,
            cause: order.cause,
            body: described,
            key: order.key,
            priority: order.priority,
        });
        bodies.push(body);
        moves.push(order.number);
        if size >= MAX_MOVE_BYTES {
            break;
        }
    }
    let command = QueueCommand::ReceiveMoved {
        partition,
        source,
        confirmed_below,
        messages,
    };
    Load {
        command,
        bodies,
        moves,
        is_short,
    }
}
