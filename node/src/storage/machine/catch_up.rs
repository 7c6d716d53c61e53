//! The bodies of a replica that needs a snapshot: which it has, which it may free, and room for the others.
//!
//! A body that is alive in the snapshot was alive ever since its entry, so the replica still has all those of the
//! entries that it has applied. One that has died on the leader may go at once, although the replica's own state refers
//! to it: a replica serves only after it has applied all that is committed.
//!
//! Invariant: up to the index that [`MachineHandle::held`] has given, every body that a later snapshot refers to stays
//! on disk, across a crash too.

use std::{io, sync::Arc, time::Duration};

use lockstep_model::live_bodies::LiveBodies;
use tokio::time::{Instant, sleep};

use super::MachineHandle;
use crate::{
    process::blocking::spawn_blocking,
    storage::{
        bodies::{body_store::last_received, collector::TRIM_RESERVE_SEGMENTS},
        commit::writer::Durability,
        database::{family::Family, op::Op},
        log::log_mark::LogMark,
    },
};

/// How often free space is measured while a transfer waits for it.
const ROOM_POLL: Duration = Duration::from_millis(50);
/// If no space was freed for so long, the collector has nothing left to free.
const ROOM_STALL: Duration = Duration::from_secs(2);
/// The longest wait for space: less than a leader waits for its follower.
const ROOM_TIMEOUT: Duration = Duration::from_secs(20);

impl MachineHandle {
    /// The index up to which a leader need not send the entries that its snapshot refers to.
    ///
    /// # Errors
    /// If the disk fails.
    pub async fn held(&self) -> io::Result<u64> {
        let core = &self.0;
        let (records, shard) = (core.shared.records.clone(), core.shard);
        let applied = core.applied.lock().last;
        if let Some(applied) = &applied {
            // Or a restart would apply less, and take the rest for entries that may never have been committed.
            let key = LogMark::Committed.key(shard);
            let mark = LogMark::Committed.encode(&key, applied);
            let ops = vec![Op::Put(Family::Vote, key.to_vec(), mark)];
            core.shared.writer.write(ops, Durability::Synced).await?;
        }
        let received = spawn_blocking(move || last_received(&records, shard)).await??;
        Ok(received.max(applied.map_or(0, |applied| applied.index)))
    }

    /// True if dead bodies should go before new ones come. With half of the volume free they stay until the snapshot is
    /// installed, so that the directory remains fit for a recovery.
    #[must_use]
    pub fn is_short_of_room(&self) -> bool {
        let space = &self.0.shared.space;
        space.check_marks();
        space.free() < space.total() / 2
    }

    /// Has the collector free all bodies of the entries up to an index but these, which were alive in a committed state.
    pub fn release(&self, up_to: u64, alive: LiveBodies) {
        self.0.kept.release(up_to, alive);
        self.0.shared.shards.hurry();
    }

    /// Waits while the collector frees space, until so many bytes fit above the mark of a nearly full disk.
    ///
    /// # Errors
    /// If they would take even the space that the collector needs for its work.
    pub async fn make_room(&self, bytes: u64) -> io::Result<()> {
        let shared = &self.0.shared;
        let _unpaced = shared.pacing.suspend();
        let budget = shared.space.budget();
        let began = Instant::now();
        let (mut before, mut gained) = (0, began);
        loop {
            let space = Arc::clone(&shared.space);
            spawn_blocking(move || space.check_marks()).await?;
            let free = shared.space.free();
            if free >= budget.low + bytes {
                return Ok(());
            }
            shared.shards.hurry();
            if free > std::mem::replace(&mut before, free) {
                gained = Instant::now();
            }
            if gained.elapsed() > ROOM_STALL || began.elapsed() > ROOM_TIMEOUT {
                if free >= TRIM_RESERVE_SEGMENTS * budget.segment + bytes {
                    return Ok(());
                }
                let why = format!(
                    "only {} MiB are free on this node's volume: free some space there or enlarge it",
                    free >> 20
                );
                return Err(io::Error::new(io::ErrorKind::StorageFull, why));
            }
            sleep(ROOM_POLL).await;
        }
    }
}
