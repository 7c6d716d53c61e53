//! Receiving messages by single calls, for clients without a stream.
//!
//! A call borrows a consumer of the node, which keeps its connections to the partitions between calls.
//!
//! Invariants: what a consumer gets and no caller takes is given back at once, so that it goes to somebody who waits;
//! a consumer that no call has used for a lease leaves its queue.

use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::{Duration, Instant},
};

use lockstep_model::{
    Millis,
    queue::{
        definition::MAX_IN_FLIGHT,
        id::{ConsumerId, QueueId},
    },
};
use lockstep_proto::queue::v1 as pb;
use parking_lot::Mutex;
use prost::Message as _;
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};

use super::{
    consumer::{Consumer, News, ResumeState},
    definitions::Queue,
    receipt::Receipt,
    settle::{Said, settle},
};
use crate::{
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::connected::{Client, Listed},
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
/// Once a message is there, others that are on their way are waited for so long.
const LINGER: Duration = Duration::from_millis(5);
/// How long a partition may take to give credit back.
const RECALL: Duration = Duration::from_secs(2);
/// A call that does not want to wait still has to ask the partitions.
const LEAST_WAIT: Duration = Duration::from_millis(500);

/// Consumers that wait for their next call.
#[derive(Default)]
pub struct Receivers {
    idle: Mutex<Idle>,
}

#[derive(Default)]
struct Idle {
    /// Each with the time at which it leaves.
    by_queue: HashMap<QueueId, Vec<(Instant, Receiver)>>,
    is_swept: bool,
}

/// A consumer that serves one call after another.
struct Receiver {
    consumer: Consumer,
    opened: Instant,
    /// It has at most so many leases in any partition. Callers settle at any node, so only the partitions know better.
    leased: u32,
    /// Its latest caller.
    listed: Option<Listed>,
}

type Received = Result<Vec<pb::Delivery>, Fault>;

impl Receivers {
    /// Waits for messages: at most `most`, and for the first at most so long.
    ///
    /// # Errors
    /// If the queue is gone.
    pub async fn receive(
        self: &Arc<Self>,
        router: &Arc<Router>,
        client: &Client,
        queue: Arc<Queue>,
        most: u32,
        wait: Millis,
    ) -> Received {
        let id = queue.record.queue;
        let mut receiver = self.borrow(router, queue);
        receiver.listed = Some(client.list(id, receiver.consumer.id, receiver.opened, None));
        let (receivers, router) = (Arc::clone(self), Arc::clone(router));
        let (mut answer, answered) = oneshot::channel();
        // A task, so that a cancelled call does not take its consumer and its messages with it.
        tokio::spawn(async move {
            let received = tokio::select! {
                received = gather(&router, &mut receiver.consumer, most, wait) => received,
                () = answer.closed() => Ok(Vec::new()),
            };
            if received.is_err() {
                let _ = answer.send(received);
                return;
            }
            receiver.consumer.resize(0);
            if answer.send(received).is_ok() {
                receiver.hand_over();
            }
            if receiver.rest(&router).await {
                let visibility = receiver.consumer.queue.record.definition.visibility;
                let idle = IDLE.min(Duration::from_millis(visibility.0));
                receivers.keep(&router, receiver, idle);
            }
        });
        let stopping = |_| Fault::unavailable(Reason::ShuttingDown, "this node is stopping");
        answered.await.map_err(stopping)?
    }

    /// The oldest consumer that is idle: where a single one is active, it is that one.
    fn borrow(&self, router: &Arc<Router>, queue: Arc<Queue>) -> Receiver {
        if let Some(all) = self.idle.lock().by_queue.get_mut(&queue.record.queue)
            && let Some((_, at)) = all.iter().map(|(_, one)| one.opened).zip(0..).min()
        {
            return all.swap_remove(at).1;
        }
        let id = ConsumerId(rand::random::<u64>().max(1));
        Receiver {
            consumer: Consumer::open(router, queue, id, 0, ResumeState::default()),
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
            let all = idle.by_queue.entry(queue).or_default();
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
    /// What it has in hand is the caller's.
    fn hand_over(&mut self) {
        self.consumer.report_oldest();
        let had: Vec<_> = self.consumer.in_hand().iter().copied().collect();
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
            if !consumer.has_credit() {
                break;
            }
            if let Ok(Some(News::Over(_))) | Err(_) = timeout(RECALL, consumer.step()).await {
                return false;
            }
        }
        // A limit that the queue sets holds for callers too, and a replacement would not be the active consumer.
        let definition = &consumer.queue.record.definition;
        if definition.single_active || definition.max_in_flight < MAX_IN_FLIGHT {
            return true;
        }
        if self.leased > CROWDED {
            self.leased = consumer.most_leases(router).await.unwrap_or(self.leased);
        }
        self.leased <= CROWDED
    }
}

/// Takes from a consumer all that it has in hand. Returns the settlements that give it back.
fn release(consumer: &mut Consumer) -> Vec<Said> {
    let all: Vec<_> = consumer.in_hand().iter().copied().collect();
    consumer.settled(all.iter());
    all.into_iter().map(Said::give_back).collect()
}

/// Waits for messages: at most `most`, and for the first at most so long.
async fn gather(
    router: &Arc<Router>,
    consumer: &mut Consumer,
    most: u32,
    wait: Millis,
) -> Received {
    // A new leader sends an idle consumer what was on its way from the old one. Those leases have run since.
    consumer.catch_up()?;
    let stale = release(consumer);
    if !stale.is_empty() {
        // A shard without a leader must not hold up the call.
        let (router, queue) = (Arc::clone(router), Arc::clone(&consumer.queue));
        tokio::spawn(async move { settle(&router, &queue, &stale).await });
    }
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
        let news = match timeout(left, consumer.next()).await {
            Err(_) if all.is_empty() => under_way(consumer).await,
            news => news.ok(),
        };
        match news {
            Some(News::Deliveries(more)) => {
                bytes += more.iter().map(pb::Delivery::encoded_len).sum::<usize>();
                all.extend(more);
            }
            Some(News::Lost(lost)) => {
                let lost: HashSet<_> = lost.iter().map(Receipt::encode).collect();
                all.retain(|one| !lost.contains(&one.receipt));
                bytes = all.iter().map(pb::Delivery::encoded_len).sum();
            }
            Some(News::Over(fault)) => return Err(fault),
            None => break,
        }
    }
    Ok(all)
}

/// Takes a consumer's credit back, and waits for what it was spent on. If a lease took longer to commit than callers
/// wait, every message would otherwise arrive too late and be given back, again and again.
async fn under_way(consumer: &mut Consumer) -> Option<News> {
    consumer.resize(0);
    let recalled = async {
        while consumer.has_credit() {
            if let Some(news) = consumer.step().await {
                return Some(news);
            }
        }
        None
    };
    timeout(RECALL, recalled).await.ok().flatten()
}
