//! Checks that the replicas of each shard have the same state.
//!
//! Invariant: only replicas whose node does not run, or runs a release without digests, go uncompared.

use std::time::Duration;

use lockstep_proto::cluster::v1::{
    CompareReplicasRequest, ReplicaVerdict, cluster_service_client::ClusterServiceClient,
};
use tonic::Code;

use super::{Cluster, READY_LIMIT, options::node_name};
use crate::poll::until;

/// For all shards together.
const CALL_LIMIT: Duration = Duration::from_secs(30);
/// What every replica logs when a comparison finds a difference.
const DIVERGED: &str = "replicas have diverged";
/// What openraft logs when a follower lacks entries that it has acknowledged.
const REVERTED: &str = "follower log is reverted";
/// What a node logs when it empties a replica on purpose, or finds that its directory has gone back.
const EXPLAINED: [&str; 3] = [
    "has moved away",
    "emptied a damaged replica",
    "may be an older copy: ",
];

impl Cluster {
    /// Compares the replicas of a healed cluster, if a node runs.
    ///
    /// # Errors
    /// If they differ, have differed earlier, have lost entries, or cannot all be compared within [`READY_LIMIT`].
    pub async fn compare_replicas(&mut self) -> Result<(), String> {
        let running: Vec<usize> = (0..self.size()).filter(|at| self.is_running(*at)).collect();
        let compared = until("all replicas are compared", READY_LIMIT, || {
            self.differences(&running)
        });
        let differences = compared.await.map_err(|error| error.to_string())?;
        if !differences.is_empty() {
            return Err(format!("{DIVERGED}: {}", differences.join(", ")));
        }
        let who_said =
            |words| (0..self.size()).find(|at| self.said(*at, words).is_ok_and(|lines| lines > 0));
        if let Some(at) = who_said(REVERTED)
            && EXPLAINED.into_iter().all(|words| who_said(words).is_none())
        {
            return Err(format!("{} has logged that a {REVERTED}", node_name(at)));
        }
        // A replica that has diverged may have been rebuilt since.
        match who_said(DIVERGED) {
            Some(at) => Err(format!("{} has logged that {DIVERGED}", node_name(at))),
            None => Ok(()),
        }
    }

    async fn differences(&self, running: &[usize]) -> Result<Vec<String>, String> {
        let mut failure = None;
        for at in running {
            match self.differences_at(*at, running).await {
                Ok(Some(differences)) => return Ok(differences),
                Ok(None) => {}
                Err(error) => failure = Some(format!("{}: {error:#}", node_name(*at))),
            }
        }
        failure.map_or(Ok(Vec::new()), Err)
    }

    /// None if the node runs a release without digests.
    async fn differences_at(
        &self,
        at: usize,
        running: &[usize],
    ) -> anyhow::Result<Option<Vec<String>>> {
        let mut service = ClusterServiceClient::new(self.channel(at, CALL_LIMIT)?);
        let shards = match service.compare_replicas(CompareReplicasRequest {}).await {
            Err(status) if status.code() == Code::Unimplemented => return Ok(None),
            answer => answer?.into_inner().shards,
        };
        let nodes = self.status(at).await?.nodes;
        let name_of = |id| {
            nodes
                .iter()
                .find(|node| node.node_id == id)
                .map(|node| &node.name)
        };
        let runs = |id| {
            running
                .iter()
                .any(|at| Some(&node_name(*at)) == name_of(id))
        };
        let (mut differences, mut missing) = (Vec::new(), Vec::new());
        for shard in shards {
            if shard.replicas.is_empty() {
                missing.push(format!("shard {} has no leader", shard.shard));
            }
            for replica in &shard.replicas {
                let name = name_of(replica.node_id).map_or("an unknown node", String::as_str);
                let which = format!("shard {} on {name}", shard.shard);
                match replica.verdict() {
                    ReplicaVerdict::Diverged | ReplicaVerdict::Undecided => differences.push(which),
                    // Without an index, it is the leader that has failed.
                    ReplicaVerdict::Unspecified if shard.index == 0 || runs(replica.node_id) => {
                        missing.push(format!("{which}: {}", replica.problem));
                    }
                    ReplicaVerdict::Unspecified
                    | ReplicaVerdict::Agrees
                    | ReplicaVerdict::Unsupported => {}
                }
            }
        }
        anyhow::ensure!(
            missing.is_empty() || !differences.is_empty(),
            "{}",
            missing.join("; ")
        );
        Ok(Some(differences))
    }
}
