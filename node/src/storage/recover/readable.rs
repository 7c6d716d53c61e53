//! Reads the chosen replicas before anybody is asked, so that the plan that is shown can be carried
//! out.
//!
//! Invariant: nothing changes, and every replica in the plan has been read completely. One that
//! cannot be read, even with the other directories' copies, counts as absent, and the next best is
//! taken if there is one.

use std::collections::{BTreeMap, BTreeSet};

use lockstep_model::{ClusterId, Machine, NodeId, ShardId, meta::NodeRecord};
use tokio::task::spawn_blocking;

use super::{
    directory::Directory,
    plan::{self, Plan},
};
use crate::{
    raft::types::StoredMembership,
    storage::{History, Replayed, SurveyError},
};

/// What the chosen replicas say about the old cluster.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The last memberships of each shard's group.
    pub(super) memberships: BTreeMap<ShardId, Vec<StoredMembership>>,
    /// The old cluster's registry, where its meta shard was read.
    pub(super) nodes: Vec<NodeRecord>,
}

/// Makes a plan whose sources can all be read.
///
/// # Errors
/// If there is none.
pub(super) async fn plan(
    directories: &mut [Directory],
    lost: &BTreeSet<NodeId>,
    fresh: ClusterId,
) -> anyhow::Result<(Plan, Found)> {
    let mut found = Found::default();
    let mut read = BTreeSet::new();
    // Each round finds at least one more replica damaged, so there is a last.
    'plan: loop {
        let plan = plan::plan(directories, lost, fresh)?;
        for (shard, planned) in &plan.shards {
            let Some(source) = planned.source else {
                continue;
            };
            if !read.insert((source.directory, *shard)) {
                continue;
            }
            let Some(directory) = directories.get(source.directory) else {
                continue;
            };
            let history = directory.history(*shard, directories)?;
            match replay(history).await? {
                Ok(replayed) => {
                    found.memberships.insert(*shard, replayed.memberships);
                    if plan.decided.is_none()
                        && let Machine::Meta(meta) = replayed.machine
                    {
                        found.nodes = meta.cluster().map(|view| view.nodes).unwrap_or_default();
                    }
                }
                Err(error) => {
                    if let Some(directory) = directories.get_mut(source.directory) {
                        directory.set_damaged(*shard, &error);
                    }
                    continue 'plan;
                }
            }
        }
        return Ok((plan, found));
    }
}

/// Applies a replica's whole log. The inner error is a problem of the replica.
///
/// # Errors
/// If the runtime is shutting down.
pub(super) async fn replay(history: History) -> anyhow::Result<Result<Replayed, SurveyError>> {
    Ok(spawn_blocking(move || history.replay()).await?)
}
