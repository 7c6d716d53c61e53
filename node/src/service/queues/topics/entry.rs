//! The operations on topics, and the rights that they need: those of a queue of the topic's name.
//!
//! Invariant: whoever changes a subscription needs the right to its queue too. So a publisher needs none, and the
//! subscription is [suspended](super::suspension) when its maker loses one of the two.

use std::sync::Arc;

use lockstep_proto::queue::v1 as pb;

use super::service::TopicServer;
use crate::{
    auth::Authorizer,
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
        Read, |it, need| need.name(&it.name);
    unary ListTopics list_topics(pb::ListTopicsRequest) -> pb::ListTopicsResponse:
        Read, |it, need| need.listing("", it.readable_only);
    unary Subscribe subscribe(pb::SubscribeRequest) -> pb::SubscribeResponse:
        Use, |it, need| need.names([&it.topic, &it.queue]), deduplicated;
    unary Unsubscribe unsubscribe(pb::UnsubscribeRequest) -> pb::UnsubscribeResponse:
        Use, |it, need| need.names([&it.topic, &it.queue]), deduplicated;

    unary Publish publish(pb::PublishToTopicRequest) -> pb::PublishResponse:
        Use, |it, need| need.name(&it.topic);
    unary CloseProducer close_producer(pb::CloseTopicProducerRequest) -> pb::CloseProducerResponse:
        Use, |it, need| need.name(&it.topic);
}

impl Topics {
    /// The topics at this way in.
    #[must_use]
    pub fn new(entry: EntryPoint, authorizer: Authorizer) -> Self {
        Self(Arc::new(TopicServer::new(entry, authorizer)))
    }
}
