//! What the leader of a shard does for its queues without being asked: ends what is due, reads the keys of long
//! backlogs, and brings dead letters and follow-ups to where they belong.
//!
//! Invariant: a new leader ends no lease before consumers have had time to find it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::{Machine, QueueCommand, ShardTime};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use super::{absent::Absent, key_reader, moves::Moves, outbox, partition::head_of};
use crate::{auth::Authorizer, cluster::router::Router, replica::Replica};

/// How often is looked for what is due.
const PERIOD: Duration = Duration::from_millis(200);
/// Least pause before the next TTL or delay is ended: those that follow closely share a log entry.
const MIN_PAUSE: Duration = Duration::from_millis(20);
/// How often consumers are offered for again that got nothing although there are messages: each time costs an entry.
const RETRY: Duration = Duration::from_secs(1);
/// How long after it was elected a leader ends no lease: longer than consumers take to find it.
const GRACE: Duration = Duration::from_secs(3);

/// Does the chores of a replica while it leads, until cancelled.
pub async fn run(
    replica: Arc<Replica>,
    router: Arc<Router>,
    authorizer: Authorizer,
    stop: CancellationToken,
) {
    // Moving waits for other shards, which may not answer: what is due here does not wait for them.
    let chores = async {
        tokio::join!(
            look_after(&replica, &router),
            read_keys(&replica, &router),
            outbox::run(&replica, &router),
            move_messages(&replica, &router, &authorizer)
        )
    };
    let _ = stop.run_until_cancelled(chores).await;
}

async fn look_after(replica: &Replica, router: &Router) {
    let mut ticks = router.ticks.every(PERIOD);
    let mut leads_since: Option<(u64, Instant)> = None;
    let mut retried = Instant::now();
    let mut absent = Absent::default();
    loop {
        let timer = leads_since.and_then(|_| replica.next_timer());
        let until = timer.map_or(PERIOD, |due| replica.time.until(due));
        let _ = timeout(until.max(MIN_PAUSE), ticks.tick()).await;
        if !replica.probably_leads() {
            if leads_since.take().is_some() {
                replica.consumers.clear();
            }
            continue;
        }
        // Another one may have led between two looks.
        let term = replica.term();
        leads_since = leads_since.filter(|(of, _)| *of == term);
        let (_, since) = *leads_since.get_or_insert_with(|| (term, Instant::now()));
        replica
            .consumers
            .review(|partition| head_of(replica, partition));
        if retried.elapsed() >= RETRY {
            retried = Instant::now();
            replica.consumers.retry();
        }
        replica.limit_leases().await;
        // If it fails, they are still over at the next look.
        let _ = replica.end_timers().await;
        if since.elapsed() >= router.health.allow(GRACE, 4) {
            expire(replica, term).await;
            absent.look(replica, term);
        } else {
            absent = Absent::default();
        }
    }
}

async fn move_messages(replica: &Replica, router: &Router, authorizer: &Authorizer) {
    let mut ticks = router.ticks.every(PERIOD);
    let mut moves = Moves::default();
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = replica.consumers.due.notified() => {}
        }
        if replica.probably_leads() {
            moves.carry_out(replica, router, authorizer).await;
        }
    }
}

async fn read_keys(replica: &Replica, router: &Router) {
    // No effect tells a new leader what is needed, or anybody that there is memory again.
    let mut ticks = router.ticks.every(PERIOD);
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = replica.consumers.keys_wanted.notified() => {}
        }
        if replica.probably_leads() {
            key_reader::index_keys(replica).await;
        }
    }
}

fn next_due(replica: &Replica) -> Option<ShardTime> {
    match &*replica.machine.read() {
        Machine::Data(shard) => shard.next_due_in_queues(),
        Machine::Meta(_) => None,
    }
}

/// Only in this term, because a later one has its own grace period.
async fn expire(replica: &Replica, term: u64) {
    let proposer = replica.proposer.in_term(term);
    while next_due(replica).is_some_and(|due| due <= replica.time.now()) {
        let expired = proposer.propose(QueueCommand::ExpireDue.into());
        if expired.await.is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use lockstep_model::{
        Millis,
        body::Body,
        queue::{
            command::{NewMessage, Offer},
            definition::{Definition, MIN_VISIBILITY},
            id::{
                ConsumerEpoch, ConsumerId, MessagePriority, OfferNumber, PartitionId,
                PartitionNumber, QueueId,
            },
        },
    };

    use super::*;
    use crate::server::replica_host::tests::Alone;

    async fn lease_a_message(replica: &Replica) {
        let (queue, number) = (QueueId(1), PartitionNumber(0));
        let partition = PartitionId { queue, number };
        let definition = Definition {
            hosted: [number].into(),
            visibility: MIN_VISIBILITY,
            ..Definition::default()
        };
        let messages = vec![NewMessage {
            body: Body {
                length: 1,
                checksum: crc32fast::hash(b"m"),
            },
            key: None,
            priority: MessagePriority::default(),
            delay: Millis(0),
            ttl: None,
            id: None,
            number: None,
        }];
        let offers = vec![Offer {
            consumer: ConsumerEpoch(1),
            number: OfferNumber(1),
            credit: 1,
        }];
        for command in [
            QueueCommand::Set {
                queue,
                revision: 1,
                definition,
            },
            QueueCommand::Publish {
                partition,
                producer: None,
                messages,
            },
            QueueCommand::Attach {
                partition,
                consumer: ConsumerId(1),
                received: None,
            },
            QueueCommand::Offer { partition, offers },
        ] {
            let command = lockstep_model::Command::from(command);
            let bodies = command.bodies().map(|_| Bytes::from_static(b"m")).collect();
            replica.proposer.store(command, bodies).await.unwrap();
        }
    }

    #[tokio::test]
    async fn the_chores_of_an_earlier_term_end_no_lease() {
        let alone = Alone::start().await;
        let replica = &alone.replica;
        lease_a_message(replica).await;
        let due = next_due(replica).unwrap();
        while replica.time.now() < due {
            tokio::time::sleep(replica.time.until(due)).await;
        }
        expire(replica, replica.term() - 1).await;
        assert_eq!(next_due(replica), Some(due));
        expire(replica, replica.term()).await;
        assert_ne!(next_due(replica), Some(due));
    }
}
