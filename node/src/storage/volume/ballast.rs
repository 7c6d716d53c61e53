//! A file that only takes up space, to be deleted when there is none left.
//!
//! Invariant: if the file has its full size, the file system has allocated its blocks.

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

use rustix::fs::{FallocateFlags, fallocate};

/// Its name in the data directory, where people will see it when they look for what fills the disk.
const FILE: &str = "ballast";

/// See the module.
#[derive(Debug)]
pub(crate) struct Ballast {
    path: PathBuf,
    size: u64,
}

impl Ballast {
    /// In a directory; made by [`Ballast::make`].
    pub(crate) fn new(dir: &Path, size: u64) -> Self {
        Self {
            path: dir.join(FILE),
            size,
        }
    }

    /// The size of the file that is there.
    pub(crate) fn bytes(&self) -> u64 {
        fs::metadata(&self.path).map_or(0, |found| found.len())
    }

    /// Creates the file, unless it is there. A file system that cannot reserve space has no
    /// ballast; then a full disk is just less likely to recover by itself.
    pub(crate) fn make(&self) {
        if self.bytes() == self.size {
            return;
        }
        if let Err(error) = self.try_make() {
            tracing::debug!(%error, path = %self.path.display(), "no disk space is reserved");
            self.give_up();
        }
    }

    fn try_make(&self) -> io::Result<()> {
        let file = File::create(&self.path)?;
        fallocate(&file, FallocateFlags::empty(), 0, self.size)?;
        Ok(())
    }

    /// Deletes the file; true if there was one.
    pub(crate) fn give_up(&self) -> bool {
        fs::remove_file(&self.path).is_ok()
    }
}
