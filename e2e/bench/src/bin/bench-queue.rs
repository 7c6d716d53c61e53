//! `bench-queue`: measures the queues of Lockstep, JetStream and RabbitMQ on this machine, side by side.
//!
//! Exits with 0 if it ran to its end, whether or not the goals are met.

use std::{fs, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context, ensure};
use clap::{Parser, ValueEnum};
use lockstep_bench::{
    bench::ms,
    load::Span,
    peer::Lockstep,
    picture, program,
    queues::{
        backlog,
        jetstream::{self, JetStream, Sync},
        peer::Peer,
        quantity::{self, Service},
        rabbitmq::{self, RabbitMq},
        scenario::{Load, Scenario},
        workload::{self, Measured},
    },
    report::{self, Agreed, agreed},
};
use lockstep_harness::{
    console::say,
    figure::{Figures, Goal, workspace_root},
};

type Book = report::Book<Scenario>;

/// The goals for speed are those of `bench-table`.
const GOALS: [Agreed; 1] = [agreed(
    "lockstep_512_disk_bytes_per_byte",
    Goal::at_most(1.3),
)];

/// Starts three nodes of each service in turn, and measures how fast messages are published and consumed, with
/// the same load from one other process.
///
/// A service that is not there, or fails, is left out: the programs are those that LOCKSTEP_NATS and LOCKSTEP_RABBITMQ name,
/// or `nats-server` and `rabbitmq-server` in the PATH.
#[derive(Parser)]
#[command(version)]
struct Cli {
    /// What to measure: producers:COUNT, each of which waits for its confirm, or rate:PER_SECOND; :BYTES after
    /// it for messages of another size than 1,024, then :QUEUES for several queues.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "producers:1,producers:64,producers:512,producers:64:16384,rate:2000,producers:512:1024:16"
    )]
    scenarios: Vec<Scenario>,
    /// Which services to measure.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "jetstream,jetstream-synced,rabbitmq,lockstep"
    )]
    peers: Vec<PeerName>,
    /// How many messages of 256 bytes are left lying, and consumed later, with Lockstep alone; 0 leaves that out.
    #[arg(long, default_value_t = 1_000_000)]
    backlog: u64,
    /// How long each measurement takes, in seconds.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// How often each is made; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// How long the load runs before each, in seconds.
    #[arg(long, default_value_t = 1)]
    warmup: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum PeerName {
    /// With its defaults, which sync every two minutes.
    Jetstream,
    /// With `sync_interval: always`.
    JetstreamSynced,
    Rabbitmq,
    Lockstep,
}

#[tokio::main]
async fn main() -> ExitCode {
    program::end(run(&Cli::parse())).await
}

async fn run(cli: &Cli) -> anyhow::Result<()> {
    ensure!(cli.rounds > 0, "--rounds must be 1 or more");
    ensure!(cli.seconds > 0, "--seconds must be 1 or more");
    let mut services = Vec::new();
    for name in &cli.peers {
        let found = program::tolerate(&format!("{name:?}"), find(*name).await);
        services.extend(found.flatten());
    }
    let mut book = Book::default();
    for round in 1..=cli.rounds {
        let mut order = services.clone();
        if round.is_multiple_of(2) {
            order.reverse();
        }
        for (start, service) in &order {
            match start {
                Start::Lockstep => {
                    measure(cli, round, Lockstep::start(0).await?, &mut book).await?;
                }
                Start::JetStream(program, sync) => {
                    let run = async {
                        measure(
                            cli,
                            round,
                            JetStream::start(program, *sync).await?,
                            &mut book,
                        )
                        .await
                    };
                    program::tolerate(service.name, Box::pin(run).await);
                }
                Start::RabbitMq(program) => {
                    let run = async {
                        measure(cli, round, RabbitMq::start(program).await?, &mut book).await
                    };
                    program::tolerate(service.name, Box::pin(run).await);
                }
            }
        }
    }
    let services: Vec<Service> = services.into_iter().map(|(_, service)| service).collect();
    publish(cli, &book, &services).await
}

/// How a service is started.
#[derive(Clone)]
enum Start {
    Lockstep,
    JetStream(PathBuf, Sync),
    RabbitMq(PathBuf),
}

/// None if the service is not there, which is said.
async fn find(name: PeerName) -> anyhow::Result<Option<(Start, Service)>> {
    let missing = |what: &str| {
        say(format_args!("skipped: {what}"));
        Ok(None)
    };
    let service = |name, title, fsync| Service { name, title, fsync };
    match name {
        PeerName::Lockstep => {
            let title = format!("Lockstep {}", env!("CARGO_PKG_VERSION"));
            let service = service("lockstep", title, "before confirming");
            Ok(Some((Start::Lockstep, service)))
        }
        PeerName::Jetstream | PeerName::JetstreamSynced => {
            let Some(program) = jetstream::program() else {
                return missing("JetStream, there is no nats-server here");
            };
            let version = jetstream::version(&program).await?;
            let title = format!("JetStream {version}");
            if name == PeerName::Jetstream {
                let service = service("jetstream", title, "every 2 minutes");
                return Ok(Some((Start::JetStream(program, Sync::Default), service)));
            }
            if !jetstream::knows_sync_interval(&version) {
                let words = format!("JetStream with `sync_interval: always`, unknown to {version}");
                return missing(&words);
            }
            let service = service("jetstream_synced", title, "before confirming");
            Ok(Some((Start::JetStream(program, Sync::Always), service)))
        }
        PeerName::Rabbitmq => {
            let Some(program) = rabbitmq::program() else {
                return missing("RabbitMQ, there is no rabbitmq-server here");
            };
            let title = format!("RabbitMQ {}", rabbitmq::version(&program));
            let service = service("rabbitmq", title, "before confirming");
            Ok(Some((Start::RabbitMq(program), service)))
        }
    }
}

/// All scenarios once, each on a queue of its own.
async fn measure<P: Peer>(
    cli: &Cli,
    round: usize,
    mut peer: P,
    book: &mut Book,
) -> anyhow::Result<()> {
    let span = Span {
        warmup: Duration::from_secs(cli.warmup),
        measured: Duration::from_secs(cli.seconds),
    };
    for (at, scenario) in cli.scenarios.iter().enumerate() {
        let queue = format!("bench-{at}");
        match workload::run(&peer, &queue, *scenario, span).await {
            Ok(measured) => {
                say(quantity::progress(round, peer.name(), *scenario, &measured));
                book.record(peer.name(), *scenario, measured);
            }
            Err(error) => {
                let error = error.context(format!("{}, {scenario}", peer.name()));
                return Err(peer.explain(error));
            }
        }
    }
    Ok(())
}

/// Latency at a given rate against that of an only producer, and the servers' CPU against that at their peak.
fn add_everyday_load(figures: &mut Figures, book: &Book) {
    let p50 = |run: &Measured| ms(&run.confirmed, 0.5);
    let cores = |run: &Measured| run.usage.servers / run.seconds;
    let extremes = |scenario: Scenario| {
        let with = |producers| Scenario {
            load: Load::Producers(producers),
            ..scenario
        };
        matches!(scenario.load, Load::Rate(_)).then(|| (with(1), with(512)))
    };
    book.add_open_loop(figures, &GOALS, extremes, p50, cores);
}

async fn publish(cli: &Cli, book: &Book, services: &[Service]) -> anyhow::Result<()> {
    let note = format!(
        "medians of {} rounds of {} s; three nodes each on one machine",
        cli.rounds, cli.seconds
    );
    if !cli.scenarios.is_empty() {
        say(format_args!(
            "\n{note}; times from when a message was to be sent; CPU in seconds for 1,000 messages; disk: of each \
         replica\n\n{}",
            quantity::table(book, services)
        ));
    }
    let mut figures = program::figures("queues");
    figures.set("seconds", cli.seconds);
    figures.set("rounds", cli.rounds);
    figures.set("warmup", cli.warmup);
    figures.set("nodes", 3);
    for service in services {
        let said = format!("{}, fsync {}", service.title, service.fsync);
        figures.set(service.name, said);
    }
    book.add_figures(&mut figures, &quantity::COMPARISONS, &GOALS);
    add_everyday_load(&mut figures, book);
    if cli.backlog > 0 && cli.peers.contains(&PeerName::Lockstep) {
        backlog::run(cli.backlog, &mut figures).await?;
    }
    figures.publish()?;
    let names: Vec<&str> = services.iter().map(|service| service.name).collect();
    let dir = workspace_root().join("e2e/bench/results");
    let path = dir.join("queues.svg");
    let picture = picture::draw(&quantity::panels(book, services), &names, &note);
    let written = fs::create_dir_all(&dir).and_then(|()| fs::write(&path, picture));
    written.with_context(|| format!("writing {}", path.display()))?;
    say(format_args!("drawn in {}", path.display()));
    Ok(())
}
