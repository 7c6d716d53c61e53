//! Reads every block of RocksDB's tables, and its manifest, so that RocksDB checks their checksums.
//!
//! The node's own instance would answer from its caches, and never reads a table's footer twice. So the scrub opens the
//! files once more, read-only, without a cache, and with direct I/O where the file system has it. That needs the RocksDB
//! that `Cargo.lock` names: in some earlier ones, closing a read-only instance deleted the other's new tables.
//!
//! Invariant: a table is blamed only if the database still has it. Where RocksDB names none, all of the family are.

use std::{
    ops::ControlFlow,
    path::Path,
    time::{Duration, Instant},
};

use rocksdb::{BlockBasedOptions, ColumnFamilyDescriptor, DB, Options, ReadOptions};

use super::{Engine, EngineError, handle};
use crate::storage::database::family::Family;

/// How long one instance is used. It keeps the tables that it has open on the disk, even if they are deleted.
const INSTANCE_LIFE: Duration = Duration::from_secs(10);
/// The least that RocksDB accepts.
const OPEN_FILES: i32 = 20;
/// Direct reads get no readahead from the kernel.
const READAHEAD_BYTES: usize = 64 << 10;
/// Tables and manifests come and go under a read-only instance. A failure counts when it comes so often in a row.
const ATTEMPTS: u32 = 3;

/// Where a walk through a family has ended.
enum Walked {
    ToTheEnd,
    /// The instance is too old to go on with.
    Partly,
    Cancelled,
}

impl Engine {
    /// Reads all tables, and gives what is wrong: the first error of each family, and the tables that may have caused it.
    /// `pace` is told the bytes of each record. Blocks.
    pub(crate) fn scrub(
        &self,
        mut pace: impl FnMut(usize) -> ControlFlow<()>,
        mut failed: impl FnMut(EngineError, Vec<String>),
    ) {
        let mut instance: Option<(DB, Instant)> = None;
        for family in Family::ALL {
            let (mut next, mut failures) = (Vec::new(), 0);
            loop {
                let opened = match instance.take() {
                    Some((db, since)) if since.elapsed() < INSTANCE_LIFE => Ok((db, since)),
                    Some(_) | None => open(&self.settings.dir).map(|db| (db, Instant::now())),
                };
                let is_open = opened.is_ok();
                let walked = opened.and_then(|(db, since)| {
                    let walked = walk(&db, since, family, &mut next, &mut pace)?;
                    instance = Some((db, since));
                    Ok(walked)
                });
                match walked {
                    Ok(Walked::ToTheEnd) => break,
                    Ok(Walked::Partly) => failures = 0,
                    Ok(Walked::Cancelled) => return,
                    Err(error) => {
                        failures += 1;
                        let is_gone = |name: &str| matches!(self.table(name), Ok(None));
                        let table = error.damaged_table();
                        if table.as_deref().is_some_and(is_gone) {
                            if failures >= ATTEMPTS {
                                break;
                            }
                        } else if table.is_some() || failures >= ATTEMPTS {
                            let suspects = match table {
                                None if is_open && error.is_corruption() => self.tables_of(family),
                                named => named.into_iter().collect(),
                            };
                            failed(error, suspects);
                            break;
                        }
                    }
                }
            }
        }
    }

    /// RocksDB parses a table's properties before it checks their checksum, and then names no file.
    fn tables_of(&self, family: Family) -> Vec<String> {
        let files = self.read().and_then(|db| Ok(db.0.live_files()?));
        let files = files.unwrap_or_default().into_iter();
        let files = files.filter(|file| file.column_family_name == family.name());
        files
            .map(|file| file.name.trim_start_matches('/').to_owned())
            .collect()
    }
}

fn open(dir: &Path) -> Result<DB, EngineError> {
    let mut options = Options::default();
    // A damaged table is then blamed when its family is read, and does not hide the others.
    options.set_paranoid_checks(false);
    options.set_max_open_files(OPEN_FILES);
    options.set_max_file_opening_threads(1);
    options.set_use_direct_reads(has_direct_io(dir));
    let families = Family::ALL.map(|family| {
        let mut table = BlockBasedOptions::default();
        table.disable_cache();
        let mut options = Options::default();
        options.set_block_based_table_factory(&table);
        ColumnFamilyDescriptor::new(family.name(), options)
    });
    Ok(DB::open_cf_descriptors_read_only(
        &options, dir, families, false,
    )?)
}

/// Reads a family from the key `next` on, and leaves there the key to go on with.
fn walk(
    db: &DB,
    since: Instant,
    family: Family,
    next: &mut Vec<u8>,
    pace: &mut impl FnMut(usize) -> ControlFlow<()>,
) -> Result<Walked, EngineError> {
    let mut options = ReadOptions::default();
    options.set_readahead_size(READAHEAD_BYTES);
    // A compaction reads deleted records too.
    #[expect(
        deprecated,
        reason = "RocksDB deprecates it for speed, which is not the purpose here"
    )]
    options.set_ignore_range_deletions(true);
    let mut records = db.raw_iterator_cf_opt(handle(db, family)?, options);
    records.seek(next.as_slice());
    while let Some((key, value)) = records.item() {
        next.clear();
        next.extend_from_slice(key);
        next.push(0);
        if pace(key.len() + value.len()).is_break() {
            return Ok(Walked::Cancelled);
        }
        if since.elapsed() >= INSTANCE_LIFE {
            return Ok(Walked::Partly);
        }
        records.next();
    }
    records.status()?;
    Ok(Walked::ToTheEnd)
}

#[cfg(target_os = "linux")]
fn has_direct_io(dir: &Path) -> bool {
    use rustix::fs::{Mode, OFlags};
    let flags = OFlags::RDONLY | OFlags::DIRECT | OFlags::CLOEXEC;
    rustix::fs::open(dir.join("CURRENT"), flags, Mode::empty()).is_ok()
}

#[cfg(not(target_os = "linux"))]
const fn has_direct_io(_: &Path) -> bool {
    false
}
