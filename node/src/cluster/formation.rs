//! Founding a cluster: once, by all initial nodes together.
//!
//! It works like a two-phase commit. The founder (the first of the sorted list) waits until every
//! initial node is reachable, empty, and has the same list. It makes a plan, stores it, and has
//! every other node store it. Only then does it declare the cluster founded, and the others learn
//! this by asking.
//!
//! Invariant: a node takes part in Raft only after all founders have stored the plan, and from then
//! on the plan is never handed out again. So a founder that loses its disk cannot come back under
//! its old id, and an empty node can never found a second cluster beside one that any reachable
//! initial node belongs to.

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "a command has its kinds of reply; every other one is a peer's mistake"
)]
pub mod joining;
mod lock_shards;
mod questions;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_model::{
    ClusterId, NodeId, ShardId, VersionRange,
    meta::{ClusterView, NodeRecord, Settings},
    placement,
    ring::ROUND_ROBIN_RING_VERSION,
};
use lockstep_proto::{cluster::v1::NodeSecurity, raft::v2 as pb};
use parking_lot::Mutex;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tonic::{Code, Status};

use self::lock_shards::LockShardChoice;
use crate::{
    cluster::status::NotReady,
    net::{peer, transport::Dialer},
    process::{
        config::{Config, Unprotected},
        version,
    },
    storage::{
        Storage,
        identity::{Founding, Identity, IdentityError, PLANNED, parse_plan, plan_bytes},
    },
};

/// Pause between two rounds of questions.
const ROUND: Duration = Duration::from_millis(300);
/// How long one question may take.
const ANSWER: Duration = Duration::from_millis(1_000);
/// Each round that fails gives its questions as much more time, up to so many times that.
const MAX_ANSWER_FACTOR: u32 = 4;
/// Rounds between two lines in the log about what is still missing.
const ROUNDS_PER_LINE: u32 = 10;

/// How long a question may take after so many rounds have failed.
fn answer_limit(round: u32) -> Duration {
    ANSWER * MAX_ANSWER_FACTOR.min(round.saturating_add(1))
}

/// Why a node cannot take part.
#[derive(Debug, thiserror::Error)]
pub enum FormationError {
    /// The identity could not be read or written.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The number by which a node joins could not be read.
    #[error("the data directory cannot be read: {0}")]
    Read(#[from] crate::storage::ReadError),
    /// The number by which a node joins could not be written.
    #[error("the data directory cannot be written: {0}")]
    Write(#[from] crate::storage::PutMetaError),
    /// What the node held before it was removed could not be deleted.
    #[error("the data directory cannot be emptied: {0}")]
    Drop(#[from] crate::storage::DropShardError),
    /// An address is malformed.
    #[error(transparent)]
    Dial(#[from] crate::net::transport::DialError),
    /// The settings do not allow a placement.
    #[error("the cluster cannot be founded: {0}")]
    Placement(String),
    /// A new cluster would be open to the network.
    #[error(transparent)]
    Unprotected(#[from] Unprotected),
    /// This release cannot serve in the cluster.
    #[error(transparent)]
    Version(#[from] version::Unsupported),
    /// The data directory is a copy of one that is in use.
    #[error(
        "node {node} runs already, at {address}: this data directory is a copy of its, or an older one; give this node an empty directory, or stop the other one before"
    )]
    Copy {
        /// Which node the directory is.
        node: NodeId,
        /// Where it runs.
        address: String,
    },
    /// The data directory is another cluster's.
    #[error(
        "the data directory belongs to cluster {own}, but {peer} is in cluster {other}: give this node its own directory, or correct initial_nodes"
    )]
    OtherCluster {
        /// By the data directory.
        own: ClusterId,
        /// By the peer.
        other: String,
        /// The peer.
        peer: String,
    },
}

/// What a node shows before there is a cluster, and what it is told.
pub struct Lobby {
    config: Config,
    dialer: Dialer,
    storage: Arc<Storage>,
    identity: watch::Sender<Option<Identity>>,
    /// What was left of which cluster this one was made of, if it was.
    recovered_from: Option<ClusterId>,
    storing: tokio::sync::Mutex<()>,
    waiting_for: Mutex<String>,
}

impl Lobby {
    /// What this node keeps on disk.
    #[must_use]
    pub fn storage(&self) -> &Storage {
        &self.storage
    }

    /// Starts from what the data directory says.
    ///
    /// # Errors
    /// If that cannot be read.
    pub fn open(
        config: Config,
        dialer: Dialer,
        storage: Arc<Storage>,
    ) -> Result<Self, IdentityError> {
        let identity = Identity::load(&storage)?;
        Ok(Self {
            config,
            dialer,
            storage,
            identity: watch::Sender::new(identity),
            recovered_from: None,
            storing: tokio::sync::Mutex::new(()),
            waiting_for: Mutex::new("the other initial nodes".to_owned()),
        })
    }

    /// The same in a directory that was recovered: peers that still are of the cluster that it was
    /// recovered from are strangers, but no mistake.
    #[must_use]
    pub fn recovered_from(self, cluster: Option<ClusterId>) -> Self {
        Self {
            recovered_from: cluster,
            ..self
        }
    }

    /// Says in words what the node waits for.
    pub fn holds_back(&self, what: String) {
        *self.waiting_for.lock() = what;
    }

    /// What the founding waits for, in words.
    #[must_use]
    pub fn waiting_for(&self) -> String {
        self.waiting_for.lock().clone()
    }

    fn wait_for(&self, round: u32, what: String) {
        if round.is_multiple_of(ROUNDS_PER_LINE) {
            tracing::info!("not part of a cluster yet: waiting for {what}");
        }
        *self.waiting_for.lock() = what;
    }

    /// How this node is protected.
    #[must_use]
    pub fn security(&self) -> NodeSecurity {
        let (subject, expires) = self.dialer.tls().certificate().unzip();
        NodeSecurity {
            certificate_subject: subject
                .map(|subject| subject.to_string())
                .unwrap_or_default(),
            certificate_expires_at_ms: expires.map_or(0, |at| at.0),
            authenticates: self.config.auth.is_some(),
            encryption_key_id: self
                .storage
                .key_id()
                .map(|id| id.to_string())
                .unwrap_or_default(),
        }
    }

    /// Answers a peer's question.
    #[must_use]
    pub fn probe(&self, not_ready: NotReady) -> pb::ProbeResponse {
        let identity = self.identity.borrow();
        pb::ProbeResponse {
            name: self.config.name.clone(),
            version: crate::build_info::version().to_owned(),
            cluster_id: identity.as_ref().map_or_else(Bytes::new, |identity| {
                Bytes::copy_from_slice(&identity.cluster.0)
            }),
            node_id: identity.as_ref().map_or(0, |identity| identity.node.0),
            client_address: self.config.client_advertise.clone(),
            peer_address: self.config.peer_advertise.clone(),
            zone: self.config.zone.clone(),
            initial_nodes: self.config.initial_nodes.clone(),
            not_ready,
            active: identity
                .as_ref()
                .is_some_and(|identity| identity.state == Founding::Active),
            removed: false,
            security: Some(self.security()),
            resources: None,
            disk_free_bytes: self.storage.space().free(),
            disk_total_bytes: self.storage.space().total(),
            disk_low: self.storage.space().problem().unwrap_or_default(),
            shards: self.config.shards,
            replication_factor: self.config.replication_factor,
            lock_shards: LockShardChoice::of(&self.config).preferred(),
            cluster_versions: Some(version::to_wire(version::supported())),
            cluster_version: 0,
            epoch: 0,
        }
    }

    /// Stores the founder's plan.
    ///
    /// # Errors
    /// If this node belongs to another cluster, is active already under another id, may found none, or cannot store.
    pub async fn found(&self, request: pb::FoundRequest) -> Result<(), Status> {
        let plan = parse_plan(&request.plan)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let node = NodeId(request.node_id);
        let known = plan
            .nodes
            .iter()
            .any(|record| record.node == node && record.peer_address == self.config.peer_advertise);
        if !known {
            return Err(Status::invalid_argument(format!(
                "the plan has no node {node} at {}",
                self.config.peer_advertise
            )));
        }
        let identity = Identity {
            cluster: plan.cluster,
            node,
            state: Founding::Prepared,
            plan,
        };
        let _one_at_a_time = self.storing.lock().await;
        if let Some(known) = &*self.identity.borrow() {
            return if known.cluster == identity.cluster && known.node == identity.node {
                Ok(())
            } else {
                Err(Status::failed_precondition(format!(
                    "this node is node {} of cluster {} already",
                    known.node, known.cluster
                )))
            };
        }
        if let Err(unprotected) = self.config.may_found() {
            return Err(Status::failed_precondition(unprotected.to_string()));
        }
        identity
            .save(&self.storage)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))?;
        self.identity.send_replace(Some(identity));
        Ok(())
    }

    /// Returns the identity once it is active.
    ///
    /// # Errors
    /// If the storage fails, or the configuration contradicts the data.
    pub async fn join(&self) -> Result<Identity, FormationError> {
        let peers = self.peers()?;
        let known = self.identity.borrow().clone();
        if let Some(identity) = known.filter(|identity| identity.state == Founding::Active) {
            let stored = identity.plan.settings.lock_shards;
            if self.config.lock_shards.is_some_and(|own| own != stored) {
                tracing::warn!(
                    "lock_shards is ignored: the cluster was founded with {stored}. To change it, restore a backup into a new cluster"
                );
            }
            self.check_only_one(&identity).await?;
            if self.check_same_cluster(&identity, &peers).await? {
                return Ok(identity);
            }
            self.forget(&identity).await?;
        }
        self.warn_if_it_can_only_join();
        let founder = self.config.initial_nodes.first() == Some(&self.config.peer_advertise);
        if founder {
            self.lead_founding(&peers).await
        } else {
            self.follow_founding(&peers).await
        }
    }

    /// Empties the directory of a node that was taken out of its cluster, which it left empty of all
    /// that counts: from now on it is a new node.
    async fn forget(&self, identity: &Identity) -> Result<(), FormationError> {
        tracing::warn!(
            node = %identity.node,
            "this node was removed from the cluster: emptying its directory to join as a new node"
        );
        for shard in 0..=identity.plan.settings.shards {
            self.storage.forget_shard(ShardId(shard)).await?;
        }
        self.forget_nonce().await?;
        Identity::forget(&self.storage).await?;
        self.identity.send_replace(None);
        Ok(())
    }

    async fn follow_founding(
        &self,
        peers: &BTreeMap<String, peer::PeerClient>,
    ) -> Result<Identity, FormationError> {
        let mut round = 0;
        loop {
            let known = self.identity.borrow().clone();
            for (address, client) in peers {
                let Some(answer) = self.ask(client, round).await else {
                    continue;
                };
                match &known {
                    Some(identity)
                        if answer.active && answer.cluster_id.as_ref() == identity.cluster.0 =>
                    {
                        return self.activate(identity.clone()).await;
                    }
                    None if answer.active => {
                        if let Some(identity) = self.ask_to_join(address).await? {
                            return Ok(identity);
                        }
                    }
                    None | Some(_) => {
                        let founder = || "the founding node".to_owned();
                        let what = misnamed(address, &answer).unwrap_or_else(founder);
                        self.wait_for(round, what);
                    }
                }
            }
            round += 1;
            sleep(ROUND).await;
        }
    }

    async fn activate(&self, identity: Identity) -> Result<Identity, FormationError> {
        let identity = Identity {
            state: Founding::Active,
            ..identity
        };
        identity.save(&self.storage).await?;
        self.identity.send_replace(Some(identity.clone()));
        Ok(identity)
    }

    async fn lead_founding(
        &self,
        peers: &BTreeMap<String, peer::PeerClient>,
    ) -> Result<Identity, FormationError> {
        let prepared = self.identity.borrow().clone();
        let identity = match prepared {
            // Died before all had stored the plan: nobody is active, so it may be handed out again.
            Some(identity) => identity,
            None => {
                let nodes = match self.gather(peers).await? {
                    Gathered::Empty(nodes) => nodes,
                    Gathered::Joined(identity) => return Ok(identity),
                };
                self.config.may_found()?;
                let identity = self.plan(nodes)?;
                identity.save(&self.storage).await?;
                self.identity.send_replace(Some(identity.clone()));
                identity
            }
        };
        tracing::info!(cluster = %identity.cluster, "founding a cluster");
        self.hand_out(&identity, peers).await;
        self.activate(identity).await
    }

    /// Waits until every initial node is reachable, empty, and was given the same list; or until one
    /// that belongs to a cluster lets this one join it.
    async fn gather(
        &self,
        peers: &BTreeMap<String, peer::PeerClient>,
    ) -> Result<Gathered, FormationError> {
        let mut round = 0;
        loop {
            let answers = peers.iter().map(|(address, client)| async move {
                (address, client, self.ask(client, round).await)
            });
            let answers = futures::future::join_all(answers).await;
            for (address, _, answer) in &answers {
                if answer.as_ref().is_some_and(|answer| answer.active)
                    && let Some(identity) = self.ask_to_join(address).await?
                {
                    return Ok(Gathered::Joined(identity));
                }
            }
            let answers = answers
                .into_iter()
                .map(|(address, _, answer)| self.judge(address, answer));
            let nodes = answers
                .collect::<Result<Vec<_>, _>>()
                .and_then(|mut nodes| {
                    nodes.push(self.probe("the cluster is being founded".to_owned()));
                    nodes.sort_by(|a, b| a.peer_address.cmp(&b.peer_address));
                    namesakes(&nodes).map_or(Ok(nodes), Err)
                });
            match nodes {
                Ok(nodes) => return Ok(Gathered::Empty(nodes)),
                Err(missing) => self.wait_for(round, missing),
            }
            round += 1;
            sleep(ROUND).await;
        }
    }

    /// An initial node's answer, or what is wrong with it.
    fn judge(
        &self,
        address: &str,
        answer: Option<pb::ProbeResponse>,
    ) -> Result<pb::ProbeResponse, String> {
        let Some(answer) = answer else {
            return Err(format!("{address} to be reachable"));
        };
        if !answer.cluster_id.is_empty() {
            return Err(format!(
                "a place in cluster {}: {address} belongs to it, so no other can be founded",
                hex::encode(&answer.cluster_id)
            ));
        }
        if answer.initial_nodes != self.config.initial_nodes {
            return Err(format!(
                "{address} to be given the same initial_nodes: it has {:?}, this node {:?}",
                answer.initial_nodes, self.config.initial_nodes
            ));
        }
        if let Some(misnamed) = misnamed(address, &answer) {
            return Err(misnamed);
        }
        let (shards, factor) = (self.config.shards, self.config.replication_factor);
        if (answer.shards, answer.replication_factor) != (shards, factor) {
            return Err(format!(
                "{address} to be given the same shards and replication_factor: it has {} and {}, this node {shards} and {factor}",
                answer.shards, answer.replication_factor
            ));
        }
        LockShardChoice::of(&self.config).check_peer(address, answer.lock_shards)?;
        Ok(answer)
    }

    fn plan(&self, nodes: Vec<pb::ProbeResponse>) -> Result<Identity, FormationError> {
        let settings = Settings {
            shards: self.config.shards,
            lock_shards: LockShardChoice::of(&self.config).preferred(),
            replication_factor: self.config.replication_factor,
            ring_version: ROUND_ROBIN_RING_VERSION,
        };
        let ranges = nodes
            .iter()
            .map(|node| version::reported(node.cluster_versions));
        let version = VersionRange::newest_shared(ranges).ok_or_else(|| {
            let words =
                "the initial nodes' releases share no cluster version: run one release on all";
            FormationError::Placement(words.to_owned())
        })?;
        let nodes: Vec<_> = (1..)
            .zip(nodes)
            .map(|(id, node)| NodeRecord {
                node: NodeId(id),
                name: node.name,
                client_address: node.client_address,
                peer_address: node.peer_address,
                zone: node.zone,
                version: node.version,
            })
            .collect();
        let own = nodes
            .iter()
            .find(|node| node.peer_address == self.config.peer_advertise);
        let node = own.map(|node| node.node).ok_or_else(|| {
            FormationError::Placement("the plan does not contain this node".to_owned())
        })?;
        let placement = placement::place(&settings, &nodes)
            .map_err(|error| FormationError::Placement(error.to_string()))?;
        let cluster = ClusterId(rand::random());
        let last_node = nodes.last().map(|node| node.node).unwrap_or_default();
        let plan = ClusterView {
            cluster,
            settings,
            nodes,
            placement,
            last_node,
            revision: PLANNED,
            lifecycles: BTreeMap::new(),
            version,
        };
        Ok(Identity {
            cluster,
            node,
            state: Founding::Prepared,
            plan,
        })
    }

    /// Has every other node store the plan.
    async fn hand_out(&self, identity: &Identity, peers: &BTreeMap<String, peer::PeerClient>) {
        let plan = Bytes::from(plan_bytes(&identity.plan));
        let mut left: Vec<_> = identity
            .plan
            .nodes
            .iter()
            .filter(|node| node.node != identity.node)
            .collect();
        let mut round = 0;
        while !left.is_empty() {
            let mut missing = Vec::new();
            for node in left {
                let request = pb::FoundRequest {
                    node_id: node.node.0,
                    plan: plan.clone(),
                };
                let stored = match peers.get(&node.peer_address) {
                    Some(client) => {
                        timeout(answer_limit(round), client.clone().found(request)).await
                    }
                    None => continue,
                };
                match stored {
                    Ok(Ok(_)) => continue,
                    Ok(Err(status)) if status.code() == Code::FailedPrecondition => {
                        tracing::error!(node = %node.peer_address, "{}", status.message());
                    }
                    Ok(Err(_)) | Err(_) => {}
                }
                missing.push(node);
            }
            left = missing;
            if let Some(node) = left.first() {
                self.wait_for(
                    round,
                    format!("{} to store the founding plan", node.peer_address),
                );
                round += 1;
                sleep(ROUND).await;
            }
        }
    }
}

/// What the founder found.
enum Gathered {
    /// All initial nodes, empty.
    Empty(Vec<pb::ProbeResponse>),
    /// A cluster, and a place in it.
    Joined(Identity),
}

/// What to wait for if a founder is named otherwise than it names itself: the others would not find it.
fn misnamed(address: &str, answer: &pb::ProbeResponse) -> Option<String> {
    let own = &answer.peer_address;
    (own != address).then(|| {
        format!("one name for {address}: its own peer_advertise is {own}, so initial_nodes has to say {own} on all nodes")
    })
}

/// What to wait for if two founders have one name, by which people and clients could not tell them apart.
fn namesakes(nodes: &[pb::ProbeResponse]) -> Option<String> {
    let mut known = BTreeMap::new();
    nodes.iter().find_map(|node| {
        let other = known.insert(&node.name, &node.peer_address)?;
        Some(format!(
            "names of their own: {other} and {} are both called {:?}",
            node.peer_address, node.name
        ))
    })
}
