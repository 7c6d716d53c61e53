//! Runs real nodes and clients on a simulated operating system, injects faults, and checks what clients saw.
//! `docs/internals/simulation.md` explains it.
//!
//! Invariant: a seed and a build decide everything that happens.

mod admin;
mod campaign;
mod cluster;
mod crash_image;
mod damage;
mod faults;
mod leases;
mod loads;
mod os;
mod outages;
mod plan;
mod random;
mod report;
mod run;

use std::process::ExitCode;

use clap::Parser as _;

fn main() -> ExitCode {
    let arguments = campaign::Arguments::parse();
    if let (Some(seed), true) = (arguments.seed, arguments.worker) {
        let plan = plan::Plan::of(seed, &arguments.selection);
        report::install(arguments.log.unwrap_or_default());
        os::pin_to_cpu(arguments.cpu);
        run::run(&plan);
    }
    match campaign::run(&arguments) {
        Ok(code) => code,
        Err(error) => {
            eprintln!("lockstep-sim: {error:#}");
            ExitCode::from(campaign::UNFINISHED)
        }
    }
}
