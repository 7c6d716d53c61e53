//! Bull and BullMQ, on Lockstep's Redis port and on Redis.
//!
//! Invariant: neither library waits for Redis's replicas.

use tokio::process::Command;

use super::program::{Program, file};
use crate::{
    resp::servers::Durability,
    table::{Options, port::Port, samples::Samples},
};

pub(in crate::table) const LIBRARIES: [&str; 2] = ["bull", "bullmq"];

pub(in crate::table) async fn measure(
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    for turn in options.turns(&[Durability::Replicated]) {
        samples.prefix = turn.prefix;
        let Some(mut port) = Port::start(&turn, samples).await? else {
            continue;
        };
        for library in LIBRARIES.into_iter().filter(|it| options.wants(it)) {
            port.settle().await?;
            let ran = run(library, &port, options, samples).await;
            ran.map_err(|error| port.explain(error.context(library)))?;
        }
    }
    Ok(())
}

async fn run(
    library: &str,
    port: &Port,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let span = options.span();
    let addresses: Vec<_> = port.addresses.iter().map(ToString::to_string).collect();
    let mut command = Command::new("node");
    command
        .arg(file("jobs.mjs"))
        .args([span.warmup, span.measured].map(|time| time.as_secs_f64().to_string()))
        .args([library, &addresses.join(",")]);
    let mut program = Program::start(command, &port.processes)?;
    for step in ["add", "finish"] {
        let window = program.window(span).await?;
        window.record(&format!("{library}_{step}_{}", port.name), samples)?;
    }
    program.end().await
}
