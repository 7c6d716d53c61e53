//! `bench-cache`: measures the cache of Lockstep under each write policy, and Redis, on this machine.
//!
//! Exits with 0 if it ran to its end, whether or not the goals are met.

use std::{collections::BTreeMap, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, ensure};
use clap::{Parser, ValueEnum};
use lockstep_bench::{
    cache::{
        probe, quantity,
        scenario::Scenario,
        store::{
            Store,
            lockstep::{Lockstep, Policy, REPLICAS},
            redis::{self, Durability, Redis},
        },
        workload,
    },
    load::Span,
    program,
    report::{self, Agreed, agreed},
};
use lockstep_harness::{cluster::ClusterOptions, console::say, figure::Goal};

/// The runs, and what each store guarantees.
#[derive(Default)]
struct Book {
    runs: report::Book<Scenario>,
    guarantees: BTreeMap<&'static str, &'static str>,
}

/// The goals for speed are those of `bench-table`.
const GOALS: [Agreed; 4] = [
    agreed(
        "back_writes_64_nodes_1_entries_per_write",
        Goal::at_most(0.1),
    ),
    agreed(
        "local_writes_64_nodes_1_entries_per_write",
        Goal::at_most(0.02),
    ),
    agreed("back_hot_64_nodes_1_entries_per_write", Goal::at_most(0.1)),
    agreed(
        "local_hot_64_nodes_1_entries_per_write",
        Goal::at_most(0.02),
    ),
];

/// What can be measured by itself.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Part {
    /// The scenarios on Lockstep.
    Load,
    /// The scenarios on Redis.
    Redis,
    /// Hits of a near cache.
    Near,
    /// The memory of a line, at its agent and at its home.
    Lines,
    /// Many keys through a cache of 64 MiB.
    Small,
    /// An eviction storm in caches of 1 MiB.
    Storm,
    /// The time to write a tenth of the keys and all of them, and that of a scrape.
    Growth,
}

/// Starts a cluster of Lockstep, and then Redis, and measures how fast clients read and write, from a process
/// of its own, with the same load.
///
/// Without Redis (the program that LOCKSTEP_REDIS names, or `redis-server` in the PATH) measures Lockstep
/// alone.
#[derive(Parser)]
#[command(version)]
struct Cli {
    /// Which parts to run.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "load,redis,near,lines,small,storm,growth"
    )]
    parts: Vec<Part>,
    /// Under which policies the scenarios run.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "lockstep,one-shard,back,local,through,near"
    )]
    policies: Vec<Policy>,
    /// What to measure, as MIX:CLIENTS/NODES: reads, writes (of 16 keys), hot (writes of one), mix95 or mix50 (zipf),
    /// uniform95 (100,000 keys), or puts (writes of those).
    /// With @RATE so many requests are due a second, whether or not earlier ones are answered. The cluster has as many
    /// nodes as the largest NODES, 3 to 9.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "reads:1/1,reads:64/1,reads:64/3,writes:64/1,writes:64/3,mix95:64/3,mix50:64/3,\
                         mix95:64/3@2000,uniform95:64/3,hot:64/1"
    )]
    scenarios: Vec<Scenario>,
    /// How long each measurement takes, in seconds.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// How often each is made; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// How long the load runs before each, in seconds. That hides first reads.
    #[arg(long, default_value_t = 0)]
    warmup: u64,
    /// With how many keys memory and growth are measured, and a cache of 64 MiB overfilled.
    #[arg(long, default_value_t = 300_000)]
    keys: u32,
    /// Chooses the keys.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[tokio::main]
async fn main() -> ExitCode {
    program::end(run(&Cli::parse())).await
}

async fn run(cli: &Cli) -> anyhow::Result<()> {
    ensure!(cli.rounds > 0, "--rounds must be 1 or more");
    ensure!(cli.seconds > 0, "--seconds must be 1 or more");
    ensure!(cli.keys > 0, "--keys must be 1 or more");
    let mut figures = program::figures("cache");
    figures.set("seconds", cli.seconds);
    figures.set("rounds", cli.rounds);
    figures.set("warmup", cli.warmup);
    figures.set("seed", cli.seed);
    figures.set("lockstep", env!("CARGO_PKG_VERSION"));
    let redis = redis::program().filter(|_| cli.parts.contains(&Part::Redis));
    match &redis {
        Some(program) => {
            let version = redis::version(program).await?;
            say(format_args!("Redis {version}: {}", program.display()));
            figures.set("redis", version);
        }
        None => say("Lockstep is measured without Redis"),
    }
    let mut book = Book::default();
    for round in 1..=cli.rounds {
        // In turns, so that whatever else the machine does affects both alike.
        for is_redis in [round.is_multiple_of(2), !round.is_multiple_of(2)] {
            if is_redis {
                let measured = measure_redis(cli, round, redis.as_ref(), &mut book).await;
                program::tolerate("Redis", measured);
            } else if cli.parts.contains(&Part::Load) {
                measure_lockstep(cli, round, &mut book).await?;
            }
        }
    }
    say(format_args!(
        "\nmedians of {} rounds of {} s; processor time is that of one request\n",
        cli.rounds, cli.seconds
    ));
    say(book.runs.table(&quantity::COMPARISONS, |runs| {
        [runs.peer.to_owned(), String::new()]
    }));
    for (store, guarantees) in &book.guarantees {
        say(format_args!("{store}: {guarantees}"));
    }
    quantity::add_figures(&book.runs, &mut figures, &GOALS);
    figures.set("keys", cli.keys);
    for part in &cli.parts {
        match part {
            Part::Load | Part::Redis => {}
            Part::Near => probe::near_hits(Duration::from_secs(cli.seconds), &mut figures).await?,
            Part::Lines => probe::line_memory(cli.keys, &mut figures).await?,
            Part::Small => probe::small_cache(cli.keys, &mut figures).await?,
            Part::Growth => probe::growth(cli.keys, &mut figures).await?,
            Part::Storm => probe::eviction_storm(&mut figures).await?,
        }
    }
    figures.publish()?;
    Ok(())
}

async fn measure_lockstep(cli: &Cli, round: usize, book: &mut Book) -> anyhow::Result<()> {
    let nodes = cli.scenarios.iter().map(|scenario| scenario.nodes);
    let nodes = nodes.fold(REPLICAS, usize::max);
    let options = ClusterOptions {
        nodes,
        founders: nodes,
        ..ClusterOptions::new("bench-cache")
    };
    let mut lockstep = Lockstep::start(options).await?;
    for &policy in &cli.policies {
        if let Err(error) = measure(cli, round, &lockstep.namespace(policy), book).await {
            return Err(lockstep.explain(error));
        }
    }
    Ok(())
}

async fn measure_redis(
    cli: &Cli,
    round: usize,
    program: Option<&PathBuf>,
    book: &mut Book,
) -> anyhow::Result<()> {
    let Some(program) = program else {
        return Ok(());
    };
    for durability in [Durability::Synced, Durability::Replicated] {
        let redis = Redis::start(program, durability).await?;
        measure(cli, round, &redis, book).await?;
    }
    Ok(())
}

/// Runs every scenario once.
async fn measure(
    cli: &Cli,
    round: usize,
    store: &impl Store,
    book: &mut Book,
) -> anyhow::Result<()> {
    let span = Span {
        warmup: Duration::from_secs(cli.warmup),
        measured: Duration::from_secs(cli.seconds),
    };
    for scenario in &cli.scenarios {
        let ran = workload::run(store, *scenario, span, cli.seed).await;
        let ran = ran.with_context(|| format!("{}, {scenario}", store.name()))?;
        say(quantity::progress(round, store.name(), *scenario, &ran));
        book.runs.record(store.name(), *scenario, ran);
        book.guarantees.insert(store.name(), store.guarantees());
    }
    Ok(())
}
