//! `bench-state`: measures what it costs Lockstep to keep much.
//!
//! Exits with 0 if it ran to its end, whether or not the goals are met.

use std::process::ExitCode;

use anyhow::ensure;
use clap::{Parser, ValueEnum};
use lockstep_bench::{
    program,
    state::{idle, restart, transfer, writes},
};
use lockstep_harness::console::say;

/// Measures bytes written, restarts, memory, and a move of a large shard, each on nodes of its own.
///
/// Each part ends with its figures, and leaves them in a file of its own, so that one can be measured at a time.
#[derive(Parser)]
#[command(version)]
struct Cli {
    /// What to measure.
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "writes,restart,idle,transfer"
    )]
    parts: Vec<Part>,
    /// writes: for how many seconds locks are taken.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// writes: mebibytes of messages, of each size, consumed and kept.
    #[arg(long, default_value_t = 512)]
    messages_mib: u64,
    /// restart: how many sessions the node has, and how many locks.
    #[arg(long, default_value_t = 1_000_000)]
    sessions: u64,
    /// idle: how many shards.
    #[arg(long, default_value_t = 256)]
    shards: u32,
    /// transfer: mebibytes in the shard that moves. Takes up to ten times as much on the disk.
    #[arg(long, default_value_t = 8_192)]
    shard_mib: u64,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// Bytes to the disk for each byte sent.
    Writes,
    /// Until a node with many sessions and locks serves again after kill -9.
    Restart,
    /// The memory of a node with many idle shards.
    Idle,
    /// A large shard moves to a new node under load.
    Transfer,
}

#[tokio::main]
async fn main() -> ExitCode {
    program::end(run(&Cli::parse())).await
}

async fn run(cli: &Cli) -> anyhow::Result<()> {
    for (name, value) in [
        ("seconds", cli.seconds),
        ("messages-mib", cli.messages_mib),
        ("sessions", cli.sessions),
        ("shards", u64::from(cli.shards)),
        ("shard-mib", cli.shard_mib),
    ] {
        ensure!(value > 0, "--{name} must be 1 or more");
    }
    for part in &cli.parts {
        let name = part.to_possible_value().map_or_else(String::new, |value| {
            let name = value.get_name();
            format!("state-{name}")
        });
        say(format_args!("{name}:"));
        let mut figures = program::figures(&name);
        figures.set("lockstep", env!("CARGO_PKG_VERSION"));
        match part {
            Part::Writes => writes::run(cli.seconds, cli.messages_mib, &mut figures).await?,
            Part::Restart => restart::run(cli.sessions, &mut figures).await?,
            Part::Idle => idle::run(cli.shards, &mut figures).await?,
            Part::Transfer => transfer::run(cli.shard_mib, &mut figures).await?,
        }
        figures.publish()?;
    }
    Ok(())
}
