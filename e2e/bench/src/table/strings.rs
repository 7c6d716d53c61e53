//! `GET`, `SET` and `INCR` on 100,000 keys of the Redis port.
//!
//! Invariant: every key exists, and is written again before each run of reads. So no run finds a warm cache.

use std::ops::Range;

use futures::future::try_join_all;

use super::{Options, samples::Samples};
use crate::{
    redis_port::{
        Lockstep, Peers,
        load::{Connection, Load, Target, own_load, redis_benchmark},
    },
    usage::Usage,
};

pub(super) const KEYS: u32 = 100_000;
const VALUE_BYTES: usize = 100;
const CONNECTIONS: usize = 64;
const PIPELINES: [usize; 2] = [1, 16];
/// Keys of one `MSET` or `MGET`.
pub(super) const BATCH: u32 = 500;
/// Connections that write all keys.
const WRITERS: usize = 4;

pub(super) async fn reads(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    let (nodes, peers) = (Lockstep::start().await?, Peers::start().await?);
    samples.versions.insert("redis", peers.version.clone());
    let redis = Target::redis("redis", &peers.single);
    // It has no cache that a write would empty.
    fill(redis, "key", 0..KEYS, &value()).await?;
    for pipeline in (0..options.rounds).flat_map(|_| PIPELINES) {
        let load = load(options.requests, pipeline);
        let [home, other] = nodes.targets().await?;
        for (target, writer, processes) in [
            (home, Some(other), &nodes.processes),
            (redis, None, &peers.processes),
            (other, Some(home), &nodes.processes),
        ] {
            if let Some(writer) = writer {
                fill(writer, "key", 0..KEYS, &value()).await?;
            }
            let run = redis_benchmark(target, load, "GET key:__rand_int__");
            let measured = Usage::during(processes, run).await?;
            record(samples, "get", target, load, measured);
        }
    }
    Ok(())
}

pub(super) async fn writes(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    let (nodes, peers) = (Lockstep::start().await?, Peers::start().await?);
    samples.versions.insert("redis", peers.version.clone());
    let redis = Target::redis("redis_replicated", &peers.primary);
    let [home, _] = nodes.targets().await?;
    for target in [redis, home] {
        fill(target, "key", 0..KEYS, &value()).await?;
        fill(target, "counter", 0..KEYS, "0").await?;
    }
    let set = format!("SET key:__rand_int__ {}", value());
    for pipeline in (0..options.rounds).flat_map(|_| PIPELINES) {
        let load = load(options.requests / 2, pipeline);
        for (command, request) in [("set", set.as_str()), ("incr", "INCR counter:__rand_int__")] {
            let [home, other] = nodes.targets().await?;
            for (target, processes) in [
                (home, &nodes.processes),
                (redis, &peers.processes),
                (other, &nodes.processes),
            ] {
                let measured = Usage::during(processes, own_load(target, load, request)).await?;
                record(samples, command, target, load, measured);
            }
        }
    }
    Ok(())
}

pub(super) fn value() -> String {
    "v".repeat(VALUE_BYTES)
}

/// Writes whole batches of keys, named as `PREFIX:__rand_int__`.
pub(super) async fn fill(
    target: Target,
    prefix: &str,
    keys: Range<u32>,
    value: &str,
) -> anyhow::Result<()> {
    let writers = (0..WRITERS).map(|writer| {
        let batches = keys.clone().step_by(BATCH as usize);
        async move {
            let mut connection = Connection::open(target).await?;
            for first in batches.skip(writer).step_by(WRITERS) {
                let pairs = (first..first + BATCH).map(|key| format!("{prefix}:{key:012} {value}"));
                let pairs = pairs.collect::<Vec<_>>().join(" ");
                connection.call(&format!("MSET {pairs}")).await?;
            }
            anyhow::Ok(())
        }
    });
    try_join_all(writers).await.map(drop)
}

fn load(requests: u32, pipeline: usize) -> Load {
    Load {
        connections: CONNECTIONS,
        pipeline,
        turns: (requests as usize * pipeline.min(4)).div_ceil(CONNECTIONS * pipeline),
        range: KEYS,
    }
}

fn record(
    samples: &mut Samples,
    command: &str,
    target: Target,
    load: Load,
    (rate, usage): (f64, Usage),
) {
    let name = format!("{command}_p{}_{}", load.pipeline, target.name);
    let requests = load.requests() as f64;
    samples.record_run(&name, requests, requests / rate, usage);
}
