//! The tables of the cluster that is made of what is left of another.
//!
//! Invariants: nodes keep their ids, and no id of the earlier cluster is given again; the founding
//! settings stay; the revisions go on, so that the new tables are newer than the old ones.

use std::collections::{BTreeMap, BTreeSet};

use super::{Founded, Layout, Meta, Placement};
use crate::{
    codec::DecodeError,
    types::{
        cluster_version::ClusterVersion,
        id::{ClusterId, NodeId, ShardId},
    },
};

/// Why there are no tables for a cluster of the survivors.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecoverError {
    /// Nothing was founded.
    #[error("the meta shard has no tables: no cluster was founded in these directories")]
    NotFounded,
    /// A survivor is not in the registry.
    #[error("node {node} is not in the registry: it was removed from the cluster; leave it out")]
    NoSuchNode {
        /// The node.
        node: NodeId,
    },
    /// The new tables contradict themselves.
    #[error("the tables cannot be made: {0}")]
    Inconsistent(#[from] DecodeError),
}

impl Meta {
    /// Jumps over the ids and revisions that were given after this state. The placement keeps its revision: a node that knows a
    /// later one would otherwise delete the replicas that it got since.
    pub(crate) fn skip_ahead(&mut self, gap: u64) {
        if let Some(founded) = &mut self.founded {
            founded.queues = founded.queues.successor();
            founded.namespaces = founded.namespaces.successor();
            founded.partial = founded.partial.successor();
            for revision in [
                &mut founded.accounts.revision,
                &mut founded.notifications.revision,
            ] {
                // Revision 0 stands for a table that was never changed.
                if *revision > 0 {
                    *revision = revision.saturating_add(gap);
                }
            }
        }
    }

    /// The tables of a new cluster with exactly these nodes, and these voters for each shard. Its version is at
    /// least `version`: other shards may have gone on in a newer one than this replica has heard of.
    ///
    /// # Errors
    /// If a node is unknown, or a shard is missing or has no voters, too many, or unknown ones.
    pub fn recovered(
        &self,
        cluster: ClusterId,
        survivors: &BTreeSet<NodeId>,
        voters: BTreeMap<ShardId, Vec<NodeId>>,
        version: ClusterVersion,
    ) -> Result<Self, RecoverError> {
        let old = self.founded.as_ref().ok_or(RecoverError::NotFounded)?;
        if let Some(node) = survivors.iter().find(|node| !old.nodes.contains_key(node)) {
            return Err(RecoverError::NoSuchNode { node: *node });
        }
        let survives = |node: &NodeId| survivors.contains(node);
        let kept = old.nodes.iter().filter(|(node, _)| survives(node));
        let nonces = old.nonces.iter().filter(|(node, _)| survives(node));
        let mut machines = old.machines.clone();
        machines.retain(|node, _| survives(node));
        // Nobody has removed the other members, so they may join again.
        let mut certificates = old.certificates.clone();
        certificates.retain(|node| survives(node) || !old.nodes.contains_key(node));
        let founded = Founded {
            cluster,
            settings: old.settings,
            nodes: kept.map(|(node, record)| (*node, record.clone())).collect(),
            placement: Placement {
                // Never 1, which means a founding, where the founders start the groups.
                revision: old.placement.revision.saturating_add(1),
                shards: voters,
                learners: BTreeMap::new(),
            },
            layout: Layout::default(),
            last_node: old.last_node,
            revision: old.revision.saturating_add(1),
            lifecycles: BTreeMap::new(),
            nonces: nonces.map(|(node, nonce)| (*node, *nonce)).collect(),
            // These refer to logs that no longer exist.
            as_of: BTreeMap::new(),
            queues: old.queues.successor(),
            namespaces: old.namespaces.successor(),
            accounts: old.accounts.clone(),
            topics: old.topics.clone(),
            move_tasks: old.move_tasks.clone(),
            version: old.version.max(version),
            restore: old.restore,
            fence: None,
            declared: old.declared.clone(),
            machines,
            quotas: old.quotas.clone(),
            notifications: old.notifications.clone(),
            requests: old.requests.clone(),
            certificates,
            schedules: old.schedules.clone(),
            partial: old.partial.successor(),
        };
        founded.check()?;
        Ok(Self {
            founded: Some(founded),
        })
    }
}
