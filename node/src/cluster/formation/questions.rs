//! What a starting node asks the others before it takes part.
//!
//! Invariant: no answer is no answer: a node decides only by what another one says.

use std::collections::BTreeMap;

use lockstep_model::{ClusterVersion, VersionRange};
use lockstep_proto::raft::v2 as pb;
use tokio::time::timeout;
use tonic::Code;

use super::{FormationError, Lobby, answer_limit};
use crate::{
    net::peer,
    process::version,
    storage::identity::{Identity, IdentityError},
    telemetry::throttle::Throttle,
};

/// Questions that a peer did not want to answer.
static REFUSED: Throttle = Throttle::new();

impl Lobby {
    /// Clients of the other initial nodes.
    pub(super) fn peers(&self) -> Result<BTreeMap<String, peer::PeerClient>, FormationError> {
        let others = self.config.initial_nodes.iter();
        others
            .filter(|address| **address != self.config.peer_advertise)
            .map(|address| Ok((address.clone(), peer::client(address, &self.dialer)?)))
            .collect()
    }

    pub(super) async fn ask(
        &self,
        client: &peer::PeerClient,
        round: u32,
    ) -> Option<pb::ProbeResponse> {
        let node_id = self.identity.borrow().as_ref().map_or(0, |own| own.node.0);
        let question = pb::ProbeRequest { node_id };
        let answer = timeout(answer_limit(round), client.clone().probe(question))
            .await
            .ok()?;
        match answer {
            Ok(answer) => Some(answer.into_inner()),
            Err(status) => {
                if status.code() == Code::PermissionDenied && REFUSED.happened().is_some() {
                    tracing::warn!("a peer does not let this node in: {}", status.message());
                }
                None
            }
        }
    }

    /// What the node at an address says of itself, whatever name its certificate has.
    pub(crate) async fn ask_at(&self, address: &str) -> Option<pb::ProbeResponse> {
        self.ask(&peer::client(address, &self.dialer).ok()?, 0)
            .await
    }

    /// Refuses a directory whose node answers at the address that it had last. Two with one id could both
    /// vote.
    pub(super) async fn check_only_one(&self, identity: &Identity) -> Result<(), FormationError> {
        let mut nodes = identity.plan.nodes.iter();
        let own = nodes.find(|record| record.node == identity.node);
        let Some(own) = own.filter(|own| own.peer_address != self.config.peer_advertise) else {
            return Ok(());
        };
        let client = peer::client(&own.peer_address, &self.dialer)?;
        let answer = self.ask(&client, 0).await;
        // The old address may lead here too; then it says so.
        let another = answer.filter(|answer| {
            answer.cluster_id.as_ref() == identity.cluster.0
                && answer.node_id == identity.node.0
                && answer.peer_address != self.config.peer_advertise
        });
        match another {
            None => Ok(()),
            Some(_) => Err(FormationError::Copy {
                node: identity.node,
                address: own.peer_address.clone(),
            }),
        }
    }

    /// False if this node was taken out of its cluster.
    pub(super) async fn check_same_cluster(
        &self,
        identity: &Identity,
        peers: &BTreeMap<String, peer::PeerClient>,
    ) -> Result<bool, FormationError> {
        let answers = peers
            .iter()
            .map(|(address, client)| async move { (address, self.ask(client, 0).await) });
        for (address, answer) in futures::future::join_all(answers).await {
            let Some(answer) = answer else { continue };
            if self
                .recovered_from
                .is_some_and(|old| answer.cluster_id.as_ref() == old.0)
            {
                tracing::warn!(
                    peer = address,
                    "the node belongs to the cluster that this one was recovered from: empty its directory, and it will join"
                );
                continue;
            }
            if !answer.cluster_id.is_empty() && answer.cluster_id.as_ref() != identity.cluster.0 {
                return Err(FormationError::OtherCluster {
                    own: identity.cluster,
                    other: hex::encode(&answer.cluster_id),
                    peer: address.clone(),
                });
            }
            if answer.removed {
                return Ok(false);
            }
            // The node may have been stopped before it heard of the raise, or started on an earlier copy.
            let raised = ClusterVersion(answer.cluster_version);
            if raised > identity.plan.version.max(VersionRange::SUPPORTED.min) {
                version::check_own(raised)?;
                let marked = self.storage.require_cluster_version(raised).await;
                marked.map_err(IdentityError::from)?;
            }
        }
        Ok(true)
    }
}
