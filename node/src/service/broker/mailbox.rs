//! The messages that wait for one subscriber's connection.
//!
//! Invariant: a mailbox never skips a message. When it cannot take one, it closes for good.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Scope, Topic};
use crate::telemetry::metrics;

/// What may wait for one subscriber: Redis's default too.
const MAX_BYTES: usize = 32 << 20;

/// Why a subscriber's connection has to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closed {
    /// Too much waits for it.
    Slow,
    /// Its node has missed messages of another.
    Missed,
    /// Its user has lost a right, or its token.
    Revoked,
}

/// A message for the subscribers of one topic, who share it.
pub struct Delivery {
    /// What they have subscribed to.
    pub topic: Topic,
    /// Where it was published.
    pub channel: Bytes,
    /// Its content.
    pub payload: Bytes,
    charged: usize,
    node_bytes: Arc<AtomicUsize>,
}

impl Delivery {
    /// It counts in `node_bytes` until the last subscriber has taken it.
    pub(super) fn new(
        topic: &Topic,
        channel: &[u8],
        payload: &[u8],
        subscribers: usize,
        node_bytes: &Arc<AtomicUsize>,
    ) -> Self {
        // Copies, or a small message would keep a peer's whole request in memory.
        let mut delivery = Self {
            topic: topic.clone(),
            channel: Bytes::copy_from_slice(channel),
            payload: Bytes::copy_from_slice(payload),
            charged: 0,
            node_bytes: Arc::clone(node_bytes),
        };
        delivery.charged = delivery.bytes() + subscribers * size_of::<Arc<Self>>();
        node_bytes.fetch_add(delivery.charged, Relaxed);
        delivery
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.topic.name.len() + self.channel.len() + self.payload.len()
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        self.node_bytes.fetch_sub(self.charged, Relaxed);
    }
}

#[derive(Default)]
struct Queue {
    deliveries: VecDeque<Arc<Delivery>>,
    bytes: usize,
    is_closed: bool,
}

/// See the module.
pub struct Mailbox {
    pub(super) id: u64,
    /// Of all its subscriptions.
    pub scope: Scope,
    queue: Mutex<Queue>,
    changed: Notify,
}

impl Mailbox {
    /// An empty one.
    #[must_use]
    pub fn new(scope: Scope) -> Self {
        static NEXT_ID: AtomicU64 = AtomicU64::new(0);
        Self {
            id: NEXT_ID.fetch_add(1, Relaxed),
            scope,
            queue: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Waits until it has a message, or is closed. Cancel safe.
    pub async fn ready(&self) {
        while self.bytes() == 0 && !self.is_closed() {
            self.changed.notified().await;
        }
    }

    /// Takes the oldest message.
    pub fn pop(&self) -> Option<Arc<Delivery>> {
        let mut queue = self.queue.lock();
        let delivery = queue.deliveries.pop_front()?;
        if queue.deliveries.is_empty() {
            queue.deliveries.shrink_to(16);
        }
        queue.bytes -= delivery.bytes();
        Some(delivery)
    }

    /// How many messages wait.
    pub fn waiting(&self) -> usize {
        self.queue.lock().deliveries.len()
    }

    /// True if its connection has to end.
    pub fn is_closed(&self) -> bool {
        self.queue.lock().is_closed
    }

    /// Drops what waits, and takes no more.
    pub fn close(&self, why: Closed) {
        let closed = Queue {
            is_closed: true,
            ..Queue::default()
        };
        if !std::mem::replace(&mut *self.queue.lock(), closed).is_closed {
            metrics::get().redis.closed_subscriber(match why {
                Closed::Slow => "slow",
                Closed::Missed => "missed",
                Closed::Revoked => "revoked",
            });
        }
        self.changed.notify_one();
    }

    pub(super) fn bytes(&self) -> usize {
        self.queue.lock().bytes
    }

    pub(super) fn push(&self, delivery: &Arc<Delivery>) {
        let mut queue = self.queue.lock();
        if queue.bytes + delivery.bytes() > MAX_BYTES {
            drop(queue);
            self.close(Closed::Slow);
        } else if !queue.is_closed {
            queue.bytes += delivery.bytes();
            queue.deliveries.push_back(Arc::clone(delivery));
            self.changed.notify_one();
        }
    }
}
