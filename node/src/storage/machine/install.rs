//! Replaces a machine's state with a snapshot from its leader.
//!
//! Invariant: the old state is freed before the new one is decoded, so a shard is never in memory twice. In between the
//! machine is empty and has applied nothing, as at its first start. If the installation fails, Raft stops the replica,
//! which is reopened from its old snapshot and log.

use std::{io, sync::atomic::Ordering};

use lockstep_model::{LogIndex, Machine, ShardId};

use super::{Applied, Core, MachineHandle, MachineStore, empty, revision, times};
use crate::{
    process::blocking::spawn_blocking,
    raft::{snapshot_content::SnapshotContent, types::SnapshotMeta},
    storage::snapshots::snapshot_store::{Incoming, SnapshotId},
    telemetry::metrics,
};

impl MachineHandle {
    /// Begins to receive a snapshot, or continues where an interrupted transfer of it stopped.
    ///
    /// # Errors
    /// If a later transfer has begun meanwhile, the current snapshot is newer, or the disk fails.
    pub async fn receive(&self, id: SnapshotId) -> io::Result<Incoming> {
        self.0.snapshots.receive(id).await
    }
}

impl MachineStore {
    pub(super) async fn install(
        &self,
        meta: &SnapshotMeta,
        content: SnapshotContent,
    ) -> io::Result<()> {
        let core = &self.core;
        let mut incoming = core.on_disk(meta, content).await?;
        let kept = core.applied.lock().last.map(|last| last.index);
        // The meta shard is small, and its tables are read at any time.
        if core.shard != ShardId::META {
            let old = core.replace(empty(core.shard), Applied::default());
            spawn_blocking(move || drop(old)).await?;
        }
        let restored = incoming.decode(|input| {
            let machine = Machine::restore_from(input)?;
            Ok((machine.live_bodies(), machine))
        });
        let (bodies, machine) = restored.await?;
        let size = usize::try_from(incoming.switch(kept).await?).unwrap_or(usize::MAX);
        metrics::get().snapshots.kept(core.shard, size);
        let covers = meta.last_log_id.map(|last| last.index);
        core.kept.restored(covers, bodies, true);
        core.snapshots
            .refers_to(machine.live_bytes(), machine.cached_keys());
        let (revision, now) = (revision(&machine), times(&machine));
        let applied = Applied {
            last: meta.last_log_id,
            membership: meta.last_membership.clone(),
        };
        self.sink.installing(LogIndex(covers.unwrap_or(0)));
        core.replace(machine, applied);
        self.sink.time(now);
        self.sink.restored(revision);
        Ok(())
    }
}

impl Core {
    /// A snapshot with a verified checksum on this node's disk; it is copied there unless it was received.
    async fn on_disk(&self, meta: &SnapshotMeta, content: SnapshotContent) -> io::Result<Incoming> {
        if let SnapshotContent::Received(received) = content {
            let incoming = received.downcast().map(|incoming| *incoming);
            return incoming.map_err(|_| io::Error::other("the snapshot is of another storage"));
        }
        let id = SnapshotId {
            meta: meta.clone(),
            bytes: content.size(),
            checksum: content.checksum().await?,
        };
        let mut incoming = self.snapshots.receive(id).await?;
        loop {
            let piece = content.read(incoming.received()).await?;
            if piece.is_empty() {
                incoming.verify().await?;
                return Ok(incoming);
            }
            incoming.add(&piece).await?;
        }
    }

    /// Returns the old state, to be dropped outside the machine's lock.
    fn replace(&self, state: Machine, applied: Applied) -> Machine {
        let mut machine = self.machine.write();
        self.digests.forget();
        *self.written.lock() = None;
        self.grown.store(0, Ordering::Relaxed);
        *self.applied.lock() = applied;
        std::mem::replace(&mut *machine, state)
    }
}
