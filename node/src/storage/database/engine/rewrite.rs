//! Gets rid of a damaged table. RocksDB can neither compact it nor delete a single file, so its records are written
//! again, and it is dropped with others that they replace.
//!
//! - Below level 0, the table's key range is overwritten, and the tables inside that range are deleted.
//! - Tables of level 0 cannot be deleted that way. The column family is copied to new files, dropped, created again,
//!   and takes those files in.
//!
//! Invariant: a crash at any point loses no record. Overwriting a range changes nothing that can be read. A family is
//! dropped only when its copy is durable under its final name, and opening the database finishes the replacement.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use rocksdb::{DB, IngestExternalFileOptions, SstFileWriter, WriteBatch};

use super::{
    Engine, EngineError,
    connection::{Care, Settings},
    handle,
    options::table_file_options,
};
use crate::storage::{
    database::{family::Family, records::ReadError},
    log::blocks::Changed,
};

/// Bytes of records in one write, while a range is overwritten.
const BATCH_BYTES: usize = 1 << 20;
/// Above every key.
const LAST_KEY: [u8; 32] = [0xff; 32];
/// In the database's directory: files that are not, or no longer, the copy of a family.
const UNFINISHED: &str = "copy.tmp";

/// Takes the next record as it is stored, in the order of their keys.
pub(crate) type PutRaw<'a> = &'a mut dyn FnMut(&[u8], &[u8]) -> Result<(), EngineError>;

/// What has to be written again for a table to go.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Table {
    pub(crate) family: Family,
    /// The keys from one up to and without another.
    pub(crate) from: Vec<u8>,
    pub(crate) to: Vec<u8>,
    is_whole_family: bool,
}

impl Table {
    /// All of a family.
    pub(crate) fn whole(family: Family) -> Self {
        Self {
            family,
            from: Vec::new(),
            to: LAST_KEY.into(),
            is_whole_family: true,
        }
    }
}

impl Engine {
    /// None if the database has no such file any more.
    pub(crate) fn table(&self, name: &str) -> Result<Option<Table>, EngineError> {
        let mut files = self.read()?.0.live_files()?.into_iter();
        let file = files.find(|file| file.name.trim_start_matches('/') == name);
        Ok(file.and_then(|file| {
            let mut families = Family::ALL.into_iter();
            let family = families.find(|family| family.name() == file.column_family_name)?;
            Some(match (file.start_key, file.end_key) {
                (Some(from), Some(last)) if file.level > 0 => Table {
                    family,
                    from,
                    to: [last, vec![0]].concat(),
                    is_whole_family: false,
                },
                _ => Table::whole(family),
            })
        }))
    }

    /// Replaces the records of a table's range by those that `copy` puts. Nothing else is written meanwhile. The
    /// family's compactions must be paused. A table that a compaction still reads stays. Blocks.
    pub(crate) fn rewrite(
        &self,
        table: &Table,
        copy: impl FnOnce(PutRaw<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let _unpaced = self.settings.compactions.hurry();
        let _alone = self.changes.write();
        if !self.care.lock().paused.contains(&table.family) {
            let what = "its column family is still being compacted".to_owned();
            return Err(EngineError::Rewrite(what).into());
        }
        // No change may be replayed from the journal onto the copy.
        self.flush_all(&self.read()?.0)?;
        let rewritten = if table.is_whole_family {
            self.replace_family(table.family, copy)
        } else {
            self.overwrite(table, copy)
        };
        *self.changed.lock() = Changed::all();
        rewritten
    }

    fn overwrite(
        &self,
        table: &Table,
        copy: impl FnOnce(PutRaw<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let db = self.read()?;
        let family = handle(&db.0, table.family)?;
        let write = |from: &[u8], to: &[u8], records: &[(Vec<u8>, Vec<u8>)]| {
            self.write(&db.0, || {
                let mut batch = WriteBatch::default();
                batch.delete_range_cf(family, from, to);
                for (key, value) in records {
                    batch.put_cf(family, key, value);
                }
                Ok(batch)
            })
        };
        let (mut from, mut records, mut bytes) = (table.from.clone(), Vec::new(), 0);
        copy(&mut |key, value| {
            if bytes >= BATCH_BYTES {
                write(&from, key, &records)?;
                (from, bytes) = (key.to_vec(), 0);
                records.clear();
            }
            bytes += key.len() + value.len();
            records.push((key.to_vec(), value.to_vec()));
            Ok(())
        })?;
        write(&from, &table.to, &records)?;
        // The new tables stay at level 0, which the deletion leaves alone. Its range includes its last key.
        self.flush_all(&db.0)?;
        let last = table.to.strip_suffix(&[0]).unwrap_or(&table.to);
        let deleted =
            db.0.delete_file_in_range_cf(family, table.from.as_slice(), last);
        Ok(deleted.map_err(EngineError::from)?)
    }

    fn replace_family(
        &self,
        family: Family,
        copy: impl FnOnce(PutRaw<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let dir = &self.settings.dir;
        let unfinished = dir.join(UNFINISHED);
        let file_bytes = self.settings.log_buffer as u64;
        let made = empty_dir(&unfinished).map_err(|error| failed(error).into());
        if let Err(error) = made.and_then(|()| write_tables(&unfinished, file_bytes, copy)) {
            // What there is of it must not take the room that it lacked.
            let _ = fs::remove_dir_all(&unfinished);
            return Err(error);
        }
        sync(&unfinished).map_err(failed)?;
        let mut slot = self.db.write();
        // After a failure it stays closed: the next start would drop whatever is written from here on.
        let mut db = slot.take().ok_or(EngineError::Closed)?;
        let renamed = fs::rename(&unfinished, copy_dir(dir, family));
        renamed.and_then(|()| sync(dir)).map_err(failed)?;
        finish_replacing(&mut db, &self.settings, &self.care.lock())?;
        *slot = Some(db);
        Ok(())
    }
}

/// Writes what `copy` puts to table files of about so many bytes each.
fn write_tables(
    dir: &Path,
    file_bytes: u64,
    copy: impl FnOnce(PutRaw<'_>) -> Result<(), ReadError>,
) -> Result<(), ReadError> {
    let options = table_file_options();
    let (mut open, mut count) = (None::<SstFileWriter<'_>>, 0);
    copy(&mut |key, value| {
        let mut file = match open.take() {
            Some(file) => file,
            None => {
                count += 1;
                let file = SstFileWriter::create(&options);
                file.open(dir.join(format!("table-{count}")))?;
                file
            }
        };
        file.put(key, value)?;
        if file.file_size() >= file_bytes {
            file.finish()?;
        } else {
            open = Some(file);
        }
        Ok(())
    })?;
    if let Some(mut file) = open {
        file.finish().map_err(EngineError::from)?;
    }
    Ok(())
}

/// Replaces each family of which there is a finished copy. A crash in here leaves the copy, and this is done again.
pub(super) fn finish_replacing(
    db: &mut DB,
    settings: &Settings,
    care: &Care,
) -> Result<(), EngineError> {
    let unfinished = settings.dir.join(UNFINISHED);
    for family in Family::ALL {
        let copy = copy_dir(&settings.dir, family);
        if !copy.try_exists().map_err(failed)? {
            continue;
        }
        // RocksDB unlinks the files that it takes in.
        let links = link_all(&copy, &unfinished).map_err(failed)?;
        db.drop_cf(family.name())?;
        db.create_cf(family.name(), &settings.family_options(family, care))?;
        if !links.is_empty() {
            let mut options = IngestExternalFileOptions::default();
            options.set_move_files(true);
            db.ingest_external_file_cf_opts(handle(db, family)?, &options, links)?;
        }
        let retired = empty_dir(&unfinished).and_then(|()| fs::rename(&copy, &unfinished));
        retired.and_then(|()| sync(&settings.dir)).map_err(failed)?;
    }
    remove_dir(&unfinished).map_err(failed)
}

fn copy_dir(database: &Path, family: Family) -> PathBuf {
    database.join(format!("copy-of-{}", family.name()))
}

fn link_all(from: &Path, to: &Path) -> io::Result<Vec<PathBuf>> {
    empty_dir(to)?;
    let link = |file: io::Result<fs::DirEntry>| {
        let file = file?;
        let link = to.join(file.file_name());
        fs::hard_link(file.path(), &link).map(|()| link)
    };
    fs::read_dir(from)?.map(link).collect()
}

fn empty_dir(dir: &Path) -> io::Result<()> {
    remove_dir(dir)?;
    fs::create_dir(dir)
}

fn remove_dir(dir: &Path) -> io::Result<()> {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}

fn failed(error: io::Error) -> EngineError {
    EngineError::Rewrite(error.to_string())
}
