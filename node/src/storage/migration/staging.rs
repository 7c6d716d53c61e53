//! Builds the new storage beside the old one, in `migration/`, and then puts it in its place.
//!
//! The commit is one rename: it replaces the file `high-water` with a marker, which no release accepts as that file. The
//! new storage's own `high-water` is moved in last, and so removes the marker.
//!
//! Invariant: without the marker, either the old data is untouched or the migration is complete, and `migration/` is
//! garbage. With it, no node opens the directory before [`finish`] has run.

use std::{
    collections::BTreeMap,
    fs::{self, File, TryLockError},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, bail, ensure};
use lockstep_envelope::Keyring;
use lockstep_model::{ShardId, VersionRange};
use tokio::task::spawn_blocking;

use super::{convert::Converted, old_storage};
use crate::{
    process::crash::{self, Point},
    storage::{OpenError, Storage},
};

const WORK: &str = "migration";
const LOCK: &str = "lock";
const HIGH_WATER: &str = "high-water";
const MARKER: &[u8] = b"This directory is being migrated: start the new release on it again.\n";

/// A converted storage beside the old one, in a locked directory. Unless it is committed, dropping it deletes it.
#[derive(Debug)]
pub struct Staged {
    dir: PathBuf,
    /// The replicas that were left out because they cannot be read, and why.
    pub damaged: BTreeMap<ShardId, String>,
    _lock: File,
}

impl Staged {
    /// Converts a directory of layout 2. With keys, the result is encrypted.
    ///
    /// # Errors
    /// If the directory is in use, damage concerns all its shards, or the disk fails. The old data is unchanged.
    pub async fn new(dir: &Path, keys: Option<Keyring>) -> anyhow::Result<Self> {
        let lock = lock(dir)?;
        if is_marked(dir) || dir.join("VERSION").exists() {
            bail!("another process has migrated it meanwhile: start again");
        }
        let mut staged = Self {
            dir: dir.to_owned(),
            damaged: BTreeMap::new(),
            _lock: lock,
        };
        let (old, copy, new) = (dir.to_owned(), dir.join(WORK).join("old"), staged.path());
        let read = spawn_blocking(move || {
            remove(&old.join(WORK))?;
            let converted = Converted::read(&old_storage::open_copy(&old, &copy)?)?;
            crash::point(Point::MigrationRead);
            wait_until_closed(&copy)?;
            remove(&copy)?;
            anyhow::Ok((converted, Storage::open_with(&new, None, keys.as_ref())?))
        });
        let (converted, storage) = read.await??;
        let version = VersionRange::SUPPORTED.min;
        storage.require_cluster_version(version).await?;
        converted.write(&storage).await?;
        storage.shutdown().await?;
        let new = staged.path();
        spawn_blocking(move || {
            drop(storage);
            wait_until_closed(&new)
        })
        .await??;
        crash::point(Point::MigrationStaged);
        staged.damaged = converted.damaged;
        Ok(staged)
    }

    /// Where the new storage is, until [`finish`] moves it.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        staged_in(&self.dir)
    }

    /// Gives up the old data, durably. Blocks.
    ///
    /// # Errors
    /// If the disk fails; then it has happened or not.
    pub fn commit(&self) -> io::Result<()> {
        let marker = self.dir.join(WORK).join(HIGH_WATER);
        let mut file = File::create(&marker)?;
        file.write_all(MARKER)?;
        file.sync_all()?;
        sync(&self.dir.join(WORK))?;
        sync(&self.dir)?;
        fs::rename(marker, self.dir.join(HIGH_WATER))?;
        sync(&self.dir)?;
        crash::point(Point::MigrationCommitted);
        Ok(())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        if !is_marked(&self.dir) {
            // What is left is removed by the next start.
            let _ = remove(&self.dir.join(WORK));
        }
    }
}

/// Completes a migration that was committed, and removes what any other has left. Blocks.
///
/// # Errors
/// If the directory is in use, or the disk fails; it may be repeated.
pub fn finish(dir: &Path) -> anyhow::Result<()> {
    let (work, staged) = (dir.join(WORK), staged_in(dir));
    if !work.exists() {
        ensure!(!is_marked(dir), LOST);
        return Ok(());
    }
    let _lock = lock(dir)?;
    if is_marked(dir) {
        ensure!(staged.join(HIGH_WATER).exists(), LOST);
        wait_until_closed(&staged)?;
        move_into(dir, &staged).context("moving the migrated data into place")?;
    }
    Ok(remove(&work)?)
}

/// If somebody has deleted `migration/` at the wrong moment.
const LOST: &str = "a migration from release 7544b96 was interrupted, and its folder `migration` is gone: put the \
                    folder back, or empty the data directory so that the node joins as a new one";

fn move_into(dir: &Path, staged: &Path) -> io::Result<()> {
    for entry in fs::read_dir(staged)?.collect::<io::Result<Vec<_>>>()? {
        let name = entry.file_name();
        if name != LOCK && name != HIGH_WATER {
            remove(&dir.join(&name))?;
            crash::point(Point::MigrationMoving);
            fs::rename(entry.path(), dir.join(name))?;
            sync(dir)?;
            sync(staged)?;
        }
    }
    fs::rename(staged.join(HIGH_WATER), dir.join(HIGH_WATER))?;
    sync(dir)?;
    crash::point(Point::MigrationMoved);
    Ok(())
}

fn staged_in(dir: &Path) -> PathBuf {
    dir.join(WORK).join("new")
}

/// True from the commit until [`finish`] has moved the new storage into place.
pub(in crate::storage) fn is_marked(dir: &Path) -> bool {
    fs::read(dir.join(HIGH_WATER)).is_ok_and(|bytes| bytes == MARKER)
}

fn lock(dir: &Path) -> Result<File, OpenError> {
    let path = dir.join(LOCK);
    let opened = File::options().create(true).append(true).open(&path);
    let locked = opened.map_err(TryLockError::Error);
    match locked.and_then(|file| file.try_lock().map(|()| file)) {
        Ok(file) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse {
            path: dir.to_owned(),
        }),
        Err(TryLockError::Error(source)) => Err(OpenError::Io { path, source }),
    }
}

/// A dropped storage's threads may outlive it for a moment; the last of them unlocks its directory.
fn wait_until_closed(storage: &Path) -> io::Result<()> {
    File::options()
        .append(true)
        .open(storage.join(LOCK))?
        .lock()
}

fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() {
        fs::remove_dir_all(path)
    } else {
        fs::remove_file(path)
    };
    match removed {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

fn sync(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
