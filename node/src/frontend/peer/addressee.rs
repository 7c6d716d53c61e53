//! Checks whom a peer's message is for, and whom it speaks for.
//!
//! Invariant: a check that fails has changed nothing.

use std::sync::Arc;

use lockstep_model::{NodeId, ShardId};
use lockstep_proto::raft::v2 as pb;
use tonic::Status;

use super::PeerServer;
use crate::{net::peer::sender::Sender, replica::Replica};

impl PeerServer {
    /// Checks whom a message is for.
    pub(super) fn addressed(&self, to: Option<pb::Addressee>) -> Result<ShardId, Status> {
        let to = to.ok_or_else(|| Status::invalid_argument("the message names no addressee"))?;
        let router = self.router()?;
        let directory = router.directory();
        if to.cluster_id.as_ref() != directory.cluster.0 || NodeId(to.node_id) != directory.me {
            return Err(Status::failed_precondition(format!(
                "the message is for node {} of another cluster or address; this is node {} of {}",
                to.node_id, directory.me, directory.cluster
            )));
        }
        Ok(ShardId(to.shard))
    }

    /// Refuses a leader or candidate that speaks for another node, or is not [admitted](crate::cluster::older_copy) yet.
    pub(super) fn admit(
        &self,
        sender: &Sender,
        shard: ShardId,
        vote: Option<&pb::RaftVote>,
    ) -> Result<(), Status> {
        let router = self.router()?;
        sender.votes(vote, router.directory())?;
        let admitted = vote.map_or(Ok(()), |vote| router.copy_check.admits(vote.node_id, shard));
        admitted.map_err(Status::unavailable)
    }

    pub(super) fn replica(&self, to: Option<pb::Addressee>) -> Result<Arc<Replica>, Status> {
        let shard = self.addressed(to)?;
        let router = self.router()?;
        router.replica(shard).ok_or_else(|| {
            if router.is_opened() {
                Status::not_found(format!("shard {shard} has no replica on this node"))
            } else {
                Status::unavailable("this node's replicas are being opened")
            }
        })
    }
}
