//! How an empty node joins an existing cluster.
//!
//! Invariant: a node gets one id, however often it asks, because it stores a random number before
//! the first request and identifies itself by that. A name or an address in use by another living
//! node is refused, and so is the certificate of a removed node.

use lockstep_model::{
    Answer, Command, MetaAnswer, MetaCommand, MetaQuery, MetaReply, NodeId, Query, Reply, ShardId,
    meta::{ClusterView, NodeRecord, certificates::Fingerprint},
};
use lockstep_proto::raft::v2 as pb;
use tokio::time::timeout;
use tonic::Status;

use super::{ANSWER, FormationError, Lobby};
use crate::{
    cluster::router::{Router, unexpected},
    error::{fault::Fault, reason::Reason},
    net::peer,
    process::version,
    storage::{
        Storage,
        identity::{Founding, Identity},
    },
};

/// Under which key the number is kept among the storage's own records.
const NONCE: &str = "join-nonce";

impl Lobby {
    /// Only the others' answers tell whether an empty node founds or joins, and they may never come.
    pub(super) fn warn_if_it_can_only_join(&self) {
        let config = &self.config;
        if self.identity.borrow().is_none()
            && config.initial_nodes.contains(&config.peer_advertise)
            && let Err(unprotected) = config.may_found()
        {
            tracing::warn!("looking for a running cluster to join: {unprotected}");
        }
    }

    /// Asks a member for an id. None if it gave none; then the next one is asked, or the same again.
    pub(super) async fn ask_to_join(
        &self,
        address: &str,
    ) -> Result<Option<Identity>, FormationError> {
        let request = pb::JoinRequest {
            nonce: self.nonce().await?,
            encrypts: self.storage.key_id().is_some(),
            name: self.config.name.clone(),
            client_address: self.config.client_advertise.clone(),
            peer_address: self.config.peer_advertise.clone(),
            zone: self.config.zone.clone(),
            version: crate::build_info::version().to_owned(),
            cluster_versions: Some(version::to_wire(version::supported())),
        };
        // A connection shows the certificate that it was opened with, which may have been replaced since.
        let mut client = peer::client(address, &self.dialer)?;
        // Longer than the member looks for the meta shard's leader.
        let patience = ANSWER * 10;
        let given = match timeout(patience, client.join(request)).await {
            Ok(Ok(given)) => given.into_inner(),
            Ok(Err(status)) => {
                self.wait_for(0, format!("{address} to let it join: {}", status.message()));
                return Ok(None);
            }
            Err(_) => return Ok(None),
        };
        let Ok(Answer::Meta(MetaAnswer::Cluster(Some(plan)))) = Answer::decode(&given.tables)
        else {
            self.wait_for(0, format!("{address} to send tables that it can read"));
            return Ok(None);
        };
        let identity = Identity {
            cluster: plan.cluster,
            node: NodeId(given.node_id),
            state: Founding::Active,
            plan,
        };
        identity.save(&self.storage).await?;
        self.identity.send_replace(Some(identity.clone()));
        tracing::info!(node = %identity.node, cluster = %identity.cluster, "joined");
        Ok(Some(identity))
    }

    /// The next question is a new node's.
    pub(super) async fn forget_nonce(&self) -> Result<(), FormationError> {
        Ok(self.storage.put_meta(NONCE, &[]).await?)
    }

    async fn nonce(&self) -> Result<u64, FormationError> {
        let stored = self.storage.get_meta(NONCE)?;
        if let Some(stored) = stored.and_then(|bytes| bytes.as_slice().try_into().ok()) {
            return Ok(u64::from_be_bytes(stored));
        }
        let nonce = rand::random();
        self.storage
            .put_meta(NONCE, &u64::to_be_bytes(nonce))
            .await?;
        Ok(nonce)
    }
}

/// Checks the certificate of a node that asks to join.
///
/// # Errors
/// If it is that of a removed node, or the meta shard has no leader.
pub async fn check_certificate(router: &Router, fingerprint: Fingerprint) -> Result<(), Status> {
    let query = Query::Meta(MetaQuery::RemovedNode { fingerprint });
    match router
        .query(ShardId::META, query)
        .await
        .map_err(Fault::from)?
    {
        Answer::Meta(MetaAnswer::RemovedNode(None)) => Ok(()),
        Answer::Meta(MetaAnswer::RemovedNode(Some(node))) => {
            Err(Status::permission_denied(format!(
                "this certificate belongs to node {node}, which was removed from the cluster: to add the node again, give it a new certificate"
            )))
        }
        _ => Err(Status::internal(
            "the meta shard has answered another question",
        )),
    }
}

/// Answers a node that asks to join.
///
/// # Errors
/// If another living node has its name or address, the meta shard refuses, or has no leader.
pub async fn admit(
    router: &Router,
    storage: &Storage,
    request: pb::JoinRequest,
) -> Result<pb::JoinResponse, Status> {
    if storage.key_id().is_some() && !request.encrypts {
        return Err(Status::failed_precondition(
            "this cluster encrypts its disks: set encryption_key_file, and empty the data directory",
        ));
    }
    let (release, supported) = (
        request.version.clone(),
        version::reported(request.cluster_versions),
    );
    let check_version = |view: &ClusterView| {
        let checked = version::check(&release, supported, view.version);
        checked.map_err(|error| Status::failed_precondition(error.to_string()))
    };
    let view = tables(router).await?;
    check_version(&view)?;
    for old in &view.nodes {
        let same_name = old.name == request.name;
        if !same_name && old.peer_address != request.peer_address {
            continue;
        }
        if lives(router, old).await {
            let (node, address, name) = (old.node, &old.peer_address, &old.name);
            return Err(Status::already_exists(if same_name {
                format!(
                    "node {node} at {address} is alive and is called {name:?}: give each node its own name"
                )
            } else {
                format!(
                    "node {node}, {name:?}, is alive at {address}: give each node its own peer_advertise"
                )
            }));
        }
    }
    let node = NodeRecord {
        node: NodeId(0),
        name: request.name,
        client_address: request.client_address,
        peer_address: request.peer_address,
        zone: request.zone,
        version: request.version,
    };
    node.check_description()
        .map_err(|error| Status::invalid_argument(error.to_string()))?;
    let join = Command::Meta(MetaCommand::JoinNode {
        node,
        nonce: request.nonce,
    });
    let reply = router.command(ShardId::META, join).await;
    let node = match reply.map_err(Fault::from)? {
        Reply::Meta(MetaReply::Joined { node }) => node,
        Reply::Refused(refusal) => return Err(Fault::from(refusal).into()),
        other => return Err(Fault::from(unexpected(&other)).into()),
    };
    let view = tables(router).await?;
    router.directory().update(view.clone());
    // It may have been raised meanwhile.
    check_version(&view)?;
    Ok(pb::JoinResponse {
        node_id: node.0,
        tables: Answer::Meta(MetaAnswer::Cluster(Some(view)))
            .encode()
            .into(),
    })
}

/// The meta shard's present tables.
///
/// # Errors
/// If it has no leader, or no cluster was founded.
pub async fn tables(router: &Router) -> Result<ClusterView, Fault> {
    match router
        .query(ShardId::META, Query::Meta(MetaQuery::Cluster))
        .await?
    {
        Answer::Meta(MetaAnswer::Cluster(Some(view))) => Ok(view),
        _ => Err(Fault::unavailable(
            Reason::NotInCluster,
            "the cluster's tables are being written",
        )),
    }
}

/// True if the node itself, not another at its old address, answers.
async fn lives(router: &Router, node: &NodeRecord) -> bool {
    let Ok(peer) = router.peers().get(node.node, &node.peer_address) else {
        return false;
    };
    let limit = peer.liveness.allow(ANSWER);
    let asked = timeout(limit, peer.client().probe(pb::ProbeRequest::default())).await;
    asked.is_ok_and(|answer| {
        answer.is_ok_and(|answer| {
            let answer = answer.into_inner();
            answer.node_id == node.node.0
                && answer.cluster_id.as_ref() == router.directory().cluster.0
        })
    })
}
