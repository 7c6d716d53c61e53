//! The plain gRPC interface of a cluster's nodes, without the SDK's retries.
//!
//! Invariant: each call of a program is sent once.

use std::time::Duration;

use anyhow::Context as _;
use lockstep_harness::cluster::Cluster;
use lockstep_proto::{
    cache::v1::cache_service_client::CacheServiceClient,
    queue::v1::queue_service_client::QueueServiceClient,
    queue::v1::topic_service_client::TopicServiceClient,
};
use tonic::transport::Channel;

/// Longer than any call waits.
const CALL_LIMIT: Duration = Duration::from_secs(30);

/// A connection to one node.
#[derive(Clone)]
pub(super) struct Node {
    pub(super) endpoint: String,
    channel: Channel,
}

impl Node {
    pub(super) fn queues(&self) -> QueueServiceClient<Channel> {
        QueueServiceClient::new(self.channel.clone())
    }

    pub(super) fn topics(&self) -> TopicServiceClient<Channel> {
        TopicServiceClient::new(self.channel.clone())
    }

    pub(super) fn cache(&self) -> CacheServiceClient<Channel> {
        CacheServiceClient::new(self.channel.clone())
    }
}

/// Connections to all nodes.
pub(super) struct Nodes(Vec<Node>);

impl Nodes {
    pub(super) fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let nodes = cluster
            .endpoints()
            .into_iter()
            .enumerate()
            .map(|(at, endpoint)| {
                let channel = cluster.channel(at, CALL_LIMIT)?;
                Ok(Node { endpoint, channel })
            });
        nodes.collect::<anyhow::Result<_>>().map(Self)
    }

    /// Any number names a node.
    pub(super) fn get(&self, number: usize) -> anyhow::Result<&Node> {
        let at = number.checked_rem(self.0.len());
        at.and_then(|at| self.0.get(at))
            .context("the cluster has no node")
    }
}
