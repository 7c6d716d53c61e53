//! The data directory that a dead node leaves behind.
//!
//! A killed node's RocksDB stays open in this process, so the node restarts on a copy.
//!
//! Invariant: a copy shows one moment, although RocksDB may go on compacting.

use std::{
    fs::{self, File},
    io,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use crate::os::JournalWrite;

/// The file by which a node recognizes a copy of its directory.
const EPOCH: &str = "epoch";

/// Copies a directory without the `lost` writes, so that its node takes the copy for the original.
pub fn take(from: &Path, to: &Path, lost: &[JournalWrite]) -> io::Result<()> {
    if !from.exists() {
        return Ok(());
    }
    for write in lost {
        // The journal fills its files with zeros before it uses them.
        let file = File::options().write(true).open(&write.file)?;
        file.write_all_at(&vec![0; write.length], write.offset)?;
    }
    copy_files(from, to)?;
    if from.join(EPOCH).exists() {
        fs::remove_file(to.join(EPOCH))?;
        fs::hard_link(from.join(EPOCH), to.join(EPOCH))?;
    }
    Ok(())
}

/// Copies a directory as a backup of its files would.
pub fn copy_files(from: &Path, to: &Path) -> io::Result<()> {
    // A database without writes soon has nothing left to compact.
    loop {
        fs::create_dir(to)?;
        match copy(from, to) {
            Ok(true) => return Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            Ok(false) | Err(_) => fs::remove_dir_all(to)?,
        }
    }
}

/// False if something changed meanwhile.
fn copy(from: &Path, to: &Path) -> io::Result<bool> {
    let entries = list(from)?;
    let mut is_unchanged = true;
    for (name, _) in &entries {
        let (from, to) = (from.join(name), to.join(name));
        if from.is_dir() {
            fs::create_dir(&to)?;
            is_unchanged &= copy(&from, &to)?;
        } else {
            fs::copy(from, to)?;
        }
    }
    Ok(is_unchanged && list(from)? == entries)
}

/// Names and sizes, sorted.
fn list(dir: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let mut entries = Vec::new();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        entries.push((entry.file_name().into(), entry.metadata()?.len()));
    }
    entries.sort();
    Ok(entries)
}
