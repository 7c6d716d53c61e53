//! The calls that change the cluster's nodes and leaders.
//!
//! Invariant: each is safe to repeat, and is repeated until it is answered: a state that is already
//! as requested counts as done.

use lockstep_model::id::{NodeId, ShardId};
use lockstep_proto::cluster::v1::{
    ActivateNodeRequest, DrainNodeRequest, RemoveNodeRequest, ReplaceNodeRequest,
    TransferLeadersRequest, cluster_service_client::ClusterServiceClient,
};

use super::Client;
use crate::{error::RequestError, status::Transferred};

/// One of the calls that name a node and a revision, and answer with a revision.
macro_rules! change {
    ($(#[$doc:meta])* $name:ident, $request:ident) => {
        $(#[$doc])*
        ///
        /// `expected` is the revision of the cluster's tables that the decision is based on
        /// ([`crate::ClusterStatus::revision`]); if they have changed since, the call is refused.
        /// Returns the new revision.
        ///
        /// # Errors
        /// If the cluster refuses or does not answer.
        pub async fn $name(
            &self,
            node: NodeId,
            expected: Option<u64>,
        ) -> Result<u64, RequestError> {
            let request = $request {
                node_id: node.0,
                expected_revision: expected,
            };
            let response = self.unary(ClusterServiceClient::$name, request).await?;
            Ok(response.revision)
        }
    };
}

impl Client {
    change!(
        /// Moves all replicas and leadership away from a node, which keeps serving meanwhile.
        drain_node,
        DrainNodeRequest
    );
    change!(
        /// Removes a node that was drained, or lost and replaced.
        remove_node,
        RemoveNodeRequest
    );
    change!(
        /// Declares a node lost, so that its replicas are replaced.
        replace_node,
        ReplaceNodeRequest
    );
    change!(
        /// Makes a draining or lost node active again, and lets it lead again after [`Self::transfer_leaders`].
        activate_node,
        ActivateNodeRequest
    );

    /// Makes a node hand over its leadership of one shard or all, to one node or to the healthiest ones.
    /// After handing over all, it avoids leadership until [`Self::activate_node`] or its next restart.
    ///
    /// # Errors
    /// If a node is unknown, or the cluster does not answer.
    pub async fn transfer_leaders(
        &self,
        node: NodeId,
        shard: Option<ShardId>,
        to: Option<NodeId>,
    ) -> Result<Transferred, RequestError> {
        let request = TransferLeadersRequest {
            node_id: node.0,
            shard: shard.map(|shard| shard.0),
            to_node_id: to.map(|to| to.0),
        };
        let response = self
            .unary(ClusterServiceClient::transfer_leaders, request)
            .await?;
        Ok(Transferred {
            transferred: response.transferred.into_iter().map(ShardId).collect(),
            kept: response.kept.into_iter().map(ShardId).collect(),
        })
    }
}
