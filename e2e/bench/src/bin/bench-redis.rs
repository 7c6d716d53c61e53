//! Measures Lockstep's Redis port beside a single synced Redis, and beside one with two replicas.
//!
//! Invariant: servers take turns within each round, and every figure is the median of the rounds.

use std::{collections::BTreeMap, env, path::PathBuf, process::ExitCode, time::Duration};

use anyhow::{Context as _, ensure};
use clap::Parser;
use lockstep_bench::{
    program,
    redis_port::{Load, Target, own_load, redis_benchmark, replica_of, synced_redis},
};
use lockstep_client::{Client, ClientConfig, NamespaceSettings};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    console::say,
    figure::{Figures, Goal, quantile},
};

const NAMESPACE: &str = "redis-0";
const PIPELINES: [usize; 2] = [1, 16];
/// Clients of the node that leads the database's shard, and of another one.
const LOCKSTEP: [&str; 2] = ["home", "other"];

/// Measures Lockstep's Redis port beside the Redis that LOCKSTEP_REDIS names, 7.2 or later. Its redis-benchmark has to be
/// in the same folder, or in the PATH.
#[derive(Parser)]
struct Cli {
    /// How often everything is measured.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Requests of each test of redis-benchmark; eight times as many with pipelines.
    #[arg(long, default_value_t = 50_000)]
    requests: usize,
    /// How long each comparison with the replicated Redis takes.
    #[arg(long, default_value_t = 3)]
    seconds: u64,
    /// How many clients there are.
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// How many keys they choose from.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    keys: u32,
}

/// Rates a second by the name of their figure, one for each round.
#[derive(Default)]
struct Rates(BTreeMap<String, Vec<f64>>);

impl Rates {
    fn add(&mut self, name: String, rate: f64) {
        say(format_args!("{name}: {rate:.0} a second"));
        self.0.entry(name).or_default().push(rate);
    }

    fn median(&self, name: &str) -> f64 {
        self.0
            .get(name)
            .map_or(f64::NAN, |rates| quantile(rates, 0.5))
    }

    fn add_figures(&self, figures: &mut Figures) {
        for name in self.0.keys() {
            figures.note(name, self.median(name), "ops/s");
        }
        for (pipeline, node) in PIPELINES
            .into_iter()
            .flat_map(|it| LOCKSTEP.map(|node| (it, node)))
        {
            for command in ["get", "set", "incr"] {
                let test = format!("{command}_p{pipeline}");
                let single =
                    self.median(&format!("{test}_{node}")) / self.median(&format!("{test}_redis"));
                let name = format!("{test}_{node}_to_single_redis");
                if command == "get" {
                    figures.judge(&name, single, "x", Goal::at_least(0.8));
                    continue;
                }
                figures.note(&name, single, "x");
                let replicated = self.median(&format!("waited_{test}_{node}"))
                    / self.median(&format!("waited_{test}_redis"));
                let name = format!("{test}_{node}_to_replicated_redis");
                figures.judge(&name, replicated, "x", Goal::at_least(1.0));
            }
        }
    }
}

// One thread makes the load, as in redis-benchmark.
#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    program::end(run(&Cli::parse())).await
}

async fn run(cli: &Cli) -> anyhow::Result<()> {
    ensure!(cli.rounds > 0, "--rounds must be 1 or more");
    let (single, primary) = (synced_redis().await?, synced_redis().await?);
    ensure!(
        primary.confirms_writes().await?,
        "this Redis has no WAITAOF: name 7.2 or later in LOCKSTEP_REDIS"
    );
    let _replicas = [replica_of(&primary).await?, replica_of(&primary).await?];
    let redis = |address| Target {
        name: "redis",
        address,
        is_redis: true,
    };
    let cluster = Cluster::start(ClusterOptions::new("bench-redis").with_front_ends()).await?;
    cluster
        .wait_settled("the leaders are placed", cluster.size())
        .await?;
    let client = Client::connect(ClientConfig::new(cluster.endpoints())).await?;
    let namespaces = client.namespaces().with_one_shard();
    namespaces
        .create(NAMESPACE, &NamespaceSettings::default())
        .await?;
    let mut rates = Rates::default();
    for pipeline in (0..cli.rounds).flat_map(|_| PIPELINES) {
        let [home, other] = nodes(&cluster, &client).await?;
        let load = Load {
            connections: cli.connections,
            pipeline,
            keys: cli.keys,
        };
        let requests = cli.requests * pipeline.min(8);
        for target in [redis(single.address()), home, other] {
            for (command, rate) in redis_benchmark(&benchmark(), target, load, requests).await? {
                rates.add(format!("{command}_p{pipeline}_{}", target.name), rate);
            }
        }
        for command in ["set", "incr"] {
            for target in [redis(primary.address()), home, other] {
                let rate =
                    own_load(target, load, command, Duration::from_secs(cli.seconds)).await?;
                rates.add(
                    format!("waited_{command}_p{pipeline}_{}", target.name),
                    rate,
                );
            }
        }
    }
    let mut figures = Figures::new("redis");
    let version = single
        .ask(&["EVAL", "return redis.REDIS_VERSION", "0"])
        .await?;
    figures.set("redis", version.unwrap_or_default());
    figures.set("rounds", cli.rounds);
    figures.set("connections", cli.connections);
    figures.set("keys", cli.keys);
    rates.add_figures(&mut figures);
    figures.publish()
}

/// The targets of [`LOCKSTEP`].
async fn nodes(cluster: &Cluster, client: &Client) -> anyhow::Result<[Target; 2]> {
    let home = client.cache(NAMESPACE).inspect("key").await?.home;
    let number = home
        .strip_prefix("node-")
        .and_then(|it| it.parse::<usize>().ok());
    let at = number
        .and_then(|it| it.checked_sub(1))
        .context("the database has no home")?;
    let target = |name, at| {
        let address = cluster.addresses(at)?.redis;
        anyhow::Ok(Target {
            name,
            address,
            is_redis: false,
        })
    };
    let [home, other] = LOCKSTEP;
    Ok([target(home, at)?, target(other, (at + 1) % cluster.size())?])
}

fn benchmark() -> PathBuf {
    let server = env::var_os("LOCKSTEP_REDIS").map(PathBuf::from);
    let beside = server.map(|server| server.with_file_name("redis-benchmark"));
    beside
        .filter(|it| it.is_file())
        .unwrap_or_else(|| "redis-benchmark".into())
}
