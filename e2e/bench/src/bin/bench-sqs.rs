//! `bench-sqs`: measures what Amazon SQS's protocol costs.
//!
//! Exits with 0 if it ran to its end, whether or not the goals are met.

use std::{process::ExitCode, time::Duration};

use anyhow::ensure;
use clap::Parser;
use lockstep_bench::{
    program,
    sqs::{self, Size},
};

/// Measures batches of ten through SQS beside the same calls in gRPC, and the CPU time of idle long polls.
#[derive(Parser)]
#[command(version)]
struct Cli {
    /// Clients that send, receive and delete.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// Length of each of the six runs.
    #[arg(long, default_value_t = 8)]
    seconds: u64,
    /// Long polls on an empty queue, which take two minutes; 0 leaves them out.
    #[arg(long, default_value_t = 1_000)]
    polls: usize,
}

#[tokio::main]
async fn main() -> ExitCode {
    program::end(run(&Cli::parse())).await
}

async fn run(cli: &Cli) -> anyhow::Result<()> {
    ensure!(
        cli.clients > 0 && cli.seconds > 0,
        "--clients and --seconds must be 1 or more"
    );
    let size = Size {
        clients: cli.clients,
        run: Duration::from_secs(cli.seconds),
        polls: cli.polls,
    };
    let mut figures = program::figures("sqs");
    figures.set("lockstep", env!("CARGO_PKG_VERSION"));
    Box::pin(sqs::run(size, &mut figures)).await?;
    figures.publish()
}
