//! A program that makes a load, and the lines that it exchanges with the benchmark.
//!
//! It prints `begin` when a window opens, and `end COUNT SECONDS` when it closes. One that takes orders prints `ready`
//! whenever it is idle, reads `CALL CALLERS WARMUP_SECONDS SECONDS`, and ends with its input.
//!
//! Invariant: all CPU times are those between `begin` and `end`.

use std::{path::PathBuf, process::Stdio, time::Duration};

use anyhow::{Context as _, bail, ensure};
use lockstep_harness::figure::workspace_root;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines},
    process::{Child, ChildStdout, Command},
    time::timeout,
};

use crate::{
    load::Span,
    table::samples::Samples,
    usage::{ProcessId, Usage},
};

/// How long a program may be silent beyond its window, as while it writes all keys.
const SILENCE_LIMIT: Duration = Duration::from_secs(300);
const REMEDY: &str = "`make bench-clients` builds the programs and installs their libraries";

/// A file in `e2e/bench/clients/`.
pub(super) fn file(name: &str) -> PathBuf {
    workspace_root().join("e2e/bench/clients").join(name)
}

pub(super) struct Program {
    child: Child,
    lines: Lines<BufReader<ChildStdout>>,
    servers: Vec<ProcessId>,
}

/// What was done between `begin` and `end`.
pub(super) struct Window {
    count: f64,
    seconds: f64,
    usage: Usage,
    client_seconds: f64,
}

impl Program {
    pub(super) fn start(mut command: Command, servers: &[ProcessId]) -> anyhow::Result<Self> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let started = command.kill_on_drop(true).spawn();
        let name = command.as_std().get_program().display();
        let mut child = started.with_context(|| format!("starting {name}; {REMEDY}"))?;
        let output = child.stdout.take().context("it has no output")?;
        Ok(Self {
            child,
            lines: BufReader::new(output).lines(),
            servers: servers.to_vec(),
        })
    }

    pub(super) async fn ready(&mut self) -> anyhow::Result<()> {
        self.expect("ready", Duration::ZERO).await.map(drop)
    }

    /// Has so many callers repeat a call, and waits until the last of them has stopped.
    pub(super) async fn order(
        &mut self,
        call: &str,
        callers: u16,
        span: Span,
    ) -> anyhow::Result<Window> {
        let [warmup, seconds] = [span.warmup, span.measured].map(|time| time.as_secs_f64());
        let input = self.child.stdin.as_mut().context("it has no input")?;
        let order = format!("{call} {callers} {warmup} {seconds}\n");
        input.write_all(order.as_bytes()).await?;
        let window = self.window(span).await?;
        self.ready().await?;
        Ok(window)
    }

    pub(super) async fn window(&mut self, span: Span) -> anyhow::Result<Window> {
        let client = [ProcessId(self.child.id().context("the program has ended")?)];
        self.expect("begin", span.warmup).await?;
        let before = (Usage::now(&self.servers)?, Usage::now(&client)?);
        let result = self.expect("end ", span.measured).await?;
        let mut usage = Usage::now(&self.servers)?.since(before.0);
        let client_seconds = Usage::now(&client)?.since(before.1).servers;
        usage.load += client_seconds;
        let (count, seconds) = result.split_once(' ').context("`end` lacks a number")?;
        let (count, seconds): (f64, f64) = (count.parse()?, seconds.parse()?);
        Ok(Window {
            count,
            seconds,
            usage,
            client_seconds,
        })
    }

    /// Closes its input, and waits for it.
    pub(super) async fn end(&mut self) -> anyhow::Result<()> {
        let status = timeout(SILENCE_LIMIT, self.child.wait()).await??;
        ensure!(
            status.success(),
            "the load's program ended with {status}; {REMEDY}"
        );
        Ok(())
    }

    /// The rest of the next line, which must begin with `word`.
    async fn expect(&mut self, word: &str, due_in: Duration) -> anyhow::Result<String> {
        let line = timeout(due_in + SILENCE_LIMIT, self.lines.next_line()).await;
        let line = line.with_context(|| format!("the load's program does not say {word:?}"))?;
        let Some(line) = line? else {
            self.end().await?;
            bail!("the load's program ended before it said {word:?}");
        };
        let rest = line.strip_prefix(word).map(str::to_owned);
        rest.with_context(|| format!("the load's program says {line:?} instead of {word:?}"))
    }
}

impl Window {
    pub(super) fn record(&self, name: &str, samples: &mut Samples) -> anyhow::Result<()> {
        ensure!(self.count > 0.0, "{name}: nothing was done");
        samples.record_run(name, self.count, self.seconds, self.usage);
        let client_cpu = self.client_seconds * 1e6 / self.count;
        samples.record(format!("{name}_client_cpu"), client_cpu, "us");
        Ok(())
    }
}
