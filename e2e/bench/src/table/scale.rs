//! Capacity by the number of nodes. On one machine rates cannot grow with them, so the busiest node's CPU time counts.
//!
//! Invariant: every set-up has as many callers for each node, as if each were used to the same degree.

use std::{fmt, process::Command, str::FromStr, time::Duration};

use anyhow::{Context as _, ensure};
use lockstep_harness::cluster::ClusterOptions;

use super::{Options, cache, queues, samples::Samples};
use crate::{
    cache::{
        scenario::{Mix, Scenario},
        store::{
            Store as _,
            lockstep::{Lockstep, Policy},
        },
        workload,
    },
    load::Span,
    peer::{self, Peer as _},
    queues::scenario::{Load, Scenario as QueueScenario},
    usage::ProcessId,
};

/// The cache's callers share so many clients in every set-up, so that a connection carries as many of them.
const CLIENTS: usize = 3;

/// The size of a cluster, written as `NODES:SHARDS`.
#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub(super) nodes: usize,
    shards: u32,
}

impl Setup {
    fn cluster(self, defaults: ClusterOptions) -> ClusterOptions {
        ClusterOptions {
            nodes: self.nodes,
            founders: self.nodes,
            shards: self.shards,
            ..defaults
        }
    }
}

impl FromStr for Setup {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (nodes, shards) = text.split_once(':').unwrap_or_default();
        match (nodes.parse(), shards.parse()) {
            (Ok(nodes @ (3 | 6 | 9)), Ok(shards @ 1..)) => Ok(Self { nodes, shards }),
            _ => Err("write NODES:SHARDS, with 3, 6 or 9 nodes and one shard or more"),
        }
    }
}

impl fmt::Display for Setup {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}_nodes_{}_shards", self.nodes, self.shards)
    }
}

/// Lets the load run first, as on a machine of its own. Nine nodes would starve it, and then be measured half idle.
fn lower_priority(nodes: &[ProcessId]) -> anyhow::Result<()> {
    // By process group, which includes all threads.
    let groups = nodes.iter().map(|node| node.0.to_string());
    let output = Command::new("renice")
        .args(["-n", "10", "-g"])
        .args(groups)
        .output()
        .context("running renice")?;
    ensure!(output.status.success(), "renice failed: {output:?}");
    Ok(())
}

/// Each set-up with each node program. One cluster serves all rounds, because nine nodes take long to start and to fill.
fn clusters(options: &Options) -> Vec<(Setup, &'static str, ClusterOptions)> {
    let mut clusters = Vec::new();
    for setup in &options.setups {
        for turn in options.own_turns().into_iter().filter(|it| it.round == 0) {
            clusters.push((*setup, turn.prefix, setup.cluster(turn.cluster)));
        }
    }
    clusters
}

pub(super) async fn of_queues(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    for (setup, prefix, cluster) in clusters(options) {
        samples.prefix = prefix;
        let mut lockstep = peer::Lockstep::with_options(0, cluster).await?;
        lower_priority(lockstep.servers())?;
        let scenario = QueueScenario {
            load: Load::Producers(usize::from(options.callers) * setup.nodes),
            queues: 16,
            ..queues::SCENARIO
        };
        let name = format!("scale_queues_{setup}");
        for round in 0..options.rounds {
            queues::run(&mut lockstep, &name, scenario, round, options, samples).await?;
        }
    }
    Ok(())
}

pub(super) async fn of_cache(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    for (setup, prefix, cluster) in clusters(options) {
        samples.prefix = prefix;
        let lockstep = Lockstep::start(cluster).await?;
        let store = lockstep.namespace(Policy::Lockstep);
        lower_priority(store.servers())?;
        let scenario = Scenario {
            mix: Mix::Uniform,
            clients: usize::from(options.callers) * setup.nodes,
            nodes: CLIENTS,
            rate: None,
        };
        workload::fill(&store, scenario.mix.keys().count()).await?;
        // A warm-up would hide the first reads.
        let span = Span {
            warmup: Duration::ZERO,
            ..options.span()
        };
        for round in 0..options.rounds {
            let run = workload::run_filled(&store, scenario, span, cache::seed(round)).await?;
            cache::record(samples, &format!("scale_cache_{setup}"), &run);
        }
    }
    Ok(())
}
