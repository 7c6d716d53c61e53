//! Who sends a message between nodes.
//!
//! Invariant: with TLS, a node speaks for itself alone: for a node that is in the tables, only who has a certificate of
//! its name. Nobody speaks for a removed node. The tables may be old, so a newer id than theirs is believed.

use lockstep_model::NodeId;
use lockstep_proto::raft::v2 as pb;
use tonic::{Request, Status};

use crate::net::{
    directory::Directory,
    transport::origin::{Origin, Remote},
};

/// The node at the other end.
#[derive(Clone)]
pub(crate) struct Sender(Origin);

impl Sender {
    /// Of a request.
    pub(crate) fn of<T>(request: &Request<T>) -> Self {
        Self(Remote::of(request.extensions()).origin)
    }

    /// Refuses him if he is another node than this one.
    pub(crate) fn is(&self, node: u64, directory: &Directory) -> Result<(), Status> {
        if self.0 == Origin::Unasked {
            return Ok(());
        }
        match directory.node(NodeId(node)) {
            Some(record) => self.0.is_node(Some(&record.name)),
            None if directory.was_removed(NodeId(node)) => Err(Status::permission_denied(format!(
                "node {node} was removed from the cluster"
            ))),
            None => Ok(()),
        }
    }

    /// Refuses him if he is another node than the one that votes, or was voted for. A message without a vote is
    /// refused by whoever reads it.
    pub(crate) fn votes(
        &self,
        vote: Option<&pb::RaftVote>,
        directory: &Directory,
    ) -> Result<(), Status> {
        vote.map_or(Ok(()), |vote| self.is(vote.node_id, directory))
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, sync::Arc};

    use lockstep_model::{
        ClusterId,
        meta::{ClusterView, NodeRecord, Placement, Settings},
        subject::{Realm, Role, Subject},
    };

    use super::*;

    fn directory() -> Directory {
        let node = |id: u64, name: &str| NodeRecord {
            node: NodeId(id),
            name: name.to_owned(),
            client_address: String::new(),
            peer_address: String::new(),
            zone: String::new(),
            version: String::new(),
        };
        let view = ClusterView {
            cluster: ClusterId([1; 16]),
            settings: Settings {
                shards: 1,
                lock_shards: 1,
                replication_factor: 1,
                ring_version: 1,
            },
            nodes: vec![node(1, "a"), node(2, "b")],
            placement: Placement::default(),
            last_node: NodeId(3),
            revision: 1,
            lifecycles: BTreeMap::new(),
            version: lockstep_model::VersionRange::SUPPORTED.min,
        };
        Directory::new(NodeId(1), view)
    }

    #[test]
    fn a_node_speaks_for_no_other() {
        let directory = directory();
        let realm = Realm::new("d", "c").unwrap();
        let b = Subject::new(realm, Role::Node, "b").unwrap();
        let b = Sender(Origin::Certified(Arc::new(b)));
        let vote = |node_id| pb::RaftVote {
            term: 1,
            node_id,
            committed: true,
        };
        assert!(b.votes(Some(&vote(2)), &directory).is_ok());
        assert!(b.votes(Some(&vote(1)), &directory).is_err());
        // It was removed.
        assert!(b.votes(Some(&vote(3)), &directory).is_err());
        // It has joined, and this node has not heard of it yet.
        assert!(b.votes(Some(&vote(4)), &directory).is_ok());
        assert!(Sender(Origin::Anonymous).is(1, &directory).is_err());
        assert!(Sender(Origin::Unasked).is(1, &directory).is_ok());
    }
}
