//! The operations on topics, and the rights that they need: those of a queue of the topic's name.
//!
//! Invariant: whoever changes a subscription needs `use` on its queue too. So a publisher needs none, and the
//! subscription is [suspended](super::suspension) when its maker loses one of the two.

use std::sync::Arc;

use lockstep_proto::queue::v1 as pb;

use super::{service::TopicServer, suspension::rights_of};
use crate::{
    auth::{Authorizer, Need},
    error::fault::Fault,
    net::transport::MAX_PUBLISH_MESSAGE_BYTES,
    service::{context::EntryPoint, operation::operations},
};

operations! {
    /// The entry to the topics. Cheap to clone.
    pub struct Topics(TopicServer);
    grpc = "lockstep.queue.v1.TopicService", rights = Queue, max_request_bytes = MAX_PUBLISH_MESSAGE_BYTES;

    unary CreateTopic create_topic(pb::CreateTopicRequest) -> pb::CreateTopicResponse:
        Use, |it, need| need.name(&it.name), deduplicated;
    unary PutTopic put_topic(pb::PutTopicRequest) -> pb::PutTopicResponse:
        Admin, |it, need| need.names([&it.name].into_iter().chain(it.subscriptions.iter().map(|one| &one.queue))), deduplicated;
    unary DeleteTopic delete_topic(pb::DeleteTopicRequest) -> pb::DeleteTopicResponse:
        Admin, |it, need| need.name(&it.name), deduplicated;
    unary GetTopic get_topic(pb::GetTopicRequest) -> pb::GetTopicResponse:
        Describe, |it, need| need.name(&it.name);
    unary ListTopics list_topics(pb::ListTopicsRequest) -> pb::ListTopicsResponse:
        Describe, |it, need| need.listing("", it.readable_only);
    unary Subscribe subscribe(pb::SubscribeRequest) -> pb::SubscribeResponse:
        Consume, |it, need| subscription(need, &it.topic, &it.queue), deduplicated;
    unary Unsubscribe unsubscribe(pb::UnsubscribeRequest) -> pb::UnsubscribeResponse:
        Consume, |it, need| subscription(need, &it.topic, &it.queue), deduplicated;

    unary Publish publish(pb::PublishToTopicRequest) -> pb::PublishResponse:
        Publish, |it, need| need.name(&it.topic);
    unary CloseProducer close_producer(pb::CloseTopicProducerRequest) -> pb::CloseProducerResponse:
        Publish, |it, need| need.name(&it.topic);
}

impl Topics {
    /// The topics at this way in.
    #[must_use]
    pub fn new(entry: EntryPoint, authorizer: Authorizer) -> Self {
        Self(Arc::new(TopicServer::new(entry, authorizer)))
    }
}

fn subscription(need: &Need<'_>, topic: &str, queue: &str) -> Result<(), Fault> {
    let mut needed = rights_of(topic, queue).into_iter();
    needed.try_for_each(|(verb, name)| need.with(verb).name(name))
}
