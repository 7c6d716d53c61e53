//! Measures Lockstep's Redis port beside a single synced Redis, and beside one with two replicas.
//!
//! Invariant: each part gets a new cluster, and one that fails does not cost the others their figures.

use std::process::ExitCode;

use anyhow::ensure;
use clap::{Parser, ValueEnum};
use lockstep_bench::{
    program::{self, tolerate},
    redis_port::{Lockstep, Peers, cost, throughput},
};
use lockstep_harness::figure::Figures;

/// Measures Lockstep's Redis port beside the Redis that LOCKSTEP_REDIS names, 7.2 or later. Its redis-benchmark has to be
/// in the same folder, or in the PATH.
#[derive(Parser)]
struct Cli {
    /// What to measure.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "strings,members,keys,transactions,size"
    )]
    parts: Vec<Part>,
    #[command(flatten)]
    options: throughput::Options,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Part {
    /// SET, GET and INCR on random keys.
    Strings,
    /// HSET, SADD and ZADD of random members, LPUSH and LPOP; each on one key.
    Members,
    /// HSET, SADD, ZADD and LPUSH on random keys.
    Keys,
    /// Pipelined transactions against their bare commands.
    Transactions,
    /// Collections of 1,000,000 elements against 100, and deleting them.
    Size,
}

// One thread makes the load, as in redis-benchmark.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    program::end(run(&Cli::parse())).await
}

async fn run(cli: &Cli) -> anyhow::Result<()> {
    let options = cli.options;
    ensure!(
        options.rounds > 0 && options.requests > 0 && options.connections > 0,
        "--rounds, --requests and --connections must be 1 or more"
    );
    let mut figures = program::figures("redis");
    figures.set("rounds", options.rounds);
    figures.set("requests", options.requests);
    figures.set("connections", options.connections);
    figures.set("keys", options.keys);
    let mut is_complete = true;
    for part in &cli.parts {
        let measured = Box::pin(measure(*part, options, &mut figures)).await;
        is_complete &= tolerate(&format!("{part:?}"), measured).is_some();
    }
    figures.publish()?;
    ensure!(is_complete, "a part failed: see above");
    Ok(())
}

async fn measure(
    part: Part,
    options: throughput::Options,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    let nodes = Lockstep::start().await?;
    let sequences = match part {
        Part::Strings => throughput::STRINGS,
        Part::Members => throughput::MEMBERS,
        Part::Keys => throughput::KEYS,
        Part::Transactions => return cost::transactions(&nodes, options.rounds, figures).await,
        Part::Size => {
            let mut all = Ok(());
            for kind in &cost::KINDS {
                all = all.and(cost::size(&nodes, kind, options.rounds, figures).await);
            }
            return all;
        }
    };
    let peers = Peers::start().await?;
    figures.set("redis", &peers.version);
    throughput::measure(&nodes, &peers, sequences, options, figures).await
}
