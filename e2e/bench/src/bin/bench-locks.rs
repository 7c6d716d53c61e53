//! `bench-locks`: measures the locks of Lockstep and etcd on this machine, side by side.
//!
//! Exits with 0 if it ran to its end, whether or not the goals are met.

use std::{
    fs,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use anyhow::{Context, ensure};
use clap::{Parser, ValueEnum};
use lockstep_bench::{
    bench::{self, Plan},
    herd::{self, Part},
    load::Span,
    peer::{Etcd, Lockstep, Peer as _, etcd},
    picture, program,
    quantity::{self, COMPARISON},
    report::{self, Agreed, agreed},
    scenario::Scenario,
    workload::Measured,
};
use lockstep_harness::{
    cluster::Protection,
    console::say,
    figure::{Figures, Goal, workspace_root},
};

type Book = report::Book<Scenario>;

/// The load of the long run.
const LONG: Scenario = Scenario::Distinct(256);

/// The goals for speed are those of `bench-table`.
const GOALS: [Agreed; 3] = [
    // One on each replica of the shard of the locks, or the run was too short to show what they cost.
    agreed("long_lockstep_snapshots", Goal::at_least(3.0)),
    // No herd: what a release costs does not depend on how many wait. Messages are exact; processor
    // time is counted in hundredths of a second and disturbed by caches.
    agreed("herd_messages_first_over_last", Goal::exactly(1.0)),
    agreed("herd_node_cpu_first_over_last", Goal::at_most(1.25)),
];

/// Starts three nodes of etcd and three of Lockstep in turn, and measures how fast clients lock and
/// unlock, from a process of its own, with the same load.
///
/// Without etcd (the program that LOCKSTEP_ETCD names, or `etcd` in the PATH) measures Lockstep alone.
#[derive(Parser)]
#[command(version)]
struct Cli {
    /// What to measure: distinct:CLIENTS, hot:CLIENTS (one lock), rw:CLIENTS (one lock, nine of ten
    /// only read), paced:CLIENTS:RATE (distinct locks, at a fixed rate of pairs a second; times
    /// count from when a pair was due) or half:CLIENTS (paced, at half of the rate of the
    /// distinct:CLIENTS before it).
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "distinct:1,distinct:64,distinct:256,paced:256:2000,distinct:1024,hot:16,hot:256,rw:64"
    )]
    scenarios: Vec<Scenario>,
    /// How many sessions wait for the lock that is released from one to the next, with Lockstep
    /// alone; 0 leaves that out.
    #[arg(long, default_value_t = 10_000)]
    herd: usize,
    /// How long distinct:256 runs once more, in seconds, if it is among the scenarios: short rounds meet no
    /// snapshot. 0 leaves that out.
    #[arg(long, default_value_t = 120)]
    long: u64,
    /// Which to measure.
    #[arg(long, value_delimiter = ',', default_value = "etcd,lockstep")]
    peers: Vec<PeerName>,
    /// How long each measurement takes, in seconds.
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// How often each is made; the median counts.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// How long the load runs before each, in seconds.
    #[arg(long, default_value_t = 2)]
    warmup: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum PeerName {
    Etcd,
    Lockstep,
    /// Lockstep with TLS and tokens.
    Tls,
    /// The same, with encrypted disks.
    Encrypted,
}

impl Cli {
    fn plan(&self) -> anyhow::Result<Plan> {
        ensure!(self.rounds > 0, "--rounds must be 1 or more");
        ensure!(self.seconds > 0, "--seconds must be 1 or more");
        Ok(Plan {
            scenarios: self.scenarios.clone(),
            span: Span {
                warmup: Duration::from_secs(self.warmup),
                measured: Duration::from_secs(self.seconds),
            },
            rounds: self.rounds,
        })
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    program::end(run(&Cli::parse())).await
}

async fn run(cli: &Cli) -> anyhow::Result<()> {
    let plan = cli.plan()?;
    let etcd = Other::find(cli).await?;
    let mut figures = program::figures("locks");
    figures.set("seconds", cli.seconds);
    figures.set("rounds", cli.rounds);
    figures.set("warmup", cli.warmup);
    figures.set("nodes", 3);
    figures.set("lockstep", env!("CARGO_PKG_VERSION"));
    if let Some(etcd) = &etcd {
        figures.set("etcd", &etcd.version);
    }
    let mut book = Book::default();
    if !plan.scenarios.is_empty() {
        measure(cli, &plan, etcd.as_ref(), &mut book).await?;
        say(format_args!(
            "\nmedians of {} rounds of {} s; CPU in seconds for 1,000 pairs; etcd's lock service has no \
             shared mode, so its readers exclude each other\n",
            plan.rounds, cli.seconds
        ));
        say(quantity::table(&book));
        book.add_figures(&mut figures, &[COMPARISON], &GOALS);
        add_open_loop(&mut figures, &book);
        add_protection(&mut figures, &book);
    }
    if cli.long > 0 && plan.scenarios.contains(&LONG) {
        figures.set("long", cli.long);
        add_long(&mut figures, &long_run(cli, &plan, etcd.as_ref()).await?);
    }
    if cli.herd > 0 && cli.peers.contains(&PeerName::Lockstep) {
        let parts = herd(cli.herd).await?;
        figures.set("herd", cli.herd);
        add_herd(&mut figures, &parts);
    }
    figures.publish()?;
    if !book.all().is_empty() {
        let etcd = etcd.map(|etcd| format!(", etcd {}", etcd.version));
        let note = format!(
            "three nodes each on one machine, every write synced; medians of {} rounds of {} s; \
             Lockstep {}{}",
            plan.rounds,
            cli.seconds,
            env!("CARGO_PKG_VERSION"),
            etcd.unwrap_or_default(),
        );
        let picture = save_picture(&book, &note)?;
        say(format_args!("drawn in {}", picture.display()));
    }
    Ok(())
}

/// Latency at a given rate against that of an only client, and the servers' CPU against that at their peak.
fn add_open_loop(figures: &mut Figures, book: &Book) {
    let p50 = |run: &Measured| bench::ms(&run.pairs, 0.5);
    let cores = |run: &Measured| run.usage.servers / run.seconds;
    let extremes = |scenario| {
        let (Scenario::Paced(clients, _) | Scenario::HalfOfPeak(clients)) = scenario else {
            return None;
        };
        Some((Scenario::Distinct(1), Scenario::Distinct(clients)))
    };
    book.add_open_loop(figures, &GOALS, extremes, p50, cores);
}

/// What Lockstep is compared with.
struct Other {
    program: PathBuf,
    version: String,
}

impl Other {
    /// None if it is not asked for, or not there, which is said.
    async fn find(cli: &Cli) -> anyhow::Result<Option<Self>> {
        if !cli.peers.contains(&PeerName::Etcd) {
            return Ok(None);
        }
        let Some(program) = etcd::program() else {
            say("there is no etcd here: Lockstep is measured alone");
            return Ok(None);
        };
        let version = etcd::version(&program).await?;
        say(format_args!("etcd {version}: {}", program.display()));
        Ok(Some(Self { program, version }))
    }
}

async fn measure(
    cli: &Cli,
    plan: &Plan,
    etcd: Option<&Other>,
    book: &mut Book,
) -> anyhow::Result<()> {
    for round in 1..=plan.rounds {
        let done = |peer: &'static str, scenario, run: &_| {
            say(quantity::progress(round, peer, scenario, run));
        };
        let mut order = cli.peers.clone();
        if round.is_multiple_of(2) {
            order.reverse();
        }
        for peer in order {
            match (peer, etcd) {
                (PeerName::Lockstep, _) => {
                    let lockstep = Lockstep::start(plan.most_clients()).await?;
                    say(format_args!(
                        "data shards led by each node: {:?}",
                        lockstep.leaders_per_node().await
                    ));
                    bench::round(lockstep, plan, book, done).await?;
                }
                (PeerName::Tls, _) => {
                    let lockstep =
                        Lockstep::protected(plan.most_clients(), Protection::Tls).await?;
                    bench::round(lockstep, plan, book, done).await?;
                }
                (PeerName::Encrypted, _) => {
                    let lockstep =
                        Lockstep::protected(plan.most_clients(), Protection::Encrypted).await?;
                    bench::round(lockstep, plan, book, done).await?;
                }
                (PeerName::Etcd, Some(other)) => {
                    let run = async {
                        let etcd = Etcd::start(&other.program, plan.most_clients()).await?;
                        bench::round(etcd, plan, book, done).await
                    };
                    program::tolerate("etcd", run.await);
                }
                (PeerName::Etcd, None) => {}
            }
        }
    }
    Ok(())
}

async fn long_run(cli: &Cli, short: &Plan, etcd: Option<&Other>) -> anyhow::Result<Book> {
    let plan = Plan {
        scenarios: vec![LONG],
        span: Span {
            measured: Duration::from_secs(cli.long),
            ..short.span
        },
        rounds: 1,
    };
    say(format_args!("\none run of {} s", cli.long));
    let mut book = Book::default();
    measure(cli, &plan, etcd, &mut book).await?;
    say(quantity::table(&book));
    Ok(book)
}

fn add_long(figures: &mut Figures, book: &Book) {
    let (ours, theirs) = COMPARISON;
    for runs in book.all() {
        for quantity in [quantity::PAIRS, quantity::PAIR_P99, quantity::PAIR_P999] {
            let name = format!("long_{}_{}", runs.peer, quantity.figure);
            let value = runs.median(quantity.of);
            report::add(figures, &name, value, quantity.unit, &GOALS);
            if let Some(other) = book.of(theirs, LONG).filter(|_| runs.peer == ours) {
                let (name, ratio) = (
                    format!("{name}_over_{theirs}"),
                    value / other.median(quantity.of),
                );
                report::add(figures, &name, ratio, "ratio", &GOALS);
            }
        }
        let name = format!("long_{}_snapshots", runs.peer);
        let built = runs.median(|run| run.counters.snapshots);
        report::add(figures, &name, built, "snapshots", &GOALS);
    }
}

/// On a cluster of its own.
async fn herd(sessions: usize) -> anyhow::Result<Vec<Part>> {
    say(format_args!(
        "\n{sessions} sessions wait for one lock, which is released from one to the next"
    ));
    let mut lockstep = Lockstep::start(0).await?;
    let ran = herd::run(&lockstep, sessions).await;
    let parts = ran.map_err(|error| lockstep.explain(error.context("the herd")))?;
    say(herd::table(&parts));
    Ok(parts)
}

/// What each step of protection leaves of the rate.
fn add_protection(figures: &mut Figures, book: &Book) {
    for (peer, over, goal) in [("tls", "lockstep", 0.85), ("encrypted", "tls", 0.9)] {
        for runs in book.all().iter().filter(|runs| runs.peer == peer) {
            let Some(other) = book.of(over, runs.scenario) else {
                continue;
            };
            let [with, without] = [runs, other].map(|runs| runs.median(Measured::pairs_per_second));
            let name = format!(
                "{peer}_{}_pairs_over_{over}",
                runs.scenario.to_string().replace([':', ' '], "_")
            );
            figures.judge(&name, with / without, "ratio", Goal::at_least(goal));
        }
    }
}

fn add_herd(figures: &mut Figures, parts: &[Part]) {
    let (Some(first), Some(last)) = (parts.first(), parts.last()) else {
        return;
    };
    for quantity in herd::QUANTITIES {
        let values = [first, last].map(quantity.of);
        for (which, value) in ["first", "last"].into_iter().zip(values) {
            let name = format!("herd_{}_{which}_tenth", quantity.figure);
            report::add(figures, &name, value, quantity.unit, &GOALS);
        }
        let [first, last] = values;
        let name = format!("herd_{}_first_over_last", quantity.figure);
        report::add(figures, &name, first / last, "ratio", &GOALS);
    }
}

fn save_picture(book: &Book, note: &str) -> anyhow::Result<PathBuf> {
    let peers = <[&str; 2]>::from(COMPARISON);
    let picture = picture::draw(&picture::locks::panels(book, &peers), &peers, note);
    let dir = workspace_root().join("e2e/bench/results");
    let path = dir.join("locks.svg");
    let written = fs::create_dir_all(&dir).and_then(|()| fs::write(&path, picture));
    written.with_context(|| format!("writing {}", Path::new(&path).display()))?;
    Ok(path)
}
