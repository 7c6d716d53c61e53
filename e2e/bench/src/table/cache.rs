//! The cache beside a replicated Redis.
//!
//! Invariant: all keys are written before each run, so that no run inherits cached lines.

use anyhow::Context as _;

use super::{Options, samples::Samples};
use crate::{
    cache::{
        scenario::{Mix, Scenario},
        store::{
            Store,
            lockstep::{Lockstep, Policy},
            redis::{self, Durability, Redis},
        },
        workload::{self, Measured},
    },
    program::tolerate,
};

pub(super) async fn measure(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    for turn in options.turns(&[Durability::Replicated]) {
        samples.prefix = turn.prefix;
        if let Some(durability) = turn.peer {
            let started = Box::pin(start_redis(durability, samples)).await;
            if let Some(redis) = tolerate("Redis", started) {
                Box::pin(run(&redis, turn.round, options, samples)).await?;
            }
            continue;
        }
        let mut nodes = Box::pin(Lockstep::start(turn.cluster)).await?;
        for policy in [Policy::OneShard, Policy::Lockstep] {
            let ran = Box::pin(run(&nodes.namespace(policy), turn.round, options, samples)).await;
            ran.map_err(|error| nodes.explain(error))?;
        }
    }
    Ok(())
}

async fn start_redis(durability: Durability, samples: &mut Samples) -> anyhow::Result<Redis> {
    let program = redis::program().context("name its server in LOCKSTEP_REDIS")?;
    let version = redis::version(&program).await?;
    samples.versions.insert("redis", version);
    Redis::start(&program, durability).await
}

async fn run(
    store: &impl Store,
    round: u32,
    options: &Options,
    samples: &mut Samples,
) -> anyhow::Result<()> {
    for mix in [Mix::Mostly, Mix::Half] {
        let scenario = Scenario {
            mix,
            clients: 64,
            nodes: 3,
            rate: None,
        };
        let run = workload::run(store, scenario, options.span(), seed(round)).await?;
        let name = format!("cache_{}_{}", mix.name(), store.name());
        record(samples, &name, &run);
    }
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
