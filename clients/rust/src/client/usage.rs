//! How much memory and disk each node uses.
//!
//! Invariant: what a node did not report is none, never zero.

use lockstep_proto::cluster::v1::{
    GetStatusRequest, NodeStatus, cluster_service_client::ClusterServiceClient,
};

use super::Client;
use crate::error::RequestError;

/// A node's memory and disk.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeUsage {
    /// The node's name.
    pub name: String,
    /// None if it did not answer.
    pub memory: Option<Usage>,
    /// Of its data volume. None if it did not answer.
    pub disk: Option<Usage>,
}

/// Bytes in use, against their limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Usage {
    /// In use.
    pub used: u64,
    /// The part of that which counts against the watermark: the data in memory, and all that is on the disk.
    pub counted: u64,
    /// From this on the node refuses writes to large queues and namespaces.
    pub watermark: Option<u64>,
    /// All that there is.
    pub limit: Option<u64>,
}

impl Client {
    /// The memory and disk of every node.
    ///
    /// # Errors
    /// If no node answers.
    pub async fn node_usage(&self) -> Result<Vec<NodeUsage>, RequestError> {
        let response = self
            .query(ClusterServiceClient::get_status, GetStatusRequest {})
            .await?;
        Ok(response.nodes.into_iter().map(usage).collect())
    }
}

fn usage(node: NodeStatus) -> NodeUsage {
    let known = |bytes: u64| Some(bytes).filter(|bytes| *bytes > 0);
    let resources = node.resources.as_ref();
    NodeUsage {
        memory: resources.map(|of| Usage {
            used: of.memory_bytes,
            counted: of.memory_data_bytes,
            watermark: known(of.memory_watermark_bytes),
            limit: known(of.memory_limit_bytes),
        }),
        disk: known(node.disk_total_bytes).map(|total| Usage {
            used: total.saturating_sub(node.disk_free_bytes),
            counted: total.saturating_sub(node.disk_free_bytes),
            watermark: resources.map(|of| total.saturating_sub(of.disk_min_free_bytes)),
            limit: Some(total),
        }),
        name: node.name,
    }
}
