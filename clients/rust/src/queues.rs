//! Message queues: what they are and hold, and the way to their producers and consumers.
//!
//! Invariant: a message is confirmed to its producer only once a majority has it on disk, and a
//! consumer's messages are leased to it alone as long as it says so.

mod consumer;
mod consumers;
mod dead_letters;
mod define;
mod delivery;
mod error;
mod extra;
mod info;
mod locate;
mod message;
mod options;
mod producer;
mod schedules;
mod settings;
#[cfg(unix)]
pub(crate) mod shutdown;
mod topics;

use std::time::Duration;

use lockstep_proto::queue::v1::{
    self as wire, DeleteQueueRequest, GetQueueRequest, ListQueuesRequest, PurgeRequest,
    queue_service_client::QueueServiceClient,
};
use tonic::{Response, Status};

pub use self::{
    consumer::Consumer,
    consumers::{ConsumerClient, ConsumerInfo, ConsumerList},
    dead_letters::{PeekedDetails, Redriven},
    delivery::{Delivery, Received},
    error::{PublishError, SettleError},
    extra::ExtraSettings,
    info::{
        Depth, PartitionInfo, PeekedMessage, PeekedState, Queue, QueueDescription, QueueInfo,
        QueueTotals,
    },
    message::{Message, Origin},
    options::QueueOptions,
    producer::{Confirmation, Producer, Published},
    schedules::{Schedule, ScheduleSpec, ScheduleTarget, Schedules},
    settings::QueueSettings,
    topics::{Subscription, Topic, Topics},
};
use crate::{
    channels::AuthChannel,
    client::{Client, Effect},
    error::RequestError,
    locks::view::Page,
    millis::{millis, to_millis},
    placement::Key,
};

/// How long a purge or a redrive may take in all: a node handles a million messages in seconds.
const BULK_LIMIT: Duration = Duration::from_secs(600);

/// The queues of a cluster; created by [`Client::queues`]. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Queues {
    client: Client,
}

impl Client {
    /// The message queues of the cluster.
    #[must_use]
    pub fn queues(&self) -> Queues {
        Queues {
            client: self.clone(),
        }
    }
}

impl Queues {
    /// Stops deliveries. Producers can go on, and consumers finish what they have.
    ///
    /// # Errors
    /// As [`Self::change`].
    pub async fn pause(&self, name: &str) -> Result<Queue, RequestError> {
        self.change(name, |settings| settings.paused = true).await
    }

    /// Lets deliveries go on.
    ///
    /// # Errors
    /// As [`Self::change`].
    pub async fn resume(&self, name: &str) -> Result<Queue, RequestError> {
        self.change(name, |settings| settings.paused = false).await
    }

    /// Deletes a queue with all its messages.
    ///
    /// # Errors
    /// If there is no such queue, if it is protected from deletion or is another queue's dead-letter queue, or if the
    /// cluster does not answer.
    pub async fn delete(&self, name: &str) -> Result<(), RequestError> {
        self.delete_if(name, String::new(), false).await
    }

    /// Deletes a queue if it holds no message, dead ones and those with consumers among them. Messages that are
    /// published at the same time are stored, and keep it, or are refused: none is lost.
    ///
    /// # Errors
    /// As [`Self::delete`], and if it holds any ([`crate::Reason::QueueNotEmpty`]).
    pub async fn delete_if_empty(&self, name: &str) -> Result<(), RequestError> {
        self.delete_if(name, String::new(), true).await
    }

    /// Deletes a queue with all its messages, even if something else manages it. A manager that still runs may create
    /// it again.
    ///
    /// # Errors
    /// If there is no such queue, if it is another's dead-letter queue, or if the cluster does not answer.
    pub async fn force_delete(&self, name: &str) -> Result<(), RequestError> {
        let refused = self.delete(name).await;
        match refused.as_ref().err().and_then(RequestError::manager) {
            Some(manager) => self.delete_if(name, manager, false).await,
            None => refused,
        }
    }

    async fn delete_if(
        &self,
        name: &str,
        manager: String,
        if_empty: bool,
    ) -> Result<(), RequestError> {
        let request = DeleteQueueRequest {
            name: name.to_owned(),
            manager,
            if_empty,
        };
        self.client
            .delete(
                self.client.request_timeout(),
                QueueServiceClient::delete_queue,
                request,
            )
            .await?;
        Ok(())
    }

    /// A queue's settings, and what it holds.
    ///
    /// # Errors
    /// If there is no such queue, or the cluster does not answer.
    pub async fn get(&self, name: &str) -> Result<QueueInfo, RequestError> {
        Ok(self.read(name, false).await?.info)
    }

    /// As [`Self::get`], with the queue's [`ExtraSettings`]: all that [`QueueOptions`] can set. It also counts the dead
    /// letters that have moved between queues.
    ///
    /// # Errors
    /// If there is no such queue, or the cluster does not answer.
    pub async fn describe(&self, name: &str) -> Result<QueueDescription, RequestError> {
        self.read(name, true).await
    }

    /// The names of the topics that feed a queue. The right to read the queue is enough.
    ///
    /// # Errors
    /// If there is no such queue, or the cluster does not answer.
    pub async fn topics_of(&self, name: &str) -> Result<Vec<String>, RequestError> {
        let request = GetQueueRequest {
            name: name.to_owned(),
            with_topics: true,
            ..Default::default()
        };
        Ok(self
            .client
            .query(QueueServiceClient::get_queue, request)
            .await?
            .topics)
    }

    async fn read(
        &self,
        name: &str,
        with_dead_letters: bool,
    ) -> Result<QueueDescription, RequestError> {
        let request = GetQueueRequest {
            name: name.to_owned(),
            with_dead_letters,
            ..Default::default()
        };
        let found = self
            .client
            .query(QueueServiceClient::get_queue, request)
            .await?;
        let extra = found.queue.as_ref().map(ExtraSettings::of);
        let received = found
            .partitions
            .iter()
            .map(|one| (one.partition, one.dead_letters_received));
        Ok(QueueDescription {
            dead_letters_received: received.collect(),
            in_dead_letter_queue: found.in_dead_letter_queue,
            suspended_dead_letter_maker: found.suspended_dead_letter_maker.clone(),
            deliverable: found.partitions.iter().map(|one| one.deliverable).sum(),
            follow_ups: found.partitions.iter().map(|one| one.follow_ups).sum(),
            follow_up_queues: found.follow_up_queues.clone(),
            extra: extra.unwrap_or_default(),
            info: found.into(),
        })
    }

    /// A page of queues, by name: at most `page_size` (1 to 1,000) from `page_token`, which is empty
    /// for the first page.
    ///
    /// # Errors
    /// If the page token is not valid, or the cluster does not answer.
    pub async fn list(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<Page<Queue>, RequestError> {
        self.list_prefix("", page_size, page_token).await
    }

    /// As [`Self::list`], of the queues whose names start with `prefix`. The right to read those is enough.
    ///
    /// # Errors
    /// As [`Self::list`].
    pub async fn list_prefix(
        &self,
        prefix: &str,
        page_size: u32,
        page_token: &str,
    ) -> Result<Page<Queue>, RequestError> {
        let request = ListQueuesRequest {
            readable_only: self.client.readable_only,
            page_size,
            page_token: page_token.to_owned(),
            prefix: prefix.to_owned(),
        };
        let listed = self
            .client
            .query(QueueServiceClient::list_queues, request)
            .await?;
        Ok(Page {
            items: listed.queues.into_iter().map(Into::into).collect(),
            next_page_token: Some(listed.next_page_token).filter(|token| !token.is_empty()),
        })
    }

    /// Messages of one partition, from the first after `after_sequence`, at most `limit` (1 to 1,000), and
    /// fewer if they are large. They stay where they are.
    ///
    /// # Errors
    /// If there is no such queue or partition, or the cluster does not answer.
    pub async fn peek(
        &self,
        name: &str,
        partition: u32,
        after_sequence: u64,
        limit: u32,
    ) -> Result<Vec<PeekedMessage>, RequestError> {
        let seen = self
            .peek_details(name, partition, after_sequence, limit)
            .await?;
        Ok(seen.into_iter().map(|details| details.peeked).collect())
    }

    /// Drops all messages that wait, and says how many. Those with consumers and dead ones stay: see
    /// [`Self::purge_dead_letters`].
    ///
    /// # Errors
    /// If there is no such queue, or the cluster does not answer. Some messages may be dropped then.
    pub async fn purge(&self, name: &str) -> Result<u64, RequestError> {
        let request = PurgeRequest {
            queue: name.to_owned(),
            in_flight: false,
        };
        let purged = self.bulk(QueueServiceClient::purge, request).await?;
        Ok(purged.messages)
    }

    /// Gives dead messages another chance, and says how many: those of the queue at its tail, or in their place if they
    /// block their key; those that came from another queue at the tail of the queue that has its name. They stay if there is none.
    ///
    /// # Errors
    /// If there is no such queue, or the cluster does not answer. Some messages may have moved then.
    pub async fn redrive(&self, name: &str) -> Result<u64, RequestError> {
        Ok(self.redrive_all(name).await?.messages)
    }

    /// Sends messages to a queue; see [`Producer`]. Must be called within a tokio runtime.
    pub fn producer(&self, queue: impl Into<String>) -> Producer {
        Producer::start(self.client.clone(), queue.into())
    }

    /// Takes messages from a queue, at most `concurrency` at a time; see [`Consumer`]. It fetches so many whether or
    /// not you ask for them, so name as many as you handle at once. 0 counts as 1, and more than 4,096 as that.
    /// Must be called within a tokio runtime.
    pub fn consumer(&self, queue: impl Into<String>, concurrency: u32) -> Consumer {
        Consumer::start(self.client.clone(), queue.into(), concurrency)
    }

    /// Sends a request that works through all messages of a queue.
    async fn bulk<R: Clone, T>(
        &self,
        method: impl AsyncFn(&mut QueueServiceClient<AuthChannel>, R) -> Result<Response<T>, Status>,
        request: R,
    ) -> Result<T, RequestError> {
        self.client
            .unary_for(BULK_LIMIT, &Key::Any, Effect::Exclusive, method, request)
            .await
    }
}

/// The origin of a message on the wire.
fn origin(origin: wire::Origin) -> Origin {
    Origin {
        queue: origin.queue,
        partition: origin.partition,
        sequence: origin.sequence,
        reason: origin.reason,
        attempts: origin.attempts,
    }
}
