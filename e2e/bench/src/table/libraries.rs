//! Loads that other languages' libraries make: Bull and BullMQ, and the Python client beside redis-py.
//!
//! The programs are in `e2e/bench/clients/`. Each prints `begin` when a window opens, and `end NAME COUNT SECONDS` when it closes.
//!
//! Invariant: the servers' CPU time is that between those two lines.

use std::{path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context as _, bail, ensure};
use lockstep_harness::figure::workspace_root;
use tokio::{
    io::{AsyncBufReadExt as _, BufReader},
    process::Command,
    time::timeout,
};

use super::{Options, commands::KEYS, options::in_order, port::Port, samples::Samples};
use crate::{
    peer::lockstep::start_nodes,
    resp::servers::Durability,
    servers,
    usage::{ProcessId, Usage},
};

pub(super) const JOB_LIBRARIES: [&str; 2] = ["bull", "bullmq"];
/// A call and its number of threads, and the least rate as a multiple of redis-py's.
pub(super) const PYTHON_LOADS: [(&str, f64); 9] = [
    ("get_1", 0.3),
    ("get_16", 0.7),
    ("put_1", 0.8),
    ("put_16", 0.8),
    ("lock_1", 0.8),
    ("lock_16", 0.8),
    ("publish_1", 0.8),
    ("publish_16", 0.8),
    ("send_1", 1.0),
];
/// How long a program may be silent beyond its window, as while it writes all keys.
const SILENCE_LIMIT: Duration = Duration::from_secs(300);

pub(super) async fn jobs(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    for turn in options.turns(&[Durability::Replicated]) {
        samples.prefix = turn.prefix;
        let Some(mut port) = Port::start(&turn, samples).await? else {
            continue;
        };
        let addresses: Vec<_> = port.addresses.iter().map(ToString::to_string).collect();
        for library in JOB_LIBRARIES.into_iter().filter(|it| options.wants(it)) {
            port.settle().await?;
            let mut command = command("node".into(), "jobs.mjs", options);
            command.args([library, port.name, &addresses.join(",")]);
            let ran = run(command, &port.processes, options, samples).await;
            ran.map_err(|error| port.explain(error.context(library)))?;
        }
    }
    Ok(())
}

pub(super) async fn python(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    let python = servers::program("BENCH_PYTHON", "python3");
    let python = python.context("there is no Python: name it in BENCH_PYTHON")?;
    let libraries = match options.no_peers {
        true => vec!["lockstep"],
        false => vec!["lockstep", "redis_py"],
    };
    for turn in options.own_turns() {
        samples.prefix = turn.prefix;
        let started = Box::pin(start_nodes(turn.cluster.with_front_ends())).await;
        let (mut cluster, processes) = started?;
        let mut redis = Vec::new();
        for at in 0..cluster.size() {
            redis.push(cluster.addresses(at)?.redis.to_string());
        }
        let mut command = command(python.clone(), "calls.py", options);
        command
            .arg(options.keys(KEYS).to_string())
            .arg(cluster.endpoints().join(","))
            .arg(redis.join(","))
            .arg(in_order(turn.round, libraries.clone()).join(","));
        let loads = PYTHON_LOADS.into_iter().map(|(name, _)| name);
        command.args(loads.filter(|name| options.wants(name)));
        let ran = run(command, &processes, options, samples).await;
        ran.map_err(|error| cluster.explain(error))?;
    }
    Ok(())
}

/// The first arguments of each program are the seconds of its warm-up and of its window.
fn command(interpreter: PathBuf, program: &str, options: &Options) -> Command {
    let span = options.span();
    let mut command = Command::new(interpreter);
    command
        .arg(workspace_root().join("e2e/bench/clients").join(program))
        .args([span.warmup, span.measured].map(|time| time.as_secs_f64().to_string()))
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .kill_on_drop(true);
    command
}

async fn run(
    mut command: Command,
    servers: &[ProcessId],
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let mut child = command.spawn().context("starting the load's program")?;
    let client = [ProcessId(child.id().context("the program has ended")?)];
    let mut lines = BufReader::new(child.stdout.take().context("it has no output")?).lines();
    let sample = || anyhow::Ok((Usage::now(servers)?, Usage::now(&client)?.servers));
    let (limit, mut before) = (SILENCE_LIMIT + options.span().measured, sample()?);
    while let Some(line) = timeout(limit, lines.next_line()).await?? {
        let words: Vec<&str> = line.split(' ').collect();
        match words.as_slice() {
            ["begin"] => before = sample()?,
            ["end", name, count, seconds] => {
                let after = sample()?;
                let (count, seconds): (f64, f64) = (count.parse()?, seconds.parse()?);
                ensure!(count > 0.0, "{name}: nothing was done");
                let (mut usage, client) = (after.0.since(before.0), after.1 - before.1);
                usage.load += client;
                samples.record_run(name, count, seconds, usage);
                samples.record(format!("{name}_client_cpu"), client * 1e6 / count, "us");
            }
            _ => bail!("the load's program says {line:?}"),
        }
    }
    let status = timeout(limit, child.wait()).await??;
    ensure!(
        status.success(),
        "the load's program ended with {status}; `make bench-clients` installs its libraries"
    );
    Ok(())
}
