//! Has the cluster compare the states of its replicas.
//!
//! Invariant: it is safe to repeat.

use std::time::Duration;

use lockstep_model::{NodeId, ShardId};
use lockstep_proto::cluster::v1::{self as pb, cluster_service_client::ClusterServiceClient};

use super::{Client, Effect};
use crate::{config::ATTEMPTS_PER_TIMEOUT, error::RequestError, placement::Key};

/// How long one attempt may take: nodes hash all that they have in memory.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(300);

/// The states of a shard's replicas at one index of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ShardComparison {
    /// The shard.
    pub shard: ShardId,
    /// The index.
    pub index: u64,
    /// The verdict on each node's replica. Only the leader's if that could not compare them; none without a leader.
    pub replicas: Vec<(NodeId, ReplicaVerdict)>,
}

/// How a replica's state compares with the others'.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplicaVerdict {
    /// It is that of a majority, or of all replicas that were compared.
    Agrees,
    /// A majority has another.
    Diverged,
    /// The states differ, and none has a majority.
    Undecided,
    /// It was not compared, for this reason.
    NotCompared(String),
}

impl Client {
    /// Compares the states of each shard's replicas now, as the cluster does by itself every few minutes. This may take
    /// longer than the request timeout.
    ///
    /// # Errors
    /// If no node answers.
    pub async fn compare_replicas(&self) -> Result<Vec<ShardComparison>, RequestError> {
        // Fails within the request timeout if nobody is there.
        self.status().await?;
        let limit = ATTEMPT_TIMEOUT * ATTEMPTS_PER_TIMEOUT;
        let (method, request) = (
            ClusterServiceClient::compare_replicas,
            pb::CompareReplicasRequest {},
        );
        let response = self
            .unary_for(limit, &Key::Any, Effect::None, method, request)
            .await?;
        let shards = response.shards.into_iter().map(|shard| ShardComparison {
            shard: ShardId(shard.shard),
            index: shard.index,
            replicas: shard.replicas.into_iter().map(verdict).collect(),
        });
        Ok(shards.collect())
    }
}

fn verdict(replica: pb::ReplicaComparison) -> (NodeId, ReplicaVerdict) {
    let verdict = match replica.verdict() {
        pb::ReplicaVerdict::Agrees => ReplicaVerdict::Agrees,
        pb::ReplicaVerdict::Diverged => ReplicaVerdict::Diverged,
        pb::ReplicaVerdict::Undecided => ReplicaVerdict::Undecided,
        pb::ReplicaVerdict::Unspecified | pb::ReplicaVerdict::Unsupported => {
            ReplicaVerdict::NotCompared(replica.problem)
        }
    };
    (NodeId(replica.node_id), verdict)
}
