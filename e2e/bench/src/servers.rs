//! The processes of another system under test.
//!
//! Invariant: only processes that were started here are ended, by their own handles, and all of
//! them are, however the benchmark ends.

use std::{
    env,
    fs::File,
    path::{Path, PathBuf},
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, anyhow};
use tempfile::TempDir;
use tokio::process::{Child, Command};

use crate::usage::ProcessId;

/// How long a killed server may take to be gone; one that waits for its disk can take a while.
const END_LIMIT: Duration = Duration::from_secs(5);
/// How often that is looked at.
const END_POLL: Duration = Duration::from_millis(1);

/// The program that the variable `named_by` names, or else the one of this name in the `PATH`; none
/// if there is none.
#[must_use]
pub fn program(named_by: &str, name: &str) -> Option<PathBuf> {
    if let Some(named) = env::var_os(named_by).filter(|named| !named.is_empty()) {
        return Some(PathBuf::from(named));
    }
    let path = env::var_os("PATH")?;
    let found = env::split_paths(&path).map(|dir| dir.join(name));
    found.into_iter().find(|program| program.is_file())
}

/// Servers, and the temporary directory that they work in.
pub struct Servers {
    system: &'static str,
    children: Vec<Child>,
    dir: Option<TempDir>,
}

impl Servers {
    /// None yet, of a system of this name.
    ///
    /// # Errors
    /// If no directory can be made.
    pub fn new(system: &'static str) -> anyhow::Result<Self> {
        let prefix = format!("lockstep-{system}-");
        let dir = tempfile::Builder::new().prefix(&prefix).tempdir()?;
        Ok(Self {
            system,
            children: Vec::new(),
            dir: Some(dir),
        })
    }

    /// Where they work.
    ///
    /// # Errors
    /// If an error was explained before.
    pub fn dir(&self) -> anyhow::Result<&Path> {
        let dir = self.dir.as_ref().context("the directory is gone")?;
        Ok(dir.path())
    }

    /// Starts one, which says what it says in `NAME.log` in the directory.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start(&mut self, name: &str, command: &mut Command) -> anyhow::Result<()> {
        let log = self.dir()?.join(format!("{name}.log"));
        let log = File::create(&log).with_context(|| format!("creating {}", log.display()))?;
        command
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            // Ctrl-C reaches the benchmark alone, which then ends them.
            .process_group(0)
            .kill_on_drop(true);
        let child = command
            .spawn()
            .with_context(|| format!("starting {name} of {}", self.system))?;
        self.children.push(child);
        Ok(())
    }

    /// Their processes.
    ///
    /// # Errors
    /// If one has ended.
    pub fn processes(&self) -> anyhow::Result<Vec<ProcessId>> {
        let ids: Option<Vec<u32>> = self.children.iter().map(Child::id).collect();
        let ids = ids.with_context(|| format!("a server of {} has ended", self.system))?;
        Ok(ids.into_iter().map(ProcessId).collect())
    }

    /// Adds to an error where data and logs are, and keeps them.
    pub fn explain(&mut self, error: anyhow::Error) -> anyhow::Error {
        match self.dir.take() {
            Some(dir) => anyhow!(
                "{error:#}\n{}'s logs are in {}",
                self.system,
                dir.keep().display()
            ),
            None => error,
        }
    }
}

impl Drop for Servers {
    fn drop(&mut self) {
        for child in &mut self.children {
            let _ended_before = child.start_kill();
        }
        // Seen to their end, so that they no longer write into a directory that is removed.
        let give_up = Instant::now() + END_LIMIT;
        for child in &mut self.children {
            while matches!(child.try_wait(), Ok(None)) && Instant::now() < give_up {
                thread::sleep(END_POLL);
            }
        }
    }
}
