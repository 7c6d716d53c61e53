//! Gives each node process a wall clock of its own, by libfaketime.
//!
//! Invariant: only the wall clock is shifted; monotonic clocks stay true.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context, bail};

use super::options::{ClusterOptions, node_name};

/// Where Debian's package `faketime` puts the library, beneath the directory of the architecture.
const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

/// The variables that give a node its clock. It begins right.
pub(super) fn env(dir: &Path, at: usize) -> anyhow::Result<Vec<(String, String)>> {
    set(dir, at, Duration::ZERO)?;
    let shift = |key: &str, value: &str| (key.to_owned(), value.to_owned());
    Ok(vec![
        shift("LD_PRELOAD", &library()?.to_string_lossy()),
        shift("FAKETIME_TIMESTAMP_FILE", &file(dir, at).to_string_lossy()),
        shift("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        shift("DONT_FAKE_MONOTONIC", "1"),
        // The file is read again each second.
        shift("FAKETIME_CACHE_DURATION", "1"),
    ])
}

/// Says how far ahead a node's clock is.
pub(super) fn set(dir: &Path, at: usize, ahead: Duration) -> anyhow::Result<()> {
    shift(dir, at, ahead.as_secs().into())
}

/// Makes a node's clock show this time now.
pub(super) fn set_to(dir: &Path, at: usize, time: SystemTime) -> anyhow::Result<()> {
    let seconds = match time.duration_since(SystemTime::now()) {
        Ok(ahead) => i128::from(ahead.as_secs()),
        Err(behind) => -i128::from(behind.duration().as_secs()),
    };
    shift(dir, at, seconds)
}

fn shift(dir: &Path, at: usize, seconds: i128) -> anyhow::Result<()> {
    let file = file(dir, at);
    // Written beside it and moved: the node never reads half of it.
    let new = file.with_extension("new");
    fs::write(&new, format!("{seconds:+}\n"))?;
    fs::rename(&new, &file).with_context(|| format!("writing {}", file.display()))
}

fn file(dir: &Path, at: usize) -> PathBuf {
    dir.join(format!("{}.clock", node_name(at)))
}

fn library() -> anyhow::Result<PathBuf> {
    for entry in fs::read_dir("/usr/lib")? {
        let library = entry?.path().join(LIBRARY);
        if library.exists() {
            return Ok(library);
        }
    }
    bail!("there is no /usr/lib/*/{LIBRARY}: apt-get install faketime");
}

impl ClusterOptions {
    /// Why nodes cannot have clocks of their own on this machine; none if they can.
    #[must_use]
    pub fn own_clocks_obstacle() -> Option<String> {
        library().err().map(|error| error.to_string())
    }
}
