//! Locks beside etcd's.
//!
//! Invariant: both run each scenario one right after the other.

use anyhow::Context as _;

use super::{Options, WARMUP, samples::Samples};
use crate::{
    peer::{Etcd, Lockstep, Peer, etcd},
    program::tolerate,
    scenario::Scenario,
    workload,
};

const MOST_CLIENTS: usize = 256;
const SCENARIOS: [&str; 3] = ["distinct:1", "paced:256:2000", "distinct:256"];

pub(super) async fn measure(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    let mut lockstep = Lockstep::start(MOST_CLIENTS).await?;
    let start = async {
        let program = etcd::program().context("name its program in LOCKSTEP_ETCD")?;
        samples
            .versions
            .insert("etcd", etcd::version(&program).await?);
        Etcd::start(&program, MOST_CLIENTS).await
    };
    let mut etcd = tolerate("etcd", start.await);
    for scenario in (0..options.rounds).flat_map(|_| SCENARIOS) {
        let scenario = scenario.parse::<Scenario>().map_err(anyhow::Error::msg)?;
        run(&mut lockstep, scenario, options, samples).await?;
        if let Some(etcd) = &mut etcd {
            run(etcd, scenario, options, samples).await?;
        }
    }
    Ok(())
}

async fn run(
    peer: &mut impl Peer,
    scenario: Scenario,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let run = workload::run(&*peer, scenario, options.span(WARMUP)).await;
    let run = run.map_err(|error| peer.explain(error))?;
    let name = format!("locks_{}_{}", scenario.figure_prefix(), peer.name());
    samples.record_timed(&name, &run.pairs, run.seconds, run.usage);
    samples.record(format!("{name}_sync"), run.sync_ms(), "ms");
    Ok(())
}
