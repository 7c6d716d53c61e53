//! A message that a consumer has.
//!
//! Invariant: it is settled once: by its consumer, or, if that drops it, by giving it back.

use std::{fmt, ops::Deref, sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_model::queue::{ErrorText, id::QueueName};
use lockstep_proto::queue::v1 as wire;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

use super::{
    consumer::{Lease, Shared, Verdict},
    error::{PublishError, SettleError},
    message::{Message, Origin},
};
use crate::trace;

/// The error text that a message keeps after a panic.
pub(super) const PANICKED: &str = "the handler panicked";

/// A message, and the lease on it. The lease is extended for as long as this value lives, but only up to the queue's
/// [attempt timeout](super::QueueOptions::attempt_timeout). Shortly before that, the try fails and the lease is
/// [lost](Self::lost).
///
/// Dropping it without settling it gives the message back at once, which counts as no try; if that
/// happens in a panic, the try counts as failed.
pub struct Delivery {
    received: Received,
    origin_error: Option<String>,
    receipt: Bytes,
    lease: watch::Receiver<Lease>,
    shared: Arc<Shared>,
    span: tracing::Span,
    follow_up: Mutex<Option<Box<wire::FollowUp>>>,
    /// True if its queue has an attempt timeout.
    pub(super) has_timeout: bool,
}

/// What a consumer learns of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Received {
    /// The message.
    pub message: Message,
    /// Where it was.
    pub partition: u32,
    /// Its place there.
    pub sequence: u64,
    /// How often it was tried before.
    pub attempts: u32,
    /// How long ago it was published, as of its delivery.
    pub age: Duration,
    /// Where it was given up, if it came from another queue.
    pub origin: Option<Origin>,
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Delivery")
            .field("received", &self.received)
            .field("lease", &*self.lease.borrow())
            .finish_non_exhaustive()
    }
}

impl Deref for Delivery {
    type Target = Received;

    fn deref(&self) -> &Received {
        &self.received
    }
}

impl Delivery {
    pub(super) fn new(
        received: Received,
        origin_error: Option<String>,
        receipt: Bytes,
        lease: watch::Receiver<Lease>,
        has_timeout: bool,
        shared: Arc<Shared>,
    ) -> Self {
        Self {
            span: trace::process(
                &shared.queue,
                received.message.headers.get(trace::TRACEPARENT),
            ),
            received,
            origin_error,
            receipt,
            lease,
            shared,
            follow_up: Mutex::new(None),
            has_timeout,
        }
    }

    /// It is about to be handed out. False if it is too late for that.
    pub(super) fn begin(&self) -> bool {
        (!self.has_timeout || self.shared.begin(&self.receipt)) && self.is_leased()
    }

    /// Has the acknowledgement publish a message to a queue, in the same step: exactly once, however often this message
    /// is delivered. Give it this message's key to keep that key's order there. Nothing is published unless the try
    /// succeeds, and a second call replaces the first.
    ///
    /// It needs the right to publish to that queue. If the cluster refuses the follow-up, the try fails with that error.
    ///
    /// # Errors
    /// If no queue would take the message.
    pub fn set_follow_up(
        &self,
        queue: impl Into<String>,
        message: impl Into<Message>,
    ) -> Result<(), PublishError> {
        let (queue, mut message) = (queue.into(), message.into());
        QueueName::new(&queue).map_err(|bad| PublishError::Invalid {
            reason: bad.to_string(),
        })?;
        if let Some(context) = trace::traceparent(&self.span) {
            let header = message.headers.entry(trace::TRACEPARENT.to_owned());
            header.or_insert(context);
        }
        let message = Some(message.into_wire()?);
        *self.follow_up.lock() = Some(Box::new(wire::FollowUp { queue, message }));
        Ok(())
    }

    /// What says that it is done.
    pub(super) fn success(&self) -> Verdict {
        let follow_up = self.follow_up.lock().take();
        follow_up.map_or(Verdict::Ack, Verdict::FollowUp)
    }

    /// True if its queue has an [attempt timeout](super::QueueOptions::attempt_timeout). Its handler should then end
    /// when the lease is [lost](Self::lost).
    #[must_use]
    pub const fn has_attempt_timeout(&self) -> bool {
        self.has_timeout
    }

    /// The span in which to process it: it continues the publisher's trace, and ends with this value.
    #[must_use]
    pub const fn span(&self) -> &tracing::Span {
        &self.span
    }

    /// In a dead-letter queue: the last error text that a consumer gave in the queue that the message came from.
    #[must_use]
    pub fn origin_error(&self) -> Option<&str> {
        self.origin_error.as_deref().filter(|text| !text.is_empty())
    }

    /// The message is done. This is told to the cluster whether or not the future is awaited; it
    /// resolves once a majority has it on disk.
    ///
    /// # Errors
    /// If the message may be delivered again, because the lease was lost or its follow-up was refused.
    pub fn ack(self) -> impl Future<Output = Result<(), SettleError>> + Send + 'static {
        self.settle(self.success())
    }

    /// The try failed: the message is delivered again after `delay` (up to a year), or given up if it was
    /// tried too often. With a delay of zero, the queue's backoff applies if that is set. Otherwise as [`Self::ack`].
    ///
    /// # Errors
    /// As [`Self::ack`].
    pub fn nack(
        self,
        delay: Duration,
    ) -> impl Future<Output = Result<(), SettleError>> + Send + 'static {
        self.settle(Verdict::Nack(delay, String::new()))
    }

    /// As [`Self::nack`], and the message keeps the first 1,024 bytes of the error's text, also as a dead letter.
    ///
    /// # Errors
    /// As [`Self::ack`].
    pub fn nack_with_error<E: fmt::Display>(
        self,
        delay: Duration,
        error: E,
    ) -> impl Future<Output = Result<(), SettleError>> + Send + 'static {
        self.settle(Verdict::Nack(delay, error_text(&error)))
    }

    /// As [`Self::nack_with_error`], after the queue's [backoff](super::QueueOptions::min_backoff): by default 1 s, 2 s,
    /// 4 s and so on, up to a minute.
    ///
    /// # Errors
    /// As [`Self::ack`].
    pub fn nack_with_backoff<E: fmt::Display>(
        self,
        error: E,
    ) -> impl Future<Output = Result<(), SettleError>> + Send + 'static {
        self.settle(Verdict::Backoff(error_text(&error)))
    }

    /// No try can succeed: the message is given up at once. Otherwise as [`Self::ack`].
    ///
    /// # Errors
    /// As [`Self::ack`].
    pub fn reject(self) -> impl Future<Output = Result<(), SettleError>> + Send + 'static {
        self.settle(Verdict::Reject(String::new()))
    }

    /// As [`Self::reject`], and the dead letter keeps the first 1,024 bytes of the error's text.
    ///
    /// # Errors
    /// As [`Self::ack`].
    pub fn reject_with_error<E: fmt::Display>(
        self,
        error: E,
    ) -> impl Future<Output = Result<(), SettleError>> + Send + 'static {
        self.settle(Verdict::Reject(error_text(&error)))
    }

    /// False if another consumer may have the message by now. By this process's clock, and as far as it
    /// has heard.
    #[must_use]
    pub fn is_leased(&self) -> bool {
        self.lease.borrow().holds()
    }

    /// Resolves when the lease is lost: another consumer may have the message then. Never resolves if
    /// the message is settled first.
    pub fn lost(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        let mut lease = self.lease.clone();
        async move {
            if lease.wait_for(|lease| !lease.holds()).await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// As the public ways to settle; the message stays visible to those who share this value.
    pub(super) fn settle(
        &self,
        verdict: Verdict,
    ) -> impl Future<Output = Result<(), SettleError>> + Send + 'static + use<> {
        let (told, answer) = oneshot::channel();
        self.shared.settle(&self.receipt, verdict, Some(told));
        async move { answer.await.unwrap_or(Err(SettleError::UnknownOutcome)) }
    }
}

/// As much of an error's text as a message keeps: a longer one could make a request too large.
pub(super) fn error_text(error: &impl fmt::Display) -> String {
    let text = ErrorText::truncated(&error.to_string());
    text.map(|text| text.as_str().to_owned())
        .unwrap_or_default()
}

impl Drop for Delivery {
    fn drop(&mut self) {
        // One that would be given back after each panic would come for ever.
        let verdict = if std::thread::panicking() {
            Verdict::Nack(Duration::ZERO, PANICKED.to_owned())
        } else {
            Verdict::GiveBack
        };
        self.shared.settle(&self.receipt, verdict, None);
    }
}
