//! `lockstep.cluster.v1.ClusterService`.
//!
//! Invariant: calls that only describe the cluster are answered from what this node knows, without
//! a quorum.

use std::{sync::Arc, time::Duration};

use lockstep_model::{ClusterVersion, backup::BackupId, meta::Lifecycle};
use lockstep_proto::cluster::v1::{self as pb, cluster_service_server::ClusterService};
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status, Streaming};

use super::{backup, cluster_version, nodes};
use crate::{
    auth::{Access, Authorizer},
    cluster::{entry::EntryPoint, router::Router, status},
    net::directory::Directory,
    service::accounts::following,
};

/// Placements queued for a slow reader, which gets the newest when it continues.
const AHEAD: usize = 1;

/// Serves what the cluster is made of.
#[derive(Clone)]
pub struct ClusterServer {
    /// The way to the running node.
    pub entry: EntryPoint,
    /// Cancelled when the node stops.
    pub stop: CancellationToken,
    /// For backups and restores.
    pub turns: Arc<backup::Turns>,
    /// Goes by the users that a restore brings.
    pub authorizer: Authorizer,
}

#[tonic::async_trait]
impl ClusterService for ClusterServer {
    type WatchPlacementStream = ReceiverStream<Result<pb::WatchPlacementResponse, Status>>;
    type BackupStream = backup::Parts;
    type WatchStatusStream = ReceiverStream<Result<pb::WatchStatusResponse, Status>>;

    async fn get_status(
        &self,
        _request: Request<pb::GetStatusRequest>,
    ) -> Result<Response<pb::GetStatusResponse>, Status> {
        let router = self.entry.router()?;
        let status = status::cluster(&router, self.entry.own_status()).await;
        Ok(Response::new(status))
    }

    async fn watch_placement(
        &self,
        _request: Request<pb::WatchPlacementRequest>,
    ) -> Result<Response<Self::WatchPlacementStream>, Status> {
        let router = self.entry.router()?;
        let (placements, outgoing) = mpsc::channel(AHEAD);
        let stop = self.stop.child_token();
        tokio::spawn(async move {
            let _ = stop
                .run_until_cancelled_owned(watch(router, placements))
                .await;
        });
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }

    async fn watch_status(
        &self,
        _request: Request<pb::WatchStatusRequest>,
    ) -> Result<Response<Self::WatchStatusStream>, Status> {
        let entry = self.entry.clone();
        let router = self.entry.router()?;
        let (statuses, outgoing) = mpsc::channel(AHEAD);
        let stop = self.stop.child_token();
        tokio::spawn(async move {
            let _ = stop
                .run_until_cancelled_owned(watch_status(entry, router, statuses))
                .await;
        });
        Ok(Response::new(ReceiverStream::new(outgoing)))
    }

    async fn drain_node(
        &self,
        request: Request<pb::DrainNodeRequest>,
    ) -> Result<Response<pb::DrainNodeResponse>, Status> {
        let revision = self
            .set(
                request.get_ref().node_id,
                Lifecycle::Draining,
                request.get_ref().expected_revision,
            )
            .await?;
        Ok(Response::new(pb::DrainNodeResponse { revision }))
    }

    async fn remove_node(
        &self,
        request: Request<pb::RemoveNodeRequest>,
    ) -> Result<Response<pb::RemoveNodeResponse>, Status> {
        let request = request.into_inner();
        let router = self.entry.router()?;
        let revision = nodes::remove(&router, request.node_id, request.expected_revision).await?;
        Ok(Response::new(pb::RemoveNodeResponse { revision }))
    }

    async fn replace_node(
        &self,
        request: Request<pb::ReplaceNodeRequest>,
    ) -> Result<Response<pb::ReplaceNodeResponse>, Status> {
        let revision = self
            .set(
                request.get_ref().node_id,
                Lifecycle::Lost,
                request.get_ref().expected_revision,
            )
            .await?;
        Ok(Response::new(pb::ReplaceNodeResponse { revision }))
    }

    async fn activate_node(
        &self,
        request: Request<pb::ActivateNodeRequest>,
    ) -> Result<Response<pb::ActivateNodeResponse>, Status> {
        let revision = self
            .set(
                request.get_ref().node_id,
                Lifecycle::Active,
                request.get_ref().expected_revision,
            )
            .await?;
        Ok(Response::new(pb::ActivateNodeResponse { revision }))
    }

    async fn transfer_leaders(
        &self,
        request: Request<pb::TransferLeadersRequest>,
    ) -> Result<Response<pb::TransferLeadersResponse>, Status> {
        let router = self.entry.router()?;
        let done = nodes::transfer(&router, request.into_inner()).await?;
        Ok(Response::new(done))
    }

    async fn raise_cluster_version(
        &self,
        request: Request<pb::RaiseClusterVersionRequest>,
    ) -> Result<Response<pb::RaiseClusterVersionResponse>, Status> {
        let router = self.entry.router()?;
        let wanted = Some(request.into_inner().version).filter(|version| *version > 0);
        // A caller that gives up must not leave the nodes marked and the version unraised.
        let raising =
            async move { cluster_version::raise(&router, wanted.map(ClusterVersion)).await };
        let raised = tokio::spawn(self.stop.clone().run_until_cancelled_owned(raising)).await;
        let ClusterVersion(version) = raised.ok().flatten().ok_or_else(backup::stopping)??;
        Ok(Response::new(pb::RaiseClusterVersionResponse { version }))
    }

    async fn backup(
        &self,
        request: Request<pb::BackupRequest>,
    ) -> Result<Response<Self::BackupStream>, Status> {
        let access = Access::of(&request)?;
        let router = self.entry.router()?;
        let (turn, stop) = (self.turns.take()?, self.stop.clone());
        let parts = backup::save(router, &access, request.into_inner(), turn, stop)?;
        Ok(Response::new(parts))
    }

    async fn restore(
        &self,
        request: Request<Streaming<pb::RestoreRequest>>,
    ) -> Result<Response<pb::RestoreResponse>, Status> {
        let access = Access::of(&request)?;
        let router = self.entry.router()?;
        let _turn = self.turns.take()?;
        let restoring = backup::restore(&self.entry, &access, Box::pin(request.into_inner()));
        let restored = self.stop.run_until_cancelled(Box::pin(restoring)).await;
        let restored = restored.ok_or_else(backup::stopping)??;
        following::announce(&router, &self.authorizer).await;
        Ok(Response::new(restored))
    }

    async fn finish_restore(
        &self,
        request: Request<pb::FinishRestoreRequest>,
    ) -> Result<Response<pb::FinishRestoreResponse>, Status> {
        let router = self.entry.router()?;
        backup::finish_restore(&router, BackupId(request.get_ref().backup_id)).await?;
        Ok(Response::new(pb::FinishRestoreResponse {}))
    }
}

impl ClusterServer {
    async fn set(
        &self,
        node: u64,
        lifecycle: Lifecycle,
        expected: Option<u64>,
    ) -> Result<u64, Status> {
        let router = self.entry.router()?;
        Ok(nodes::set_lifecycle(&router, node, lifecycle, expected).await?)
    }
}

/// How often a watched status is refreshed, because peers do not push theirs.
const STATUS_PERIOD: Duration = Duration::from_millis(500);

async fn watch_status(
    entry: EntryPoint,
    router: Arc<Router>,
    statuses: mpsc::Sender<Result<pb::WatchStatusResponse, Status>>,
) {
    let mut last = None;
    loop {
        let status = Some(status::cluster(&router, entry.own_status()).await);
        if status != last {
            last.clone_from(&status);
            let changed = pb::WatchStatusResponse { status };
            if statuses.send(Ok(changed)).await.is_err() {
                return;
            }
        }
        tokio::select! {
            () = sleep(STATUS_PERIOD) => {}
            () = statuses.closed() => return,
        }
    }
}

async fn watch(
    router: Arc<Router>,
    placements: mpsc::Sender<Result<pb::WatchPlacementResponse, Status>>,
) {
    let mut changes = router.directory().watch_changes();
    loop {
        changes.mark_unchanged();
        if placements
            .send(Ok(placement(router.directory())))
            .await
            .is_err()
        {
            return;
        }
        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = placements.closed() => return,
        }
    }
}

fn placement(directory: &Directory) -> pb::WatchPlacementResponse {
    pb::WatchPlacementResponse {
        cluster_id: directory.cluster.to_string(),
        nodes: directory
            .nodes()
            .into_iter()
            .map(|node| pb::NodeEndpoint {
                node_id: node.node.0,
                client_address: node.client_address,
            })
            .collect(),
        shards: directory
            .shards()
            .map(|shard| pb::ShardPlacement {
                shard: shard.0,
                leader: directory.leader(shard).map_or(0, |leader| leader.0),
                replicas: directory
                    .replicas(shard)
                    .into_iter()
                    .map(|node| node.0)
                    .collect(),
            })
            .collect(),
        ring_version: directory.settings.ring_version,
    }
}
