//! Runs seeds, each in a process of its own, and sums up.
//!
//! Invariant: a process that ends without a report counts as a finding. A seed that is cut short, by its time limit or by
//! a signal, is neither a finding nor a pass.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    env,
    num::{NonZeroU32, NonZeroUsize},
    process::{ExitCode, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::Context as _;
use futures::future::try_join_all;
use lockstep_harness::{
    console::say,
    figure::{Figures, Goal},
};
use tokio::{
    process::Command,
    signal::unix::{SignalKind, signal},
    time::timeout,
};
use tracing_subscriber::filter::Targets;

use crate::{
    plan::{Plan, Selection},
    report::Report,
};

/// Without a seed, a count or a duration.
const DEFAULT_SECONDS: u32 = 60;
/// The exit code if nothing was found, but not all seeds ran to their end.
pub const UNFINISHED: u8 = 2;
/// Simulated time for each real second of one worker.
const SPEED_GOAL: f64 = 5.0;
/// The nodes' test hooks, which are all that a seed gets of the environment.
const HOOKS: [&str; 3] = ["LOCKSTEP_BREAK", "LOCKSTEP_DIVERGE", "LOCKSTEP_REVERT"];

/// Runs Lockstep clusters in a deterministic simulation. Exits with 1 after a finding, or with fewer seeds than --count;
/// and with 2 if it is interrupted, or a seed runs out of time.
#[derive(clap::Parser)]
pub struct Arguments {
    /// The only seed, or the first with --count or --seconds [default: random]
    #[arg(long)]
    pub seed: Option<u64>,
    /// Run so many seeds, and fail if --seconds is too short for them
    #[arg(long)]
    count: Option<NonZeroU32>,
    /// Start seeds for so long [default: 60, without --seed and --count]
    #[arg(long)]
    seconds: Option<NonZeroU32>,
    /// Give a seed up after so much real time
    #[arg(long, value_name = "SECONDS", default_value_t = 900)]
    timeout: u64,
    /// Run each seed twice, and compare the traces
    #[arg(long)]
    twice: bool,
    /// Go on after a finding
    #[arg(long)]
    keep_going: bool,
    /// Seeds at a time [default: one for each CPU]
    #[arg(long)]
    jobs: Option<NonZeroUsize>,
    /// Print the faults and the nodes' logs: `info,openraft=off` or `lockstep_node::replica=debug`
    #[arg(long, value_name = "FILTER")]
    pub log: Option<Targets>,
    #[command(flatten)]
    pub selection: Selection,
    /// Runs the seed in this process and this directory.
    #[arg(long, hide = true, requires = "seed")]
    pub worker: bool,
    /// Which of its CPUs a worker uses.
    #[arg(long, hide = true, requires = "worker")]
    pub cpu: Option<usize>,
}

impl Arguments {
    /// How many seeds to start, and for how many seconds.
    fn limits(&self) -> (u32, u32) {
        match (self.seed, self.count, self.seconds) {
            (None, None, None) => (u32::MAX, DEFAULT_SECONDS),
            (Some(_), None, None) => (1, u32::MAX),
            (_, count, seconds) => (
                count.map_or(u32::MAX, u32::from),
                seconds.map_or(u32::MAX, u32::from),
            ),
        }
    }
}

#[derive(Default)]
struct Totals {
    started: u32,
    running: BTreeSet<u64>,
    failed: u32,
    skipped: u32,
    simulated: Duration,
    real: Duration,
}

struct Campaign<'a> {
    arguments: &'a Arguments,
    first_seed: u64,
    began: Instant,
    totals: RefCell<Totals>,
}

/// Succeeds if nothing was found, and all planned seeds ran to their end.
#[tokio::main(flavor = "current_thread")]
pub async fn run(arguments: &Arguments) -> anyhow::Result<ExitCode> {
    let campaign = Campaign {
        arguments,
        first_seed: arguments
            .seed
            .unwrap_or_else(|| rand::random::<u32>().into()),
        began: Instant::now(),
        totals: RefCell::default(),
    };
    let cpus = thread::available_parallelism()?;
    let jobs = arguments.jobs.unwrap_or(cpus);
    // Linux may start two workers on one CPU, where they would stay. Smaller campaigns may run side by side.
    let assigns_cpus = jobs >= cpus && arguments.limits().0 > 1;
    let workers =
        try_join_all((0..jobs.get()).map(|job| campaign.work(assigns_cpus.then_some(job))));
    let (mut interrupt, mut terminate, mut hangup) = (
        signal(SignalKind::interrupt())?,
        signal(SignalKind::terminate())?,
        signal(SignalKind::hangup())?,
    );
    let is_interrupted = tokio::select! {
        biased;
        _ = interrupt.recv() => true,
        _ = terminate.recv() => true,
        _ = hangup.recv() => true,
        ended = workers => ended.map(|_| false)?,
    };
    sum_up(arguments, campaign.totals.take(), is_interrupted)
}

fn sum_up(
    arguments: &Arguments,
    mut totals: Totals,
    is_interrupted: bool,
) -> anyhow::Result<ExitCode> {
    for seed in &totals.running {
        say(format_args!("SKIPPED seed {seed}: interrupted"));
        totals.skipped += 1;
    }
    let planned = arguments.count.map_or(totals.started, u32::from);
    let missing = planned - totals.started;
    // A finding ends the campaign on purpose.
    let out_of_time = totals.failed == 0 && missing > 0 && !is_interrupted;
    if out_of_time {
        say(format_args!(
            "FAILED: only {} of {planned} seeds were started in time: raise --seconds, or lower --count",
            totals.started
        ));
    }
    let ended = totals.started - totals.skipped;
    say(format_args!(
        "{} passed, {} failed, {} skipped",
        ended - totals.failed,
        if out_of_time { missing } else { totals.failed },
        totals.skipped
    ));
    let mut figures = Figures::new("simulation");
    figures.note("seeds", ended.into(), "count");
    figures.note("simulated", totals.simulated.as_secs_f64() / 3_600.0, "h");
    figures.judge(
        "speed",
        totals.simulated.div_duration_f64(totals.real),
        "x",
        Goal::at_least(SPEED_GOAL),
    );
    figures.judge(
        "failed_seeds",
        totals.failed.into(),
        "count",
        Goal::exactly(0.0),
    );
    figures.print()?;
    Ok(if totals.failed > 0 || out_of_time {
        ExitCode::FAILURE
    } else if totals.skipped > 0 || is_interrupted {
        ExitCode::from(UNFINISHED)
    } else {
        ExitCode::SUCCESS
    })
}

impl Campaign<'_> {
    fn next_seed(&self) -> Option<u64> {
        let (count, seconds) = self.arguments.limits();
        let mut totals = self.totals.borrow_mut();
        let is_over = totals.started >= count || self.began.elapsed().as_secs() >= seconds.into();
        if is_over || totals.failed > 0 && !self.arguments.keep_going {
            return None;
        }
        let seed = self.first_seed.wrapping_add(totals.started.into());
        totals.started += 1;
        totals.running.insert(seed);
        Some(seed)
    }

    async fn work(&self, cpu: Option<usize>) -> anyhow::Result<()> {
        while let Some(seed) = self.next_seed() {
            let began = Instant::now();
            let Some(mut report) = self.run_seed(seed, cpu).await? else {
                self.give_up(seed);
                continue;
            };
            let real = began.elapsed();
            let mut replay = self.flags(seed);
            if self.arguments.twice {
                match self.run_seed(seed, cpu).await? {
                    Some(second) if second.trace != report.trace => {
                        let finding = "a second run has another trace";
                        report.findings.push(finding.to_owned());
                        replay.push("--twice".to_owned());
                    }
                    None if report.findings.is_empty() => {
                        self.give_up(seed);
                        continue;
                    }
                    Some(_) | None => {}
                }
            }
            let plan = Plan::of(seed, &self.arguments.selection);
            let Report {
                simulated,
                trace,
                findings,
            } = report;
            say(format_args!(
                "seed {seed}: trace {trace:016x}, {simulated:.0?} in {real:.1?}: {plan}"
            ));
            for finding in &findings {
                say(format_args!("violation: {finding}"));
            }
            if !findings.is_empty() {
                let hooks: String = hooks()
                    .map(|(name, value)| format!("{name}='{}' ", value.replace('\'', r"'\''")))
                    .collect();
                say(format_args!(
                    "FAILED; replay: {hooks}make simulate ARGS='{}'",
                    replay.join(" ")
                ));
            }
            let mut totals = self.totals.borrow_mut();
            totals.running.remove(&seed);
            totals.failed += u32::from(!findings.is_empty());
            totals.simulated += simulated;
            totals.real += real;
        }
        Ok(())
    }

    fn give_up(&self, seed: u64) {
        let plan = Plan::of(seed, &self.arguments.selection);
        say(format_args!(
            "SKIPPED seed {seed}: it has not ended after {} s of real time: {plan}",
            self.arguments.timeout
        ));
        let mut totals = self.totals.borrow_mut();
        totals.running.remove(&seed);
        totals.skipped += 1;
    }

    fn flags(&self, seed: u64) -> Vec<String> {
        [
            vec![format!("--seed={seed}")],
            self.arguments.selection.flags(),
        ]
        .concat()
    }

    /// None if it has run out of real time.
    async fn run_seed(&self, seed: u64, cpu: Option<usize>) -> anyhow::Result<Option<Report>> {
        let mut builder = tempfile::Builder::new();
        builder.prefix("lockstep-sim-");
        // RocksDB's syncs are real, and cost nothing in memory. A container's /dev/shm is too small.
        let has_room =
            rustix::fs::statvfs("/dev/shm").is_ok_and(|it| it.f_bavail * it.f_frsize > 1 << 30);
        let dir = if has_room {
            builder.tempdir_in("/dev/shm")
        } else {
            builder.tempdir()
        };
        let dir = dir.context("cannot create a directory for the nodes' data")?;
        // This path stays valid when a build replaces the program.
        let child = Command::new("/proc/self/exe")
            .arg0("lockstep-sim")
            .args(self.flags(seed))
            .arg("--worker")
            .args(cpu.map(|cpu| format!("--cpu={cpu}")))
            .args(self.arguments.log.iter().map(|log| format!("--log={log}")))
            .env_clear()
            .envs(hooks())
            .current_dir(dir.path())
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let limit = Duration::from_secs(self.arguments.timeout);
        let Ok(output) = timeout(limit, child.wait_with_output()).await else {
            return Ok(None);
        };
        let output = output?;
        let report = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| Report {
            findings: vec![format!(
                "the seed's process ended without a report: {}",
                output.status
            )],
            ..Report::default()
        });
        Ok(Some(report))
    }
}

fn hooks() -> impl Iterator<Item = (&'static str, String)> {
    HOOKS
        .into_iter()
        .filter_map(|name| Some((name, env::var(name).ok()?)))
}
