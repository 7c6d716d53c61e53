//! One shard's state machine, as Raft drives it.
//!
//! The state lives in memory. It is rebuilt at start from the current snapshot, and the log after
//! it is applied again: commands write nothing by themselves.
//!
//! Invariant: the machine, the place up to which it has applied, and the membership change together,
//! under the machine's write lock; who holds its read lock sees all three of one moment.

mod apply;
mod captures;
mod catch_up;
mod checkpoint;
mod decoded;
mod digest;
mod install;
mod recent_acks;
mod replay;

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering},
    },
};

use futures::{Stream, TryStreamExt};
use lockstep_model::{
    Applied as ModelApplied, Batch, DecodeError, Effect, LogIndex, Machine, Revision, ShardId,
    ShardTime, locks::change::Change,
};
use openraft::{OptionalSend, storage::RaftStateMachine};
use parking_lot::Mutex;
use tokio::task::yield_now;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::{
    captures::Captures,
    checkpoint::Written,
    digest::Digests,
    recent_acks::{RecentAcks, acks_in},
};
pub use self::{
    checkpoint::SnapshotBuilder,
    decoded::{DecodedBatches, DecodedGuard},
    digest::Digest,
};
use super::{
    OpenShardError, Shared, Storage,
    bodies::{body_store::has_received_entries, kept_entries::KeptEntries},
    claim::Part,
    snapshots::snapshot_store::{SnapshotStore, SnapshotUse},
};
use crate::{
    process::{
        blocking::{block_in_place, spawn_blocking},
        boot_time::BootTime,
        crash,
        long_lock::LongRwLock,
        memory::Memory,
    },
    raft::{
        snapshot_content::SnapshotContent,
        term_jump,
        types::{
            BatchBytes, Entry, EntryResponder, LogId, Payload, Snapshot, SnapshotMeta,
            StoredMembership, TypeConfig,
        },
    },
    storage::migration::first_entries::{self, Assembly},
    telemetry::metrics,
};

/// A machine's [`Machine::now`] and [`Machine::reported_time`].
type Times = (ShardTime, Option<ShardTime>);

fn times(machine: &Machine) -> Times {
    (machine.now(), machine.reported_time())
}

/// Carries out what applying a batch asks of the leader.
pub trait EffectSink: Send + Sync + 'static {
    /// Takes the effects of a log entry, in order, entry after entry; never none. Called on every
    /// replica, also for entries that are applied again after a restart: who is not the leader
    /// ignores them. Must not wait: the shard applies nothing meanwhile.
    fn effects(&self, effects: Vec<Effect>);

    /// Takes the changes of holds by a log entry, in order, entry after entry; never none. Called on
    /// every replica, and must not wait either.
    fn changes(&self, _changes: Vec<Change>) {}

    /// The shard's times now that a batch was applied, or the machine was replaced. Called on every
    /// replica.
    fn time(&self, _times: Times) {}

    /// An entry is about to be applied, under the machine's lock. Called on every replica, and must not wait.
    fn applying(&self, _entry: LogId, _batch: Option<&Batch>) {}

    /// The machine is empty, and about to get the state up to this entry.
    fn installing(&self, _last: LogIndex) {}

    /// A heavy entry has held the machine since then, and is about to let go of it. Must not wait.
    fn stalled(&self, _since: BootTime) {}

    /// The machine was replaced by a snapshot: the changes that led there are not known.
    fn restored(&self, _revision: Revision) {}
}

/// A committed batch that does not decode. Every replica refuses it alike: two versions disagree.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "committed log entry {index} of shard {shard} holds no batch that this version can read: {what}. \
     The replica has stopped; run the version of the node that wrote the entry"
)]
pub struct UnreadableBatch {
    /// The shard.
    pub shard: ShardId,
    /// The entry.
    pub index: u64,
    /// The cause.
    pub what: String,
}

/// An entry is to be applied that is not the one after the last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "log entry {found} of shard {shard} is to be applied where {expected} comes next: the replica stops, because \
     what it would go on with is not its shard's state"
)]
pub struct OutOfOrder {
    /// The shard.
    pub shard: ShardId,
    /// What comes next.
    pub expected: u64,
    /// The entry.
    pub found: u64,
}

/// A snapshot from a peer that does not decode. The replica's records are as they were.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the snapshot that was received for shard {shard} cannot be read: {error}")]
pub struct UnreadableSnapshot {
    /// The shard.
    pub shard: ShardId,
    /// The cause.
    pub error: DecodeError,
}

/// The snapshot is older than the one that is there. The machine is as it was.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("shard {shard} has a later snapshot than the one that was received")]
pub struct OutdatedSnapshot {
    /// The shard.
    pub shard: ShardId,
}

/// What a machine has applied.
#[derive(Clone, Debug, Default)]
struct Applied {
    last: Option<LogId>,
    membership: StoredMembership,
}

impl Applied {
    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: self.last,
            last_membership: self.membership.clone(),
        }
    }
}

/// What the machine, its readers and its snapshot builders share.
struct Core {
    shard: ShardId,
    machine: Arc<LongRwLock<Machine>>,
    /// Locked only for a moment, and only after the machine where both are.
    applied: Mutex<Applied>,
    /// Bytes of the entries applied since the machine's state was last set aside for a snapshot, or replaced by one.
    grown: AtomicU64,
    snapshots: Arc<SnapshotStore>,
    /// The last checkpoint, if the next may continue it.
    written: Mutex<Option<Written>>,
    kept: Arc<KeptEntries>,
    digests: Digests,
    captures: Captures,
    decoded: Arc<DecodedBatches>,
    shared: Arc<Shared>,
    /// Cancelled once nothing is applied any more.
    ended: CancellationToken,
}

/// The machines that were opened, at most one for each shard.
#[derive(Default)]
pub(super) struct Machines(Mutex<BTreeMap<ShardId, Weak<Core>>>);

/// An open machine, for those who work on it beside Raft. Its replica cannot be reopened or deleted while this exists,
/// so drop it once the machine has [ended](Self::ended).
pub struct MachineHandle(Arc<Core>);

impl MachineHandle {
    /// Cancelled once nothing is applied any more.
    #[must_use]
    pub fn ended(&self) -> CancellationToken {
        self.0.ended.clone()
    }
}

impl Storage {
    /// A shard's machine, if it is open.
    #[must_use]
    pub fn machine(&self, shard: ShardId) -> Option<MachineHandle> {
        let core = self.shared.machines.0.lock().get(&shard)?.upgrade()?;
        (!core.ended.is_cancelled()).then_some(MachineHandle(core))
    }
}

/// What an entry holds for the machine.
struct Content {
    migrated: Option<Machine>,
    /// If the entry is the first after a [jump of the term](term_jump): the age that this stands for.
    rollback: Option<u64>,
    batch: Option<Batch>,
}

impl Core {
    /// Decodes the next entry.
    fn content(&self, entry: &Entry, assembly: &mut Assembly) -> io::Result<Content> {
        let log_id = entry.log_id;
        let invalid = io::ErrorKind::InvalidData;
        self.follows(log_id.index)
            .map_err(|gap| io::Error::new(invalid, gap))?;
        let migrated = assembly.add(entry)?;
        let batch = match &entry.payload {
            Payload::Normal(_) if first_entries::is_one(&log_id) => None,
            Payload::Normal(content) => {
                self.grown
                    .fetch_add(content.0.len() as u64, Ordering::Relaxed);
                let batch = self.decode(log_id.index, content);
                Some(batch.map_err(|unreadable| io::Error::new(invalid, unreadable))?)
            }
            Payload::Blank | Payload::Membership(_) => None,
        };
        let last = self.applied.lock().last;
        Ok(Content {
            migrated,
            rollback: term_jump::between(last, log_id),
            batch,
        })
    }

    /// Applies the next entry, and calls `before_unlock` while the machine is still locked.
    fn apply(
        &self,
        entry: Entry,
        Content {
            migrated,
            rollback,
            batch,
        }: Content,
        (recent, sink): (&mut RecentAcks, &dyn EffectSink),
        before_unlock: impl FnOnce(),
    ) -> (ModelApplied, Times) {
        let log_id = entry.log_id;
        crash::part("the application of a log");
        let mut machine = self.machine.write();
        sink.applying(log_id, batch.as_ref());
        if let Some(migrated) = migrated {
            *machine = migrated;
        }
        // A leader's first entry has no batch.
        let resumed = rollback.map(|seconds| machine.resume_after_rollback(seconds));
        let index = LogIndex(log_id.index);
        let is_marker = batch.as_ref().is_some_and(digest::is_marker);
        let applied = batch.map(|batch| {
            let acks = acks_in(&batch.commands);
            let bodies = self.shared.inline.bodies_of(&entry.payload);
            let mut applied = machine.apply_with_bodies(index, batch, &bodies);
            recent.confirm(&acks, &mut applied.outcomes);
            applied
        });
        let applied = applied.or(resumed).unwrap_or_default();
        let garbage = machine.take_garbage();
        if !garbage.is_empty()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn_blocking(move || drop(garbage));
        }
        let may_freeze = !self.captures.lacks_memory();
        self.digests
            .applied(self.shard, &mut machine, index, is_marker, may_freeze);
        {
            let mut progress = self.applied.lock();
            progress.last = Some(log_id);
            if let Payload::Membership(membership) = entry.payload {
                progress.membership = StoredMembership::new(Some(log_id), membership);
            }
        }
        before_unlock();
        (applied, times(&machine))
    }

    /// Whether an entry is the next one to be applied.
    fn follows(&self, found: u64) -> Result<(), OutOfOrder> {
        let last = self.applied.lock().last;
        let expected = last.map_or(0, |last| last.index.saturating_add(1));
        let shard = self.shard;
        if found == expected {
            Ok(())
        } else {
            Err(OutOfOrder {
                shard,
                expected,
                found,
            })
        }
    }

    fn decode(&self, index: u64, content: &BatchBytes) -> Result<Batch, UnreadableBatch> {
        if let Some(batch) = self.decoded.take(content) {
            return Ok(batch);
        }
        let unreadable = |what: String| UnreadableBatch {
            shard: self.shard,
            index,
            what,
        };
        let batch = content.batch().map_err(|bad| unreadable(bad.to_string()))?;
        Batch::decode(batch).map_err(|error| unreadable(error.to_string()))
    }
}

/// The state machine of one shard's replica.
pub struct MachineStore {
    core: Arc<Core>,
    sink: Arc<dyn EffectSink>,
    recent_acks: RecentAcks,
    assembly: Assembly,
    /// What it has applied since it last let other tasks run.
    work_in_turn: usize,
    /// Raft drops the store when it stops, and when applying an entry panics.
    ended: DropGuard,
}

impl MachineStore {
    /// Restores the machine of a shard from its current snapshot; an empty one, of the kind that
    /// the shard has, if there is none. Raft then has the log after it applied.
    ///
    /// # Errors
    /// Where the machine is open already, or the snapshot cannot be read.
    pub async fn open(
        storage: &Storage,
        shard: ShardId,
        sink: Arc<dyn EffectSink>,
    ) -> Result<Self, OpenShardError> {
        let claim = storage.shared.claims.take(shard, Part::Machine)?;
        storage.shared.writer.barrier().await?;
        let snapshots = Arc::new(SnapshotStore::new(
            shard,
            Arc::clone(&storage.shared),
            claim,
        ));
        let (machine, applied) = match snapshots.open().await? {
            Some(head) => {
                let size = usize::try_from(head.bytes).unwrap_or(usize::MAX);
                metrics::get().snapshots.kept(shard, size);
                let restored = snapshots.decode(&head, Machine::restore_from).await?;
                let machine =
                    restored.map_err(|error| snapshots.unreadable(head.generation, &error))?;
                let membership = head.meta.last_membership;
                (
                    machine,
                    Applied {
                        last: head.meta.last_log_id,
                        membership,
                    },
                )
            }
            None => (empty(shard), Applied::default()),
        };
        snapshots.refers_to(machine.live_bytes(), machine.cached_keys());
        // An empty machine has no time yet: that starts with the first entry.
        if let Some(last) = applied.last {
            sink.installing(LogIndex(last.index));
            sink.time(times(&machine));
        }
        sink.restored(revision(&machine));
        let kept = storage.shared.kept(shard);
        let alive = block_in_place(|| machine.live_bodies());
        let records = storage.shared.records.clone();
        let received = spawn_blocking(move || has_received_entries(&records, shard)).await;
        let covers = applied.last.map(|last| last.index);
        kept.restored(covers, alive, received.map_err(io::Error::other)??);
        let core = Arc::new(Core {
            shard,
            machine: Arc::new(LongRwLock::new(machine)),
            applied: Mutex::new(applied),
            grown: AtomicU64::new(0),
            written: Mutex::default(),
            snapshots,
            kept,
            digests: Digests::default(),
            captures: Captures::default(),
            decoded: Arc::default(),
            shared: Arc::clone(&storage.shared),
            ended: CancellationToken::new(),
        });
        let machines = &storage.shared.machines.0;
        machines.lock().insert(shard, Arc::downgrade(&core));
        Ok(Self {
            ended: core.ended.clone().drop_guard(),
            core,
            sink,
            recent_acks: RecentAcks::default(),
            assembly: Assembly::default(),
            work_in_turn: 0,
        })
    }

    /// Keeps what snapshots and digests hold within the node's memory. The log up to `replayed` is from before this start.
    pub fn within(&self, memory: Arc<Memory>, replayed: Option<LogId>) {
        self.core.captures.within(memory);
        self.core
            .digests
            .ignore_markers_up_to(replayed.map_or(0, |last| last.index));
    }

    /// Cancelled once nothing is applied any more.
    #[must_use]
    pub fn ended(&self) -> CancellationToken {
        self.ended.token().clone()
    }

    /// Where the proposer leaves the batches that it has decoded.
    #[must_use]
    pub fn decoded(&self) -> Arc<DecodedBatches> {
        Arc::clone(&self.core.decoded)
    }

    /// What its snapshots take, and hold up.
    #[must_use]
    pub fn snapshots(&self) -> SnapshotUse {
        self.core.snapshots.usage()
    }

    /// The machine, for readers. It is written only by applying entries and installing snapshots;
    /// whoever sets its state aside locks it for writing too, and changes nothing.
    #[must_use]
    pub fn machine(&self) -> Arc<LongRwLock<Machine>> {
        Arc::clone(&self.core.machine)
    }
}

/// Of the last change that a machine has made.
const fn revision(machine: &Machine) -> Revision {
    match machine {
        Machine::Data(shard) => shard.revision(),
        Machine::Meta(_) => Revision(0),
    }
}

pub(crate) fn empty(shard: ShardId) -> Machine {
    if shard == ShardId::META {
        Machine::new_meta()
    } else {
        Machine::new_data(shard)
    }
}

impl RaftStateMachine<TypeConfig> for MachineStore {
    type SnapshotData = SnapshotContent;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let applied = self.core.applied.lock();
        Ok((applied.last, applied.membership.clone()))
    }

    async fn apply<Strm>(&mut self, mut entries: Strm) -> Result<(), io::Error>
    where
        Strm: Stream<Item = Result<EntryResponder, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(next) = entries.try_next().await? {
            if self.core.captures.must_wait() {
                Box::pin(self.core.captures.wait()).await;
            }
            let work = self.apply_entry(next)?;
            self.work_in_turn = self.work_in_turn.saturating_add(work);
            // A replica that catches up gets thousands of entries at once.
            if self.work_in_turn >= Machine::HEAVY_WORK {
                self.work_in_turn = 0;
                yield_now().await;
            }
        }
        Ok(())
    }

    /// None while a snapshot is on its way to a follower, or would hardly differ from the present one: see
    /// [`SnapshotStore::may_wait`]. Raft asks again when the log has grown by as many entries again.
    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<SnapshotBuilder> {
        let grown = self.core.grown.load(Ordering::Relaxed);
        let last_link = self
            .core
            .written
            .lock()
            .and_then(|written| written.last_link);
        if !force && self.core.snapshots.may_wait(grown, last_link) {
            return None;
        }
        Some(self.get_snapshot_builder().await)
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder {
            core: Arc::clone(&self.core),
        }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        content: SnapshotContent,
    ) -> Result<(), io::Error> {
        Box::pin(self.install(meta, content)).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        let current = self.core.snapshots.current().await?;
        Ok(current.map(|stored| Snapshot {
            meta: stored.head().meta.clone(),
            snapshot: SnapshotContent::Stored(Box::new(stored)),
        }))
    }
}
