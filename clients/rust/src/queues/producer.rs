//! Sending messages.
//!
//! Invariants: a message is stored once, however often it is sent; messages are stored in the order in
//! which they were given, also if some have to wait for room; what waits is bounded.
//!
//! Small requests and full ones are pipelined. Behind any other, the next one fills until the answer comes: batches grow
//! with the load, and a lone message waits for nobody.

mod failure_log;
mod outbox;
mod sender;

use std::{
    fmt,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

use parking_lot::Mutex;
use prost::Message as _;
use tokio::sync::{Notify, Semaphore, oneshot, watch};

use self::{
    failure_log::FailureLog,
    outbox::{Outbox, Submission},
};
use super::{error::PublishError, message::Message};
use crate::{client::Client, lease_time::LeaseTime, trace};

/// Bytes of messages without an answer that a producer keeps: several full requests, so that the next
/// one is always ready.
const ROOM_BYTES: usize = 16 << 20;
/// What a message takes beside its own bytes; so it bounds their number too, to 65,536.
const MESSAGE_OVERHEAD: usize = 256;
/// How long a message is tried: enough for several elections, and far below the hour for which the
/// cluster remembers what a producer has sent.
const PUBLISH_LIMIT: Duration = Duration::from_secs(60);

/// Sends messages to one queue or topic; created by [`super::Queues::producer`] or [`super::Topics::producer`]. Clones
/// share it.
///
/// Messages without a key that one producer sends are kept in order, in one partition. A few producers
/// share one; many spread over the partitions.
#[derive(Clone)]
pub struct Producer {
    handle: Arc<Handle>,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Producer")
            .field("queue", &self.handle.shared.queue)
            .finish()
    }
}

/// What became of a message that is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Published {
    /// It is stored. For a topic, in every subscription that it matches, and both numbers are 0.
    Stored {
        /// In which partition.
        partition: u32,
        /// Its place there.
        sequence: u64,
    },
    /// It was stored before: by an earlier try, or under the same message id.
    Duplicate,
}

/// Resolves when the cluster has answered for a message. The message is sent whether or not anybody
/// waits for this; if nobody does, a failure is logged.
#[must_use = "only this says whether the message is stored"]
#[derive(Debug)]
pub struct Confirmation {
    answer: oneshot::Receiver<Result<Published, PublishError>>,
    failures: Arc<FailureLog>,
    _span: tracing::Span,
}

impl Drop for Confirmation {
    fn drop(&mut self) {
        // From here on, the outbox logs the failure.
        self.answer.close();
        if let Ok(Err(error)) = self.answer.try_recv() {
            self.failures.add(error);
        }
    }
}

impl Future for Confirmation {
    type Output = Result<Published, PublishError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let answer = Pin::new(&mut self.answer).poll(context);
        answer.map(|answer| answer.unwrap_or(Err(PublishError::Closed)))
    }
}

/// What the handles and the sending task share.
struct Shared {
    client: Client,
    queue: String,
    /// `queue` names a topic.
    is_topic: bool,
    outbox: Mutex<Outbox>,
    failures: Arc<FailureLog>,
    /// Wakes the task: there is something to send, or nothing more will come.
    wake: Notify,
    /// Bytes that may still be given to the producer.
    room: Arc<Semaphore>,
    /// Everything before this message is answered; see [`Outbox::answered_below`].
    answered_below: watch::Sender<u64>,
    /// True once the task has ended.
    ended: watch::Sender<bool>,
}

/// Held by [`Producer`]s: the last one to go closes the outbox.
struct Handle {
    shared: Arc<Shared>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.shared.close();
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let messages = self.outbox.get_mut().unconfirmed();
        if messages > 0 {
            tracing::warn!(
                to = self.queue,
                messages,
                "the client ended with unconfirmed messages, which may be lost: close the producer first, and wait for that"
            );
        }
    }
}

impl Shared {
    fn close(&self) {
        self.room.close();
        self.outbox.lock().close();
        self.wake.notify_one();
    }
}

impl Producer {
    pub(super) fn start(client: Client, queue: String) -> Self {
        Self::spawn(client, queue, false)
    }

    pub(super) fn start_for_topic(client: Client, topic: String) -> Self {
        Self::spawn(client, topic, true)
    }

    fn spawn(client: Client, queue: String, is_topic: bool) -> Self {
        let shared = Arc::new(Shared {
            failures: Arc::new(FailureLog::new(queue.clone())),
            client,
            queue,
            is_topic,
            outbox: Mutex::new(Outbox::new(rand::random())),
            wake: Notify::new(),
            room: Arc::new(Semaphore::new(ROOM_BYTES)),
            answered_below: watch::Sender::new(0),
            ended: watch::Sender::new(false),
        });
        tokio::spawn(sender::run(Arc::clone(&shared)));
        Self {
            handle: Arc::new(Handle { shared }),
        }
    }

    /// Gives a message to the producer, once there is room for it, and returns what tells when it is
    /// stored. Dropping the future before it is ready sends nothing.
    ///
    /// # Errors
    /// If no queue would take the message, or the producer is closed.
    pub async fn send(&self, message: impl Into<Message>) -> Result<Confirmation, PublishError> {
        let shared = &self.handle.shared;
        let (mut message, span) = (message.into(), trace::send(&shared.queue));
        if let Some(context) = trace::traceparent(&span) {
            message
                .headers
                .entry(trace::TRACEPARENT.to_owned())
                .or_insert(context);
        }
        let message = message.into_wire()?;
        let bytes = message.encoded_len();
        // A message is far smaller than the room.
        let cost = u32::try_from(bytes + MESSAGE_OVERHEAD).unwrap_or(u32::MAX);
        let room = Arc::clone(&shared.room).acquire_many_owned(cost).await;
        let room = room.map_err(|_| PublishError::Closed)?;
        let (result, answer) = oneshot::channel();
        shared.outbox.lock().push(Submission {
            message,
            bytes,
            started: LeaseTime::now(),
            result,
            failures: Arc::clone(&shared.failures),
            room,
        });
        shared.wake.notify_one();
        Ok(Confirmation {
            answer,
            failures: Arc::clone(&shared.failures),
            _span: span,
        })
    }

    /// Sends a message, and waits until it is stored. For many messages, [`Self::send`] them first and
    /// look at their confirmations afterwards.
    ///
    /// # Errors
    /// If the message is not stored, or that is not known.
    pub async fn publish(&self, message: impl Into<Message>) -> Result<Published, PublishError> {
        self.send(message).await?.await
    }

    /// Waits until everything that was sent before is answered; the confirmations say how.
    pub async fn flush(&self) {
        let shared = &self.handle.shared;
        let last = shared.outbox.lock().next_ordinal();
        let mut answered = shared.answered_below.subscribe();
        // The sender lives as long as this handle.
        let _answered = answered.wait_for(|below| *below >= last).await;
    }

    /// Takes no more messages, from any clone, waits until all are answered, and frees the producer's
    /// place in the queue. A producer that is dropped instead does that in the background.
    pub async fn close(self) {
        self.handle.shared.close();
        let mut ended = self.handle.shared.ended.subscribe();
        // The sender lives as long as this handle.
        let _ended = ended.wait_for(|ended| *ended).await;
        self.handle.shared.failures.flush();
    }
}
