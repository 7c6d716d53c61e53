//! Who consumes a queue.
//!
//! Invariant: this adds nothing to what the nodes say.

use std::time::Duration;

use lockstep_proto::queue::v1::{
    self as wire, ListConsumersRequest, queue_service_client::QueueServiceClient,
};

use super::Queues;
use crate::{error::RequestError, millis::millis};

/// The consumers of a queue, those with the most in flight first.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerList {
    /// The consumers.
    pub consumers: Vec<ConsumerInfo>,
    /// True if there are more.
    pub truncated: bool,
}

/// A consumer that is connected, or still has messages in flight.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerInfo {
    /// Its random id.
    pub id: u64,
    /// Messages that are leased to it, in all partitions.
    pub in_flight: u64,
    /// None if it is disconnected.
    pub client: Option<ConsumerClient>,
}

/// The connection behind a consumer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsumerClient {
    /// `ip:port`, as its node sees it.
    pub address: String,
    /// None without authentication.
    pub user: Option<String>,
    /// The name of the node that it is connected to.
    pub node: String,
    /// For how long it has been consuming there.
    pub age: Duration,
    /// None if it polls.
    pub prefetch: Option<u32>,
}

impl Queues {
    /// At most `limit` (1 to 1,000) consumers of a queue.
    ///
    /// # Errors
    /// If there is no such queue, or the cluster does not answer.
    pub async fn consumers(&self, name: &str, limit: u32) -> Result<ConsumerList, RequestError> {
        let request = ListConsumersRequest {
            queue: name.to_owned(),
            limit,
        };
        let listed = self
            .client
            .query(QueueServiceClient::list_consumers, request)
            .await?;
        Ok(ConsumerList {
            consumers: listed.consumers.into_iter().map(consumer).collect(),
            truncated: listed.truncated,
        })
    }
}

fn consumer(info: wire::ConsumerInfo) -> ConsumerInfo {
    ConsumerInfo {
        id: info.consumer_id,
        in_flight: info.in_flight,
        client: info.client.map(|client| ConsumerClient {
            address: client.address,
            user: Some(client.user).filter(|user| !user.is_empty()),
            node: client.node,
            age: millis(client.age_ms),
            prefetch: (!client.polls).then_some(client.prefetch),
        }),
    }
}
