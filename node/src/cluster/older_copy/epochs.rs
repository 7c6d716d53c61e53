//! Keeps on disk what the check knows: the directory's epoch, the peers' epochs, and which replicas are suspect.
//!
//! Invariant: an epoch is told to others only once it is on disk, so a directory that is behind what they remember is a copy.

use std::collections::{BTreeMap, BTreeSet};

use lockstep_model::{NodeId, ShardId};
use serde::{Deserialize, Serialize};

use crate::{
    cluster::router::Router,
    process::clock,
    storage::{EpochFile, Storage},
    telemetry::throttle::Throttle,
};

/// How far the epoch of a suspect directory jumps, to pass those that absent witnesses remember: centuries of writing.
const GAP: u64 = 1 << 32;

static FAILURES: Throttle = Throttle::new();

/// The node's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Record {
    seen_epochs: BTreeMap<u64, u64>,
    suspects: BTreeSet<u32>,
}

/// What is on disk, and what is still to be written.
pub(super) struct Epochs {
    /// The record is of one member: it binds neither a node that joins anew nor a recovered cluster.
    name: String,
    record: Record,
    file: EpochFile,
    /// True if the file is to be written with the next epoch.
    is_due: bool,
    /// True once the file has passed the epochs that made the directory suspect.
    has_jumped: bool,
    /// How many entries the node had written at the last tick.
    entries: u64,
}

impl Epochs {
    pub(super) fn load(router: &Router, storage: &Storage, file: EpochFile) -> Self {
        let directory = router.directory();
        let name = format!("epochs.{}.{}", directory.cluster, directory.me);
        let read = storage.get_meta(&name).ok().and_then(|stored| {
            stored.map_or(Some(Record::default()), |bytes| {
                serde_json::from_slice(&bytes).ok()
            })
        });
        // A damaged record may have named any shard.
        let record = read.unwrap_or_else(|| Record {
            suspects: directory.shards().map(|shard| shard.0).collect(),
            ..Record::default()
        });
        Self {
            name,
            record,
            file,
            is_due: true,
            has_jumped: false,
            entries: 0,
        }
    }

    pub(super) const fn epoch(&self) -> u64 {
        self.file.epoch
    }

    pub(super) fn seen(&self) -> BTreeMap<u64, u64> {
        self.record.seen_epochs.clone()
    }

    pub(super) fn suspects(&self) -> BTreeSet<ShardId> {
        self.record.suspects.iter().copied().map(ShardId).collect()
    }

    /// Notes the volume that the directory is on. True if it was on another.
    pub(super) fn move_to(&mut self, volume: String) -> bool {
        let before = std::mem::replace(&mut self.file.volume, volume);
        self.is_due |= before != self.file.volume;
        !before.is_empty() && before != self.file.volume
    }

    /// Makes the next epoch due if the node has written since the last tick. An idle node has nothing new to forget.
    pub(super) fn tick(&mut self, storage: &Storage) {
        let entries = storage.stats().read().entries;
        self.is_due |= std::mem::replace(&mut self.entries, entries) != entries;
    }

    /// Writes what has changed. False if that failed: the next call tries again.
    pub(super) async fn store(&mut self, router: &Router, storage: &Storage) -> bool {
        let stored = self.try_store(router, storage).await;
        if let Err(error) = &stored
            && FAILURES.happened().is_some()
        {
            tracing::warn!("cannot write the data directory's epoch: {error:#}");
        }
        stored.is_ok()
    }

    async fn try_store(&mut self, router: &Router, storage: &Storage) -> anyhow::Result<()> {
        let check = &router.copy_check;
        // Read first, so that the record below has the shards of this finding.
        let finding = check.finding().filter(|_| !self.has_jumped);
        let mut seen_epochs = check.seen_epochs();
        seen_epochs.retain(|node, _| !router.directory().was_removed(NodeId(*node)));
        let record = Record {
            seen_epochs,
            suspects: check.suspects().into_iter().map(|shard| shard.0).collect(),
        };
        if record != self.record {
            let bytes = serde_json::to_vec(&record)?;
            storage.put_meta(&self.name, &bytes).await?;
            self.record = record;
        }
        let epoch = match finding {
            Some(reported) => reported.max(self.file.epoch).saturating_add(GAP),
            None if self.is_due => self.file.epoch.saturating_add(1),
            None => return Ok(()),
        };
        let file = EpochFile {
            epoch,
            written: clock::now(),
            volume: self.file.volume.clone(),
        };
        storage.write_epoch(file.clone()).await?;
        (self.file, self.is_due) = (file, false);
        self.has_jumped |= finding.is_some();
        check.set_epoch(epoch);
        Ok(())
    }
}
