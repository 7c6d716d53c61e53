//! Detaching consumers that have died, so that a standby takes over and their places are free.
//!
//! Invariant: a consumer is detached only when it has no lease, and has had no stream at this leader for the length of
//! one. By then it repeats no settlement, and loses nothing but its place in line if it does come back.

use std::{
    collections::HashMap,
    time::{Duration, Instant},
};

use lockstep_model::{Machine, QueueCommand};

use crate::replica::{Replica, consumers::Key};

/// Time between two looks: each goes through all consumers of the shard.
const PERIOD: Duration = Duration::from_millis(350);
/// Most consumers that one look detaches: they must not fill the shard's queue of commands.
const MAX_DETACHED: usize = 512;

/// What the leader of one term has seen.
#[derive(Default)]
pub(super) struct Absent {
    /// Since when each consumer has had no stream.
    since: HashMap<Key, Instant>,
    looked: Option<Instant>,
}

impl Absent {
    /// Detaches those whose time is over, unless the term has ended: they may have come back to another leader.
    pub(super) fn look(&mut self, replica: &Replica, term: u64) {
        let now = Instant::now();
        if self.looked.is_some_and(|looked| now - looked < PERIOD) {
            return;
        }
        self.looked = Some(now);
        let attached: Vec<_> = match &*replica.machine.read() {
            Machine::Data(shard) => shard.attached_consumers().collect(),
            Machine::Meta(_) => Vec::new(),
        };
        let before = std::mem::take(&mut self.since);
        let mut detached = 0;
        for one in attached {
            let (partition, consumer) = (one.partition, one.consumer);
            let key = (partition, consumer);
            // Enqueued in here, the command comes before the attach of a consumer that is just coming back.
            replica.consumers.if_absent(key, || {
                let since = before.get(&key).copied().unwrap_or(now);
                self.since.insert(key, since);
                let is_over = now - since >= Duration::from_millis(one.visibility.0);
                if is_over && !one.has_leases && detached < MAX_DETACHED {
                    detached += 1;
                    let detach = QueueCommand::Detach {
                        partition,
                        consumer,
                    };
                    // If it is not done, the next look finds the consumer again.
                    let _ = replica.proposer.in_term(term).enqueue(detach.into());
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::{
        Command,
        queue::{
            definition::Definition,
            id::{ConsumerId, PartitionId, PartitionNumber, QueueId},
        },
    };

    use super::*;
    use crate::server::replica_host::tests::Alone;

    #[tokio::test]
    async fn a_consumer_that_was_absent_in_an_earlier_term_stays() {
        let alone = Alone::start().await;
        let (replica, queue, number) = (&alone.replica, QueueId(1), PartitionNumber(0));
        let definition = Definition {
            hosted: [number].into(),
            ..Definition::default()
        };
        let visibility = Duration::from_millis(definition.visibility.0);
        let set = QueueCommand::Set {
            queue,
            revision: 1,
            definition,
        };
        let attach = QueueCommand::Attach {
            partition: PartitionId { queue, number },
            consumer: ConsumerId(1),
            received: None,
        };
        for command in [set, attach] {
            alone.command(command.into()).await.unwrap();
        }
        for (term, attached) in [(replica.term() - 1, 1), (replica.term(), 0)] {
            let mut absent = Absent::default();
            absent.look(replica, term);
            absent
                .since
                .values_mut()
                .for_each(|since| *since -= visibility);
            absent.looked = None;
            absent.look(replica, term);
            alone.command(Command::Expire).await.unwrap();
            let Machine::Data(shard) = &*replica.machine.read() else {
                panic!("no data shard");
            };
            assert_eq!(shard.attached_consumers().count(), attached);
        }
    }
}
