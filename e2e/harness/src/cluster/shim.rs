//! Slow or stalled syncs and low memory, through a preloaded library (`shim.c`) that follows a control file.
//!
//! Invariant: a fault belongs to the node and not to its process, so it outlasts a restart.

use std::{
    collections::BTreeMap,
    fs::{self, File},
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, ensure};

use super::{Cluster, options::node_name};

/// Offsets of the fields of `struct control`, and its size.
const SYNC_DELAY_MS: u64 = 0;
const DELAYED_SYNCS: u64 = 8;
const BALLAST_BYTES: u64 = 16;
const CONTROL_BYTES: usize = 24;

/// How a node's `fsync` and `fdatasync` behave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Syncs {
    /// As the disk does.
    Normal,
    /// Each takes so much longer.
    Slow(Duration),
    /// None returns until the setting changes.
    Stalled,
}

/// Compiles the library into the cluster's directory, with the C compiler that links Rust programs too.
pub(super) fn compile(dir: &Path) -> anyhow::Result<()> {
    let source = dir.join("shim.c");
    fs::write(&source, include_str!("shim.c"))?;
    let mut cc = Command::new("cc");
    cc.args(["-shared", "-fPIC", "-pthread", "-o"]);
    let compiled = cc.arg(library(dir)).arg(source).output();
    let compiled = compiled.context("there is no cc command")?;
    let errors = String::from_utf8_lossy(&compiled.stderr);
    ensure!(compiled.status.success(), "cc fails: {errors}");
    Ok(())
}

/// Adds the library to a node's environment. It begins without a fault.
pub(super) fn preload(
    dir: &Path,
    at: usize,
    env: &mut BTreeMap<String, String>,
) -> anyhow::Result<()> {
    let control = control_file(dir, at);
    fs::write(&control, [0; CONTROL_BYTES])?;
    env.insert("FAULT_CONTROL_FILE".into(), control.display().to_string());
    let preloaded = env.entry("LD_PRELOAD".into()).or_default();
    *preloaded = format!("{} {preloaded}", library(dir).display());
    Ok(())
}

fn library(dir: &Path) -> PathBuf {
    dir.join("shim.so")
}

fn control_file(dir: &Path, at: usize) -> PathBuf {
    dir.join(format!("{}.faults", node_name(at)))
}

impl Cluster {
    /// Changes how a node's syncs behave, including those under way.
    ///
    /// # Errors
    /// If the cluster was started without [`with_shim`](super::ClusterOptions::with_shim).
    pub fn set_syncs(&self, at: usize, syncs: Syncs) -> anyhow::Result<()> {
        let delay_ms = match syncs {
            Syncs::Normal => 0,
            Syncs::Slow(delay) => u64::try_from(delay.as_millis())?,
            Syncs::Stalled => u64::MAX,
        };
        let control = self.control(at)?;
        Ok(control.write_all_at(&delay_ms.to_ne_bytes(), SYNC_DELAY_MS)?)
    }

    /// How many of a node's syncs have been slowed down or stalled so far.
    ///
    /// # Errors
    /// As [`Self::set_syncs`].
    pub fn delayed_syncs(&self, at: usize) -> anyhow::Result<u64> {
        let mut count = [0; 8];
        self.control(at)?.read_exact_at(&mut count, DELAYED_SYNCS)?;
        Ok(u64::from_ne_bytes(count))
    }

    /// Has a node's process keep so many more bytes resident, as a leak would; 0 frees them. It takes a moment.
    ///
    /// # Errors
    /// As [`Self::set_syncs`].
    pub fn occupy_memory(&self, at: usize, bytes: u64) -> anyhow::Result<()> {
        let control = self.control(at)?;
        Ok(control.write_all_at(&bytes.to_ne_bytes(), BALLAST_BYTES)?)
    }

    /// The anonymous memory that a node has resident, in bytes. The node compares this with its limit.
    ///
    /// # Errors
    /// If it does not run.
    pub fn resident_bytes(&self, at: usize) -> anyhow::Result<u64> {
        let status = self.process_file(at, "status")?;
        let fields = status.split_whitespace();
        let kib = fields.skip_while(|field| *field != "RssAnon:").nth(1);
        Ok(kib.context("no RssAnon in its status")?.parse::<u64>()? << 10)
    }

    fn control(&self, at: usize) -> anyhow::Result<File> {
        let path = control_file(&self.dir, at);
        let file = File::options().read(true).write(true).open(path);
        file.with_context(|| format!("{} has no shim: use with_shim", node_name(at)))
    }
}
