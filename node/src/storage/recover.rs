//! Makes a new cluster from what is left of one that has lost its majority.
//!
//! It works on the data directories of stopped nodes. For each shard it takes the replica whose log
//! ends last, applies the whole log, and turns the state into the snapshot of a new Raft group with
//! the survivors as its only members, at an index and in a term above all that it saw. What is
//! damaged in that replica comes from the other directories ([`super::History`]). The cluster
//! gets a new id, which every message between nodes names, so the lost nodes can never take part
//! again.
//!
//! Whatever only the lost nodes had acknowledged is gone, and nobody can tell what it was. So no
//! session survives (`lockstep_model::locks`, `succeed.rs`): clients learn that theirs are over,
//! and tokens jump far ahead. A node starts only when every session that was found would have
//! expired, so that clients know before anybody else can get their locks.
//!
//! Invariants: nothing changes before the operator agrees and everything new is written; each
//! directory changes as a whole; no node starts before all directories have changed. Repeating the
//! command finishes an interrupted recovery. However often it is repeated, nobody gets a lock
//! before the clients of the first cluster know that they have lost theirs.

pub mod directory;
pub mod mark;
pub mod plan;
mod prepare;
mod readable;
mod report;
mod switch;

use std::{
    io::{self, BufRead as _, IsTerminal as _},
    path::PathBuf,
};

use anyhow::{Context as _, bail, ensure};
use clap::ValueEnum;
use lockstep_model::{ClusterId, Millis, NodeId, Timestamp};

use self::{directory::Directory, switch::Switch};
use crate::{process::clock, storage::migration};

/// What is asked for.
#[derive(Debug, clap::Args)]
pub struct Asked {
    /// The data directory of a stopped node; repeat it for every node that is left
    #[arg(long = "data-dir", value_name = "DIR", required = true)]
    pub data_dirs: Vec<PathBuf>,
    /// A node whose directory was lost after an interrupted recovery: makes another cluster without it;
    /// repeat it for each
    #[arg(long, value_name = "NODE_ID")]
    pub lost: Vec<u64>,
    /// The keys of encrypted directories
    #[arg(long, value_name = "FILE", env = "LOCKSTEP_ENCRYPTION_KEY_FILE", value_parser = crate::process::config::maybe_empty_path())]
    pub encryption_key_file: Option<PathBuf>,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "table")]
    pub output: Format,
}

/// How results are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// For people.
    Table,
    /// For programs.
    Json,
}

/// Recovers.
///
/// # Errors
/// If a directory cannot be used, a shard is in none of them, the person does not agree, or a disk
/// fails. The message says whether anything has changed.
pub async fn run(asked: &Asked) -> anyhow::Result<()> {
    let mut directories = Vec::new();
    for path in &asked.data_dirs {
        let keys = asked.encryption_key_file.as_deref();
        let keys = keys.filter(|file| !file.as_os_str().is_empty());
        directories.push(Directory::open(path, keys).await?);
    }
    let lost = asked.lost.iter().copied().map(NodeId).collect();
    let fresh = ClusterId(rand::random());
    let (plan, found) = readable::plan(&mut directories, &lost, fresh).await?;
    let shown = report::Shown::new(&directories, &plan, &found);
    match (asked.output, asked.yes) {
        (Format::Table, _) => say(io::stdout().lock(), &shown.table())?,
        // Standard output is the program's.
        (Format::Json, false) => say(io::stderr().lock(), &shown.table())?,
        (Format::Json, true) => {}
    }
    if !asked.yes {
        agree()?;
    }
    let prepared = prepare::prepare(&directories, &plan);
    let prepared = prepared.await.context("nothing was changed")?;
    let not_before = not_before(&directories, prepared.longest);
    let switch = Switch {
        directories: &directories,
        plan: &plan,
        view: &prepared.view,
        not_before,
    };
    switch.begin().await?;
    for migrated in directories.iter().filter_map(|one| one.migrated.as_ref()) {
        migrated.commit().context(switch::UNFINISHED)?;
    }
    for (at, ready) in &prepared.ready {
        switch.place(*at, ready).await?;
    }
    switch.finish().await?;
    for one in &directories {
        one.storage.shutdown().await?;
    }
    let wait = Millis(not_before.0.saturating_sub(clock::now().0));
    let text = match asked.output {
        Format::Json => shown.json(not_before)?,
        Format::Table => format!(
            "\nrecovered: cluster {}. Start the nodes of these directories; they serve once clients' old sessions \
             have run out ({} s from now). Empty the directories of all other nodes: they join as new ones.\n",
            plan.new,
            wait.0.div_ceil(1_000)
        ),
    };
    drop((prepared, directories));
    for path in &asked.data_dirs {
        migration::finish(path)?;
    }
    say(io::stdout().lock(), &text)
}

/// Until when clients of the old cluster may believe in their locks. This covers the sessions that
/// were found, and those that an earlier recovery has ended, of which only its mark is left.
fn not_before(directories: &[Directory], longest: Millis) -> Timestamp {
    let marks = directories.iter().filter_map(|one| one.mark);
    let earlier = marks.map(|mark| mark.not_before).max();
    clock::now()
        .plus(longest)
        .max(earlier.unwrap_or(Timestamp(0)))
}

fn say(mut out: impl io::Write, text: &str) -> anyhow::Result<()> {
    out.write_all(text.as_bytes())?;
    Ok(out.flush()?)
}

/// Asks at the terminal.
fn agree() -> anyhow::Result<()> {
    const WORD: &str = "recover";
    if !io::stdin().is_terminal() {
        bail!("nothing was changed: look at the table, then repeat the command with --yes");
    }
    let question = format!(
        "\nThe nodes that are not named here must never run on their old directories again. What only they \
         had acknowledged is lost.\nType {WORD} to go on: "
    );
    say(io::stderr().lock(), &question)?;
    let mut answer = String::new();
    io::stdin().lock().read_line(&mut answer)?;
    ensure!(answer.trim() == WORD, "nothing was changed");
    Ok(())
}

#[cfg(test)]
mod tests;
