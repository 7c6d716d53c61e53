//! `lockstep-drill NAME`: a fault exercise under load on real processes, with a checker's verdict.
//!
//! Exits with 0 when the drill ran to its end and nothing was violated, 1 when something was, and 2
//! when the drill itself could not be carried out. A node's panic and a figure beyond its hard limit are violations.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context;
use clap::{Args, Parser, Subcommand};
use lockstep_drill::drill::{
    CacheFault, CachePolicy, DrillOptions, EvictOptions, ForeignOptions, GrayFault, ModelOptions,
    MostlyDead, Outcome, QueueFault, Release, Service, backup_cut, bit_rot, cache, clock, deadlock,
    descriptors, disk_full, driver_kill, evict, flood, gray, kill, load, lose_disk, model,
    overload, partition, pause, queue, reclaim, recover, removed_voter, restore, roll, rotate,
    scale, topic, topic_rate, upgrade,
};
use lockstep_harness::{
    cluster::{ClusterOptions, Protection},
    console::say,
    violation::{Violated, catch},
};

/// Breaks a cluster on purpose, again and again, and judges what its clients saw.
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(subcommand)]
    drill: Drill,
    /// With TLS, authentication and encrypted disks.
    #[arg(long, global = true)]
    protected: bool,
    /// How many shards keep locks and sessions; 0 is the nodes' default [default: all].
    #[arg(long, global = true)]
    lock_shards: Option<u32>,
}

#[derive(Subcommand)]
enum Drill {
    /// Kills nodes that lead with -9, at most one at a time.
    Kill(Asked),
    /// Stops nodes that lead, without their noticing, for longer than an election takes.
    Pause(Asked),
    /// Sets the wall clock of a node that leads an hour ahead, for five seconds.
    Clock(Asked),
    /// Fills the disks of all nodes, and relieves them. Skipped where no file system can be mounted.
    DiskFull(Asked),
    /// Flips bits in the files of running nodes, until so many were found and repaired.
    #[command(mut_arg("shards", |shards| shards.default_value("3")))]
    BitRot(Asked),
    /// Cuts links between nodes, in one direction or both.
    Partition(Asked),
    /// Keeps a node half broken, or all nodes slow, while clients of all five kinds must be served. Skipped where no file system can be
    /// mounted. Without TLS.
    Gray(AskedGray),
    /// Grows the cluster from three nodes to five, and shrinks it again.
    Scale(Asked),
    /// Restarts every node in an orderly way, one after another.
    Roll(Asked),
    /// Upgrades from the last release by a full stop, and rolls to a next cluster version, under the loads of all services.
    Upgrade(AskedUpgrade),
    /// Kills nodes and deletes their data; they come back empty.
    LoseDisk(Asked),
    /// Kills the node that drives the placement, at each step of a move.
    DriverKill(Asked),
    /// Closes circles of waits, on a calm cluster and while leaders are killed.
    Deadlock(Asked),
    /// Fills a node that may have few open files with silent connections.
    Descriptors(Asked),
    /// Places a voter again that was removed, while a node that was away still counts on it.
    RemovedVoter(Asked),
    /// Loses two of three nodes for good, and makes a new cluster of the third.
    Recover(Asked),
    /// Loses the whole cluster, and restores a backup into a new one.
    Restore(Asked),
    /// Saves backups under a pipeline, a topic, dead letters and cache writes; each must restore as a consistent cut.
    #[command(mut_arg("cycles", |cycles| cycles.default_value("50")))]
    #[command(mut_arg("clients", |clients| clients.default_value("4")))]
    BackupCut(Asked),
    /// Replaces all certificates, keys and their authority.
    Rotate(Asked),
    /// Floods the nodes with unfinished handshakes and reset streams; a cycle is a second of each.
    Flood(Asked),
    /// Has one caller send ten times its limit, while all nodes must stay healthy; a cycle is a second.
    Overload(Asked),
    /// Breaks the cluster in one way or another while messages are published and consumed.
    Queue(AskedQueue),
    /// The same through Amazon SQS's protocol, on a standard queue and a FIFO queue.
    Sqs(AskedQueue),
    /// Breaks the cluster in one way or another while keys of the cache are read and written.
    Cache(AskedCache),
    /// As `cache`, and some clients use the Redis port, with transactions and scripts. Without TLS.
    CacheRedis(AskedCache),
    /// As `queue`, while messages are published to a topic with three subscriptions.
    Topic(AskedQueue),
    /// Breaks nothing: compares a topic's publish rate with three separate publishes; a cycle is six seconds.
    #[command(mut_arg("cycles", |cycles| cycles.default_value("5")))]
    TopicRate(Asked),
    /// Runs random programs on queues and the cache, and checks each step against a reference model.
    Model(AskedModel),
    /// Floods an evicting namespace while locks are taken, and compares its hit ratio with that of the Redis that
    /// LOCKSTEP_REDIS names.
    Evict(AskedEvict),
    /// Deletes or consumes 99 % of the values and messages, and watches the disks shrink for two minutes.
    Reclaim(AskedReclaim),
    /// Breaks nothing: puts load on a cluster that is there, and judges what came of it, whatever
    /// happened to the cluster meanwhile. SIGTERM ends it early, with its verdict.
    Load(AskedLoad),
}

#[derive(Args)]
struct Asked {
    /// How often the fault happens.
    #[arg(long, default_value_t = 100)]
    cycles: u32,
    /// How many clients lock and unlock meanwhile.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// How many data shards the cluster has.
    #[arg(long, default_value_t = 8)]
    shards: u32,
    /// Repeats the random choices of an earlier run [default: random].
    #[arg(long)]
    seed: Option<u64>,
}

#[derive(Args)]
#[command(mut_arg("cycles", |cycles| cycles.default_value("1")))]
struct AskedUpgrade {
    #[command(flatten)]
    asked: Asked,
    /// The directory with that release's programs; .ci/release-programs makes it.
    #[arg(long, env = "LOCKSTEP_RELEASE_PROGRAMS", value_name = "DIR")]
    from: PathBuf,
    /// A Python with the dependencies of that release's client, which then takes part too.
    #[arg(long, value_name = "PROGRAM")]
    python: Option<PathBuf>,
}

impl AskedUpgrade {
    fn release(&self) -> anyhow::Result<Release> {
        Ok(Release {
            programs: std::path::absolute(&self.from)?,
            python: self.python.as_ref().map(std::path::absolute).transpose()?,
        })
    }
}

#[derive(Args)]
struct AskedQueue {
    #[command(flatten)]
    asked: Asked,
    /// What happens to the cluster.
    #[arg(long, value_enum, default_value = "any")]
    fault: QueueFault,
}

#[derive(Args)]
#[command(mut_arg("cycles", |cycles| cycles.default_value("1")))]
#[command(mut_arg("clients", |clients| clients.default_value("16")))]
struct AskedGray {
    #[command(flatten)]
    asked: Asked,
    /// The faults of each cycle, separated by commas.
    #[arg(long, value_enum, value_delimiter = ',', default_value = "all")]
    fault: Vec<GrayFault>,
    /// Makes slow-links, slow-syncs and slow-cpu so many times as slow: 0.1 to 10.
    #[arg(long, default_value_t = 1.0, value_name = "FACTOR")]
    slowness: f64,
}

#[derive(Args)]
struct AskedCache {
    #[command(flatten)]
    asked: Asked,
    /// What happens to the cluster.
    #[arg(long, value_enum, default_value = "any")]
    fault: CacheFault,
    /// Who writes, and when that is acknowledged.
    #[arg(long, value_enum, default_value = "back")]
    policy: CachePolicy,
}

#[derive(Args)]
struct AskedModel {
    /// How many programs run, each on a new cluster.
    #[arg(long, default_value_t = 200)]
    cycles: u64,
    /// Begin no program after so many minutes.
    #[arg(long)]
    minutes: Option<u64>,
    /// Steps of each program.
    #[arg(long, default_value_t = 120)]
    steps: usize,
    /// How many programs run at a time.
    #[arg(long, default_value_t = 3)]
    jobs: usize,
    /// Most runs that are spent on shrinking each kind of finding.
    #[arg(long, default_value_t = 40)]
    shrink_runs: usize,
    /// Of the first program; each of the others has the next number [default: random].
    #[arg(long)]
    seed: Option<u64>,
}

#[derive(Args)]
struct AskedEvict {
    /// The namespace's limit in each shard.
    #[arg(long, default_value_t = 32 << 20)]
    max_bytes: u64,
    /// The size of each value.
    #[arg(long, default_value_t = 20_000)]
    value_bytes: u64,
    /// How many times the limit is written.
    #[arg(long, default_value_t = 10)]
    times: u64,
    /// The memory of each node.
    #[arg(long, default_value_t = 512)]
    memory_mib: u64,
    /// How many clients read, and write what they miss.
    #[arg(long, default_value_t = 48)]
    clients: usize,
    /// How many data shards the cluster has.
    #[arg(long, default_value_t = 8)]
    shards: u32,
    /// Repeats the random choices of an earlier run [default: random].
    #[arg(long)]
    seed: Option<u64>,
}

impl AskedModel {
    fn options(&self) -> ModelOptions {
        ModelOptions {
            programs: self.cycles,
            limit: self
                .minutes
                .map(|minutes| Duration::from_secs(minutes.saturating_mul(60))),
            steps: self.steps,
            jobs: self.jobs,
            shrink_runs: self.shrink_runs,
            seed: self.seed.unwrap_or_else(rand::random),
        }
    }
}

impl AskedEvict {
    fn options(&self) -> EvictOptions {
        EvictOptions {
            max_bytes: self.max_bytes,
            value_bytes: self.value_bytes,
            times: self.times,
            memory_mib: self.memory_mib,
            shards: self.shards,
            clients: self.clients,
            seed: self.seed.unwrap_or_else(rand::random),
        }
    }
}

#[derive(Args)]
struct AskedReclaim {
    /// How many values are cached; one in a hundred stays.
    #[arg(long, default_value_t = 250_000)]
    values: usize,
    /// How many messages are published; one in a hundred is delayed by a day.
    #[arg(long, default_value_t = 250_000)]
    messages: usize,
    /// The size of each value and message.
    #[arg(long, default_value_t = 4_096)]
    bytes: usize,
    /// How many data shards the cluster has.
    #[arg(long, default_value_t = 8)]
    shards: u32,
    /// The nodes' setting of this name, which also sizes the fixed part of their disk use; 0 is their default.
    #[arg(long, default_value_t = 0)]
    log_budget_mib: u64,
    /// Repeats the content of an earlier run [default: random].
    #[arg(long)]
    seed: Option<u64>,
}

impl AskedReclaim {
    async fn run(&self, cluster: ClusterOptions) -> anyhow::Result<Outcome> {
        let load = MostlyDead {
            values: self.values,
            messages: self.messages,
            bytes: self.bytes,
            seed: self.seed.unwrap_or_else(rand::random),
        };
        let cluster = cluster
            .with_shards(self.shards)
            .with_env("LOCKSTEP_LOG_BUDGET_MIB", self.log_budget_mib);
        reclaim(load, cluster).await
    }
}

#[derive(Args)]
struct AskedLoad {
    /// Nodes to start from, host:port, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "127.0.0.1:7400")]
    endpoints: Vec<String>,
    /// What the clients use.
    #[arg(long, value_enum, default_value = "locks")]
    service: Service,
    /// The queue, or the namespace of the cache. It is created unless it exists, and must be empty.
    #[arg(long, default_value = "drill")]
    name: String,
    /// For how long, at most.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// How many clients there are.
    #[arg(long, default_value_t = 64)]
    clients: usize,
    /// A lost session is a violation: say so where every fault is shorter than their TTL of 10 s.
    #[arg(long)]
    sessions_survive: bool,
    /// Repeats the random choices of an earlier run [default: random].
    #[arg(long)]
    seed: Option<u64>,
}

impl AskedLoad {
    fn options(&self) -> ForeignOptions {
        ForeignOptions {
            endpoints: self.endpoints.clone(),
            service: self.service,
            name: self.name.clone(),
            clients: self.clients,
            limit: Duration::from_secs(self.seconds),
            sessions_survive: self.sessions_survive,
            seed: self.seed.unwrap_or_else(rand::random),
        }
    }
}

impl Asked {
    fn options(&self) -> DrillOptions {
        DrillOptions {
            cycles: self.cycles,
            clients: self.clients,
            seed: self.seed.unwrap_or_else(rand::random),
            shards: self.shards,
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let cli = Cli::parse();
    let ran = catch(async {
        tokio::select! {
            ran = run(&cli) => ran,
            stopped = tokio::signal::ctrl_c() => {
                stopped.context("waiting for Ctrl-C").and(Err(anyhow::anyhow!("stopped by Ctrl-C")))
            }
        }
    });
    match ran.await.and_then(|outcome| conclude(&cli.drill, &outcome)) {
        Ok(code) => code,
        Err(error) if error.is::<Violated>() => {
            say(error);
            ExitCode::FAILURE
        }
        Err(error) => {
            say(format_args!(
                "the drill could not be carried out: {error:#}"
            ));
            ExitCode::from(2)
        }
    }
}

async fn run(cli: &Cli) -> anyhow::Result<Outcome> {
    let cluster = |name: &str| ClusterOptions {
        lock_shards: cli.lock_shards,
        own_group: true,
        protection: if cli.protected {
            Protection::Encrypted
        } else {
            Protection::Off
        },
        ..ClusterOptions::new(name)
    };
    match &cli.drill {
        Drill::Kill(asked) => kill(asked.options(), cluster("kill")).await,
        Drill::Pause(asked) => pause(asked.options(), cluster("pause")).await,
        Drill::Clock(asked) => clock(asked.options(), cluster("clock")).await,
        Drill::DiskFull(asked) => disk_full(asked.options(), cluster("disk-full")).await,
        Drill::BitRot(asked) => bit_rot(asked.options(), cluster("bit-rot")).await,
        Drill::Partition(asked) => partition(asked.options(), cluster("partition")).await,
        Drill::Gray(it) => gray(it.asked.options(), cluster("gray"), &it.fault, it.slowness).await,
        Drill::Scale(asked) => scale(asked.options(), cluster("scale")).await,
        Drill::Roll(asked) => roll(asked.options(), cluster("roll")).await,
        Drill::Upgrade(it) => upgrade(it.asked.options(), cluster("upgrade"), &it.release()?).await,
        Drill::LoseDisk(asked) => lose_disk(asked.options(), cluster("lose-disk")).await,
        Drill::DriverKill(asked) => driver_kill(asked.options(), cluster("driver-kill")).await,
        Drill::Deadlock(asked) => deadlock(asked.options(), cluster("deadlock")).await,
        Drill::Descriptors(asked) => descriptors(asked.options(), cluster("descriptors")).await,
        Drill::RemovedVoter(asked) => {
            removed_voter(asked.options(), cluster("removed-voter")).await
        }
        Drill::Rotate(asked) => rotate(asked.options(), cluster("rotate")).await,
        Drill::Flood(asked) => flood(asked.options(), cluster("flood")).await,
        Drill::Overload(asked) => overload(asked.options(), cluster("overload")).await,
        Drill::Recover(asked) => recover(asked.options(), cluster("recover")).await,
        Drill::Restore(asked) => restore(asked.options(), cluster("restore")).await,
        Drill::BackupCut(asked) => backup_cut(asked.options(), cluster("backup-cut")).await,
        Drill::Queue(AskedQueue { asked, fault }) => {
            queue(asked.options(), cluster("queue"), *fault).await
        }
        Drill::Sqs(AskedQueue { asked, fault }) => {
            queue(asked.options(), cluster("sqs").with_front_ends(), *fault).await
        }
        Drill::Cache(AskedCache {
            asked,
            fault,
            policy,
        }) => cache(asked.options(), cluster("cache"), *fault, *policy).await,
        Drill::CacheRedis(it) => {
            let cluster = cluster("cache-redis").with_front_ends();
            cache(it.asked.options(), cluster, it.fault, it.policy).await
        }
        Drill::Model(asked) => model(asked.options(), cluster("model")).await,
        Drill::Topic(AskedQueue { asked, fault }) => {
            topic(asked.options(), cluster("topic"), *fault).await
        }
        Drill::TopicRate(asked) => topic_rate(asked.options(), cluster("topic-rate")).await,
        Drill::Evict(asked) => evict(asked.options(), cluster("evict")).await,
        Drill::Reclaim(asked) => asked.run(cluster("reclaim")).await,
        Drill::Load(asked) => load(asked.options()).await,
    }
}

fn conclude(drill: &Drill, outcome: &Outcome) -> anyhow::Result<ExitCode> {
    say(outcome.to_string().trim_end());
    match drill {
        Drill::Kill(_)
        | Drill::Pause(_)
        | Drill::Clock(_)
        | Drill::DiskFull(_)
        | Drill::BitRot(_)
        | Drill::Partition(_)
        | Drill::Gray(_)
        | Drill::Scale(_)
        | Drill::Roll(_)
        | Drill::Upgrade(_)
        | Drill::LoseDisk(_)
        | Drill::DriverKill(_)
        | Drill::Descriptors(_)
        | Drill::RemovedVoter(_)
        | Drill::Reclaim(_)
        | Drill::Recover(_)
        | Drill::Rotate(_)
        | Drill::Flood(_)
        | Drill::Overload(_)
        | Drill::Topic(_)
        | Drill::TopicRate(_)
        | Drill::Deadlock(_)
        | Drill::Model(_)
        | Drill::Queue(_)
        | Drill::Sqs(_)
        | Drill::Cache(_)
        | Drill::CacheRedis(_)
        | Drill::Evict(_)
        | Drill::BackupCut(_)
        | Drill::Restore(_) => outcome.figures.publish()?,
        // It runs where the cluster is, which may be a container that cannot write.
        Drill::Load(_) => outcome.figures.print()?,
    }
    if outcome.verdict.is_clean() {
        Ok(ExitCode::SUCCESS)
    } else {
        Ok(ExitCode::FAILURE)
    }
}
