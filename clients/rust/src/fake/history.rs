//! The fake's history of holders, for watches.
//!
//! Invariant: changes in a shard are numbered without gaps.

use std::collections::BTreeMap;

use lockstep_model::{id::LockName, ring::Ring};
use lockstep_proto::lock::v1::{Change, ChangeKind, Holder};

use super::SHARDS;

/// When every change is said to have happened.
pub(super) const CHANGED_AT_MS: u64 = 1_700_000_002_000;

/// The changes in each shard.
#[derive(Debug)]
pub struct History {
    ring: Ring,
    shards: BTreeMap<u32, Log>,
}

#[derive(Debug, Default)]
struct Log {
    /// The number of the last change that is forgotten.
    forgotten: u64,
    changes: Vec<Change>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            ring: Ring::new(SHARDS),
            shards: (1..=SHARDS).map(|shard| (shard, Log::default())).collect(),
        }
    }
}

impl History {
    /// The shard of a lock.
    #[must_use]
    pub fn shard_of(&self, name: &str) -> u32 {
        LockName::new(name).map_or(0, |name| self.ring.shard_of_lock(&name).0)
    }

    /// Forgets all changes so far.
    pub fn forget(&mut self) {
        for log in self.shards.values_mut() {
            log.forgotten += log.changes.drain(..).count() as u64;
        }
    }

    /// The number of the last change in a shard.
    pub(super) fn latest(&self, shard: u32) -> u64 {
        let log = self.shards.get(&shard);
        log.map_or(0, |log| log.forgotten + log.changes.len() as u64)
    }

    /// The changes in a shard after a revision; none if they are not all known.
    pub(super) fn after(&self, shard: u32, revision: u64) -> Option<Vec<Change>> {
        let log = self.shards.get(&shard)?;
        let skip = usize::try_from(revision.checked_sub(log.forgotten)?).ok()?;
        Some(log.changes.get(skip..)?.to_vec())
    }

    /// Adds a change, under the next revision of its shard.
    pub(super) fn note(&mut self, change: Change) {
        let shard = self.shard_of(&change.name);
        let revision = self.latest(shard) + 1;
        if let Some(log) = self.shards.get_mut(&shard) {
            log.changes.push(Change { revision, ..change });
        }
    }
}

/// A present holder as a change.
pub(super) fn present(revision: u64, name: &str, holder: Holder) -> Change {
    Change {
        revision,
        at_ms: CHANGED_AT_MS,
        name: name.to_owned(),
        kind: ChangeKind::Present.into(),
        session_id: holder.session_id,
        owner: holder.owner,
        mode: holder.mode,
        token: holder.token,
        value: holder.value,
        permits: holder.permits,
        size: holder.size,
    }
}
