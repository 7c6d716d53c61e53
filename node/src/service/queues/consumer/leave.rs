//! How a consumer leaves its partitions.
//!
//! Invariant: leaving counts no attempt. Where it fails, the leases run out by themselves.

use futures::future::join_all;
use lockstep_model::{
    Answer, Query, QueueAnswer, QueueCommand, QueueQuery, QueueReply,
    queue::id::{ConsumerEpoch, PartitionId},
};

use super::Consumer;
use crate::{cluster::router::Router, error::fault::Fault, service::queues::propagate};

impl Consumer {
    /// Leaves for good: what it has not settled is ready again at once, and another consumer may take its place.
    pub async fn leave(self, router: &Router) {
        self.hang_up();
        let places = self.places.iter().enumerate();
        let leaving =
            places.map(|(place, known)| self.detach(router, self.partition(place), known.epoch));
        for fault in join_all(leaving).await.into_iter().filter_map(Result::err) {
            tracing::debug!(fault.message, "a consumer's leases run out by themselves");
        }
    }

    async fn detach(
        &self,
        router: &Router,
        partition: PartitionId,
        epoch: Option<ConsumerEpoch>,
    ) -> Result<(), Fault> {
        let tell = |command| propagate::command(router, &self.queue, partition.number, command);
        let consumer = match epoch {
            Some(epoch) => epoch,
            // It leaves before the answer to its attach has come. Another attach tells the epoch.
            None => {
                let attach = QueueCommand::Attach {
                    partition,
                    consumer: self.id,
                    received: None,
                };
                let reply = propagate::queue_reply(tell(attach).await?)?;
                let QueueReply::Attached { consumer, .. } = reply else {
                    return Ok(());
                };
                consumer
            }
        };
        let detach = QueueCommand::Detach {
            partition,
            consumer,
        };
        tell(detach).await.map(drop)
    }

    /// The most leases that it has in any partition.
    ///
    /// # Errors
    /// If a shard does not answer.
    pub async fn most_leases(&self, router: &Router) -> Result<u32, Fault> {
        let places = self.places.iter().enumerate();
        let known = places.filter_map(|(place, known)| Some((self.partition(place), known.epoch?)));
        let asking = known.map(|(partition, epoch)| {
            let query = Query::Queue(QueueQuery::Consumers {
                partition,
                after: ConsumerEpoch(epoch.0.saturating_sub(1)),
                limit: 1,
            });
            router.query(self.queue.shard_of(partition.number), query)
        });
        let asking: Vec<_> = asking.collect();
        let mut most = 0;
        for answer in join_all(asking).await {
            if let Answer::Queue(QueueAnswer::Consumers(found)) = answer?
                && let Some(view) = found.iter().find(|view| view.id == self.id)
            {
                most = most.max(view.in_flight);
            }
        }
        Ok(most)
    }
}
