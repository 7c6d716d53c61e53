//! Switches the directories over.
//!
//! Invariants: all are marked before any changes; each changes as a whole, and stays closed to
//! nodes; all have changed before the first one opens. Repeating the command finishes an
//! interrupted switch.

use anyhow::Context as _;
use lockstep_model::{Timestamp, meta::ClusterView};

use super::{
    directory::Directory,
    mark::{self, Mark, Stage},
    plan::Plan,
    prepare::Ready,
};
use crate::storage::identity::{Founding, Identity};

pub(super) const UNFINISHED: &str =
    "the recovery is not finished: repeat the command with the same directories";

/// A recovery that changes directories.
pub(super) struct Switch<'a> {
    pub(super) directories: &'a [Directory],
    pub(super) plan: &'a Plan,
    /// The new tables.
    pub(super) view: &'a ClusterView,
    /// Until then clients of old sessions may still believe in their locks, so nobody else may get
    /// them.
    pub(super) not_before: Timestamp,
}

impl Switch<'_> {
    fn mark(&self, stage: Stage) -> Vec<u8> {
        let mark = Mark {
            stage,
            old: self.plan.old,
            new: self.plan.new,
            not_before: self.not_before,
        };
        mark.encode()
    }

    async fn put_mark(&self, one: &Directory, stage: Stage) -> anyhow::Result<()> {
        let put = one.storage.put_meta(mark::KEY, &self.mark(stage)).await;
        put.with_context(|| format!("{}: {UNFINISHED}", one.path.display()))
    }

    /// Marks all that will be changed.
    pub(super) async fn begin(&self) -> anyhow::Result<()> {
        for (at, one) in self.directories.iter().enumerate() {
            if self.plan.open.contains(&at) {
                self.put_mark(one, Stage::Begun).await?;
            }
        }
        Ok(())
    }

    /// Changes one.
    pub(super) async fn place(&self, at: usize, ready: &Ready) -> anyhow::Result<()> {
        let one = self
            .directories
            .get(at)
            .context("a plan for other directories")?;
        let identity = Identity {
            cluster: self.plan.new,
            node: one.identity.node,
            state: Founding::Active,
            plan: self.view.clone(),
        };
        let marked = one.storage.require_cluster_version(self.view.version).await;
        marked.with_context(|| format!("{}: {UNFINISHED}", one.path.display()))?;
        let records = [identity.record(), (mark::KEY, self.mark(Stage::Placed))];
        let put = one
            .storage
            .put_in_place(&ready.staged, &ready.dropped, &records)
            .await;
        put.with_context(|| format!("{}: {UNFINISHED}", one.path.display()))
    }

    /// Releases all directories to their nodes. Call this when all have changed. One that is
    /// already released stays as it is, because its node may have run.
    pub(super) async fn finish(&self) -> anyhow::Result<()> {
        for one in self.directories {
            let open = |mark: &Mark| mark.stage == Stage::Done && mark.new == self.plan.new;
            if !one.mark.as_ref().is_some_and(open) {
                let dropped = one.storage.drop_damaged_logs().await;
                dropped.with_context(|| format!("{}: {UNFINISHED}", one.path.display()))?;
                self.put_mark(one, Stage::Done).await?;
            }
        }
        Ok(())
    }
}
