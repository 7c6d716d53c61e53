//! The digest of a machine's state at one index of its log, by which replicas are compared.
//!
//! A leader agrees on an index with its followers by writing a *marker*, a batch without commands, which every release
//! can apply. Each replica freezes its state there in constant time, and hashes it when it is asked. This follows
//! CockroachDB's consistency checks. The hash is XXH3 with 128 bits over the snapshot's canonical encoding: it finds
//! mistakes, not forgery.
//!
//! Invariant: the encoding is never in memory. Applying waits for a hash only for lack of memory: see [`super::captures`].

use std::{
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use lockstep_model::{
    Batch, CacheCommand, Command, LogIndex, Machine, ShardId, ShardTime, Timestamp,
    cache::id::NamespaceId, codec::Sink, snapshot::Point,
};
use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3;

use super::{
    Core, MachineHandle,
    captures::{RECHECK, may_rest},
};
use crate::{
    process::{blocking::spawn_blocking, crash},
    storage::{Problem, RecordId, Storage, pace::CAPTURE_TIME},
};

/// How long a frozen state waits to be asked for while entries are applied. Each change meanwhile is a copy in memory.
const FROZEN_TIMEOUT: Duration = Duration::from_secs(5);
/// After so long an unchanged state is hashed again, because memory can fail too.
const MAX_AGE: Duration = Duration::from_secs(3_600);

/// The hash of a state.
pub type Digest = u128;

#[derive(Default)]
pub(super) struct Digests {
    /// The state at the last marker.
    frozen: Mutex<Option<Dated<Point>>>,
    last: Mutex<Option<Dated<Digest>>>,
    /// Markers up to this index freeze nothing.
    replayed: AtomicU64,
}

struct Dated<T> {
    index: u64,
    at: Instant,
    value: T,
}

impl<T> Dated<T> {
    fn now(index: u64, value: T) -> Self {
        let at = Instant::now();
        Self { index, at, value }
    }
}

pub(super) const fn is_marker(batch: &Batch) -> bool {
    batch.commands.is_empty()
}

impl Digests {
    /// Nobody asks about the markers of a replayed log, and a replay would copy much of a frozen state in seconds.
    pub(super) fn ignore_markers_up_to(&self, index: u64) {
        self.replayed.store(index, Ordering::Relaxed);
    }

    /// An entry was applied to this machine. Unless it `may_freeze`, it keeps no earlier state, and misses a comparison.
    pub(super) fn applied(
        &self,
        shard: ShardId,
        machine: &mut Machine,
        index: LogIndex,
        is_marker: bool,
        may_freeze: bool,
    ) {
        if crash::diverges(shard) {
            diverge(machine, index);
        }
        let mut frozen = self.frozen.lock();
        let is_over = is_marker || !may_freeze;
        // It alone holds the rows that were replaced since, and the shard should not wait while they are freed.
        if let Some(old) = frozen.take_if(|it| is_over || it.at.elapsed() > FROZEN_TIMEOUT)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn_blocking(move || drop(old));
        }
        if is_marker && may_freeze && index.0 > self.replayed.load(Ordering::Relaxed) {
            *frozen = Some(Dated::now(index.0, machine.point()));
        }
    }

    /// The machine's state was replaced.
    pub(super) fn forget(&self) {
        *self.frozen.lock() = None;
        *self.last.lock() = None;
    }
}

/// Makes a lasting change that no other replica makes and no client notices: removes a namespace that never existed.
fn diverge(machine: &mut Machine, index: LogIndex) {
    let namespace = NamespaceId(u64::from(u32::MAX));
    let batch = Batch {
        at: ShardTime(0),
        wall: Timestamp(0),
        commands: vec![Command::Cache(CacheCommand::Remove { namespace })],
    };
    machine.apply(index, batch);
}

/// Ends once a machine holds its entries back for a captured state.
async fn until_entries_wait(core: &Weak<Core>) {
    while !core.upgrade().is_some_and(|it| it.captures.must_wait()) {
        tokio::time::sleep(RECHECK).await;
    }
}

struct Hasher(Xxh3);

impl Sink for Hasher {
    fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }
}

impl Storage {
    /// True from the report of a divergence until the replica is emptied.
    #[must_use]
    pub fn has_diverged(&self, shard: ShardId) -> bool {
        let damage = &self.shared.records.damage;
        damage.contains(&RecordId::State { shard })
    }

    /// Counts a replica as damaged, because its state at an index differs from the majority's.
    pub fn report_divergence(&self, shard: ShardId, index: u64) {
        let problem = Problem::Content(format!("at index {index} it differs from the majority's"));
        drop(
            self.shared
                .records
                .corrupt(RecordId::State { shard }, problem),
        );
    }
}

impl MachineHandle {
    /// The index of the state that was hashed last.
    #[must_use]
    pub fn hashed_index(&self) -> Option<u64> {
        self.0.digests.last.lock().as_ref().map(|last| last.index)
    }

    /// The digest of the state at an index, which is that of the last marker or of the last applied entry; none if it
    /// is neither, or if the shard would have to wait while other shards are hashed.
    ///
    /// # Errors
    /// If the node is stopping.
    pub async fn digest(self, index: u64) -> io::Result<Option<Digest>> {
        if let Some(last) = &*self.0.digests.last.lock()
            && last.index == index
            && last.at.elapsed() < MAX_AGE
        {
            return Ok(Some(last.value));
        }
        let capture = self.0.captures.begin();
        let Some(point) = self.state_at(index) else {
            return Ok(None);
        };
        // A replica that stops does not wait for its hash.
        let core = Arc::downgrade(&self.0);
        let hashing = Arc::clone(&self.0.shared.hashing);
        let mut pace = self.0.shared.pacing.begin(CAPTURE_TIME);
        drop(self);
        let turn = tokio::select! {
            biased;
            turn = hashing.lock_owned() => Some(turn),
            () = until_entries_wait(&core) => None,
        };
        let Some(turn) = turn else {
            drop(capture);
            spawn_blocking(move || drop(point)).await?;
            return Ok(None);
        };
        let machine = Weak::clone(&core);
        let hash = move || {
            let _held = (turn, capture);
            let mut hasher = Hasher(Xxh3::new());
            point.drain_into(&mut pace.sink(&mut hasher, || may_rest(&machine)));
            hasher.0.digest128()
        };
        let digest = spawn_blocking(hash).await?;
        if let Some(core) = core.upgrade() {
            *core.digests.last.lock() = Some(Dated::now(index, digest));
        }
        Ok(Some(digest))
    }

    fn state_at(&self, index: u64) -> Option<Box<Point>> {
        let core = &self.0;
        let mut machine = core.machine.write();
        let frozen = core.digests.frozen.lock().take_if(|it| it.index == index);
        let is_applied = core.applied.lock().last.map(|last| last.index) == Some(index);
        let point = frozen.map(|frozen| frozen.value);
        point
            .or_else(|| is_applied.then(|| machine.point()))
            .map(Box::new)
    }
}
