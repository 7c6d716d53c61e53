//! RocksDB, configured for a Raft log that many shards share.
//!
//! RocksDB's own log is off, because [`crate::storage::commit::journal`] has every change first. All column families
//! are flushed together (`atomic_flush`), and each group of changes carries its number, so the
//! database files always reflect one moment, and say which.
//!
//! Invariant: the files contain all groups up to [`super::meta_record::GROUP`], and none after it.

mod compaction;
mod connection;
mod mirror;
mod options;
mod rewrite;
mod scrub;

use std::{
    collections::BTreeSet,
    fs::File,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use parking_lot::{Mutex, RecursiveRwLock, RwLock};
use rocksdb::{
    BottommostLevelCompaction, ColumnFamily, CompactOptions, DB, FlushOptions,
    IngestExternalFileOptions, Options, Range, SstFileWriter, WriteBatch, WriteOptions,
};

pub(crate) use self::rewrite::{PutRaw, Table};
use self::{
    compaction::Compactions,
    connection::{Care, Settings},
    mirror::Mirror,
    options::{MAX_OPEN_FILES, block_cache, table_file_options},
};
use super::{cipher::Cipher, family::Family, meta_record, op::Op};
use crate::storage::{
    commit::{high_water::Group, journal::Place},
    log::{blocks::Changed, place_record},
    pace::Pacing,
};

/// The memtables of the two families with places, together and at most: big enough that the segments decide when tables
/// are written. Half a segment of the journal, because RocksDB recovers from a full disk only when a memtable fits.
const LOG_BUFFER_BYTES: u64 = 32 << 20;
/// Cached blocks: readers of the log mostly hit memory, and recovery reads once.
const CACHE_BYTES: u64 = 32 << 20;
/// The block cache and a memtable of the log each take at most this fraction of the memory. A restart fills both, and
/// they must fit between the mark that stops the cache's writes and the one that stops locks.
const MEMORY_SHARE: u64 = 32;
/// Between two attempts of a write that the memtables have no room for: a flush takes longer.
const STALL_PAUSE: Duration = Duration::from_millis(2);
/// Between a flush that found no room and the next. RocksDB's worker sleeps for a second after each that fails, and
/// RocksDB recovers from a full disk only once no flush is queued: asked more often, it never would.
const FLUSH_PAUSE: Duration = Duration::from_secs(2);

/// RocksDB could not do what it was asked for.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EngineError {
    /// Its own error.
    #[error("the storage engine failed: {0}")]
    RocksDb(rocksdb::Error),
    /// The volume, or the quota on it, has no room: what was to be written was not, and may be tried again.
    #[error("no room on the disk: {0}")]
    Full(String),
    /// A column family is not there, though opening creates all of them.
    #[error("column family {0} is missing from the database")]
    NoFamily(&'static str),
    /// It was closed to repair a table, and could not be opened again.
    #[error("the database is closed after a failed repair")]
    Closed,
    /// The copy of a damaged table's records could not be made or taken in.
    #[error("a damaged table cannot be replaced: {0}")]
    Rewrite(String),
    /// A record could not be encrypted.
    #[error(transparent)]
    Seal(#[from] lockstep_envelope::SealError),
    /// The journal could not be written.
    #[error("the journal cannot be written: {0}")]
    Journal(String),
    /// A log entry could not be read from the journal.
    #[error("the journal cannot be read: {0}")]
    Segment(String),
    /// What is in memory could not be put into files.
    #[error("the database cannot be flushed: {0}")]
    Flush(String),
    /// The file that tells how far writing came could not be written.
    #[error("the high-water mark cannot be written: {0}")]
    HighWater(String),
}

impl EngineError {
    /// True where RocksDB found its own files damaged, or the device cannot read them.
    pub(crate) fn is_corruption(&self) -> bool {
        match self {
            Self::RocksDb(error) => {
                let text: &str = error.as_ref();
                error.kind() == rocksdb::ErrorKind::Corruption
                    || UNREADABLE.iter().all(|part| text.contains(part))
            }
            Self::Full(_)
            | Self::Closed
            | Self::Rewrite(_)
            | Self::NoFamily(_)
            | Self::Seal(_)
            | Self::Journal(_)
            | Self::Segment(_)
            | Self::Flush(_)
            | Self::HighWater(_) => false,
        }
    }

    /// The name of the table file that is damaged, if that is the cause. RocksDB tells it only in its message.
    pub(crate) fn damaged_table(&self) -> Option<String> {
        let text = self.is_corruption().then(|| self.to_string())?;
        let (path, _) = text.rsplit_once(".sst")?;
        let number = path
            .rsplit(|letter: char| !letter.is_ascii_digit())
            .next()?;
        (!number.is_empty()).then(|| format!("{number}.sst"))
    }

    /// True if there was no room for a write, and it may be tried again.
    pub(crate) fn is_full(&self) -> bool {
        match self {
            Self::Full(_) => true,
            Self::RocksDb(_)
            | Self::Closed
            | Self::Rewrite(_)
            | Self::NoFamily(_)
            | Self::Seal(_)
            | Self::Journal(_)
            | Self::Segment(_)
            | Self::Flush(_)
            | Self::HighWater(_) => false,
        }
    }
}

/// How RocksDB tells, in words alone, that there is no room: by the operating system's.
const NO_ROOM: [&str; 2] = ["No space left on device", "Disk quota exceeded"];

/// How it tells of a bad sector.
const UNREADABLE: [&str; 2] = ["While pread", "Input/output error"];

impl From<rocksdb::Error> for EngineError {
    fn from(error: rocksdb::Error) -> Self {
        let words: &str = error.as_ref();
        if NO_ROOM.iter().any(|no_room| words.contains(no_room)) {
            Self::Full(words.to_owned())
        } else {
            Self::RocksDb(error)
        }
    }
}

impl From<EngineError> for std::io::Error {
    fn from(error: EngineError) -> Self {
        Self::other(error)
    }
}

/// An open database.
pub(crate) struct Engine {
    /// Locked for writing only to open the database again, or to replace a column family. None if that has failed.
    db: RecursiveRwLock<Option<DB>>,
    /// Shared by all that change records, and held alone while a table is rewritten. Locked before `db`.
    changes: RwLock<()>,
    settings: Settings,
    care: Mutex<Care>,
    mirror: Mutex<Mirror>,
    /// Where places have changed since the collector last asked.
    changed: Mutex<Changed>,
    /// The last group that was applied since it was opened.
    applied: AtomicU64,
    /// A group from which the journal can be replayed, for when the table that has the last one is damaged.
    flushed: Mutex<Option<Group>>,
    unlogged: WriteOptions,
    /// When a flush last found no room, and what it said.
    no_room: Mutex<Option<(Instant, EngineError)>>,
    /// Unlocks the directory when the database is closed: fields are dropped in order.
    _lock: File,
}

impl std::fmt::Debug for Engine {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Engine")
            .field("path", &self.settings.dir)
            .finish_non_exhaustive()
    }
}

impl Engine {
    /// Opens or creates the database in a directory, and holds `lock` while it is open. The journal's
    /// segments have `segment` bytes, and the process may use `memory`.
    pub(crate) fn open(
        dir: &Path,
        segment: u64,
        memory: Option<u64>,
        pacing: Arc<Pacing>,
        lock: File,
    ) -> Result<Self, EngineError> {
        let fitted = |bytes: u64| {
            let bytes = memory.map_or(bytes, |memory| bytes.min(memory / MEMORY_SHARE));
            usize::try_from(bytes).unwrap_or(usize::MAX)
        };
        let settings = Settings {
            dir: dir.to_owned(),
            cache: block_cache(fitted(CACHE_BYTES)),
            log_buffer: fitted((segment / 2).min(LOG_BUFFER_BYTES)),
            compactions: Compactions::new(pacing),
        };
        let mut care = Care::default();
        let db = settings.open(&mut care)?;
        let mut unlogged = WriteOptions::default();
        unlogged.disable_wal(true);
        unlogged.set_no_slowdown(true);
        Ok(Self {
            mirror: Mutex::new(Mirror::of(&db)?),
            flushed: Mutex::new(connection::flushed_group(&db).ok()),
            db: RecursiveRwLock::new(Some(db)),
            changes: RwLock::default(),
            changed: Mutex::default(),
            settings,
            care: Mutex::new(care),
            applied: AtomicU64::new(0),
            unlogged,
            no_room: Mutex::default(),
            _lock: lock,
        })
    }

    /// The value of a key.
    pub(crate) fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
        let db = self.read()?;
        let found = db.0.get_cf(handle(&db.0, family)?, key);
        match found.map_err(EngineError::from) {
            Err(error) if error.is_corruption() => self.mirror.lock().get(family, key).ok_or(error),
            found => found,
        }
    }

    /// The last group that was applied since the database was opened.
    pub(crate) fn applied(&self) -> Group {
        Group(self.applied.load(Ordering::Acquire))
    }

    /// Makes the changes of a group, which the journal has. While the memtables are full it waits here and not
    /// inside RocksDB: a write that waits there holds up the flush by which RocksDB recovers from a full disk,
    /// for which the write in turn waits.
    ///
    /// `places` says for each change where its value is durable. Without them, as for a group that a crash has
    /// left unacknowledged, entries are copied into the database.
    pub(crate) fn apply<'o>(
        &self,
        group: Group,
        ops: impl Iterator<Item = &'o Op> + Clone,
        places: &[Place],
    ) -> Result<(), EngineError> {
        let _changing = self.changes.read();
        let db = self.read()?;
        self.write(&db.0, || batch(&db.0, group, ops.clone(), places))?;
        let mut changed = self.changed.lock();
        ops.clone().for_each(|op| changed.add(op));
        drop(changed);
        self.mirror.lock().apply(group, ops);
        self.applied.store(group.0, Ordering::Release);
        Ok(())
    }

    /// The blocks of the log that were changed since the last call.
    pub(crate) fn take_changed(&self) -> Changed {
        std::mem::take(&mut self.changed.lock())
    }

    fn write(
        &self,
        db: &DB,
        batch: impl Fn() -> Result<WriteBatch, EngineError>,
    ) -> Result<(), EngineError> {
        loop {
            self.settings.compactions.count_waiting(db);
            match db.write_opt(batch()?, &self.unlogged) {
                Err(error) if error.kind() == rocksdb::ErrorKind::Incomplete => {
                    thread::sleep(STALL_PAUSE);
                }
                written => return Ok(written?),
            }
        }
    }

    /// About how many bytes table files have in a range, deleted or not.
    pub(crate) fn table_bytes(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
    ) -> Result<u64, EngineError> {
        let db = self.read()?;
        let range = [Range::new(from, to)];
        let sizes =
            db.0.get_approximate_sizes_cf(&handle(&db.0, family)?, &range);
        Ok(sizes.into_iter().sum())
    }

    /// About how many bytes so many records of a column family take in its table files.
    pub(crate) fn record_bytes(&self, family: Family, records: u64) -> Result<u64, EngineError> {
        let (mut bytes, mut all) = (0, 0);
        for table in self.read()?.0.live_files()? {
            if table.column_family_name == family.name() {
                bytes += table.size as u64;
                all += table.num_entries.saturating_sub(table.num_deletions);
            }
        }
        Ok(records.min(all) * (bytes / all.max(1)))
    }

    /// The last key of each of a column family's table files, ascending.
    pub(crate) fn table_ends(&self, family: Family) -> Result<BTreeSet<Vec<u8>>, EngineError> {
        let tables = self.read()?.0.live_files()?.into_iter();
        let tables = tables.filter(|table| table.column_family_name == family.name());
        Ok(tables.filter_map(|table| table.end_key).collect())
    }

    /// Compacts the tables that have keys from one up to and with another. Blocks. RocksDB reports a failure to the
    /// next write. Does nothing while the family has a damaged table.
    pub(crate) fn compact_range(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
    ) -> Result<(), EngineError> {
        let _changing = self.changes.read();
        if !self.care.lock().paused.contains(&family) {
            let db = self.read()?;
            // Because there is a filter, RocksDB would otherwise write the last level once more.
            let mut options = CompactOptions::default();
            options.set_bottommost_level_compaction(BottommostLevelCompaction::Skip);
            db.0.compact_range_cf_opt(handle(&db.0, family)?, Some(from), Some(to), &options);
        }
        Ok(())
    }

    /// Sets or deletes a key behind the journal's back.
    #[cfg(test)]
    pub(crate) fn set(
        &self,
        family: Family,
        key: &[u8],
        value: Option<Vec<u8>>,
    ) -> Result<(), EngineError> {
        let db = self.read()?;
        let family = handle(&db.0, family)?;
        Ok(match value {
            Some(value) => db.0.put_cf_opt(family, key, value, &self.unlogged),
            None => db.0.delete_cf_opt(family, key, &self.unlogged),
        }?)
    }

    /// Empties the block cache.
    #[cfg(test)]
    pub(crate) fn forget_cached_blocks(&self) {
        let mut cache = self.settings.cache.clone();
        cache.set_capacity(0);
        cache.set_capacity(CACHE_BYTES as usize);
    }

    /// Compacts the log's tables now.
    #[cfg(test)]
    pub(crate) fn compact(&self) -> Result<(), EngineError> {
        let db = self.read()?;
        db.0.compact_range_cf(handle(&db.0, Family::Log)?, None::<&[u8]>, None::<&[u8]>);
        Ok(())
    }

    /// Puts all that was applied into files, durably. Others may go on meanwhile.
    pub(crate) fn flush(&self) -> Result<(), EngineError> {
        let db = self.read()?;
        let mut no_room = self.no_room.lock();
        if let Some((at, error)) = &*no_room
            && at.elapsed() < FLUSH_PAUSE
        {
            return Err(error.clone());
        }
        self.flush_all(&db.0).inspect_err(|error| {
            *no_room = error.is_full().then(|| (Instant::now(), error.clone()));
        })
    }

    fn flush_all(&self, db: &DB) -> Result<(), EngineError> {
        let families = Family::ALL.into_iter().map(|family| handle(db, family));
        let families = families.collect::<Result<Vec<_>, _>>()?;
        let families: Vec<_> = families.iter().collect();
        db.flush_cfs_opt(&families, &FlushOptions::default())?;
        self.note_flushed(db);
        Ok(())
    }
}

fn handle(db: &DB, family: Family) -> Result<&ColumnFamily, EngineError> {
    db.cf_handle(family.name())
        .ok_or(EngineError::NoFamily(family.name()))
}

fn batch<'o>(
    db: &DB,
    group: Group,
    ops: impl Iterator<Item = &'o Op>,
    places: &[Place],
) -> Result<WriteBatch, EngineError> {
    let mut batch = WriteBatch::default();
    let (log, placed) = (handle(db, Family::Log)?, handle(db, Family::Place)?);
    for (nth, op) in ops.enumerate() {
        match op {
            Op::Put(Family::Log, key, value) => {
                if let Some(place) = places.get(nth) {
                    let place = place_record::encode(key, *place);
                    batch.put_cf(log, key, &place);
                    batch.put_cf(placed, key, &place);
                } else {
                    batch.put_cf(log, key, value);
                    batch.delete_cf(placed, key);
                }
            }
            Op::DeleteRange(Family::Log, from, to) => {
                for family in [log, placed] {
                    // Every range that is deleted slows all later reads.
                    match op.deleted_key() {
                        Some(key) => batch.delete_cf(family, key),
                        None => batch.delete_range_cf(family, from, to),
                    }
                }
            }
            Op::Put(family, key, value) => batch.put_cf(handle(db, *family)?, key, value),
            Op::DeleteRange(family, from, to) => {
                batch.delete_range_cf(handle(db, *family)?, from, to);
            }
        }
    }
    let (key, value) = meta_record::of_group(group);
    batch.put_cf(handle(db, Family::Meta)?, key, value);
    Ok(batch)
}

/// Adds a key and its value to a table file.
pub(crate) type PutRecord<'a> = &'a mut dyn FnMut(&[u8], Vec<u8>) -> Result<(), EngineError>;

/// Adding files of sorted records, and dropping them again: how snapshots are kept, without passing
/// through the journal and the memtables that the logs live in.
impl Engine {
    /// Makes a table file of the records that `fill` puts in the order of their keys, and puts it on the device.
    ///
    /// # Errors
    /// Where the file cannot be written; it is then of no use.
    pub(crate) fn write_table(
        path: &Path,
        cipher: &Cipher,
        fill: impl FnOnce(PutRecord<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let options = table_file_options();
        let mut file = SstFileWriter::create(&options);
        file.open(path)?;
        fill(&mut |key, value| Ok(file.put(key, cipher.seal(key, value)?)?))?;
        Ok(file.finish()?)
    }

    /// Makes the records of a table file part of a column family, durably and all at once. The
    /// file is moved into the database. What was changed in its range before is flushed first, so
    /// that a change which is not in files yet, and may be made once more from the journal, never
    /// reaches what was adopted after it.
    pub(crate) fn adopt_table(&self, family: Family, path: &Path) -> Result<(), EngineError> {
        let mut options = IngestExternalFileOptions::default();
        options.set_move_files(true);
        let _changing = self.changes.read();
        let db = self.read()?;
        db.0.ingest_external_file_cf_opts(handle(&db.0, family)?, &options, vec![path])?;
        self.note_flushed(&db.0);
        Ok(())
    }

    /// Drops table files that lie wholly in a range. What is left of the range is for
    /// [`Op::DeleteRange`].
    pub(crate) fn drop_tables(
        &self,
        family: Family,
        from: &[u8],
        to: &[u8],
    ) -> Result<(), EngineError> {
        let _changing = self.changes.read();
        let db = self.read()?;
        Ok(db
            .0
            .delete_file_in_range_cf(handle(&db.0, family)?, from, to)?)
    }
}

/// The value of a key in a database that is not open, read without changing any file. None if there is no database, no
/// such family or no such key.
pub(crate) fn peek(dir: &Path, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, EngineError> {
    // RocksDB writes this file last when it creates a database.
    if !dir.join("CURRENT").exists() {
        return Ok(None);
    }
    let mut options = Options::default();
    options.set_max_open_files(MAX_OPEN_FILES);
    let families = DB::list_cf(&options, dir)?;
    if !families.iter().any(|name| name == family.name()) {
        return Ok(None);
    }
    let db = DB::open_cf_for_read_only(&options, dir, [family.name()], false)?;
    let handle = db.cf_handle(family.name());
    Ok(db.get_cf(handle.ok_or(EngineError::NoFamily(family.name()))?, key)?)
}
