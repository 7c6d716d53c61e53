//! Results of `upgrade` as JSON.

use lockstep_client::UpgradeStatus;
use serde::Serialize;

/// `upgrade status`.
#[derive(Debug, Serialize)]
pub(crate) struct Upgrade {
    cluster_version: Option<u32>,
    available_cluster_version: Option<u32>,
    nodes: Vec<NodeRelease>,
}

/// One node of `upgrade status`.
#[derive(Debug, Serialize)]
struct NodeRelease {
    node_id: u64,
    name: String,
    version: String,
    min_cluster_version: Option<u32>,
    max_cluster_version: Option<u32>,
}

/// `upgrade finalize`.
#[derive(Debug, Serialize)]
pub(crate) struct Finalized {
    pub(crate) cluster_version: u32,
}

impl From<&UpgradeStatus> for Upgrade {
    fn from(status: &UpgradeStatus) -> Self {
        let nodes = status.cluster.nodes.iter().map(|node| {
            let supported = status.supported.get(&node.id);
            NodeRelease {
                node_id: node.id.0,
                name: node.name.clone(),
                version: node.version.clone(),
                min_cluster_version: supported.map(|range| *range.start()),
                max_cluster_version: supported.map(|range| *range.end()),
            }
        });
        Self {
            cluster_version: status.version,
            available_cluster_version: status.available,
            nodes: nodes.collect(),
        }
    }
}
