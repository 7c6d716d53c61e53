//! The cluster service of one fake node.
//!
//! Invariant: it reports the placement that the test has set up, and changes nothing.

use lockstep_proto::cluster::v1 as cluster;
use tokio_stream::{Stream, StreamExt as _, wrappers::WatchStream};

use super::{Answered, Node};

impl Node {
    pub(super) fn get_status(
        &self,
        _: cluster::GetStatusRequest,
    ) -> Answered<cluster::GetStatusResponse> {
        let placement = self.shared.placement.borrow().clone();
        let problems = self.shared.state.lock().problems.clone();
        let led = |node| placement.shards.iter().filter(|s| s.leader == node).count();
        let nodes = placement.nodes.iter().map(|node| cluster::NodeStatus {
            node_id: node.node_id,
            name: format!("node-{}", node.node_id),
            client_address: node.client_address.clone(),
            peer_address: "127.0.0.1:7401".to_owned(),
            version: "0.1.0".to_owned(),
            reachable: true,
            ready: true,
            not_ready: String::new(),
            disk_low: String::new(),
            disk_free_bytes: 0,
            disk_total_bytes: 0,
            security: None,
            resources: None,
            health: Some(cluster::NodeHealth {
                problems: problems.get(&node.node_id).cloned().unwrap_or_default(),
            }),
            avoids_leadership: false,
            epoch: 1,
            cluster_versions: Some(cluster::ClusterVersionRange { min: 6, max: 7 }),
            shards_led: u32::try_from(led(node.node_id)).unwrap_or(u32::MAX),
            shards_held: u32::try_from(placement.shards.len()).unwrap_or(u32::MAX),
            zone: String::new(),
            lifecycle: cluster::NodeLifecycle::Active.into(),
            shards_placed: u32::try_from(placement.shards.len()).unwrap_or(u32::MAX),
        });
        let shards = placement.shards.iter().map(|shard| cluster::ShardStatus {
            shard: shard.shard,
            leader: shard.leader,
            term: 3,
            replicas: shard
                .replicas
                .iter()
                .map(|node_id| cluster::ReplicaStatus {
                    node_id: *node_id,
                    voter: true,
                    matched_index: 42,
                    lag: 0,
                })
                .collect(),
            last_index: 42,
            committed_index: 42,
        });
        Ok(cluster::GetStatusResponse {
            cluster_id: placement.cluster_id.clone(),
            nodes: nodes.collect(),
            shards: shards.collect(),
            answered_by: self.node,
            revision: 1,
            obstacles: Vec::new(),
            settled: true,
            replication_factor: 3,
            // All of them.
            lock_shards: 0,
            cluster_version: 6,
            available_cluster_version: 7,
        })
    }

    pub(super) fn watch_placement(
        &self,
        _: cluster::WatchPlacementRequest,
    ) -> Answered<impl Stream<Item = Answered<cluster::WatchPlacementResponse>> + use<>> {
        let placement = WatchStream::new(self.shared.placement.subscribe());
        Ok(placement.map(Ok))
    }
}
