//! Opens the storage of a directory of layout 2.
//!
//! Layout 3 differs in the names of the journal's segments, two more column families, and its number. So a working copy
//! with those names and that number opens with today's code, which replays the journal and checks every record.
//!
//! Invariant: the old directory is only read.

use std::{ffi::OsStr, fs, io, path::Path};

use anyhow::Context as _;
use rocksdb::{DB, Options};

use crate::storage::Storage;

/// Copies a locked directory into an empty one, and opens the copy. Blocks.
pub(super) fn open_copy(old: &Path, copy: &Path) -> anyhow::Result<Storage> {
    copy_files(&old.join("db"), &copy.join("db"), |name| {
        Some(name.to_owned())
    })?;
    copy_files(&old.join("journal"), &copy.join("journal"), segment_name)?;
    fs::copy(old.join("high-water"), copy.join("high-water")).context("high-water")?;
    set_layout(&copy.join("db"))?;
    Ok(Storage::open(copy)?)
}

/// A segment's frames were marked with its number, where they now have the salt from its name.
fn segment_name(old: &str) -> Option<String> {
    let number = old.strip_suffix(".log")?;
    Some(format!("{number}-{number}.log"))
}

fn copy_files(
    from: &Path,
    to: &Path,
    rename: impl Fn(&str) -> Option<String>,
) -> anyhow::Result<()> {
    let copy = || -> io::Result<()> {
        fs::create_dir_all(to)?;
        for entry in fs::read_dir(from)? {
            let path = entry?.path();
            let name = path.file_name().and_then(OsStr::to_str).and_then(&rename);
            let Some(name) = name.filter(|_| path.is_file()) else {
                continue;
            };
            // Table files never change, so a link does, where the file system has links.
            if !name.ends_with(".sst") || fs::hard_link(&path, to.join(&name)).is_err() {
                fs::copy(&path, to.join(name))?;
            }
        }
        Ok(())
    };
    copy().with_context(|| format!("copying {}", from.display()))
}

fn set_layout(database: &Path) -> anyhow::Result<()> {
    const KEY: &[u8] = b"storage.format";
    /// The version and the kind of a node's record, and the number 3.
    const RECORD: [u8; 6] = [1, 9, 0, 0, 0, 3];
    let checksum = crc32fast::hash(&[KEY, &RECORD].concat()).to_be_bytes();
    let mut options = Options::default();
    options.set_disable_auto_compactions(true);
    let families = DB::list_cf(&options, database)?;
    let families = families.into_iter().map(|name| (name, options.clone()));
    let db = DB::open_cf_with_opts(&options, database, families)?;
    let meta = db.cf_handle("meta").context("no column family meta")?;
    db.put_cf(meta, KEY, [RECORD.as_slice(), &checksum].concat())?;
    Ok(db.flush_cf(meta)?)
}
