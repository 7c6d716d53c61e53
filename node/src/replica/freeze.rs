//! A shard's part in a consistent cut: its leader pauses proposals, and freezes the state that those so far lead to.
//!
//! Invariants: a frozen state has every entry that was proposed before the pause ended, and no other. Only a marker
//! entry's commit in the term of the pause proves that, so no clock has to be right. A pause ends after [`MAX_PAUSE`]
//! at the latest, whatever the caller does.

use std::{
    collections::BTreeSet,
    io,
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use lockstep_model::{Answer, Batch, Query, backup::Found, body::BodyRef, snapshot::Point};
use openraft::raft::ClientWriteResult;
use tokio::{
    sync::{Mutex, MutexGuard, Semaphore, SemaphorePermit, oneshot},
    time::{sleep, timeout},
};

use super::Replica;
use crate::{
    process::clock,
    raft::{
        responder::OnComplete,
        types::{BatchBytes, TypeConfig},
    },
    storage::{BodyPin, LastEntry, Level, READS_IN_A_ROW, Storage},
    telemetry::metrics,
};

/// Longest pause of proposals on a quick cluster. Writers are promised 200 ms, and a timer on a busy node fires late.
pub const QUICK_PAUSE: Duration = Duration::from_millis(150);
/// The same on a slow one. A pause takes a round trip, and a connection is given up when a ping takes longer than this.
pub const MAX_PAUSE: Duration = Duration::from_secs(2);
/// How long a state stays frozen: 200 GB at the 10 MB a second of a slow compressor.
const MAX_AGE: Duration = Duration::from_secs(6 * 3_600);
/// Backups of a shard at once: a scheduled one and a manual one. Each holds memory for what changes meanwhile.
const MAX_BACKUPS: usize = 2;
/// How often a frozen state checks that its node can afford it: as often as memory is measured.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes of entries after which a frozen state may hold mebibytes of pages that the shard has replaced.
const COSTLY_BYTES: u64 = 256 << 10;
/// How long a backup may keep a backlog from being drained. Draining is what gives a full node its memory back.
const MAX_DELIVERY_PAUSE: Duration = Duration::from_secs(60);
/// Entries, or rows of bodies, that are read at once: as many as a shard reads, so others wait for one at most.
const READS_AT_ONCE: usize = 8;
/// Fewer bodies of an entry are read one by one: they may be all that is alive of it.
const MIN_RUN: usize = 16;

/// Why a state was not frozen, or not kept.
#[derive(Debug, thiserror::Error)]
pub enum FreezeError {
    /// The replica does not lead, or did not throughout the pause.
    #[error("its leader changed")]
    NotLeader,
    /// There are too many backups, or another one has paused the shard.
    #[error("other backups are under way")]
    Busy,
    /// The pause timed out, or its caller went away.
    #[error("not all shards paused within {} ms", .0.as_millis())]
    PauseTimeout(Duration),
    /// The state was frozen for too long.
    #[error("the backup took more than {} hours", MAX_AGE.as_secs() / 3_600)]
    TooOld,
    /// The node needs the disk space that the state holds.
    #[error("the node's disk is nearly full, and needs the space of what was deleted meanwhile")]
    DiskLow,
    /// The node needs the memory that the state holds.
    #[error("the node's memory is nearly used up, and the backup holds some")]
    MemoryLow,
    /// The replica was closed: its node stops, or it moves to another.
    #[error("its replica was closed")]
    Closed,
    /// A body cannot be read.
    #[error(
        "a message or value is damaged there, and not repaired yet (the node's log says if no replica has a good copy)"
    )]
    Damaged,
    /// A body is gone in spite of the pin.
    #[error("its replica fell behind, and dropped its old data to catch up")]
    Replaced,
}

/// Lets backups pause a shard's proposer.
pub struct Gate {
    proposals: Mutex<()>,
    /// Pauses do not queue, or a writer could wait for several in a row.
    pause: Mutex<()>,
    backups: Semaphore,
}

impl Default for Gate {
    fn default() -> Self {
        Self {
            proposals: Mutex::default(),
            pause: Mutex::default(),
            backups: Semaphore::new(MAX_BACKUPS),
        }
    }
}

impl Gate {
    /// Waits for the end of a pause. No other begins while the guard lives.
    pub(super) async fn pass(&self) -> MutexGuard<'_, ()> {
        self.proposals.lock().await
    }
}

/// A leader that is ready to pause.
pub struct Prepared<'a> {
    replica: &'a Replica,
    term: u64,
    permit: SemaphorePermit<'a>,
}

/// A committed state with its bodies. It stays valid when the replica loses the lead.
pub struct Frozen<'a> {
    replica: &'a Replica,
    point: Point,
    pin: BodyPin,
    /// The index of the marker.
    index: u64,
    _permit: SemaphorePermit<'a>,
}

/// Records a pause, however it ends.
struct PauseTimer(Instant);

impl Drop for PauseTimer {
    fn drop(&mut self) {
        metrics::get().backups.paused(self.0.elapsed());
    }
}

impl Replica {
    /// Does the slow part of a freeze, while writers go on.
    ///
    /// # Errors
    /// If this replica does not lead, or has too many backups.
    pub async fn prepare_freeze(&self) -> Result<Prepared<'_>, FreezeError> {
        let permit = self.proposer.gate.backups.try_acquire();
        let permit = permit.map_err(|_| FreezeError::Busy)?;
        // Read first: if the marker has this term, the replica has led in it since the confirmation.
        let term = self.term();
        let confirmed = self.confirm_leadership().await;
        if confirmed.is_err() || !self.time.is_synced() || self.end_timers().await.is_err() {
            return Err(FreezeError::NotLeader);
        }
        Ok(Prepared {
            replica: self,
            term,
            permit,
        })
    }

    /// Returns once this replica applies nothing any more.
    pub async fn closed(&self) {
        self.inert.cancelled().await;
    }
}

impl<'a> Prepared<'a> {
    /// Pauses proposals, and only then polls `all_paused`. If that gives true within `limit`, proposes a marker and resumes.
    /// The state is frozen when the marker is applied, so writers wait for no disk.
    ///
    /// # Errors
    /// If the pause times out, or the leader changes.
    pub async fn freeze(
        self,
        storage: Arc<Storage>,
        limit: Duration,
        all_paused: impl Future<Output = bool>,
    ) -> Result<Frozen<'a>, FreezeError> {
        let Self {
            replica,
            term,
            permit,
        } = self;
        let limit = limit.clamp(QUICK_PAUSE, MAX_PAUSE);
        let (shard, machine) = (replica.shard, Arc::clone(&replica.machine));
        let (capture, captured) = oneshot::channel();
        // Raft calls this between the marker and the next entry.
        let on_applied = OnComplete::new(move |result: ClientWriteResult<TypeConfig>| {
            let marker = result.ok().map(|written| written.log_id);
            if let Some(marker) = marker.filter(|marker| marker.leader_id.term == term) {
                let point = machine.write().point();
                let pin = storage.pin_bodies(shard, marker.index);
                let _ = capture.send((point, pin, marker.index));
            }
        });
        let pause = async {
            let gate = &replica.proposer.gate;
            let _pause = gate.pause.try_lock().map_err(|_| FreezeError::Busy)?;
            let _timer = PauseTimer(Instant::now());
            let _proposals = gate.pass().await;
            if !all_paused.await {
                return Err(FreezeError::PauseTimeout(limit));
            }
            let marker = Batch {
                at: replica.shard_time.now(),
                wall: clock::now(),
                commands: Vec::new(),
            };
            let marker = BatchBytes::new(&marker, &[]);
            let proposed = replica.raft.client_write_ff(marker, Some(on_applied)).await;
            proposed.map_err(|_| FreezeError::Closed)
        };
        let paused = timeout(limit, pause).await;
        paused.map_err(|_| FreezeError::PauseTimeout(limit))??;
        let (point, pin, index) = captured.await.map_err(|_| FreezeError::NotLeader)?;
        if !replica.read_leases.await_visible().await {
            return Err(FreezeError::NotLeader);
        }
        metrics::get().backups.frozen.inc();
        Ok(Frozen {
            replica,
            point,
            pin,
            index,
            _permit: permit,
        })
    }
}

impl Frozen<'_> {
    /// Answers a query of a backup, with the bodies that the answer refers to.
    ///
    /// # Errors
    /// If a body cannot be read.
    pub async fn query(&self, query: &Query) -> Result<(Answer, Vec<Bytes>), FreezeError> {
        let mut answer = self.point.query(query);
        let Answer::Backup(page) = &mut answer else {
            return Ok((answer, Vec::new()));
        };
        let wanted: Vec<BodyRef> = page.found.bodies().collect();
        let bytes: usize = wanted.iter().map(|body| body.length as usize).sum();
        let buffers = self.replica.memory.buffers();
        let _charge = buffers.reserve(bytes).await;
        let mut bodies = self.inline_copies(&page.found);
        bodies.resize(wanted.len(), None);
        let missing = wanted.iter().zip(&bodies).filter(|(_, it)| it.is_none());
        let missing: Vec<BodyRef> = missing.map(|(body, _)| *body).collect();
        let read = self.read(&missing).await;
        let mut read = read.map_err(|_| FreezeError::Damaged)?.into_iter();
        let bodies = bodies.into_iter().map(|copy| copy.or_else(|| read.next()?));
        let bodies: Option<Vec<Bytes>> = bodies.collect();
        let mut bodies = bodies.ok_or(FreezeError::Replaced)?;
        self.apply_patches(&mut page.found, &mut bodies);
        // The caller pairs this with its wall clock when the answer arrives.
        page.now = self.replica.time.now();
        Ok((answer, bodies))
    }

    /// Those of a page's values. Keys that follow each other lie all over the log, so each would cost a read of its own.
    fn inline_copies(&self, found: &Found) -> Vec<Option<Bytes>> {
        let Found::Values { values, .. } = found else {
            return Vec::new();
        };
        let stored = values.iter().filter(|value| value.body.is_some());
        let copies = stored.map(|value| self.point.inline_value(&value.key));
        copies.map(|it| it.map(Bytes::copy_from_slice)).collect()
    }

    /// A backup holds whole strings.
    fn apply_patches(&self, found: &mut Found, bodies: &mut [Bytes]) {
        let Found::Values { values, .. } = found else {
            return;
        };
        let stored = values.iter_mut().filter(|value| value.body.is_some());
        for (value, bytes) in stored.zip(bodies) {
            if let Some((patches, body)) = self.point.patches(&value.key).zip(value.body.as_mut()) {
                *bytes = patches.apply(bytes).into();
                body.length = bytes.len() as u32;
            }
        }
    }

    /// Reads bodies, in order; none for one that is gone.
    async fn read(&self, mut bodies: &[BodyRef]) -> io::Result<Vec<Option<Bytes>>> {
        // The few large bodies of a page are still read side by side.
        let row = bodies.len().div_ceil(READS_AT_ONCE).min(READS_IN_A_ROW);
        let mut reads = Vec::new();
        while let Some(run) = runs(bodies).next() {
            let scattered = runs(bodies).take_while(|run| !is_most_of_entry(run));
            let scattered = scattered.flatten().take(row).count();
            let (read, rest) = if scattered == 0 {
                (self.read_entry(run).boxed(), bodies.split_at(run.len()).1)
            } else {
                let (first, rest) = bodies.split_at(scattered);
                (self.read_row(first).boxed(), rest)
            };
            reads.push(read);
            bodies = rest;
        }
        let reads = stream::iter(reads).buffered(READS_AT_ONCE);
        reads.try_concat().await
    }

    /// Reads bodies one by one, on one thread.
    async fn read_row(&self, bodies: &[BodyRef]) -> io::Result<Vec<Option<Bytes>>> {
        let store = &self.replica.bodies;
        let mut all = store.bodies(bodies).await;
        for (body, bytes) in bodies.iter().zip(&mut all) {
            if bytes.is_none() {
                // This waits for a repair, and tells a damaged body from one that is gone.
                *bytes = store.body(body).await?;
            }
        }
        Ok(all)
    }

    /// Reads bodies by reading their entry once.
    async fn read_entry(&self, bodies: &[BodyRef]) -> io::Result<Vec<Option<Bytes>>> {
        let store = &self.replica.bodies;
        let (mut entry, mut all) = (LastEntry::default(), Vec::with_capacity(bodies.len()));
        for body in bodies {
            all.push(store.body_of_many(body, &mut entry).await?);
        }
        Ok(all)
    }

    /// Returns when the state has to be given up, and why. Before it comes to that, large queues deliver nothing: each
    /// delivery can copy a page of this state, until the node would have to refuse everybody's writes.
    pub async fn revoked(&self) -> FreezeError {
        let since = Instant::now();
        let mut pause = DeliveryPause::default();
        // The size of the log since the cut, when the fuse blew.
        let mut logged_before = None;
        while since.elapsed() < MAX_AGE {
            sleep(CHECK_INTERVAL).await;
            let memory = &self.replica.memory;
            let pauses = pause.applies(memory.is_fuse_blown(), Instant::now());
            let paused = pauses.then(|| self.replica.large_queues(memory.headroom()));
            self.replica.consumers.pause(paused.unwrap_or_default());
            let logged = memory.is_fuse_blown().then(|| self.logged_bytes());
            logged_before = logged.map(|now| logged_before.unwrap_or(now));
            if logged
                .zip(logged_before)
                .is_some_and(|(now, before)| now > before + COSTLY_BYTES)
            {
                return FreezeError::MemoryLow;
            }
            // An idle node that is short of room can still be backed up.
            if !self.pin.holds_space() {
                continue;
            }
            if self.replica.space.level() != Level::Ample {
                return FreezeError::DiskLow;
            }
            if memory.is_exhausted() {
                return FreezeError::MemoryLow;
            }
        }
        FreezeError::TooOld
    }

    fn logged_bytes(&self) -> u64 {
        self.replica.keeper.log.bytes_above(Some(self.index))
    }
}

/// The bodies that follow each other and lie in one entry.
fn runs(bodies: &[BodyRef]) -> impl Iterator<Item = &[BodyRef]> {
    bodies.chunk_by(|one, next| one.index == next.index)
}

/// True if these bodies of one entry are many, and most of those up to the last. The entry's size is known only once it is
/// read; what follows them is then found among the recent entries by the next page.
fn is_most_of_entry(bodies: &[BodyRef]) -> bool {
    let last = bodies.iter().map(|body| body.ordinal).max();
    bodies.len() >= MIN_RUN && last.is_some_and(|last| (last as usize) < 2 * bodies.len())
}

/// Decides when a backup stops the deliveries of large queues.
#[derive(Default)]
struct DeliveryPause {
    began: Option<Instant>,
}

impl DeliveryPause {
    fn applies(&mut self, is_fuse_blown: bool, now: Instant) -> bool {
        is_fuse_blown && now - *self.began.get_or_insert(now) < MAX_DELIVERY_PAUSE
    }
}

impl Drop for Frozen<'_> {
    fn drop(&mut self) {
        self.replica.consumers.pause(BTreeSet::new());
        metrics::get().backups.frozen.dec();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deliveries_pause_only_within_a_minute_of_the_first_shortage() {
        let (mut pause, began) = (DeliveryPause::default(), Instant::now());
        for (second, is_critical, expected) in [
            (0, false, false),
            (100, true, true),
            (110, false, false),
            (159, true, true),
            (160, true, false),
            (170, false, false),
            (180, true, false),
        ] {
            let now = began + Duration::from_secs(second);
            assert_eq!(pause.applies(is_critical, now), expected, "at {second} s");
        }
    }
}
