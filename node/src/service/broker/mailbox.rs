//! The messages that wait for one subscriber's connection.
//!
//! Invariant: a mailbox never skips a message. When it cannot take one, it closes for good.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Scope, Topic};
use crate::{
    process::memory::{Account, Buffers, Reservation},
    telemetry::metrics,
};

/// What may wait for one subscriber: Redis's default too.
const MAX_BYTES: usize = 32 << 20;

/// Why a subscriber's connection has to end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Closed {
    /// Too much waits for it.
    Slow,
    /// Its node has missed a message, or got it too late.
    Missed,
    /// Its user has lost a right, or its token.
    Revoked,
}

/// A message, which all its deliveries share.
pub struct Content {
    /// Where it was published.
    pub channel: Bytes,
    /// What was published.
    pub payload: Bytes,
    reservation: Reservation,
}

impl Content {
    /// It counts among the pool's mailboxes until the last subscriber has taken it.
    pub(super) fn new(channel: &Bytes, payload: &[u8], buffers: &Buffers) -> Arc<Self> {
        let bytes = size_of::<Self>() + channel.len() + payload.len();
        Arc::new(Self {
            reservation: Reservation::new(buffers.clone(), Account::Mailboxes, bytes),
            channel: channel.clone(),
            // A copy, or a small message would keep a peer's whole request in memory.
            payload: Bytes::copy_from_slice(payload),
        })
    }
}

/// A message for the subscribers of one topic, who share it.
pub struct Delivery {
    /// What they have subscribed to.
    pub topic: Topic,
    /// What they get.
    pub content: Arc<Content>,
    _reservation: Reservation,
}

impl Delivery {
    pub(super) fn new(
        topic: &Topic,
        content: &Arc<Content>,
        subscribers: usize,
        buffers: &Buffers,
    ) -> Self {
        let bytes = size_of::<Self>() + subscribers * size_of::<Arc<Self>>();
        Self {
            topic: topic.clone(),
            content: Arc::clone(content),
            _reservation: Reservation::new(buffers.clone(), Account::Mailboxes, bytes),
        }
    }

    fn bytes(&self) -> usize {
        self.topic.name.len() + self.content.reservation.bytes()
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

    /// The size of the oldest message; 0 without one.
    pub fn next_bytes(&self) -> usize {
        let queue = self.queue.lock();
        queue.deliveries.front().map_or(0, |it| it.bytes())
    }

    /// Takes the oldest message, unless it has more than `largest` bytes.
    pub fn pop(&self, largest: usize) -> Option<Arc<Delivery>> {
        let mut queue = self.queue.lock();
        queue
            .deliveries
            .front()
            .filter(|it| it.bytes() <= largest)?;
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
        if self.discard() {
            metrics::get().redis.closed_subscriber(match why {
                Closed::Slow => "slow",
                Closed::Missed => "missed",
                Closed::Revoked => "revoked",
            });
        }
        self.changed.notify_one();
    }

    /// Closes it without telling or counting anybody. False if it was closed already.
    pub(super) fn discard(&self) -> bool {
        let closed = Queue {
            is_closed: true,
            ..Queue::default()
        };
        !std::mem::replace(&mut *self.queue.lock(), closed).is_closed
    }

    /// Of the messages that wait.
    pub fn bytes(&self) -> usize {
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
