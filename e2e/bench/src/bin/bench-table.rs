//! `bench-table`: measures the headline figures beside the peers, and compares them with their goals.
//!
//! Invariant: a row that fails does not cost the others their figures.

use std::{process::ExitCode, time::Instant};

use clap::Parser;
use lockstep_bench::{
    program,
    table::{Options, Row, environment},
};
use lockstep_harness::console::say;
use tokio::runtime::Builder;

/// Measures the Redis port, locks, the cache, queues and scale-out.
///
/// The peers are the programs that LOCKSTEP_REDIS, LOCKSTEP_ETCD, LOCKSTEP_NATS and LOCKSTEP_RABBITMQ name, or those in
/// the PATH. LOCKSTEP_NODE_BIN names the node.
#[derive(Parser)]
#[command(version)]
struct Cli {
    /// What to measure.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "get,set,keys,locks,cache,queue,scale-queues,scale-cache"
    )]
    rows: Vec<Row>,
    #[command(flatten)]
    options: Options,
}

fn main() -> ExitCode {
    run(&Cli::parse()).unwrap_or_else(|error| program::fail(&error))
}

fn run(Cli { rows, options }: &Cli) -> anyhow::Result<ExitCode> {
    let mut figures = program::figures("table");
    figures.set("rounds", options.rounds);
    figures.set("millis", options.millis);
    figures.set("requests", options.requests);
    figures.set("callers", options.callers);
    environment::measure(&mut figures)?;
    let mut code = ExitCode::SUCCESS;
    for row in rows {
        let mut runtime = match row.is_single_threaded() {
            true => Builder::new_current_thread(),
            false => Builder::new_multi_thread(),
        };
        let began = Instant::now();
        let ended = runtime.enable_all().build()?.block_on(program::end(async {
            if let Err(error) = row.measure(options, &mut figures).await {
                code = program::fail(&error);
            }
            Ok(())
        }));
        say(format_args!("{row:?} took {:.0?}", began.elapsed()));
        // By a signal, or a node's panic.
        if ended != ExitCode::SUCCESS {
            code = ended;
            break;
        }
    }
    figures.publish()?;
    Ok(code)
}
