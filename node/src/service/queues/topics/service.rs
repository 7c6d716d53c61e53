//! The bodies of the operations in `entry.rs`.
//!
//! Invariant: what goes into the log is within every bound that the model checks when it decodes.

use std::{
    collections::{BTreeMap, HashMap},
    slice,
};

use lockstep_model::{
    meta::MAX_MANAGER_BYTES,
    topic::{Filter, MAX_SUBSCRIPTIONS, Topic, TopicChange, TopicRefusal},
};
use lockstep_proto::queue::v1 as pb;

use super::{change, look_up, page, suspension::SubscriptionCheck};
use crate::{
    auth::{Authorizer, Call, Service},
    error::fault::Fault,
    service::{
        context::EntryPoint,
        queues::{convert, definitions::Definitions, publish::Publisher},
        readable,
    },
};

/// Serves clients' topics.
pub struct TopicServer {
    pub(super) entry: EntryPoint,
    authorizer: Authorizer,
    queues: Definitions,
    publisher: Publisher,
}

impl TopicServer {
    /// A server at this way in.
    #[must_use]
    pub fn new(entry: EntryPoint, authorizer: Authorizer) -> Self {
        Self {
            entry,
            authorizer,
            queues: Definitions::default(),
            publisher: Publisher::default(),
        }
    }

    async fn change<R: Default>(&self, wanted: TopicChange) -> Result<R, Fault> {
        let router = self.entry.router()?;
        change(&router, wanted).await?;
        Ok(R::default())
    }

    /// A subscription decides who sees messages, so its changes are audited like administration.
    async fn audited<R: Default>(
        &self,
        call: &Call,
        topic: &str,
        queue: &str,
        wanted: TopicChange,
    ) -> Result<R, Fault> {
        let logged = || serde_json::json!({"topic": topic, "queue": queue});
        let audit = call.access().audit(logged);
        let changed = self.change(wanted).await;
        audit.finish(&changed);
        changed
    }

    pub(super) async fn create_topic(
        &self,
        _: &Call,
        request: pb::CreateTopicRequest,
    ) -> Result<pb::CreateTopicResponse, Fault> {
        let topic = convert::name("name", &request.name)?;
        self.change(TopicChange::Create { topic }).await
    }

    pub(super) async fn put_topic(
        &self,
        call: &Call,
        request: pb::PutTopicRequest,
    ) -> Result<pb::PutTopicResponse, Fault> {
        let name = convert::name("name", &request.name)?;
        if request.subscriptions.len() > MAX_SUBSCRIPTIONS {
            return Err(TopicRefusal::TooManySubscriptions.into());
        }
        let (mut subscriptions, mut makers) = (BTreeMap::new(), BTreeMap::new());
        for (at, one) in request.subscriptions.into_iter().enumerate() {
            let field = |name| format!("subscriptions[{at}].{name}");
            let queue = convert::name(&field("queue"), &one.queue)?;
            let filter = filter(&field("filter"), one.filter)?;
            let rights = super::suspension::rights_of(name.as_str(), queue.as_str());
            let maker = call.access().maker(Service::Queue, &rights);
            makers.extend(maker.map(|maker| (queue.clone(), maker)));
            if subscriptions.insert(queue, filter).is_some() {
                let words = "is named twice: a queue has one filter for each topic";
                return Err(Fault::invalid(field("queue"), words));
            }
        }
        let topic = Topic {
            name,
            manager: manager(request.manager)?,
            subscriptions,
            makers,
        };
        self.change(TopicChange::Put(topic)).await
    }

    pub(super) async fn delete_topic(
        &self,
        _: &Call,
        request: pb::DeleteTopicRequest,
    ) -> Result<pb::DeleteTopicResponse, Fault> {
        let name = convert::name("name", &request.name)?;
        let (manager, router) = (manager(request.manager)?, self.entry.router()?);
        // A mistyped name must not look like a deletion.
        let topic = look_up(&router, name)
            .await
            .map_err(Fault::of_deletion)?
            .name;
        self.change(TopicChange::Delete { topic, manager }).await
    }

    pub(super) async fn get_topic(
        &self,
        _: &Call,
        request: pb::GetTopicRequest,
    ) -> Result<pb::GetTopicResponse, Fault> {
        let name = convert::name("name", &request.name)?;
        let router = self.entry.router()?;
        let topic = look_up(&router, name).await?;
        let judge =
            SubscriptionCheck::of(&router, &self.authorizer, slice::from_ref(&topic)).await?;
        let topic = Some(wire(topic, &judge));
        Ok(pb::GetTopicResponse { topic })
    }

    pub(super) async fn list_topics(
        &self,
        call: &Call,
        request: pb::ListTopicsRequest,
    ) -> Result<pb::ListTopicsResponse, Fault> {
        let limit = convert::limit("page_size", request.page_size, 100)?;
        let router = &self.entry.router()?;
        let fetch = |token: String, limit| async move {
            let after = (!token.is_empty()).then(|| convert::name("page_token", &token));
            page(router, after.transpose()?, limit).await
        };
        let range = ("", request.page_token.as_str(), limit);
        let page =
            readable::page(call.access(), range, |row: &Topic| row.name.as_str(), fetch).await?;
        let judge = SubscriptionCheck::of(router, &self.authorizer, &page.rows).await?;
        let last = page.rows.last().filter(|_| page.more);
        Ok(pb::ListTopicsResponse {
            next_page_token: last.map_or_else(String::new, |last| last.name.to_string()),
            topics: page.rows.into_iter().map(|it| wire(it, &judge)).collect(),
        })
    }

    pub(super) async fn subscribe(
        &self,
        call: &Call,
        request: pb::SubscribeRequest,
    ) -> Result<pb::SubscribeResponse, Fault> {
        let rights = super::suspension::rights_of(&request.topic, &request.queue);
        let subscribe = TopicChange::Subscribe {
            topic: convert::name("topic", &request.topic)?,
            queue: convert::name("queue", &request.queue)?,
            filter: filter("filter", request.filter)?,
            maker: call.access().maker(Service::Queue, &rights),
        };
        self.audited(call, &request.topic, &request.queue, subscribe)
            .await
    }

    pub(super) async fn unsubscribe(
        &self,
        call: &Call,
        request: pb::UnsubscribeRequest,
    ) -> Result<pb::UnsubscribeResponse, Fault> {
        let unsubscribe = TopicChange::Unsubscribe {
            topic: convert::name("topic", &request.topic)?,
            queue: convert::name("queue", &request.queue)?,
        };
        self.audited(call, &request.topic, &request.queue, unsubscribe)
            .await
    }

    pub(super) async fn publish(
        &self,
        call: &Call,
        mut request: pb::PublishToTopicRequest,
    ) -> Result<pb::PublishResponse, Fault> {
        crate::service::queues::sqs::correct_sender(call.caller(), &mut request.messages);
        let router = self.entry.router()?;
        let published =
            self.publisher
                .publish_to_topic(&router, &self.authorizer, &self.queues, request);
        published.await
    }

    pub(super) async fn close_producer(
        &self,
        _: &Call,
        request: pb::CloseTopicProducerRequest,
    ) -> Result<pb::CloseProducerResponse, Fault> {
        let router = self.entry.router()?;
        let closed = self
            .publisher
            .close_in_topic(&router, &self.queues, request);
        closed.await?;
        Ok(pb::CloseProducerResponse {})
    }
}

fn filter(field: &str, headers: HashMap<String, String>) -> Result<Filter, Fault> {
    Filter::new(headers.into_iter().collect()).map_err(|bad| Fault::invalid(field, bad.to_string()))
}

fn manager(manager: String) -> Result<String, Fault> {
    if manager.len() > MAX_MANAGER_BYTES {
        let words = format!("must have at most {MAX_MANAGER_BYTES} bytes");
        return Err(Fault::invalid("manager", words));
    }
    Ok(manager)
}

fn wire(topic: Topic, judge: &SubscriptionCheck<'_>) -> pb::Topic {
    let maker = |queue| topic.makers.get(queue).map(|maker| maker.name.clone());
    let subscriptions = topic.subscriptions.iter();
    let subscriptions = subscriptions.map(|(queue, filter)| pb::Subscription {
        queue: queue.to_string(),
        filter: filter.headers().clone().into_iter().collect(),
        maker: maker(queue).unwrap_or_default(),
        suspended: judge.suspends(&topic, queue),
    });
    pb::Topic {
        name: topic.name.to_string(),
        subscriptions: subscriptions.collect(),
        manager: topic.manager,
    }
}
