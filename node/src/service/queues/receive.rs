//! Receiving messages by single calls, for clients without a stream.
//!
//! A call borrows a consumer of the node, which keeps its connections to the partitions between calls.
//!
//! Invariants: what a consumer gets and no caller takes is given back at once, so that it goes to somebody who waits;
//! a consumer that no call has used for a lease leaves its queue.

mod gather;

use std::{
    collections::HashMap,
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::{
    Millis,
    queue::{
        command::SqsMode,
        definition::MAX_IN_FLIGHT,
        id::{ConsumerId, QueueId},
    },
};
use parking_lot::Mutex;
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

pub use self::gather::cut_at_gaps;
use self::gather::gather;
use super::{
    consumer::{Consumer, Delivered, News, ResumeState},
    definitions::Queue,
    receipt::Receipt,
    settle::{SettleRequest, settle},
};
use crate::{
    cluster::router::Router,
    error::fault::Fault,
    process::memory::{Buffers, PermitKind},
    service::{
        connected::{Client, Listed},
        drain::{Drain, stopping},
    },
};

/// Longest wait for a first message, as in Amazon SQS: below the idle limits of proxies.
pub const MAX_WAIT: Millis = Millis(20_000);
/// Bytes of messages after which an answer takes no more: with one more of the default size, and what a partition
/// sends at once, they stay below the 4 MiB that gRPC libraries read.
pub const ENOUGH: usize = 1 << 20;
/// How long a consumer waits for its next call, unless its queue's leases are shorter.
const IDLE: Duration = Duration::from_secs(30);
/// How often idle consumers are looked at.
const SWEEP: Duration = Duration::from_millis(500);
/// A consumer with more leases in a partition is replaced: the next call, for up to 1,000 messages, might reach what a
/// partition leases to one consumer.
const CROWDED: u32 = MAX_IN_FLIGHT - 1_000;
/// Idle consumers of a node, of all queues.
const MAX_IDLE: usize = 1_024;
/// How long a consumer waits after a call for what is on its way to it: several elections.
const LATE: Duration = Duration::from_secs(30);

/// What a call asks for.
#[derive(Clone, Copy, Debug)]
pub struct ReceiveOptions {
    /// At most so many messages.
    pub most: u32,
    /// How long it waits for the first.
    pub wait: Duration,
    /// Set for a client of Amazon SQS.
    pub sqs: Option<SqsMode>,
}

/// Consumers that wait for their next call.
pub struct Receivers {
    idle: Mutex<Idle>,
    buffers: Buffers,
}

/// Calls with the same key can share a consumer.
type PoolKey = (QueueId, Option<SqsMode>);

#[derive(Default)]
struct Idle {
    /// Each with the time at which it leaves.
    by_queue: HashMap<PoolKey, Vec<(Instant, Receiver)>>,
    is_swept: bool,
}

/// A consumer that serves one call after another.
struct Receiver {
    consumer: Consumer,
    sqs: Option<SqsMode>,
    opened: Instant,
    /// It has at most so many leases in any partition. Callers settle at any node, so only the partitions know better.
    leased: u32,
    /// Its latest caller.
    listed: Option<Listed>,
}

type Received = Result<Vec<Delivered>, Fault>;

/// Gives back the deliveries of an answer if its call ends before it has read that answer.
struct Unclaimed {
    router: Arc<Router>,
    queue: Arc<Queue>,
    receipts: Vec<Receipt>,
}

impl Drop for Unclaimed {
    fn drop(&mut self) {
        if self.receipts.is_empty() {
            return;
        }
        let all: Vec<_> = self
            .receipts
            .drain(..)
            .map(SettleRequest::give_back)
            .collect();
        let (router, queue) = (Arc::clone(&self.router), Arc::clone(&self.queue));
        tokio::spawn(async move { settle(&router, &queue, &all).await });
    }
}

impl Receivers {
    /// None yet. Their deliveries are charged to this pool.
    #[must_use]
    pub fn new(buffers: Buffers) -> Self {
        let idle = Mutex::default();
        Self { idle, buffers }
    }

    /// Waits for messages.
    ///
    /// # Errors
    /// If the queue is gone, or the node stops or lacks memory.
    pub async fn receive(
        self: &Arc<Self>,
        router: &Arc<Router>,
        client: &Client,
        queue: Arc<Queue>,
        options: ReceiveOptions,
        drain: &Drain,
    ) -> Received {
        let guard = drain.guard()?;
        let permit = Consumer::admit(&self.buffers, PermitKind::Receives, &queue)?;
        let id = queue.record.queue;
        let mut receiver = self.borrow(router, queue, options.sqs);
        receiver.listed = Some(client.list(id, receiver.consumer.id, receiver.opened, None));
        let (receivers, router, drain) = (Arc::clone(self), Arc::clone(router), drain.clone());
        let (mut answer, answered) = oneshot::channel();
        // A task, so that a cancelled call does not take its consumer and its messages with it.
        tokio::spawn(async move {
            let _held = (guard, permit);
            let received = tokio::select! {
                received = gather(&router, &mut receiver.consumer, options) => received,
                () = answer.closed() => Ok(Vec::new()),
                () = drain.begun() => Err(stopping()),
            };
            receiver.consumer.resize(0);
            let is_usable = received.is_ok();
            let receipts: Vec<_> = received.iter().flatten().map(|one| one.receipt).collect();
            let unclaimed = Unclaimed {
                router: Arc::clone(&router),
                queue: Arc::clone(&receiver.consumer.queue),
                receipts: receipts.clone(),
            };
            match answer.send((received, unclaimed)) {
                Ok(()) => receiver.hand_over(&receipts),
                // The consumer still has them, and gives them back below.
                Err((_, mut unclaimed)) => unclaimed.receipts.clear(),
            }
            if receiver.rest(&router).await && is_usable {
                let visibility = receiver.consumer.queue.record.definition.visibility;
                let idle = IDLE.min(Duration::from_millis(visibility.0));
                receivers.keep(&router, receiver, idle);
            }
        });
        let (received, mut unclaimed) = answered.await.map_err(|_| stopping())?;
        unclaimed.receipts.clear();
        received
    }

    /// The oldest consumer that is idle: where a single one is active, it is that one.
    fn borrow(&self, router: &Arc<Router>, queue: Arc<Queue>, sqs: Option<SqsMode>) -> Receiver {
        if let Some(all) = self
            .idle
            .lock()
            .by_queue
            .get_mut(&(queue.record.queue, sqs))
            && let Some((_, at)) = all.iter().map(|(_, one)| one.opened).zip(0..).min()
        {
            return all.swap_remove(at).1;
        }
        let id = ConsumerId(rand::random::<u64>().max(1));
        let resumed = ResumeState::default();
        Receiver {
            consumer: Consumer::open(router, &self.buffers, queue, id, 0, resumed, sqs),
            sqs,
            opened: Instant::now(),
            leased: 0,
            listed: None,
        }
    }

    /// Keeps a consumer for so long, if there is room.
    fn keep(self: &Arc<Self>, router: &Arc<Router>, receiver: Receiver, time: Duration) {
        let mut idle = self.idle.lock();
        if idle.by_queue.values().map(Vec::len).sum::<usize>() < MAX_IDLE {
            let queue = receiver.consumer.queue.record.queue;
            let all = idle.by_queue.entry((queue, receiver.sqs)).or_default();
            all.push((Instant::now() + time, receiver));
        }
        if !std::mem::replace(&mut idle.is_swept, true) {
            tokio::spawn(Arc::clone(self).sweep(Arc::clone(router)));
        }
    }

    /// Retires consumers whose time is over, until there is none.
    async fn sweep(self: Arc<Self>, router: Arc<Router>) {
        loop {
            sleep(SWEEP).await;
            let now = Instant::now();
            let mut idle = self.idle.lock();
            for all in idle.by_queue.values_mut() {
                for (_, receiver) in all.extract_if(.., |(until, _)| *until <= now) {
                    Arc::clone(&self).retire(Arc::clone(&router), receiver);
                }
            }
            idle.by_queue.retain(|_, all| !all.is_empty());
            if idle.by_queue.is_empty() {
                idle.is_swept = false;
                return;
            }
        }
    }

    /// A consumer without leases leaves. One that has some is dropped, and the partitions detach it when they are over;
    /// but a single active one stays, or its caller's next call would stand by for it.
    fn retire(self: Arc<Self>, router: Arc<Router>, receiver: Receiver) {
        tokio::spawn(async move {
            match receiver.consumer.most_leases(&router).await {
                Ok(0) => receiver.consumer.leave(&router).await,
                Ok(_) if receiver.consumer.queue.record.definition.single_active => {
                    self.keep(&router, receiver, SWEEP);
                }
                Ok(_) | Err(_) => {}
            }
        });
    }
}

impl Receiver {
    /// These deliveries are the caller's.
    fn hand_over(&mut self, had: &[Receipt]) {
        self.consumer.report_oldest();
        self.consumer.settled(had.iter());
        let count = u32::try_from(had.len()).unwrap_or(u32::MAX);
        self.leased = self.leased.saturating_add(count);
    }

    /// Gives back what it has, and what is on its way to it. False if it cannot serve another call.
    async fn rest(&mut self, router: &Router) -> bool {
        let consumer = &mut self.consumer;
        loop {
            let late = release(consumer);
            settle(router, &consumer.queue, &late).await;
            if !consumer.expects_deliveries() {
                break;
            }
            if let Ok(Some(News::Over(_))) | Err(_) = timeout(LATE, consumer.step()).await {
                return false;
            }
        }
        // A limit that the queue sets holds for callers too, and a replacement would not be the active consumer.
        if limits_consumers(&consumer.queue) {
            return true;
        }
        if self.leased > CROWDED {
            self.leased = consumer.most_leases(router).await.unwrap_or(self.leased);
        }
        self.leased <= CROWDED
    }
}

/// True if a consumer may get nothing although messages are ready.
#[must_use]
pub const fn limits_consumers(queue: &Queue) -> bool {
    let definition = &queue.record.definition;
    definition.single_active || definition.max_in_flight < MAX_IN_FLIGHT
}

/// Takes from a consumer all that it has in hand. Returns the settlements that give it back.
fn release(consumer: &mut Consumer) -> Vec<SettleRequest> {
    let all: Vec<_> = consumer.in_hand().iter().copied().collect();
    consumer.settled(all.iter());
    all.into_iter().map(SettleRequest::give_back).collect()
}
