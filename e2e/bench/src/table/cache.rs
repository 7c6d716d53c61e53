//! The cache beside a replicated Redis.
//!
//! Invariant: a run is measured from its first request, right after all keys were written.

use std::time::Duration;

use anyhow::Context as _;
use lockstep_harness::cluster::ClusterOptions;

use super::{Options, samples::Samples};
use crate::cache::{
    scenario::{Mix, Scenario},
    store::{
        Store,
        lockstep::{Lockstep, Policy},
        redis::{self, Durability, Redis},
    },
    workload::{self, Measured},
};

pub(super) async fn measure(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    let program =
        redis::program().context("there is no Redis: name its server in LOCKSTEP_REDIS")?;
    samples
        .versions
        .insert("redis", redis::version(&program).await?);
    let redis = Redis::start(&program, Durability::Replicated).await?;
    let lockstep = Lockstep::start(ClusterOptions::new("bench-cache")).await?;
    let [one_shard, spread] = [Policy::OneShard, Policy::Lockstep].map(|it| lockstep.namespace(it));
    for round in 0..options.rounds {
        for mix in [Mix::Mostly, Mix::Half] {
            run(&one_shard, mix, round, options, samples).await?;
            run(&redis, mix, round, options, samples).await?;
            run(&spread, mix, round, options, samples).await?;
        }
    }
    Ok(())
}

async fn run(
    store: &impl Store,
    mix: Mix,
    round: u32,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    let scenario = Scenario {
        mix,
        clients: 64,
        nodes: 3,
        rate: None,
    };
    let run = workload::run(store, scenario, options.span(Duration::ZERO), seed(round)).await?;
    record(
        samples,
        &format!("cache_{}_{}", mix.name(), store.name()),
        &run,
    );
    Ok(())
}

/// Each caller adds its number, so rounds must be far apart to ask for other keys.
pub(super) fn seed(round: u32) -> u64 {
    u64::from(round) << 32
}

pub(super) fn record(samples: &mut Samples, name: &str, run: &Measured) {
    samples.record_timed(
        name,
        &(run.reads.clone() + &run.writes),
        run.seconds,
        run.usage,
    );
    let entries = run.counts.entries / run.writes.len() as f64;
    if entries.is_finite() {
        samples.record(format!("{name}_entries_per_write"), entries, "entries");
    }
}
