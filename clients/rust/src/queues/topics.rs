//! Topics: one publish for several queues.
//!
//! Invariant: a message is confirmed once every queue has it that was subscribed when it was sent, and whose filter it
//! matches.

use std::collections::BTreeMap;

use lockstep_proto::queue::v1::{self as wire, topic_service_client::TopicServiceClient};

use super::Producer;
use crate::{client::Client, error::RequestError, locks::view::Page};

/// The topics of a cluster; created by [`Client::topics`]. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Topics {
    client: Client,
}

/// A topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Topic {
    /// Its name.
    pub name: String,
    /// The queues that get its messages, by name.
    pub subscriptions: Vec<Subscription>,
    /// What alone may change it, such as a Kubernetes object.
    pub manager: Option<String>,
}

/// A queue that gets messages of a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subscription {
    /// The queue's name.
    pub queue: String,
    /// It gets the messages that have all these headers, with exactly these values.
    pub filter: BTreeMap<String, String>,
    /// The user who subscribed last, if that is known. Only the cluster sets it.
    pub maker: Option<String>,
    /// Its maker lacks the right to the topic or the queue, so it gets no messages. Subscribe again to adopt it.
    pub is_suspended: bool,
}

impl Subscription {
    /// Of all messages.
    #[must_use]
    pub fn new(queue: impl Into<String>) -> Self {
        Self {
            queue: queue.into(),
            filter: BTreeMap::new(),
            maker: None,
            is_suspended: false,
        }
    }

    /// Only of those that also have this header, with this value: at most 8 headers, of 1,024 bytes together.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.filter.insert(name.into(), value.into());
        self
    }
}

impl From<wire::Topic> for Topic {
    fn from(topic: wire::Topic) -> Self {
        let subscriptions = topic.subscriptions.into_iter().map(|one| Subscription {
            queue: one.queue,
            filter: one.filter.into_iter().collect(),
            maker: Some(one.maker).filter(|maker| !maker.is_empty()),
            is_suspended: one.suspended,
        });
        Self {
            name: topic.name,
            subscriptions: subscriptions.collect(),
            manager: Some(topic.manager).filter(|manager| !manager.is_empty()),
        }
    }
}

impl Client {
    /// The topics of the cluster.
    #[must_use]
    pub fn topics(&self) -> Topics {
        Topics {
            client: self.clone(),
        }
    }
}

impl Topics {
    /// Creates a topic: 1 to 255 bytes of UTF-8 without control characters. If it exists, it stays as it is.
    ///
    /// # Errors
    /// If the name is not valid, or the cluster does not answer.
    pub async fn create(&self, name: &str) -> Result<(), RequestError> {
        let name = name.to_owned();
        let request = wire::CreateTopicRequest { name };
        let created = self.client.unary(TopicServiceClient::create_topic, request);
        created.await.map(drop)
    }

    /// Deletes a topic and its subscriptions. The queues keep their messages.
    ///
    /// # Errors
    /// If there is no such topic, something else manages it, or the cluster does not answer.
    pub async fn delete(&self, name: &str) -> Result<(), RequestError> {
        self.delete_as(name, String::new()).await
    }

    /// Deletes a topic even if something else manages it. A manager that still runs may create it again.
    ///
    /// # Errors
    /// If there is no such topic, or the cluster does not answer.
    pub async fn force_delete(&self, name: &str) -> Result<(), RequestError> {
        let refused = self.delete(name).await;
        match refused.as_ref().err().and_then(RequestError::manager) {
            Some(manager) => self.delete_as(name, manager).await,
            None => refused,
        }
    }

    async fn delete_as(&self, name: &str, manager: String) -> Result<(), RequestError> {
        let name = name.to_owned();
        let request = wire::DeleteTopicRequest { name, manager };
        let limit = self.client.request_timeout();
        let deleted = self
            .client
            .delete(limit, TopicServiceClient::delete_topic, request);
        deleted.await.map(drop)
    }

    /// A topic and its subscriptions.
    ///
    /// # Errors
    /// If there is no such topic, or the cluster does not answer.
    pub async fn get(&self, name: &str) -> Result<Topic, RequestError> {
        let name = name.to_owned();
        let request = wire::GetTopicRequest { name };
        let found = self.client.query(TopicServiceClient::get_topic, request);
        Ok(found.await?.topic.unwrap_or_default().into())
    }

    /// A page of topics, by name: at most `page_size` (1 to 1,000) from `page_token`, which is empty for the first page.
    ///
    /// # Errors
    /// If the page token is not valid, or the cluster does not answer.
    pub async fn list(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<Page<Topic>, RequestError> {
        let request = wire::ListTopicsRequest {
            readable_only: self.client.readable_only,
            page_size,
            page_token: page_token.to_owned(),
        };
        let listed = self.client.query(TopicServiceClient::list_topics, request);
        let listed = listed.await?;
        Ok(Page {
            items: listed.topics.into_iter().map(Into::into).collect(),
            next_page_token: Some(listed.next_page_token).filter(|token| !token.is_empty()),
        })
    }

    /// Subscribes a queue, or replaces its filter. It gets what is published from now on, while the caller has the
    /// right to the topic and the queue.
    ///
    /// # Errors
    /// If the topic or the queue does not exist, something else manages the topic, or the cluster does not answer.
    pub async fn subscribe(
        &self,
        topic: &str,
        subscription: Subscription,
    ) -> Result<(), RequestError> {
        let request = wire::SubscribeRequest {
            topic: topic.to_owned(),
            queue: subscription.queue,
            filter: subscription.filter.into_iter().collect(),
        };
        let subscribed = self.client.unary(TopicServiceClient::subscribe, request);
        subscribed.await.map(drop)
    }

    /// Ends a subscription, if there is one. The queue keeps its messages.
    ///
    /// # Errors
    /// If there is no such topic, something else manages it, or the cluster does not answer.
    pub async fn unsubscribe(&self, topic: &str, queue: &str) -> Result<(), RequestError> {
        let request = wire::UnsubscribeRequest {
            topic: topic.to_owned(),
            queue: queue.to_owned(),
        };
        let ended = self.client.unary(TopicServiceClient::unsubscribe, request);
        ended.await.map(drop)
    }

    /// Sends messages to a topic; see [`Producer`]. Must be called within a tokio runtime.
    pub fn producer(&self, topic: impl Into<String>) -> Producer {
        Producer::start_for_topic(self.client.clone(), topic.into())
    }
}
