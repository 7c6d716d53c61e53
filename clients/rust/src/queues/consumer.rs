//! Taking messages.
//!
//! Invariants: a consumer has at most as many messages as it asked for; each is leased to it until it is
//! settled, or visibly lost; what it has not begun with is given back as soon as it stops.

mod attempt;
mod held;
mod leases;
mod link;

use std::{
    fmt,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    sync::{Notify, mpsc, oneshot, watch},
    task::JoinSet,
};
use tracing::Instrument as _;

pub(super) use self::held::{Lease, Verdict};
use self::leases::Leases;
use super::{
    delivery::{Delivery, PANICKED, error_text},
    error::SettleError,
};
use crate::{client::Client, error::RequestError, lease_time::LeaseTime};

/// Most messages of a consumer at a time: more than one is never leased by a partition.
const MAX_CONCURRENCY: u32 = 4_096;

/// Takes messages from one queue; created by [`super::Queues::consumer`].
///
/// It finds another node when one fails, and keeps its messages. Dropping it gives back what nobody has
/// taken from it; those that were taken stay leased until they are settled.
#[derive(Debug)]
pub struct Consumer {
    deliveries: mpsc::Receiver<Result<Delivery, RequestError>>,
    handle: Handle,
    ended: Option<RequestError>,
}

/// What a consumer, its task and its deliveries share.
pub(super) struct Shared {
    client: Client,
    pub(super) queue: String,
    /// How the cluster knows this consumer on whatever node.
    id: u64,
    leases: Mutex<Leases>,
    /// Wakes the task: there is something to tell the cluster.
    wake: Notify,
    /// True once the task has ended.
    ended: watch::Sender<bool>,
}

/// Stops the consumer when it goes.
#[derive(Debug)]
struct Handle(Arc<Shared>);

impl Drop for Handle {
    fn drop(&mut self) {
        self.0.stop();
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("queue", &self.queue)
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl Shared {
    /// Says what becomes of a message; nothing happens if it was settled before.
    pub(super) fn settle(
        &self,
        receipt: &Bytes,
        verdict: Verdict,
        told: Option<oneshot::Sender<Result<(), SettleError>>>,
    ) {
        let mut leases = self.leases.lock();
        leases.settle(receipt, verdict, told, LeaseTime::now());
        drop(leases);
        self.wake.notify_one();
    }

    /// See [`Leases::begin`].
    pub(super) fn begin(&self, receipt: &Bytes) -> bool {
        let (mut leases, now) = (self.leases.lock(), LeaseTime::now());
        let has_begun = leases.begin(receipt, now);
        let has_news = leases.has_news(now);
        drop(leases);
        if has_news {
            self.wake.notify_one();
        }
        has_begun
    }

    fn stop(&self) {
        self.leases.lock().stop();
        self.wake.notify_one();
    }
}

impl Consumer {
    pub(super) fn start(client: Client, queue: String, concurrency: u32) -> Self {
        let concurrency = concurrency.clamp(1, MAX_CONCURRENCY);
        let shared = Arc::new(Shared {
            client,
            queue,
            id: rand::random(),
            leases: Mutex::new(Leases::new(concurrency)),
            wake: Notify::new(),
            ended: watch::Sender::new(false),
        });
        // Each partition may send as many once more, if messages were lost and are sent again.
        let (sender, deliveries) = mpsc::channel(2 * MAX_CONCURRENCY as usize);
        tokio::spawn(link::run(Arc::clone(&shared), sender));
        Self {
            deliveries,
            handle: Handle(shared),
            ended: None,
        }
    }

    /// The next message. Waits for one, and for a cluster that does not answer. Cancel-safe: no message
    /// is missed.
    ///
    /// # Errors
    /// If the cluster refuses the consumer, for example because there is no such queue. The consumer is
    /// then over.
    pub async fn next(&mut self) -> Result<Delivery, RequestError> {
        loop {
            if let Some(error) = &self.ended {
                return Err(error.clone());
            }
            match self.deliveries.recv().await {
                Some(Ok(delivery)) if delivery.begin() => return Ok(delivery),
                // Nobody has looked at it in time.
                Some(Ok(_)) => {}
                Some(Err(error)) => self.ended = Some(error),
                None => {
                    self.ended = Some(RequestError::Unreachable {
                        after: Duration::ZERO,
                        last: "the runtime was shut down".to_owned(),
                    });
                }
            }
        }
    }

    /// Handles messages until `stop` resolves, each in a task of its own, as many at a time as the
    /// consumer was created for. A message is acknowledged if `handle` returns `Ok`. If it fails or
    /// panics, the message keeps the text of the error, and is tried again after the queue's
    /// [backoff](super::QueueOptions::min_backoff); after a panic at once, unless the queue sets one. In a queue with an
    /// [attempt timeout](super::QueueOptions::attempt_timeout), a handler is cancelled when its lease is lost.
    ///
    /// When `stop` resolves, what was not begun is given back, and what was is finished. If this future is
    /// dropped instead, all of it is given back at once. [`shutdown_signal`](crate::shutdown_signal) stops at SIGTERM;
    /// `std::future::pending()` never does.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn run<H, F, E>(
        mut self,
        stop: impl Future<Output = ()>,
        handle: H,
    ) -> Result<(), RequestError>
    where
        H: Fn(Arc<Delivery>) -> F,
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display + Send + 'static,
    {
        tokio::pin!(stop);
        let mut handlers = JoinSet::new();
        let ended = loop {
            let next = tokio::select! {
                () = &mut stop => break Ok(()),
                Some(_) = handlers.join_next() => continue,
                next = self.next() => next,
            };
            let delivery = match next {
                Ok(delivery) => Arc::new(delivery),
                Err(error) => break Err(error),
            };
            // A handler may panic while it makes its future, outside of its task.
            match catch_unwind(AssertUnwindSafe(|| handle(Arc::clone(&delivery)))) {
                Ok(handling) => {
                    let span = delivery.span().clone();
                    handlers.spawn(conclude(delivery, handling).instrument(span));
                }
                Err(_) => drop(delivery.settle(Verdict::Nack(Duration::ZERO, PANICKED.to_owned()))),
            }
        };
        tokio::join!(self.close(), async {
            while handlers.join_next().await.is_some() {}
        });
        ended
    }

    /// Takes no more messages, and gives back at once those that nobody has taken from it. Returns when
    /// all others are settled or dropped too, and the cluster has confirmed it.
    pub async fn close(self) {
        let Self {
            deliveries, handle, ..
        } = self;
        let mut ended = handle.0.ended.subscribe();
        drop(deliveries);
        handle.0.stop();
        // The sender lives as long as the handle.
        let _ended = ended.wait_for(|ended| *ended).await;
    }
}

/// Settles a message as its handler says.
async fn conclude<E: fmt::Display>(
    delivery: Arc<Delivery>,
    handling: impl Future<Output = Result<(), E>>,
) {
    let handled = tokio::select! {
        biased;
        handled = handling => handled,
        () = async { delivery.lost().await }, if delivery.has_timeout => {
            tracing::warn!(
                partition = delivery.partition,
                sequence = delivery.sequence,
                "a handler is cancelled: its attempt has timed out, or its lease is lost"
            );
            return;
        }
    };
    let verdict = match handled {
        Ok(()) => delivery.success(),
        Err(error) => {
            tracing::warn!(
                partition = delivery.partition,
                sequence = delivery.sequence,
                %error,
                "a message was not handled: it is tried again"
            );
            Verdict::Backoff(error_text(&error))
        }
    };
    if let Err(error) = delivery.settle(verdict).await {
        tracing::warn!(
            partition = delivery.partition,
            sequence = delivery.sequence,
            %error,
            "a message was handled, but not settled"
        );
    }
}
