//! How the programs of this crate run and end.
//!
//! Invariant: a signal ends a benchmark in order, so that whatever it started ends with it.

use std::{env, future::Future, process::ExitCode};

use anyhow::{Context, bail};
use lockstep_harness::{
    console::say,
    figure::Figures,
    violation::{Violated, catch},
};
use tokio::signal::unix::{SignalKind, signal};

/// Carries a benchmark out: 0 if it ran to its end, whether or not the goals are met; 1 if a node panicked or
/// a figure is beyond its hard limit; and 2 if it could not run.
pub async fn end(run: impl Future<Output = anyhow::Result<()>>) -> ExitCode {
    // Whatever is measured ends its servers when it is dropped.
    let ran = catch(async {
        tokio::select! {
            ran = run => ran,
            stopped = stopped() => stopped,
        }
    });
    match ran.await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

/// Reports an error, and returns its exit code.
pub fn fail(error: &anyhow::Error) -> ExitCode {
    if error.is::<Violated>() {
        say(error);
        return ExitCode::FAILURE;
    }
    say(format_args!(
        "the benchmark could not be carried out: {error:#}"
    ));
    ExitCode::from(2)
}

/// Whether `e2e/bench/zones/run` has started this program.
#[must_use]
pub fn is_in_zones() -> bool {
    env::var_os("BENCH_ZONES").is_some()
}

/// The name of a file of results. Those of three zones get files of their own.
#[must_use]
pub fn file_stem(name: &str) -> String {
    let suffix = if is_in_zones() { "-zones" } else { "" };
    format!("{name}{suffix}")
}

/// No figures yet.
#[must_use]
pub fn figures(name: &str) -> Figures {
    Figures::new(&file_stem(name))
}

async fn stopped() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate()).context("waiting for SIGTERM")?;
    tokio::select! {
        stopped = tokio::signal::ctrl_c() => stopped.context("waiting for Ctrl-C")?,
        _ = terminate.recv() => {}
    }
    bail!("stopped by a signal")
}

/// Reports that another system failed, and goes on: the figures of the rest are still wanted.
pub fn tolerate<T>(peer: &str, result: anyhow::Result<T>) -> Option<T> {
    let report = |error: &anyhow::Error| say(format_args!("skipped: {peer} failed: {error:#}"));
    result.inspect_err(report).ok()
}
