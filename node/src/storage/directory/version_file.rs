//! The file `VERSION`: the newest cluster version whose formats a data directory may hold.
//!
//! It is plain text and is read before anything else, so a release that is too old for the directory refuses it without
//! a write, whatever else has changed in it.
//!
//! Invariant: the file is raised, durably, before the node takes part in a cluster of that version, and never lowered.

use std::{
    fs::{self, File},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use lockstep_model::ClusterVersion;

use crate::process::version::supported;

const FILE: &str = "VERSION";
const VERSION_KEY: &str = "cluster_version";
const WRITER_KEY: &str = "written_by";

/// The file does not let this release use the directory.
#[derive(Debug, thiserror::Error)]
pub enum VersionFileError {
    /// A newer release has used it.
    #[error(
        "{dir} is at cluster version {found} (written by lockstep-node {writer:?}), and this release, {}, supports \
         {}: start the node with a release that supports version {found}. A cluster version cannot be lowered. \
         Nothing was changed",
        crate::build_info::version(),
        supported()
    )]
    TooNew {
        /// The directory.
        dir: PathBuf,
        /// What the file says.
        found: ClusterVersion,
        /// The release that wrote the file.
        writer: String,
    },
    /// It names no version.
    #[error(
        "{path} has no line `{VERSION_KEY} = NUMBER`: copy the file from another node of the cluster, or check that \
         data_dir names this node's data directory. Nothing was changed"
    )]
    Malformed {
        /// The file.
        path: PathBuf,
    },
    /// The file system refused.
    #[error("{path} cannot be read: {source}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: io::Error,
    },
}

/// The version of a directory that this release can use; none if it has no such file.
pub(in crate::storage) fn read(dir: &Path) -> Result<Option<ClusterVersion>, VersionFileError> {
    let path = dir.join(FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        // What is wrong with a directory that is none is said by whoever creates it.
        Err(error) if error.kind() == io::ErrorKind::NotFound || !dir.is_dir() => return Ok(None),
        Err(source) => return Err(VersionFileError::Io { path, source }),
    };
    let text = String::from_utf8_lossy(&bytes);
    let value = |key: &str| {
        let lines = text.trim_start_matches('\u{feff}').lines();
        let mut pairs = lines.filter_map(|line| line.split_once('='));
        pairs.find_map(|(name, value)| (name.trim() == key).then(|| value.trim()))
    };
    let found = value(VERSION_KEY).and_then(|number| number.parse().ok());
    let found = ClusterVersion(found.ok_or(VersionFileError::Malformed { path })?);
    if found > supported().max {
        return Err(VersionFileError::TooNew {
            dir: dir.to_owned(),
            found,
            writer: value(WRITER_KEY).unwrap_or("unknown").to_owned(),
        });
    }
    Ok(Some(found))
}

/// Replaces the file, durably: after a crash it is the old one or the new one.
pub(in crate::storage) fn write(dir: &Path, version: ClusterVersion) -> io::Result<()> {
    let path = dir.join(FILE);
    let next = path.with_extension("next");
    let mut file = File::create(&next)?;
    let text = format!(
        "{VERSION_KEY} = {version}\n{WRITER_KEY} = {}\n",
        crate::build_info::version()
    );
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    fs::rename(next, path)?;
    File::open(dir)?.sync_all()
}
