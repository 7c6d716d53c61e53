//! Receiving messages by single calls, for clients without a stream.
//!
//! A call borrows a consumer of the node, which keeps its connections to the partitions between calls.
//!
//! Invariant: what a consumer gets after its call has ended is given back at once, so that it goes to somebody who
//! waits.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::{
    Millis,
    queue::{
        command::Settlement,
        id::{ConsumerId, QueueId},
    },
};
use lockstep_proto::queue::v1 as pb;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::time::timeout;

use super::{
    consumer::{Consumer, Luggage, News},
    definitions::Queue,
    settle::settle,
};
use crate::{fault::Fault, router::Router};

/// Longest wait for a first message, as in Amazon SQS: below the idle limits of proxies.
pub const MAX_WAIT: Millis = Millis(20_000);
/// Bytes of messages after which an answer takes no more: with one more of the default size, and what a partition
/// sends at once, they stay below the 4 MiB that gRPC libraries read.
pub const ENOUGH: usize = 1 << 20;
/// How long a consumer waits for its next call.
const IDLE: Duration = Duration::from_secs(30);
/// Idle consumers of a node, of all queues.
const MAX_IDLE: usize = 1_024;
/// Once a message is there, others that are on their way are waited for so long.
const LINGER: Duration = Duration::from_millis(5);
/// How long a partition may take to give credit back.
const RECALL: Duration = Duration::from_secs(2);
/// A call that does not want to wait still has to ask the partitions.
const LEAST_WAIT: Duration = Duration::from_millis(500);

/// Consumers that wait for their next call.
#[derive(Default)]
pub struct Receivers {
    idle: Mutex<HashMap<QueueId, Vec<(Instant, Consumer)>>>,
}

impl Receivers {
    /// Waits for messages: at most `most`, and for the first at most so long.
    ///
    /// # Errors
    /// If the queue is gone.
    pub async fn receive(
        self: &Arc<Self>,
        router: &Arc<Router>,
        queue: Arc<Queue>,
        most: u32,
        wait: Millis,
    ) -> Result<Vec<pb::Delivery>, Fault> {
        let mut consumer = self.borrow(router, queue);
        consumer.resize(most);
        let mut all: Vec<pb::Delivery> = Vec::new();
        let mut bytes = 0;
        let until = Instant::now() + Duration::from_millis(wait.0).max(LEAST_WAIT);
        while all.len() < most as usize && bytes < ENOUGH {
            let left = if all.is_empty() {
                until.saturating_duration_since(Instant::now())
            } else {
                LINGER
            };
            match timeout(left, consumer.next()).await {
                Ok(News::Deliveries(more)) => {
                    bytes += more.iter().map(pb::Delivery::encoded_len).sum::<usize>();
                    all.extend(more);
                }
                Ok(News::Lost(_)) => {}
                Ok(News::Over(fault)) => return Err(fault),
                Err(_) => break,
            }
        }
        self.give_back(router, consumer);
        Ok(all)
    }

    fn borrow(&self, router: &Arc<Router>, queue: Arc<Queue>) -> Consumer {
        let id = queue.record.queue;
        let idle = self.idle.lock().get_mut(&id).and_then(Vec::pop);
        match idle {
            Some((_, consumer)) => consumer,
            None => {
                let id = ConsumerId(rand::random::<u64>().max(1));
                Consumer::open(router, queue, id, 0, Luggage::default())
            }
        }
    }

    /// The call is over. Its consumer takes nothing more, gives back what is on its way to it, and waits for the next
    /// call. What the caller has is the caller's.
    fn give_back(self: &Arc<Self>, router: &Arc<Router>, mut consumer: Consumer) {
        let had: Vec<_> = consumer.in_hand().iter().copied().collect();
        consumer.resize(0);
        consumer.settled(had.iter());
        let (receivers, router) = (Arc::clone(self), Arc::clone(router));
        tokio::spawn(async move {
            while consumer.has_credit() {
                match timeout(RECALL, consumer.next()).await {
                    Ok(News::Deliveries(_)) => {
                        let late: Vec<_> = consumer.in_hand().iter().copied().collect();
                        let all: Vec<_> = late
                            .iter()
                            .map(|receipt| (*receipt, Settlement::GiveBack))
                            .collect();
                        settle(&router, &consumer.queue, &all).await;
                        consumer.settled(late.iter());
                    }
                    Ok(News::Lost(_)) => {}
                    Ok(News::Over(_)) | Err(_) => return,
                }
            }
            receivers.keep(consumer);
        });
    }

    fn keep(&self, consumer: Consumer) {
        let mut idle = self.idle.lock();
        let waits = |since: &Instant| since.elapsed() < IDLE;
        idle.values_mut()
            .for_each(|all| all.retain(|(since, _)| waits(since)));
        idle.retain(|_, all| !all.is_empty());
        if idle.values().map(Vec::len).sum::<usize>() < MAX_IDLE {
            let queue = consumer.queue.record.queue;
            let all = idle.entry(queue).or_default();
            all.push((Instant::now(), consumer));
        }
    }
}
