//! Which releases may open a data directory.
//!
//! Two things say so: the file `VERSION`, and the number of the layout in the database, which is all that releases from
//! before that file look at.
//!
//! Invariant: a directory of another format is refused before anything in it is written.

use std::{
    io,
    path::{Path, PathBuf},
    sync::Arc,
};

use lockstep_model::ClusterVersion;
use tokio::sync::Mutex;

use super::version_file;
use crate::{
    process::blocking::spawn_blocking,
    storage::{
        Storage,
        commit::writer::Durability,
        database::{engine, family::Family, meta_record, op::Op},
        open::OpenError,
        volume::space,
    },
};

/// The layout of column families, keys and journal at cluster version 2. Layout 1 had RocksDB's log instead of a
/// journal, layout 2 segments without a salt.
pub(in crate::storage) const LAYOUT: u32 = 3;
/// The same layout from cluster version 3 on. The number makes release d300cc9, which does not read `VERSION`, refuse
/// the directory for what it is, instead of taking its records for damaged.
const LAYOUT_WITH_VERSION_FILE: u32 = 4;

/// The version that a directory is marked with.
#[derive(Debug)]
pub(in crate::storage) struct Marked {
    dir: PathBuf,
    version: Mutex<ClusterVersion>,
}

impl Marked {
    /// Of an open directory; writes the file where it is missing. `of_layout` is what the layout implies, if it has one.
    pub(in crate::storage) fn open(
        dir: &Path,
        in_file: Option<ClusterVersion>,
        of_layout: Option<ClusterVersion>,
    ) -> io::Result<Self> {
        let of_layout = of_layout.unwrap_or(ClusterVersion::V2);
        let version = in_file.map_or(of_layout, |in_file| in_file.max(of_layout));
        if in_file != Some(version) {
            match version_file::write(dir, version) {
                // The layout says as much, and a node must start on a full disk to free it.
                Err(error) if space::is_full(&error) => {}
                written => written?,
            }
        }
        Ok(Self {
            dir: dir.to_owned(),
            version: Mutex::new(version),
        })
    }
}

/// The change that sets the layout's number.
pub(in crate::storage) fn put_layout(layout: u32) -> Op {
    let key = meta_record::FORMAT.as_bytes();
    let value = meta_record::encode(key, &layout.to_be_bytes());
    Op::Put(Family::Meta, key.to_vec(), value)
}

/// The least cluster version of a database with this layout record.
pub(in crate::storage) fn version_of_layout(
    record: &[u8],
    database: &Path,
) -> Result<ClusterVersion, OpenError> {
    let found = match <[u8; 4]>::try_from(record).map(u32::from_be_bytes) {
        Ok(LAYOUT) => return Ok(ClusterVersion::V2),
        Ok(LAYOUT_WITH_VERSION_FILE) => return Ok(ClusterVersion::V3),
        Ok(other) => other.to_string(),
        Err(_) => format!("{record:?}"),
    };
    Err(OpenError::Format {
        path: database.to_owned(),
        found,
    })
}

/// Refuses a database of another layout without opening it for writing, which would add this layout's column families
/// and so lock the release out that wrote it.
pub(in crate::storage) fn check_layout(database: &Path) -> Result<(), OpenError> {
    let key = meta_record::FORMAT.as_bytes();
    let value = engine::peek(database, Family::Meta, key);
    let Some(value) = value.map_err(|source| OpenError::of_engine(database, source))? else {
        return Ok(());
    };
    let record = meta_record::decode(key, &value).map_err(|problem| OpenError::Damaged {
        path: database.to_owned(),
        source: Box::new(problem),
    })?;
    version_of_layout(record, database).map(drop)
}

impl Storage {
    /// Durably locks out every release that does not support this cluster version.
    ///
    /// # Errors
    /// If the disk is full or fails; it may be repeated.
    pub async fn require_cluster_version(&self, version: ClusterVersion) -> io::Result<()> {
        let mut marked = self.shared.marked.version.lock().await;
        if version <= *marked {
            return Ok(());
        }
        let layout = vec![put_layout(LAYOUT_WITH_VERSION_FILE)];
        let written = self.shared.writer.write(layout, Durability::Synced).await;
        written.map_err(io::Error::other)?;
        let shared = Arc::clone(&self.shared);
        let finish = move || {
            // The layout is read before the journal is replayed, so it has to be in the database's files.
            shared.records.engine.flush()?;
            version_file::write(&shared.marked.dir, version)
        };
        spawn_blocking(finish).await??;
        *marked = version;
        Ok(())
    }
}
