//! The operations on the cluster itself, and the rights that they need.
//!
//! Invariant: every known caller may learn where the nodes and the leaders are, because clients route by that.

use lockstep_proto::cluster::v1 as pb;

use super::cluster::ClusterServer;
use crate::{net::transport::MAX_CLIENT_MESSAGE_BYTES, service::operation::operations};

operations! {
    /// The entry to the cluster's status and administration. Cheap to clone.
    pub struct Admin(ClusterServer);
    grpc = "lockstep.cluster.v1.ClusterService", rights = Cluster, max_request_bytes = MAX_CLIENT_MESSAGE_BYTES;

    unary GetStatus get_status(pb::GetStatusRequest) -> pb::GetStatusResponse:
        Read, |_, need| need.all();
    server_stream WatchPlacement watch_placement(pb::WatchPlacementRequest) -> pb::WatchPlacementResponse:
        Read, |_, need| need.nothing();
    server_stream WatchStatus watch_status(pb::WatchStatusRequest) -> pb::WatchStatusResponse:
        Read, |_, need| need.all();

    unary DrainNode drain_node(pb::DrainNodeRequest) -> pb::DrainNodeResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary RemoveNode remove_node(pb::RemoveNodeRequest) -> pb::RemoveNodeResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary ReplaceNode replace_node(pb::ReplaceNodeRequest) -> pb::ReplaceNodeResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary ActivateNode activate_node(pb::ActivateNodeRequest) -> pb::ActivateNodeResponse:
        Admin, |_, need| need.all(), deduplicated;
    unary TransferLeaders transfer_leaders(pb::TransferLeadersRequest) -> pb::TransferLeadersResponse:
        Admin, |_, need| need.all();
    unary CompareReplicas compare_replicas(pb::CompareReplicasRequest) -> pb::CompareReplicasResponse:
        Admin, |_, need| need.all();
    unary RaiseClusterVersion raise_cluster_version(pb::RaiseClusterVersionRequest) -> pb::RaiseClusterVersionResponse:
        Admin, |_, need| need.all();
    server_stream Backup backup(pb::BackupRequest) -> pb::BackupResponse:
        Admin, |_, need| need.all();
    client_stream Restore restore(pb::RestoreRequest) -> pb::RestoreResponse:
        Admin, |_, need| need.all();
    unary FinishRestore finish_restore(pb::FinishRestoreRequest) -> pb::FinishRestoreResponse:
        Admin, |_, need| need.all();
}
