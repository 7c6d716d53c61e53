//! `lockstep-operator`: runs the operator, prints a CRD, or moves a backup.

use std::{io::Write as _, process::ExitCode};

use anyhow::Context as _;
use clap::{Parser, Subcommand};
use lockstep_operator::{
    crd, run,
    telemetry::{self, Telemetry},
    transfer,
};
use lockstep_text_io::stderr;
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// Reconciles SyncClusters, and the queues and caches in them.
#[derive(Parser)]
#[command(name = "lockstep-operator", version = lockstep_operator::VERSION)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run until SIGTERM or SIGINT.
    Run {
        #[command(flatten)]
        options: Box<run::Options>,
        #[command(flatten)]
        telemetry: telemetry::Options,
    },
    /// Print the definition of a custom resource as YAML.
    Crd {
        /// Of which, in the plural.
        #[arg(default_value = "syncclusters")]
        plural: String,
        /// As a template of the chart lockstep-crds.
        #[arg(long)]
        chart: bool,
        /// Print the reference page of all kinds instead, as Markdown.
        #[arg(long, conflicts_with = "chart")]
        reference: bool,
    },
    /// Move a backup: the Jobs of the operator run this.
    #[command(subcommand)]
    Transfer(Box<transfer::Command>),
}

fn main() -> ExitCode {
    let arguments = Arguments::try_parse().unwrap_or_else(|error| stderr::exit_with_usage(&error));
    let result = match arguments.command {
        Command::Run { options, telemetry } => serve(*options, &telemetry),
        Command::Crd {
            reference: true, ..
        } => print_reference(),
        Command::Crd { plural, chart, .. } => print(&plural, chart),
        Command::Transfer(command) => transfer::run(&command),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            stderr::say(format_args!("lockstep-operator: {error:#}"));
            ExitCode::FAILURE
        }
    }
}

fn print_reference() -> anyhow::Result<()> {
    Ok(std::io::stdout().write_all(crd::reference(&crd::all()).as_bytes())?)
}

fn print(plural: &str, chart: bool) -> anyhow::Result<()> {
    let found = crd::all()
        .into_iter()
        .find(|crd| crd.spec.names.plural == plural);
    let found = found.with_context(|| format!("there are no {plural}"))?;
    let text = if chart {
        crd::chart_template(&found)?
    } else {
        crd::manifest(&found)?
    };
    Ok(std::io::stdout().write_all(text.as_bytes())?)
}

#[tokio::main]
async fn serve(options: run::Options, told: &telemetry::Options) -> anyhow::Result<()> {
    let telemetry = Telemetry::start(told)?;
    let stop = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let cancel = stop.clone();
    tokio::spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        cancel.cancel();
    });
    let ended = run::run(options, stop).await;
    telemetry.stop().await;
    ended
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    #[test]
    fn the_arguments_are_sound() {
        super::Arguments::command().debug_assert();
    }
}
