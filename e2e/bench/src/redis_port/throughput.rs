//! Commands a second, beside a single Redis and a replicated one.
//!
//! Invariant: servers take turns within each round, and each begins empty and gets the same number of requests. So as
//! many `SADD`s find their member there already.

use std::collections::BTreeMap;

use lockstep_harness::{
    console::say,
    figure::{Figures, quantile},
};

use super::{
    Lockstep, Peers,
    load::{Load, Target, own_load, redis_benchmark},
};
use crate::{
    program::tolerate,
    resp::Connection,
    usage::{ProcessId, Usage},
};

/// Named commands, each of which runs on what the one before has left.
pub type Sequence = &'static [(&'static str, &'static str)];

/// As `redis-benchmark -t set,get,incr`.
pub const STRINGS: &[Sequence] = &[
    &[
        ("set", "SET key:__rand_int__ xxx"),
        (GET, "GET key:__rand_int__"),
    ],
    &[("incr", "INCR counter:__rand_int__")],
];
/// As `redis-benchmark -t hset,sadd,zadd,lpush,lpop`: random members of one key.
pub const MEMBERS: &[Sequence] = &[
    &[("hset", "HSET myhash element:__rand_int__ xxx")],
    &[("sadd", "SADD myset element:__rand_int__")],
    &[("zadd", "ZADD myzset __rand_int__ element:__rand_int__")],
    &[("lpush", "LPUSH mylist xxx"), ("lpop", "LPOP mylist")],
];
/// The same on random keys. Without `LPOP`, which would mostly find nothing.
pub const KEYS: &[Sequence] = &[
    &[(
        "hset_keys",
        "HSET hash:__rand_int__ element:__rand_int__ xxx",
    )],
    &[("sadd_keys", "SADD set:__rand_int__ element:__rand_int__")],
    &[(
        "zadd_keys",
        "ZADD zset:__rand_int__ __rand_int__ element:__rand_int__",
    )],
    &[("lpush_keys", "LPUSH list:__rand_int__ xxx")],
];

/// The only read: it waits for no replica.
const GET: &str = "get";
const PIPELINES: [usize; 2] = [1, 16];

/// How much is measured.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct Options {
    /// How often everything is measured.
    #[arg(long, default_value_t = 3)]
    pub rounds: usize,
    /// Requests of each test of throughput; four times as many with pipelines.
    #[arg(long, default_value_t = 25_000)]
    pub requests: usize,
    /// How many clients there are.
    #[arg(long, default_value_t = 64)]
    pub connections: usize,
    /// How many keys or members they choose from.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u32).range(1..))]
    pub keys: u32,
}

/// Adds the figures of these commands.
///
/// # Errors
/// If a measurement failed; the others have their figures.
pub async fn measure(
    nodes: &Lockstep,
    peers: &Peers,
    sequences: &[Sequence],
    options: Options,
    figures: &mut Figures,
) -> anyhow::Result<()> {
    let (mut rates, mut failed) = (Rates::default(), 0);
    for pipeline in (0..options.rounds).flat_map(|_| PIPELINES) {
        let load = Load {
            connections: options.connections,
            pipeline,
            turns: (options.requests * pipeline.min(4)).div_ceil(options.connections * pipeline),
            range: options.keys,
        };
        for sequence in sequences {
            let [home, other] = nodes.targets().await?;
            for (server, waits) in [(&peers.single, false), (&peers.replicated, true)] {
                let redis = Target::redis("redis", server);
                for (target, processes) in [
                    (redis, &server.processes),
                    (home, &nodes.processes),
                    (other, &nodes.processes),
                ] {
                    let ran = rates.run(target, processes, load, sequence, waits).await;
                    failed += usize::from(tolerate(target.name, ran).is_none());
                }
            }
        }
    }
    for (name, rounds) in &rates.0 {
        figures.note(name, rates.median(name), "ops/s");
        figures.note(
            &format!("{name}_busiest_cpu"),
            quantile(&rounds.busiest_us, 0.5),
            "us",
        );
    }
    for (command, _) in sequences.iter().copied().flatten() {
        rates.add_ratios(command, figures);
    }
    anyhow::ensure!(failed == 0, "{failed} measurements failed");
    Ok(())
}

/// Rates a second by the name of their figure, one for each round.
#[derive(Default)]
struct Rates(BTreeMap<String, Rounds>);

#[derive(Default)]
struct Rounds {
    rates: Vec<f64>,
    busiest_us: Vec<f64>,
}

impl Rates {
    async fn run(
        &mut self,
        target: Target,
        processes: &[ProcessId],
        load: Load,
        sequence: Sequence,
        waits: bool,
    ) -> anyhow::Result<()> {
        Connection::open(target.address)
            .await?
            .call("FLUSHDB")
            .await?;
        for (command, request) in sequence {
            let before = Usage::now(processes)?;
            let (prefix, rate) = match waits {
                true if *command == GET => continue,
                true => ("waited_", own_load(target, load, request).await?),
                false => ("", redis_benchmark(target, load, request).await?),
            };
            let name = format!("{prefix}{command}_p{}_{}", load.pipeline, target.name);
            say(format_args!("{name}: {rate:.0} a second"));
            let busiest = Usage::now(processes)?.since(before).busiest();
            let rounds = self.0.entry(name).or_default();
            rounds.rates.push(rate);
            rounds
                .busiest_us
                .push(busiest * 1e6 / load.requests() as f64);
        }
        Ok(())
    }

    fn median(&self, name: &str) -> f64 {
        self.0
            .get(name)
            .map_or(f64::NAN, |rounds| quantile(&rounds.rates, 0.5))
    }

    fn add_ratios(&self, command: &str, figures: &mut Figures) {
        for test in PIPELINES.map(|pipeline| format!("{command}_p{pipeline}")) {
            for node in ["home", "other"] {
                let ratio = |prefix: &str| {
                    self.median(&format!("{prefix}{test}_{node}"))
                        / self.median(&format!("{prefix}{test}_redis"))
                };
                figures.note(&format!("{test}_{node}_to_single_redis"), ratio(""), "x");
                if command != GET {
                    let name = format!("{test}_{node}_to_replicated_redis");
                    figures.note(&name, ratio("waited_"), "x");
                }
            }
        }
    }
}
