//! Writes a machine's state while it goes on: whole, or what has changed since the last time.
//!
//! Invariant: changes are appended only to the checkpoint that they were counted from. After a restart, a failure or a
//! received snapshot, the next one is whole.

use std::{
    io,
    sync::{Arc, Weak, atomic::Ordering},
};

use bytes::Bytes;
use lockstep_model::{
    codec::Sink,
    live_bodies::LiveBodies,
    snapshot::{self, Chain},
};
use openraft::RaftSnapshotBuilder;
use tokio::sync::oneshot;

use super::{
    Core,
    captures::{Capture, may_rest},
};
use crate::{
    process::blocking::spawn_blocking,
    raft::{
        snapshot_content::SnapshotContent,
        types::{LogId, Snapshot, SnapshotMeta, TypeConfig},
    },
    storage::{
        commit::writer::WriteFailed,
        migration::first_entries,
        pace::{CAPTURE_TIME, Pace},
        snapshots::{
            snapshot_record::CHUNK_BYTES,
            snapshot_store::{Content, Kept},
        },
    },
    telemetry::metrics,
};

/// With fewer sessions and locks, the whole state is hardly larger than the smallest link.
const MIN_ROWS: usize = 32_768;

/// A checkpoint on disk.
#[derive(Clone, Copy)]
pub(super) struct Written {
    covers: Option<LogId>,
    chain: Chain,
    /// The size of the last link of changes, as a guess of the next.
    pub(super) last_link: Option<u64>,
}

/// One that is yet to be written.
struct Planned {
    meta: SnapshotMeta,
    before: Option<Written>,
    content: Captured,
    chain: Option<Chain>,
    /// The bodies that it refers to, once it is written, and the bytes that its state needs with them.
    alive: oneshot::Receiver<LiveBodies>,
    live_bytes: u64,
    cached_keys: u64,
}

/// The state of a checkpoint, which is released as it is written.
struct Captured {
    state: snapshot::Written,
    capture: Capture,
    alive: oneshot::Sender<LiveBodies>,
    pace: Pace,
    core: Weak<Core>,
}

impl Content for Captured {
    fn write(mut self, out: &mut dyn Sink) {
        let may_rest = || may_rest(&self.core);
        let bodies = self.state.drain_into(&mut self.pace.sink(out, may_rest));
        // Changes copy nothing any more, so the shard waits neither for the sorting nor for the disk.
        drop(self.capture);
        let sorted = bodies.sorted_with(|| self.pace.rest_if(may_rest));
        // An error means that the builder has stopped.
        let _ = self.alive.send(sorted);
    }
}

/// Takes and keeps a snapshot while the machine goes on.
pub struct SnapshotBuilder {
    pub(super) core: Arc<Core>,
}

/// What stands for a snapshot that could not be written. Raft ignores one that covers nothing; an error
/// would stop the replica for good, although nothing is lost but room.
fn none_yet() -> Snapshot {
    Snapshot {
        meta: SnapshotMeta::default(),
        snapshot: SnapshotContent::Held(Bytes::new()),
    }
}

fn is_shutdown(error: &io::Error) -> bool {
    error.get_ref().and_then(|cause| cause.downcast_ref()) == Some(&WriteFailed::Stopped)
}

impl Core {
    /// Deletes the purged entries that have none of the bodies of a new snapshot.
    async fn keep_only(&self, covers: Option<LogId>, alive: LiveBodies) -> io::Result<()> {
        let (kept, covers) = (Arc::clone(&self.kept), covers.map(|last| last.index));
        let dead = spawn_blocking(move || kept.snapshot(covers, alive)).await?;
        self.snapshots.delete(dead).await
    }

    /// The machine is locked only until its state is set aside.
    fn plan(self: &Arc<Self>, pace: Pace) -> Planned {
        let capture = self.captures.begin();
        let mut machine = self.machine.write();
        let (meta, before) = (self.applied.lock().meta(), self.written.lock().take());
        // A link would leave a damaged chunk in the chain.
        let before = before.filter(|_| !self.shared.records.damage.is_in_snapshot(self.shard));
        self.grown.store(0, Ordering::Relaxed);
        let (live_bytes, cached_keys) = (machine.live_bytes(), machine.cached_keys());
        let checkpoint = machine.checkpoint(MIN_ROWS);
        drop(machine);
        let (state, chain) = checkpoint.plan(before.map(|before| before.chain), CHUNK_BYTES);
        let (sender, alive) = oneshot::channel();
        let content = Captured {
            state,
            capture,
            alive: sender,
            pace,
            core: Arc::downgrade(self),
        };
        Planned {
            meta,
            before,
            content,
            chain,
            alive,
            live_bytes,
            cached_keys,
        }
    }
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotContent;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let (core, planning) = (&self.core, Arc::clone(&self.core));
        // The wait for other shards' snapshots counts towards its time.
        let pace = core.shared.pacing.begin(CAPTURE_TIME);
        let turn = core.shared.capturing.lock().await;
        let planned = spawn_blocking(move || planning.plan(pace))
            .await
            .map_err(io::Error::other)?;
        let Planned { meta, before, .. } = planned;
        // It would cover pieces of a migrated state that are not in the machine yet.
        if meta
            .last_log_id
            .is_some_and(|last| first_entries::is_partial(&last))
        {
            return Ok(none_yet());
        }
        let appended = planned.content.state.appended_bytes();
        let appended = appended.map(|size| size as u64);
        let saved = if appended.is_some() {
            let after = before.and_then(|before| before.covers);
            core.snapshots
                .extend(after, meta.clone(), planned.content)
                .await
        } else {
            core.snapshots.save(meta.clone(), planned.content).await
        };
        drop(turn);
        let counted = &metrics::get().snapshots;
        match saved {
            Ok(Kept::Yes) => {
                let alive = planned.alive.await.map_err(io::Error::other)?;
                let size = core.snapshots.usage().bytes();
                // After a whole one: the changes may have been too many for a link.
                let guess = before.and_then(|before| before.last_link);
                let last_link = appended.or(guess.map(|last| last.saturating_mul(4).min(size)));
                *core.written.lock() = planned.chain.map(|chain| Written {
                    covers: meta.last_log_id,
                    chain,
                    last_link,
                });
                counted.built();
                counted.kept(core.shard, usize::try_from(size).unwrap_or(usize::MAX));
                core.snapshots
                    .refers_to(planned.live_bytes, planned.cached_keys);
                core.keep_only(meta.last_log_id, alive).await?;
            }
            // One that was received meanwhile stays the current one. Raft must purge nothing for this one.
            Ok(Kept::LaterOneExists) => return Ok(none_yet()),
            // Raft does not wait for a snapshot when its node stops.
            Err(error) if is_shutdown(&error) => return Ok(none_yet()),
            Err(error) => {
                counted.failed();
                tracing::error!(shard = %core.shard, %error, "cannot write a snapshot: keeping the log, and retrying in a few seconds");
                return Ok(none_yet());
            }
        }
        let stored = core.snapshots.current().await?;
        let stored = stored.filter(|stored| stored.head().meta.last_log_id == meta.last_log_id);
        Ok(stored.map_or_else(none_yet, |stored| Snapshot {
            meta,
            snapshot: SnapshotContent::Stored(Box::new(stored)),
        }))
    }
}
