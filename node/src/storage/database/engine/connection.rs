//! Opens RocksDB, also with a damaged table, and opens it again while the node runs.
//!
//! Invariants: a column family with a damaged table is not compacted, because RocksDB would stop at it. Its paranoid
//! checks are off only while it cannot be opened with them.

use std::{collections::BTreeSet, path::PathBuf};

use parking_lot::{MappedRecursiveRwLockReadGuard, RecursiveRwLockReadGuard};
use rocksdb::{
    Cache, ColumnFamilyDescriptor, DB, DBRawIterator, DEFAULT_COLUMN_FAMILY_NAME, Options,
    ReadOptions, ReadTier,
};

use super::{
    Engine, EngineError, batch,
    compaction::Compactions,
    handle,
    options::{SMALL_BUFFER_BYTES, database_options, family_options},
    rewrite,
};
use crate::storage::{
    commit::{high_water::Group, journal::Place},
    database::{family::Family, meta_record, op::Op},
};

/// Gives the database the changes of a group.
pub(crate) type ApplyGroup<'a> = &'a dyn Fn(Group, &[Op], &[Place]) -> Result<(), EngineError>;

/// What a database is opened with.
pub(super) struct Settings {
    pub(super) dir: PathBuf,
    pub(super) cache: Cache,
    pub(super) log_buffer: usize,
    pub(super) compactions: Compactions,
}

/// How a database is run while it has damaged tables.
#[derive(Debug, Default)]
pub(super) struct Care {
    /// These are not compacted.
    pub(super) paused: BTreeSet<Family>,
    /// Why it did not open with paranoid checks, which verify the footers of tables.
    unchecked: Option<EngineError>,
}

impl Settings {
    pub(super) fn open(&self, care: &mut Care) -> Result<DB, EngineError> {
        care.unchecked = None;
        let mut db = match self.open_as(care) {
            Err(error) if self.has_table(&error) => {
                care.paused = Family::ALL.into();
                care.unchecked = Some(error);
                self.open_as(care)?
            }
            opened => opened?,
        };
        rewrite::finish_replacing(&mut db, self, care)?;
        Ok(db)
    }

    /// False for a table that is missing, whose records cannot be told from those that never were.
    fn has_table(&self, error: &EngineError) -> bool {
        let name = error.damaged_table();
        name.is_some_and(|name| self.dir.join(name).exists())
    }

    fn open_as(&self, care: &Care) -> Result<DB, EngineError> {
        let described = |family: Family| {
            ColumnFamilyDescriptor::new(family.name(), self.family_options(family, care))
        };
        let mut families = Vec::from(Family::ALL.map(described));
        // RocksDB has it in any case. Nothing is in it, but the largest buffer that there is decides how much
        // has to be free for RocksDB to recover from a full disk.
        let mut unused = Options::default();
        unused.set_write_buffer_size(SMALL_BUFFER_BYTES.min(self.log_buffer));
        families.push(ColumnFamilyDescriptor::new(
            DEFAULT_COLUMN_FAMILY_NAME,
            unused,
        ));
        let mut options = database_options();
        options.set_paranoid_checks(care.unchecked.is_none());
        Ok(DB::open_cf_descriptors(&options, &self.dir, families)?)
    }

    pub(super) fn family_options(&self, family: Family, care: &Care) -> Options {
        let mut options = family_options(family, self.log_buffer, &self.cache);
        options.set_disable_auto_compactions(care.paused.contains(&family));
        options.set_compaction_filter_factory(self.compactions.clone());
        options
    }
}

/// The last group that is in the database's files.
pub(super) fn flushed_group(db: &DB) -> Result<Group, EngineError> {
    let (key, mut options) = (meta_record::GROUP.as_bytes(), ReadOptions::default());
    options.set_read_tier(ReadTier::Persisted);
    let Some(value) = db.get_cf_opt(handle(db, Family::Meta)?, key, &options)? else {
        return Ok(Group::default());
    };
    let group = meta_record::decode_group(key, &value);
    group.map_err(|problem| EngineError::Rewrite(problem.to_string()))
}

/// Keeps the database open for iterators.
pub(crate) struct Reader<'e>(pub(super) MappedRecursiveRwLockReadGuard<'e, DB>);

impl Reader<'_> {
    /// An iterator over `lower..upper`, not yet positioned. It sees the database as it is now.
    pub(crate) fn iterate(
        &self,
        family: Family,
        lower: Vec<u8>,
        upper: Vec<u8>,
    ) -> Result<DBRawIterator<'_>, EngineError> {
        let mut options = ReadOptions::default();
        options.set_iterate_lower_bound(lower);
        options.set_iterate_upper_bound(upper);
        let db: &DB = &self.0;
        Ok(db.raw_iterator_cf_opt(handle(db, family)?, options))
    }
}

impl Engine {
    /// Waits while the database is being opened again. One thread may hold several.
    pub(crate) fn read(&self) -> Result<Reader<'_>, EngineError> {
        let db = RecursiveRwLockReadGuard::try_map(self.db.read(), Option::as_ref);
        db.map(Reader).map_err(|_| EngineError::Closed)
    }

    /// Opens a database again that has stopped at a damaged table, with all compactions paused. What it had in memory
    /// is lost: `replay` is told a group that its files have, and applies the later ones. After an error it is closed.
    pub(crate) fn reopen(
        &self,
        replay: impl FnOnce(Group, ApplyGroup<'_>) -> Result<(), EngineError>,
    ) -> Result<(), EngineError> {
        let _unpaced = self.settings.compactions.hurry();
        let mut slot = self.db.write();
        let mut care = self.care.lock();
        care.paused = Family::ALL.into();
        *slot = None;
        let db = self.settings.open(&mut care)?;
        let flushed = flushed_group(&db).or_else(|error| self.flushed.lock().ok_or(error))?;
        replay(flushed, &|group, ops, places| {
            self.write(&db, || batch(&db, group, ops.iter(), places))
        })?;
        *slot = Some(db);
        Ok(())
    }

    /// Called after each flush that segments are released for, and each change that bypasses the journal. A flush that
    /// RocksDB begins by itself is not noted: replaying its groups once more gives the same records.
    pub(super) fn note_flushed(&self, db: &DB) {
        let mut flushed = self.flushed.lock();
        *flushed = flushed_group(db).ok();
    }

    /// Why the database runs without paranoid checks, if it does.
    pub(crate) fn unchecked(&self) -> Option<EngineError> {
        self.care.lock().unchecked.clone()
    }

    /// Opens the database again, with paranoid checks if no other table prevents that. Without them RocksDB hides
    /// failed flushes. Blocks.
    pub(crate) fn resume_checks(&self) -> Result<(), EngineError> {
        let _unpaced = self.settings.compactions.hurry();
        let _alone = self.changes.write();
        self.flush_all(&self.read()?.0)?;
        let mut slot = self.db.write();
        *slot = None;
        *slot = Some(self.settings.open(&mut self.care.lock())?);
        Ok(())
    }

    /// From now on all but these families are compacted. Blocks.
    pub(crate) fn pause_compactions(&self, families: &BTreeSet<Family>) -> Result<(), EngineError> {
        let db = self.read()?;
        let mut care = self.care.lock();
        for family in &care.paused ^ families {
            let pauses = families.contains(&family);
            let option = (
                "disable_auto_compactions",
                if pauses { "true" } else { "false" },
            );
            db.0.set_options_cf(handle(&db.0, family)?, &[option])?;
            if pauses {
                care.paused.insert(family);
            } else {
                care.paused.remove(&family);
            }
        }
        Ok(())
    }
}
