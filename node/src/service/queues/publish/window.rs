//! Makes room in the window of a producer that never says which answers it has.
//!
//! Invariant: numbers are forgotten only once the window is full, and a repeat of a forgotten one is refused.

use lockstep_model::{
    QueueRefusal,
    queue::{
        MAX_WINDOW, Published,
        id::{PartitionNumber, ProducerSequence},
    },
};

use super::{Incoming, Producer, Publisher};
use crate::{cluster::router::Router, error::fault::Fault, service::queues::definitions::Queue};

/// How far back such a producer can still repeat a number.
const KEPT: u64 = MAX_WINDOW / 2;

impl Publisher {
    /// As [`Self::store`], and stores what did not fit into the window after forgetting its older half.
    pub(super) async fn store_with_room(
        &self,
        router: &Router,
        queue: &Queue,
        partition: PartitionNumber,
        producer: Option<Producer<'_>>,
        after: Option<ProducerSequence>,
        group: &[Incoming],
    ) -> Result<Vec<Published>, Fault> {
        let store = self.store(router, queue, partition, producer, after, group);
        let mut published = store.await?;
        let Some(mut producer) = producer.filter(|it| it.answered_below.0 == 0) else {
            return Ok(published);
        };
        let (results, rest): (Vec<&mut Published>, Vec<Incoming>) = published
            .iter_mut()
            .zip(group)
            .filter(|(it, _)| matches!(it, Published::Refused(QueueRefusal::WindowFull { .. })))
            .map(|(result, one)| (result, one.clone()))
            .unzip();
        let Some(lowest) = rest.iter().filter_map(|one| one.message.number).min() else {
            return Ok(published);
        };
        producer.answered_below = ProducerSequence(lowest.0.saturating_sub(KEPT));
        let store = self.store(router, queue, partition, Some(producer), after, &rest);
        for (result, second) in results.into_iter().zip(Box::pin(store).await?) {
            *result = second;
        }
        Ok(published)
    }
}
