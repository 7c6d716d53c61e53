//! Rewrites purged log entries without their dead bodies, so that one live body does not keep a whole entry on disk.
//!
//! Each replica does this by itself. A trimmed entry keeps its index, and its bodies their ordinals, so the state does
//! not change. An entry is examined once after it is purged, and again only when a snapshot shows that enough of it has
//! died. A start or a received snapshot has all entries examined anew, which also finds those that a crash left behind.
//!
//! Invariant: an entry of the log is changed only after the purge mark on disk has passed it. An entry loses only bodies
//! that are dead in a durable snapshot, or on the leader of a replica that is catching up.

use std::collections::BTreeMap;

use lockstep_model::{
    LogIndex, ShardId,
    live_bodies::{EntryBodies, LiveBodies},
};

use crate::{
    raft::types::Payload,
    storage::{
        commit::{journal::Pinned, writer::MAX_BACKGROUND_OPS},
        database::{
            corrupt::RecordId,
            engine::EngineError,
            family::Family,
            op::Op,
            record::Problem,
            records::{ReadError, Records},
        },
        log::{log_entry, log_mark::LogMark, place_record},
    },
};

/// What an entry and each live body may take beside the bodies' bytes. More than they take in a trimmed entry, even an
/// encrypted one, so that trimming always pays.
const ENTRY_OVERHEAD: u64 = 128;
const BODY_OVERHEAD: u64 = 64;
/// Most bytes that one step reads, and most that it writes, so that appends do not wait long behind it.
const STEP_READ_BYTES: usize = 8 << 20;
const STEP_WRITE_BYTES: usize = 1 << 20;
/// Most entries that it looks at: about a millisecond of work, so that it can be [paced](crate::storage::pace).
const STEP_ENTRIES: usize = 2_048;

/// What a snapshot refers to.
#[derive(Debug, Default)]
pub(in crate::storage) struct Referenced {
    /// The last entry that it covers.
    pub(in crate::storage) covers: Option<u64>,
    pub(in crate::storage) bodies: LiveBodies,
    /// The entries on disk may not be those that were examined before.
    pub(in crate::storage) is_restored: bool,
}

/// The changes of one step.
#[derive(Debug, Default)]
pub(in crate::storage) struct Step {
    pub(in crate::storage) ops: Vec<Op>,
    /// Bytes in tables that these replace.
    pub(in crate::storage) replaced: BTreeMap<Family, u64>,
    entries: usize,
    read: usize,
    written: usize,
}

impl Step {
    const fn is_full(&self) -> bool {
        self.entries >= STEP_ENTRIES
            || self.ops.len() >= MAX_BACKGROUND_OPS
            || self.read >= STEP_READ_BYTES
            || self.written >= STEP_WRITE_BYTES
    }

    /// True if there was nothing to examine.
    pub(in crate::storage) const fn is_idle(&self) -> bool {
        self.entries == 0
    }

    fn push(&mut self, op: Op) {
        self.written += op.bytes();
        self.ops.push(op);
    }
}

/// How far one shard's entries are trimmed.
#[derive(Debug)]
pub(in crate::storage) struct Trimmer {
    covers: Option<u64>,
    /// Of the entries that are still to be examined.
    bodies: LiveBodies,
    walks: [Walk; 2],
}

impl Default for Trimmer {
    fn default() -> Self {
        Self {
            covers: None,
            bodies: LiveBodies::default(),
            walks: [Family::Log, Family::Body].map(|family| Walk {
                family,
                next: 0,
                sizes: BTreeMap::new(),
                unchecked: None,
            }),
        }
    }
}

impl Trimmer {
    /// Goes by a newer snapshot from now on.
    pub(in crate::storage) fn follow(&mut self, snapshot: Referenced) {
        if snapshot.is_restored {
            *self = Self::default();
        }
        (self.covers, self.bodies) = (snapshot.covers, snapshot.bodies);
        for walk in &mut self.walks {
            walk.unchecked = Some(0);
        }
    }

    /// Examines the next entries. What is in `step` must be written, also after an error.
    ///
    /// # Errors
    /// If the database cannot be read.
    pub(in crate::storage) fn step(
        &mut self,
        records: &Records,
        shard: ShardId,
        step: &mut Step,
    ) -> Result<(), ReadError> {
        let Some(covers) = self.covers else {
            return Ok(());
        };
        let (key, record) = (LogMark::Purged.key(shard), RecordId::Purged { shard });
        let purged = records.get(Family::Vote, &key, record, |key, value| {
            LogMark::Purged.decode(key, value)
        })?;
        let purged = purged.map(|purged| purged.index.min(covers));
        let source = Source {
            records,
            pinned: records.segments.pin(),
            shard,
            bodies: &self.bodies,
        };
        for walk in &mut self.walks {
            walk.revisit(&source, step)?;
            // Raft never reads what came for a snapshot.
            let last = match walk.family == Family::Body {
                true => Some(covers),
                false => purged,
            };
            if let Some(last) = last {
                walk.advance(&source, last, step)?;
            }
        }
        drop(source);
        if let Some(purged) = purged.filter(|_| !step.is_full()) {
            self.bodies.forget_up_to(LogIndex(purged));
        }
        Ok(())
    }
}

/// What entries are read from, and judged by.
struct Source<'a> {
    records: &'a Records,
    pinned: Pinned<'a>,
    shard: ShardId,
    bodies: &'a LiveBodies,
}

/// The way through a shard's entries in one column family.
#[derive(Debug)]
struct Walk {
    family: Family,
    /// All entries before this one were examined.
    next: u64,
    /// The bytes on disk of those that have several live bodies. Others can only die whole.
    sizes: BTreeMap<u64, usize>,
    /// From here on, those are yet to be compared with the snapshot. The oldest come first, so that the journal's
    /// segments become empty one by one.
    unchecked: Option<u64>,
}

impl Walk {
    fn revisit(&mut self, source: &Source<'_>, step: &mut Step) -> Result<(), ReadError> {
        while !step.is_full()
            && let Some(from) = self.unchecked
        {
            let Some((&index, &size)) = self.sizes.range(from..).next() else {
                self.unchecked = None;
                break;
            };
            self.unchecked = index.checked_add(1);
            step.entries += 1;
            let Some(live) = source.bodies.of(LogIndex(index)) else {
                self.sizes.remove(&index);
                continue;
            };
            if is_sparse(size, live) {
                let (records, shard) = (source.records, source.shard);
                let key = log_entry::key(shard, index);
                let failed = |error| records.failed(RecordId::LogEntry { shard, index }, error);
                if let Some(value) = records.engine.get(self.family, &key).map_err(failed)? {
                    self.examine(source, index, &value, live, step);
                }
            }
        }
        Ok(())
    }

    fn advance(
        &mut self,
        source: &Source<'_>,
        last: u64,
        step: &mut Step,
    ) -> Result<(), ReadError> {
        if self.next > last || step.is_full() {
            return Ok(());
        }
        let (records, shard) = (source.records, source.shard);
        let from = log_entry::key(shard, self.next).to_vec();
        let to = log_entry::key_after(shard, last);
        let db = records.engine.read()?;
        let mut entries = db.iterate(self.family, from, to)?;
        entries.seek_to_first();
        while !step.is_full() {
            let Some((key, value)) = entries.item() else {
                records.check_end(RecordId::Log { shard }, entries.status())?;
                self.next = last.saturating_add(1);
                break;
            };
            let index = log_entry::index_of(key)
                .map_err(|problem| records.corrupt(RecordId::Log { shard }, problem))?;
            step.entries += 1;
            if let Some(live) = source.bodies.of(LogIndex(index)) {
                self.examine(source, index, value, live, step);
                self.next = index.saturating_add(1);
                entries.next();
            } else {
                let next = source.bodies.entry_after(LogIndex(index));
                let dead = next.map_or(last, |next| last.min(next.0 - 1));
                let end = log_entry::key_after(shard, dead);
                step.read += key.len() + value.len();
                step.push(Op::DeleteRange(self.family, key.to_vec(), end.clone()));
                self.next = dead.saturating_add(1);
                entries.seek(end);
            }
        }
        Ok(())
    }

    /// Trims an entry if that pays. One in the journal is read only then.
    fn examine(
        &mut self,
        source: &Source<'_>,
        index: u64,
        value: &[u8],
        live: EntryBodies<'_>,
        step: &mut Step,
    ) {
        let key = log_entry::key(source.shard, index);
        // Whoever reads the entry reports a damaged place.
        let place = place_record::find(&key, value).ok().flatten();
        let mut size = place.map_or(value.len(), |place| place.length as usize);
        step.read += key.len() + value.len();
        self.sizes.remove(&index);
        if is_sparse(size, live) {
            let trimmed = match trimmed(source, index, value, live) {
                Ok(trimmed) => trimmed,
                Err(error) => {
                    tracing::error!(%error, shard = %source.shard, index, "cannot trim a log entry: it stays as it is");
                    return;
                }
            };
            if place.is_none() {
                *step.replaced.entry(self.family).or_default() += size as u64;
            } else {
                step.read += size;
            }
            size = trimmed.len();
            step.push(Op::Put(self.family, key.to_vec(), trimmed));
        }
        if live.count() > 1 {
            self.sizes.insert(index, size);
        }
    }
}

/// True if more than a third of an entry is not needed. Trimming then writes at most twice as much as it frees.
fn is_sparse(size: usize, live: EntryBodies<'_>) -> bool {
    let needed = ENTRY_OVERHEAD + live.count() * BODY_OVERHEAD + live.bytes();
    size as u64 > needed + needed / 2
}

/// The record of an entry with only these bodies, sealed.
fn trimmed(
    source: &Source<'_>,
    index: u64,
    value: &[u8],
    live: EntryBodies<'_>,
) -> Result<Vec<u8>, ReadError> {
    let (records, shard) = (source.records, source.shard);
    let key = log_entry::key(shard, index);
    let record = || RecordId::LogEntry { shard, index };
    let mut entry = records.entry(&source.pinned, record(), &key, value)?;
    let bad = |what: String| records.corrupt(record(), Problem::Content(what));
    let Payload::Normal(content) = &mut entry.payload else {
        return Err(bad("it has no bodies".to_owned()));
    };
    *content = content
        .trimmed(live.ordinals())
        .map_err(|error| bad(error.to_string()))?;
    let sealed = records.cipher.seal(&key, log_entry::encode(&key, &entry));
    Ok(sealed.map_err(EngineError::from)?)
}
