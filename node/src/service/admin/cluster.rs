//! `lockstep.cluster.v1.ClusterService`.
//!
//! Invariant: calls that only describe the cluster are answered from what this node knows, without
//! a quorum.

use std::{sync::Arc, time::Duration};

use lockstep_model::{
    ClusterVersion, NodeId, backup::BackupId, meta::Lifecycle, ring::RING_VERSION,
};
use lockstep_proto::cluster::v1 as pb;
use tokio::{sync::mpsc, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::{backup, cluster_version, nodes};
use crate::{
    auth::{Authorizer, Call},
    cluster::{comparison, router::Router, status},
    error::fault::Fault,
    service::{accounts::following, context::EntryPoint},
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

/// The bodies of the operations in `entry.rs`.
impl ClusterServer {
    pub(super) async fn get_status(
        &self,
        _: &Call,
        _request: pb::GetStatusRequest,
    ) -> Result<pb::GetStatusResponse, Fault> {
        let router = self.entry.router()?;
        let status = status::cluster(&router, self.entry.own_status()).await;
        Ok(status)
    }

    pub(super) async fn watch_placement(
        &self,
        _: &Call,
        _request: pb::WatchPlacementRequest,
    ) -> Result<ReceiverStream<Result<pb::WatchPlacementResponse, Status>>, Fault> {
        let router = self.entry.router()?;
        let (placements, outgoing) = mpsc::channel(AHEAD);
        let stop = self.stop.child_token();
        tokio::spawn(async move {
            let _ = stop
                .run_until_cancelled_owned(watch(router, placements))
                .await;
        });
        Ok(ReceiverStream::new(outgoing))
    }

    pub(super) async fn watch_status(
        &self,
        _: &Call,
        _request: pb::WatchStatusRequest,
    ) -> Result<ReceiverStream<Result<pb::WatchStatusResponse, Status>>, Fault> {
        let entry = self.entry.clone();
        let router = self.entry.router()?;
        let (statuses, outgoing) = mpsc::channel(AHEAD);
        let stop = self.stop.child_token();
        tokio::spawn(async move {
            let _ = stop
                .run_until_cancelled_owned(watch_status(entry, router, statuses))
                .await;
        });
        Ok(ReceiverStream::new(outgoing))
    }

    pub(super) async fn drain_node(
        &self,
        _: &Call,
        request: pb::DrainNodeRequest,
    ) -> Result<pb::DrainNodeResponse, Fault> {
        let revision = self
            .set(
                request.node_id,
                Lifecycle::Draining,
                request.expected_revision,
            )
            .await?;
        Ok(pb::DrainNodeResponse { revision })
    }

    pub(super) async fn remove_node(
        &self,
        _: &Call,
        request: pb::RemoveNodeRequest,
    ) -> Result<pb::RemoveNodeResponse, Fault> {
        let router = self.entry.router()?;
        let revision = nodes::remove(&router, request.node_id, request.expected_revision).await?;
        Ok(pb::RemoveNodeResponse { revision })
    }

    pub(super) async fn replace_node(
        &self,
        _: &Call,
        request: pb::ReplaceNodeRequest,
    ) -> Result<pb::ReplaceNodeResponse, Fault> {
        let revision = self
            .set(request.node_id, Lifecycle::Lost, request.expected_revision)
            .await?;
        Ok(pb::ReplaceNodeResponse { revision })
    }

    pub(super) async fn activate_node(
        &self,
        _: &Call,
        request: pb::ActivateNodeRequest,
    ) -> Result<pb::ActivateNodeResponse, Fault> {
        let revision = self
            .set(
                request.node_id,
                Lifecycle::Active,
                request.expected_revision,
            )
            .await?;
        nodes::resume_leadership(&*self.entry.router()?, NodeId(request.node_id)).await;
        Ok(pb::ActivateNodeResponse { revision })
    }

    pub(super) async fn transfer_leaders(
        &self,
        _: &Call,
        request: pb::TransferLeadersRequest,
    ) -> Result<pb::TransferLeadersResponse, Fault> {
        let router = self.entry.router()?;
        let done = nodes::transfer(&router, request).await?;
        Ok(done)
    }

    pub(super) async fn compare_replicas(
        &self,
        _: &Call,
        _request: pb::CompareReplicasRequest,
    ) -> Result<pb::CompareReplicasResponse, Fault> {
        let node = self.entry.context()?;
        let all: Vec<_> = node.directory().shards().collect();
        let mut shards = Vec::with_capacity(all.len());
        // One at a time: a frozen state that waits for its hash costs memory.
        for shard in all {
            shards.push(Box::pin(comparison::at_leader(&node, &node.storage, shard)).await);
        }
        Ok(pb::CompareReplicasResponse { shards })
    }

    pub(super) async fn raise_cluster_version(
        &self,
        _: &Call,
        request: pb::RaiseClusterVersionRequest,
    ) -> Result<pb::RaiseClusterVersionResponse, Fault> {
        let router = self.entry.context()?;
        let wanted = Some(request.version).filter(|version| *version > 0);
        // A caller that gives up must not leave the nodes marked and the version unraised.
        let raising =
            async move { cluster_version::raise(&router, wanted.map(ClusterVersion)).await };
        let raised = tokio::spawn(self.stop.clone().run_until_cancelled_owned(raising)).await;
        let ClusterVersion(version) = raised.ok().flatten().ok_or_else(backup::stopping)??;
        Ok(pb::RaiseClusterVersionResponse { version })
    }

    pub(super) async fn backup(
        &self,
        call: &Call,
        request: pb::BackupRequest,
    ) -> Result<backup::Parts, Fault> {
        let access = call.access();
        let router = self.entry.context()?;
        let (turn, stop) = (self.turns.take()?, self.stop.clone());
        let parts = backup::save(router, access, request, turn, stop)?;
        Ok(parts)
    }

    pub(super) async fn restore(
        &self,
        call: &Call,
        request: Streaming<pb::RestoreRequest>,
    ) -> Result<pb::RestoreResponse, Status> {
        let access = call.access();
        let router = self.entry.router()?;
        let _turn = self.turns.take()?;
        let restoring = backup::restore(&self.entry, access, Box::pin(request));
        let restored = self.stop.run_until_cancelled(Box::pin(restoring)).await;
        let restored = restored.ok_or_else(backup::stopping)??;
        // The restore is done, and each node reads its users within a second anyway.
        let _unconfirmed = following::announce(&router, &self.authorizer).await;
        Ok(restored)
    }

    pub(super) async fn finish_restore(
        &self,
        _: &Call,
        request: pb::FinishRestoreRequest,
    ) -> Result<pb::FinishRestoreResponse, Fault> {
        let router = self.entry.router()?;
        backup::finish_restore(&router, BackupId(request.backup_id)).await?;
        Ok(pb::FinishRestoreResponse {})
    }
}

impl ClusterServer {
    async fn set(
        &self,
        node: u64,
        lifecycle: Lifecycle,
        expected: Option<u64>,
    ) -> Result<u64, Fault> {
        let router = self.entry.router()?;
        nodes::set_lifecycle(&router, node, lifecycle, expected).await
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
        let mut status = status::cluster(&router, entry.own_status()).await;
        // Memory changes all the time, and must not wake every watcher.
        for node in &mut status.nodes {
            node.resources = None;
        }
        let status = Some(status);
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

/// How long a node that cannot serve keeps a watch of the placement open. Its client then asks any node again.
const STALE_WATCH: Duration = Duration::from_secs(1);

async fn watch(
    router: Arc<Router>,
    placements: mpsc::Sender<Result<pb::WatchPlacementResponse, Status>>,
) {
    let mut changes = router.directory().watch_changes();
    loop {
        changes.mark_unchanged();
        let mut placement = placement(&router);
        let serves = router.health.serves().is_ok();
        if !serves {
            // Refusing would keep clients from connecting, and so from asking for the status.
            for shard in &mut placement.shards {
                shard.leader = 0;
            }
        }
        if placements.send(Ok(placement)).await.is_err() {
            return;
        }
        if !serves {
            return sleep(STALE_WATCH).await;
        }
        tokio::select! {
            () = router.health.stops_serving() => return,
            changed = changes.changed() => if changed.is_err() { return },
            () = placements.closed() => return,
        }
    }
}

fn placement(router: &Router) -> pb::WatchPlacementResponse {
    let directory = router.directory();
    pb::WatchPlacementResponse {
        clock: router.peers().clocks.now().to_string(),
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
        ring_version: RING_VERSION,
        lock_shards: directory.settings.lock_shards,
    }
}
