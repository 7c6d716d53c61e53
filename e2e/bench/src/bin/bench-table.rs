//! `bench-table`: measures the headline figures beside the peers, and compares them with their goals.
//!
//! Invariant: a row that fails does not cost the others their figures.

use std::{process::ExitCode, time::Instant};

use anyhow::ensure;
use clap::{Parser, ValueEnum as _};
use lockstep_bench::{
    program,
    table::{Options, Row, environment},
};
use lockstep_harness::console::say;
use tokio::runtime::Builder;

/// Measures the Redis port, client libraries, locks, the cache, queues and scale-out.
///
/// The peers are the programs that LOCKSTEP_REDIS, LOCKSTEP_ETCD, LOCKSTEP_ZOOKEEPER, LOCKSTEP_NATS and LOCKSTEP_RABBITMQ
/// name, or those in the PATH. LOCKSTEP_NODE_BIN names the node, and BENCH_PYTHON a Python with both clients.
#[derive(Parser)]
#[command(version)]
struct Cli {
    /// What to measure. By default: the rows that have the loads of --loads, or else all rows but soak.
    #[arg(long, value_delimiter = ',')]
    rows: Vec<Row>,
    #[command(flatten)]
    options: Options,
}

impl Cli {
    fn rows(&self) -> anyhow::Result<Vec<Row>> {
        let options = &self.options;
        let is_wanted = |row: Row| row.loads().into_iter().any(|load| options.wants(load));
        let mut rows = self.rows.clone();
        if rows.is_empty() {
            rows.extend(Row::value_variants());
            rows.retain(|row| *row != Row::Soak && (row.supports_tls() || !options.tls));
            rows.retain(|row| options.loads.is_empty() || is_wanted(*row));
        }
        let known: Vec<&str> = rows.iter().flat_map(|row| row.loads()).collect();
        for load in &options.loads {
            let is_known = known.contains(&load.as_str());
            ensure!(
                is_known,
                "the chosen rows have no load {load}: see e2e/bench/README.md"
            );
        }
        for row in &rows {
            ensure!(row.supports_tls() || !options.tls, "{row:?} has no --tls");
            let has_work = row.loads().is_empty() || is_wanted(*row);
            ensure!(has_work, "--loads names none of {:?}", row.loads());
        }
        for program in [&options.baseline, &options.release].into_iter().flatten() {
            ensure!(program.is_file(), "{} is no file", program.display());
        }
        Ok(rows)
    }
}

fn main() -> ExitCode {
    run(&Cli::parse()).unwrap_or_else(|error| program::fail(&error))
}

fn run(cli: &Cli) -> anyhow::Result<ExitCode> {
    let (rows, options) = (cli.rows()?, &cli.options);
    let mut figures = program::figures(match (rows == [Row::Soak], options.tls) {
        (true, _) => "soak",
        (false, true) => "table-tls",
        (false, false) => "table",
    });
    figures.set("rounds", options.rounds);
    figures.set("millis", options.millis);
    figures.set("quick", options.quick);
    for (name, program) in [
        ("baseline", &options.baseline),
        ("release", &options.release),
    ] {
        if let Some(program) = program {
            figures.set(name, program.display());
        }
    }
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
