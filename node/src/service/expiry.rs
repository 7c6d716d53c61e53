//! Makes sessions and leases run out now, for applications' tests. Only `lockstep-node dev` offers this.
//!
//! Invariant: they end by the same commands as those whose time is over, so no client can tell the difference.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use lockstep_model::{
    Answer, Command, LockAnswer, LockQuery, Query, QueueAnswer, QueueCommand, QueueQuery,
    QueueRefusal, QueueReply, Refusal, Reply, SessionCommand, SessionId, ShardId,
    page::MAX_PAGE,
    queue::{
        Oldest,
        command::{Settlement, Verdict},
        definition::MIN_VISIBILITY,
        id::{ConsumerEpoch, ConsumerId, DeliveryNumber, PartitionId, Sequence},
        query::MessageState,
    },
    session::EndReason,
};
use tonic::Code;

use super::{
    locks::{self, look},
    queues::{self, definitions::Definitions, propagate},
};
use crate::{
    cluster::router::{Router, unexpected},
    error::{fault::Fault, reason::Reason},
};

/// How often leases are shortened that their consumer extends again in the same moment.
const MAX_TRIES: usize = 5;

/// Ends a session, and returns 1; 0 if it is not open.
///
/// # Errors
/// If its home does not answer.
pub async fn session(router: &Router, session: SessionId) -> Result<u64, Fault> {
    let found = look::at_home(router, session).await?;
    if found.is_none_or(|view| view.ending) {
        return Ok(0);
    }
    let reason = EndReason::Expired;
    let end = Command::Session(SessionCommand::End { session, reason });
    let home = router.directory().home_of(session);
    propagate::answered(router.command(home, end).await?)?;
    Ok(1)
}

/// Ends the sessions that hold a lock, and counts them.
///
/// # Errors
/// If the name is none, the lock has more holders than are listed, or a shard does not answer.
pub async fn holders(router: &Router, name: &str) -> Result<u64, Fault> {
    let name = locks::convert::name("lock", name)?;
    let shard = router.directory().shard_of_lock(&name);
    let answer = router.query(shard, Query::Lock(LockQuery::Lock { name }));
    let Answer::Lock(LockAnswer::Lock(lock)) = answer.await? else {
        return Ok(0);
    };
    let listed = lock.holders.len();
    if lock.holder_count as usize > listed {
        let words = format!("has more than {listed} holders: expire their sessions one by one");
        return Err(Fault::invalid("lock", words));
    }
    let sessions: BTreeSet<_> = lock.holders.iter().map(|holder| holder.session).collect();
    let ended = try_join_all(sessions.into_iter().map(|id| session(router, id))).await?;
    Ok(ended.into_iter().sum())
}

/// The deliveries that one consumer had in one partition. Those that it gets later have higher numbers.
#[derive(Clone, Copy)]
struct ConsumerDeliveries {
    shard: ShardId,
    partition: PartitionId,
    id: ConsumerId,
    consumer: ConsumerEpoch,
    last: DeliveryNumber,
    count: u32,
}

/// Ends the leases of a queue's deliveries, and counts them.
///
/// No command makes a lease shorter than [`MIN_VISIBILITY`], so the expiry clocks of their shards skip that time. What
/// else expires there comes as much nearer to its end.
///
/// # Errors
/// If there is no such queue, or a shard does not answer.
pub async fn leases(router: &Router, name: &str) -> Result<u64, Fault> {
    let name = queues::convert::name("queue", name)?;
    let queue = Definitions::default().find(router, &name).await?;
    let mut left = Vec::new();
    for number in queue.partitions() {
        let partition = PartitionId {
            queue: queue.record.queue,
            number,
        };
        left.extend(held_in(router, queue.shard_of(number), partition).await?);
    }
    let mut in_hand: BTreeMap<ConsumerId, u32> = BTreeMap::new();
    for held in &left {
        *in_hand.entry(held.id).or_default() += held.count;
    }
    let alone = left.iter().filter(|held| in_hand.get(&held.id) == Some(&1));
    try_join_all(alone.map(|held| mark_alone(router, *held))).await?;
    let mut expired = None;
    for _ in 0..MAX_TRIES {
        let counts = try_join_all(left.iter().map(|held| shorten(router, *held))).await?;
        let total = *expired.get_or_insert(counts.iter().sum());
        let counted = left.into_iter().zip(counts);
        left = counted
            .filter_map(|(held, count)| (count > 0).then_some(held))
            .collect();
        if left.is_empty() {
            return Ok(total);
        }
        let shards: BTreeSet<_> = left.iter().map(|held| held.shard).collect();
        try_join_all(shards.into_iter().map(|shard| skip(router, shard))).await?;
    }
    let words = "a consumer keeps extending its leases: try again";
    Err(Fault::new(Code::Aborted, Reason::Overloaded, words))
}

async fn held_in(
    router: &Router,
    shard: ShardId,
    partition: PartitionId,
) -> Result<Vec<ConsumerDeliveries>, Fault> {
    let (mut all, mut after) = (Vec::new(), ConsumerEpoch(0));
    loop {
        let query = Query::Queue(QueueQuery::Consumers {
            partition,
            after,
            limit: MAX_PAGE,
        });
        let Answer::Queue(QueueAnswer::Consumers(page)) = router.query(shard, query).await? else {
            return Ok(all);
        };
        let Some(last) = page.last() else {
            return Ok(all);
        };
        after = last.consumer;
        let busy = page.iter().filter(|view| view.in_flight > 0);
        all.extend(busy.map(|view| ConsumerDeliveries {
            shard,
            partition,
            id: view.id,
            consumer: view.consumer,
            last: DeliveryNumber(view.next.0.saturating_sub(1)),
            count: view.in_flight,
        }));
    }
}

/// Tells the partition that a consumer has only this delivery, whose timeout therefore counts as a try. Its stream would
/// have said so in the course of the lease.
async fn mark_alone(router: &Router, held: ConsumerDeliveries) -> Result<(), Fault> {
    let (partition, mut after) = (held.partition, Sequence(0));
    loop {
        let query = Query::Queue(QueueQuery::Peek {
            partition,
            after,
            limit: MAX_PAGE,
        });
        let answer = router.query(held.shard, query).await?;
        let Answer::Queue(QueueAnswer::Messages(page)) = answer else {
            return Ok(());
        };
        for message in &page {
            if let MessageState::Leased {
                consumer, number, ..
            } = message.state
                && consumer == held.consumer
            {
                let command = QueueCommand::MarkOldest {
                    partition,
                    consumer,
                    number,
                    oldest: Oldest::Alone,
                };
                return propagate::answered(router.command(held.shard, command.into()).await?)
                    .map(drop);
            }
        }
        let Some(last) = page.last() else {
            return Ok(());
        };
        after = last.sequence;
    }
}

/// Gives the leases that are left of these the shortest length, and counts them.
async fn shorten(router: &Router, held: ConsumerDeliveries) -> Result<u64, Fault> {
    let command = QueueCommand::Settle {
        partition: held.partition,
        consumer: held.consumer,
        verdicts: vec![Verdict {
            from: DeliveryNumber(1),
            to: held.last,
            settlement: Settlement::Extend { by: MIN_VISIBILITY },
        }],
    };
    let reply = router.command(held.shard, command.into()).await?;
    if let Reply::Refused(Refusal::Queue(QueueRefusal::NoConsumer { .. })) = reply {
        return Ok(0);
    }
    let reply = propagate::answered(reply)?;
    let Reply::Queue(QueueReply::Settled(counts)) = &reply else {
        return Err(unexpected(&reply).into());
    };
    Ok(counts.iter().copied().map(u64::from).sum())
}

/// Lets the shortest lease pass in a shard, and does what is due then. A single node leads all shards.
async fn skip(router: &Router, shard: ShardId) -> Result<(), Fault> {
    if let Some(replica) = router.replica(shard) {
        replica.time.raise(replica.time.now().plus(MIN_VISIBILITY));
    }
    loop {
        let reply = router.command(shard, QueueCommand::ExpireDue.into());
        let reply = propagate::answered(reply.await?)?;
        if !matches!(reply, Reply::Queue(QueueReply::Handled { more: true, .. })) {
            return Ok(());
        }
    }
}
