//! Reads the bodies of messages out of the log entries that brought them.
//!
//! Invariant: what is given out is what the publisher sent, or an error; a body that is not there is none. Whoever
//! needed it asks the machine again: a message that was settled meanwhile has no body.

use std::{
    fs, io,
    sync::{Arc, OnceLock, Weak},
};

use bytes::Bytes;
use futures::future::join_all;
use lockstep_model::{ShardId, body::BodyRef};
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use super::{
    kept_entries::KeptEntries, recent_entries::RecentEntries, rewrite::rewrite, single_body,
};
use crate::{
    process::{
        blocking::spawn_blocking,
        crash::{self, Point},
    },
    raft::{
        batch_bytes::{BadContent, BatchBytes},
        types::{Entry, LogId, Payload},
    },
    storage::{
        Shared, Storage,
        database::{
            cipher::MIN_PAGED_BYTES,
            corrupt::RecordId,
            engine::{Engine, EngineError},
            family::Family,
            op::Op,
            record::Problem,
            records::{ReadError, Records, shard_range},
        },
        log::{log_entry, log_reader::ShardLog, tail::Found},
    },
};

/// Reads of a shard from the disk at once. Each may be of a whole entry, which may have a mebibyte.
const READS_AT_ONCE: usize = 8;

/// Bodies that one thread reads in a row. Handing a small one to a thread costs more than reading it.
pub const READS_IN_A_ROW: usize = 32;

/// An entry that was read whole for less than this fraction of it is moved to where its bodies can be read alone.
const MOVE_SHARE: usize = 8;
/// Moves take space before a compaction frees any, so they need this fraction of the volume free.
const MOVE_FREE_SHARE: u64 = 3;

/// The entry that a reader of many bodies has read last.
#[derive(Debug, Default)]
pub struct LastEntry(Option<(u64, BatchBytes)>);

/// What was read for a body.
enum Fetched {
    Body(Bytes),
    /// None if it is gone.
    Entry(Option<BatchBytes>),
}

/// The bodies of one shard. Cheap to clone.
#[derive(Clone, Debug)]
pub struct BodyStore {
    pub(in crate::storage) log: Arc<ShardLog>,
    pub(in crate::storage) kept: Arc<KeptEntries>,
    recent: Arc<RecentEntries>,
    reads: Arc<Semaphore>,
    /// By an entry's index, so that readers of one entry read it once.
    whole_reads: Arc<[Mutex<()>; READS_AT_ONCE]>,
    /// The last entry that had come with a snapshot at the first read. Later snapshots delete what they replace.
    received: Arc<OnceLock<u64>>,
    shared: Weak<Shared>,
}

impl BodyStore {
    pub(crate) fn new(log: Arc<ShardLog>, kept: Arc<KeptEntries>, shared: Weak<Shared>) -> Self {
        Self {
            log,
            kept,
            recent: Arc::default(),
            reads: Arc::new(Semaphore::new(READS_AT_ONCE)),
            whole_reads: Arc::default(),
            received: Arc::default(),
            shared,
        }
    }

    /// A body; none if it is gone. Reading it costs about its size.
    ///
    /// # Errors
    /// If it cannot be read, or is damaged and not repaired within a moment.
    pub async fn body(&self, body: &BodyRef) -> Result<Option<Bytes>, io::Error> {
        if let Some(content) = self.in_memory(body.index.0) {
            return copy(Some(&content), body);
        }
        let read = || self.on_disk(*body, Self::read_body);
        self.log.records.damage.retrying(read).await
    }

    /// As [`Self::body`], on a thread that may block.
    ///
    /// # Errors
    /// If it cannot be read. It waits for no repair.
    pub fn body_blocking(&self, body: BodyRef) -> io::Result<Option<Bytes>> {
        match self.in_memory(body.index.0) {
            Some(content) => copy(Some(&content), &body),
            None => self.read_body(body),
        }
    }

    /// Bodies of any entries, in order; none for one that is gone or cannot be read.
    pub async fn bodies(&self, bodies: &[BodyRef]) -> Vec<Option<Bytes>> {
        let rows = bodies.chunks(READS_IN_A_ROW).map(|row| self.row(row));
        join_all(rows).await.into_iter().flatten().collect()
    }

    async fn row(&self, bodies: &[BodyRef]) -> Vec<Option<Bytes>> {
        let at_hand = |body: &BodyRef| copy(Some(&self.in_memory(body.index.0)?), body).ok();
        let all: Option<Vec<_>> = bodies.iter().map(at_hand).collect();
        if let Some(all) = all {
            return all;
        }
        let read = self.on_disk(bodies.to_vec(), |store, bodies| {
            let bodies = bodies.into_iter();
            Ok(bodies.map(|body| store.body_blocking(body).ok()?).collect())
        });
        read.await.unwrap_or_else(|_| vec![None; bodies.len()])
    }

    /// As [`Self::body`], for a reader that may want the bodies after it too: from the second on, their entry is read
    /// once for all. Messages with keys, priorities or delays come in another order, and are read one by one.
    ///
    /// # Errors
    /// As [`Self::body`].
    pub async fn body_of_many(
        &self,
        body: &BodyRef,
        last: &mut LastEntry,
    ) -> Result<Option<Bytes>, io::Error> {
        let index = body.index.0;
        if last.0.as_ref().is_none_or(|(other, _)| *other != index) {
            let content = match self.in_memory(index) {
                Some(content) => Ok(Some(content)),
                None if self.log.records.damage.contains(&self.record(index)) => Err(()),
                None => {
                    let wanted = (*body, self.recent.miss(index));
                    let read = || self.on_disk(wanted, Self::read_body_or_entry);
                    match Box::pin(self.log.records.damage.retrying(read)).await {
                        Ok(Fetched::Body(bytes)) => return Ok(Some(bytes)),
                        Ok(Fetched::Entry(content)) => Ok(content),
                        Err(_) => Err(()),
                    }
                }
            };
            // The damage may be in another body of the entry.
            let Ok(content) = content else {
                return Box::pin(self.body(body)).await;
            };
            last.0 = content.map(|content| (index, content));
        }
        copy(last.0.as_ref().map(|(_, content)| content), body)
    }

    /// Takes room for an inline copy of a body that was read. False if the node has none.
    #[must_use]
    pub fn admit_inline(&self, body: BodyRef) -> bool {
        self.shared.upgrade().is_some_and(|it| it.inline.take(body))
    }

    /// True if a body's entry is damaged here and on every other replica.
    #[must_use]
    pub fn is_lost(&self, body: &BodyRef) -> bool {
        self.log.records.damage.is_lost(&self.record(body.index.0))
    }

    /// True while damage in the shard is not repaired.
    #[must_use]
    pub fn is_damaged(&self) -> bool {
        self.log.records.damage.of(self.log.shard).is_some()
    }

    /// The last entry of the log.
    #[must_use]
    pub fn log_end(&self) -> Option<LogId> {
        self.log.tail.lock().state().last_log_id
    }

    fn record(&self, index: u64) -> RecordId {
        let shard = self.log.shard;
        RecordId::LogEntry { shard, index }
    }

    fn in_memory(&self, index: u64) -> Option<BatchBytes> {
        self.recent
            .get(index)
            .or_else(|| batch(&self.in_tail(index)?))
    }

    fn in_tail(&self, index: u64) -> Option<Entry> {
        match self.log.tail.lock().read(index, index.saturating_add(1), 1) {
            Found::InMemory(mut entries) => entries.pop(),
            Found::Below { .. } => None,
        }
    }

    /// Reads on a thread that may block.
    async fn on_disk<W: Send + 'static, T: Send + 'static>(
        &self,
        what: W,
        read: fn(&Self, W) -> io::Result<T>,
    ) -> io::Result<T> {
        let _turn = self.reads.acquire().await.map_err(io::Error::other)?;
        let (store, readers) = (self.clone(), &self.log.records.readers);
        readers.spawn(move || read(&store, what)).await?
    }

    fn read_body(&self, body: BodyRef) -> io::Result<Option<Bytes>> {
        let alone = || self.read_alone(&body);
        if let Some(bytes) = alone() {
            return Ok(Some(bytes));
        }
        let index = body.index.0;
        let _turn = self
            .whole_reads
            .get(index as usize % READS_AT_ONCE)
            .map(Mutex::lock);
        // Another reader may have read it meanwhile, and moved it.
        if let Some(content) = self.recent.get(index) {
            return copy(Some(&content), &body);
        }
        if let Some(bytes) = alone() {
            return Ok(Some(bytes));
        }
        let Some(entry) = self.read_whole(index)? else {
            return Ok(None);
        };
        let content = batch(&entry);
        let bytes = copy(content.as_ref(), &body)?;
        let size = content.map_or(0, |content| content.0.len());
        if size >= MIN_PAGED_BYTES
            && bytes
                .as_ref()
                .is_some_and(|it| it.len() < size / MOVE_SHARE)
            && let Err(error) = self.move_to_journal(&entry)
        {
            tracing::debug!(%error, index, "a large log entry stays where it is");
        }
        Ok(bytes)
    }

    fn read_alone(&self, body: &BodyRef) -> Option<Bytes> {
        let (records, shard) = (&self.log.records, self.log.shard);
        let bytes = single_body::read(records, shard, body)?;
        // What came with a snapshot goes first, as in `stored_entry`.
        let received = self
            .received
            .get_or_init(|| last_received(records, shard).unwrap_or(u64::MAX));
        let key = log_entry::key(shard, body.index.0);
        let is_replaced =
            body.index.0 <= *received && records.engine.get(Family::Body, &key) != Ok(None);
        (!is_replaced).then(|| bytes.into())
    }

    /// For an entry that came with a snapshot, or is stored in a table or sealed whole.
    fn move_to_journal(&self, entry: &Entry) -> io::Result<()> {
        let Some(shared) = self.shared.upgrade() else {
            return Ok(());
        };
        let has_room = shared.space.free() > shared.space.total() / MOVE_FREE_SHARE;
        if !has_room {
            return Ok(());
        }
        let (shard, index) = (self.log.shard, entry.log_id.index);
        let (from, to) = (
            log_entry::key(shard, index),
            log_entry::key_after(shard, index),
        );
        let received = Op::DeleteRange(Family::Body, from.to_vec(), to);
        rewrite(&shared, shard, &self.kept, entry, vec![received]).map(drop)
    }

    fn read_body_or_entry(&self, (body, wants_all): (BodyRef, bool)) -> io::Result<Fetched> {
        let index = body.index.0;
        // Those that have waited often want the same entry.
        if let Some(content) = self.recent.get(index) {
            return Ok(Fetched::Entry(Some(content)));
        }
        if !wants_all && let Some(bytes) = self.read_alone(&body) {
            return Ok(Fetched::Body(bytes));
        }
        let entry = self.read_whole(index)?;
        Ok(Fetched::Entry(entry.as_ref().and_then(batch)))
    }

    /// Reads an entry for a body that is alive, or was a moment ago.
    fn read_whole(&self, index: u64) -> Result<Option<Entry>, ReadError> {
        let records = &self.log.records;
        let entry = stored_entry(records, self.log.shard, index)?;
        if let Some(content) = entry.as_ref().and_then(batch) {
            self.recent.add(index, content);
        } else if self.kept.is_alive(index) {
            return Err(records.corrupt(self.record(index), Problem::Missing));
        }
        Ok(entry)
    }

    /// An entry, purged or not, if it is still here.
    ///
    /// # Errors
    /// As [`Self::body`].
    pub async fn entry(&self, index: u64) -> Result<Option<Entry>, io::Error> {
        let damage = &self.log.records.damage;
        damage.retrying(|| self.read_entry(index)).await
    }

    async fn read_entry(&self, index: u64) -> Result<Option<Entry>, io::Error> {
        if let Some(entry) = self.in_tail(index) {
            return Ok(Some(entry));
        }
        let (records, shard) = (self.log.records.clone(), self.log.shard);
        let read = move || stored_entry(&records, shard, index);
        let read = self.log.records.readers.spawn(read);
        Ok(read.await.map_err(io::Error::other)??)
    }

    /// Frees the memory of entries that were read, or written before the last call. They are read from disk then.
    pub fn forget_old(&self) {
        self.log.tail.lock().forget_old();
        self.recent.clear();
    }

    /// The entries after one that a snapshot up to `last` needs, ascending. None if that snapshot is so new that they
    /// are not known yet.
    #[must_use]
    pub fn kept_after(&self, index: u64, last: u64) -> Option<Vec<u64>> {
        self.kept.after(index, last)
    }
}

impl Storage {
    /// Keeps entries that a snapshot refers to, durably. They are ascending, and committed.
    ///
    /// # Errors
    /// If the disk fails; none of them is then kept.
    pub async fn keep_entries(&self, shard: ShardId, entries: Vec<Entry>) -> Result<(), io::Error> {
        if entries.is_empty() {
            return Ok(());
        }
        self.shared.kept(shard).received();
        let shared = Arc::clone(&self.shared);
        let write = move || -> Result<(), EngineError> {
            let first = entries.first().map_or(0, |entry| entry.log_id.index);
            let table = shared.scratch.join(format!("bodies-{shard}-{first}.sst"));
            let written = Engine::write_table(&table, &shared.records.cipher, |put| {
                entries.iter().try_for_each(|entry| {
                    let key = log_entry::key(shard, entry.log_id.index);
                    put(&key, log_entry::encode(&key, entry))
                })
            });
            let adopted =
                written.and_then(|()| shared.records.engine.adopt_table(Family::Body, &table));
            match &adopted {
                Ok(()) => crash::point(Point::SnapshotInstallBodies),
                Err(_) => {
                    // What there is of it must not take the room that it lacked.
                    let _ = fs::remove_file(&table);
                }
            }
            adopted
        };
        Ok(spawn_blocking(write).await.map_err(io::Error::other)??)
    }
}

/// Reads an entry from the disk: from what came with a snapshot, or from the log.
///
/// What came with a snapshot goes first, because it is committed. The log may have another entry of the same
/// index, which was never committed: a follower keeps what the snapshot refers to when it purges its log.
pub(crate) fn stored_entry(
    records: &Records,
    shard: ShardId,
    index: u64,
) -> Result<Option<Entry>, ReadError> {
    match entry_in(records, Family::Body, shard, index) {
        Ok(None) => entry_in(records, Family::Log, shard, index),
        // A repair puts the good copy into the log.
        Err(error) => entry_in(records, Family::Log, shard, index)?
            .ok_or(error)
            .map(Some),
        found @ Ok(Some(_)) => found,
    }
}

/// Reads an entry from one column family.
pub(crate) fn entry_in(
    records: &Records,
    family: Family,
    shard: ShardId,
    index: u64,
) -> Result<Option<Entry>, ReadError> {
    let key = log_entry::key(shard, index);
    let record = || RecordId::LogEntry { shard, index };
    let pinned = records.segments.pin();
    let found = records.engine.get(family, &key);
    let value = found.map_err(|error| records.failed(record(), error))?;
    let entry = value.map(|value| records.entry(&pinned, record(), &key, &value));
    entry.transpose()
}

fn batch(entry: &Entry) -> Option<BatchBytes> {
    match &entry.payload {
        Payload::Normal(content) => Some(content.clone()),
        Payload::Blank | Payload::Membership(_) => None,
    }
}

/// A slice would keep its whole entry in memory, and a thousand deliveries can lie in as many entries.
fn copy(content: Option<&BatchBytes>, body: &BodyRef) -> Result<Option<Bytes>, io::Error> {
    match content.map(|content| content.body(body.ordinal)) {
        None | Some(Err(BadContent::Dropped { .. })) => Ok(None),
        Some(Ok(slice)) => Ok(Some(Bytes::copy_from_slice(&slice))),
        Some(Err(bad)) => Err(io::Error::other(bad)),
    }
}

/// True if entries came with a snapshot, whether it was installed or not.
pub(crate) fn has_received_entries(records: &Records, shard: ShardId) -> Result<bool, ReadError> {
    Ok(last_received(records, shard)? > 0)
}

/// The last entry that came with a snapshot; 0 if none did. They come in ascending order, so all before it that
/// the snapshot referred to are here, or have died since.
pub(crate) fn last_received(records: &Records, shard: ShardId) -> Result<u64, ReadError> {
    let (from, to) = shard_range(shard);
    let db = records.engine.read()?;
    let mut entries = db.iterate(Family::Body, from, to)?;
    entries.seek_to_last();
    let record = || RecordId::Log { shard };
    match entries.key() {
        Some(key) => log_entry::index_of(key).map_err(|problem| records.corrupt(record(), problem)),
        None => records.check_end(record(), entries.status()).map(|()| 0),
    }
}
