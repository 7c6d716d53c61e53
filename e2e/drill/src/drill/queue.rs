//! Faults under producers and consumers: what is acknowledged is delivered, and keys keep their order.
//!
//! On a cluster with the ports for other protocols, the clients speak Amazon SQS's.

use std::time::Duration;

use anyhow::Context as _;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    console::say,
    figure::{Figures, Goal},
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use tokio::time::sleep;

use super::{
    DISK, DrillOptions, Outcome, SMALL_VOLUME,
    disk_full::fill,
    scale::{FOUNDERS, NODES, grow_and_shrink},
};
use crate::{
    checker::{Verdict, Violation},
    queues::{QueueLoad, Summary},
};

/// How long a pause or a cut lasts: longer than an election.
const LASTS: Duration = Duration::from_secs(4);
/// Few, so that logs are purged and bodies outlive them within seconds.
const SNAPSHOT_ENTRIES: u32 = 500;

/// The hard limit of a producer's wait, in seconds: a fault that [`LASTS`], a restart and an election, several times over.
pub(super) const GAP_LIMIT: Goal = Goal::never_above(25.0);

/// What happens to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum QueueFault {
    /// A node that leads a partition is killed with -9, and started again once the others serve.
    KillLeader,
    /// The same with a node that leads none.
    KillFollower,
    /// All nodes are, at once.
    KillAll,
    /// A node is stopped without noticing, and goes on.
    Pause,
    /// A node is cut off from the others.
    Cut,
    /// It is heard, and hears nobody.
    CutOneWay,
    /// Each node is restarted in order.
    Roll,
    /// A node is killed and loses its disk.
    LoseDisk,
    /// All disks fill up, and are relieved.
    DiskFull,
    /// All nodes lose power, and with it whatever they had not synced.
    PowerLoss,
    /// The cluster grows to five nodes, and shrinks again.
    Scale,
    /// One of these at random, except the last three.
    Any,
}

const EACH: [QueueFault; 8] = [
    QueueFault::KillLeader,
    QueueFault::KillFollower,
    QueueFault::KillAll,
    QueueFault::Pause,
    QueueFault::Cut,
    QueueFault::CutOneWay,
    QueueFault::Roll,
    QueueFault::LoseDisk,
];

/// Each cycle does something to the cluster while producers and consumers work, and waits until messages are published
/// and delivered again. In the end the queue is emptied, and all that was seen is judged.
///
/// # Errors
/// If the harness itself fails.
pub async fn queue(
    options: DrillOptions,
    cluster: ClusterOptions,
    fault: QueueFault,
) -> anyhow::Result<Outcome> {
    say(format_args!("queue drill, seed {}", options.seed));
    let mut rng = StdRng::seed_from_u64(options.seed);
    let cluster = cluster_for(fault, options.shards, cluster);
    if let Some(skipped) = Outcome::skipped(&cluster) {
        return Ok(skipped);
    }
    let mut cluster = Cluster::start(cluster).await?;
    let endpoints: Vec<_> = cluster.endpoints().into_iter().take(FOUNDERS).collect();
    let (load, name) = if cluster.options().front_ends {
        let ports = (0..FOUNDERS).map(|node| anyhow::Ok(cluster.addresses(node)?.sqs));
        let ports = ports.collect::<anyhow::Result<Vec<_>>>()?;
        let load = QueueLoad::through_sqs(&endpoints, &ports, options.clients, rng.random());
        (load.await?, "drill-sqs")
    } else {
        let load = QueueLoad::start(&endpoints, "drill", options.clients, rng.random());
        (load.await?, "drill-queue")
    };
    load.serving().await?;
    for cycle in 1..=options.cycles {
        let fault = draw(fault, &mut rng)?;
        let inflicted = inflict(&mut cluster, &load, fault, &mut rng).await;
        inflicted.map_err(|error| cluster.explain(error))?;
        say(format_args!(
            "cycle {cycle}/{}: {fault:?}; {} messages acknowledged",
            options.cycles,
            load.ledger().acknowledged()
        ));
    }
    let mut figures = Figures::new(name);
    figures.set("seed", options.seed);
    figures.set("fault", format!("{fault:?}"));
    let verdict = judge(&mut figures, load.finish().await?, gap_limit(fault));
    Ok(Outcome::of_cluster(cluster, figures, verdict).await)
}

/// The cluster that a fault needs.
pub(super) fn cluster_for(
    fault: QueueFault,
    shards: u32,
    cluster: ClusterOptions,
) -> ClusterOptions {
    let filled = (fault == QueueFault::DiskFull).then_some(SMALL_VOLUME);
    ClusterOptions {
        nodes: if fault == QueueFault::Scale {
            NODES
        } else {
            FOUNDERS
        },
        volumes: filled.or((fault == QueueFault::PowerLoss).then_some(DISK)),
        ..cluster
            .with_links()
            .with_shards(shards)
            .with_env("LOCKSTEP_SNAPSHOT_ENTRIES", SNAPSHOT_ENTRIES)
    }
}

/// The fault of one cycle.
pub(super) fn draw(fault: QueueFault, rng: &mut StdRng) -> anyhow::Result<QueueFault> {
    if fault == QueueFault::Any {
        return EACH.choose(rng).copied().context("there are faults");
    }
    Ok(fault)
}

/// None for full disks, which stay so for as long as the nodes take to notice.
pub(super) fn gap_limit(fault: QueueFault) -> Option<Goal> {
    (fault != QueueFault::DiskFull).then_some(GAP_LIMIT)
}

/// What the ledger shows, in figures and words.
pub(super) fn judge(figures: &mut Figures, summary: Summary, gap_limit: Option<Goal>) -> Verdict {
    let none = Goal::exactly(0.0);
    figures.judge("lost", summary.lost as f64, "count", none);
    figures.judge("out_of_order", summary.out_of_order as f64, "count", none);
    figures.judge("unexpected", summary.unexpected as f64, "count", none);
    figures.note("acknowledged", summary.acknowledged as f64, "count");
    figures.note("delivered_again", summary.again as f64, "count");
    figures.note("asked_again", summary.asked_again as f64, "count");
    figures.push(
        "longest_gap",
        summary.longest_stall.as_secs_f64(),
        "s",
        gap_limit,
    );
    let violations = summary.violations.into_iter();
    Verdict {
        violations: violations.map(|what| Violation::Unmet { what }).collect(),
        violation_count: summary.violation_count,
        ..Verdict::default()
    }
}

/// A node that leads one of the queue's partitions; or, for [`QueueFault::KillFollower`], that was made to lead none.
async fn victim(
    cluster: &Cluster,
    load: &QueueLoad,
    fault: QueueFault,
    rng: &mut StdRng,
) -> anyhow::Result<usize> {
    let shards = load.shards().await?;
    let leaders = cluster.wait_leaders("all shards are led", |_| true).await?;
    let leader = shards
        .choose(rng)
        .and_then(|shard| leaders.leader_of(*shard));
    let leader = leader.context("no partition is led")?;
    if fault != QueueFault::KillFollower {
        return Ok(leader);
    }
    let follower = (leader + 1) % FOUNDERS;
    for shard in shards {
        if leaders.leader_of(shard) == Some(follower) {
            cluster.make_leader(shard, leader).await?;
        }
    }
    Ok(follower)
}

/// Does something to the cluster, and waits until the queue serves again.
pub(super) async fn inflict(
    cluster: &mut Cluster,
    load: &QueueLoad,
    fault: QueueFault,
    rng: &mut StdRng,
) -> anyhow::Result<()> {
    let size = cluster.size();
    let victim = victim(cluster, load, fault, rng).await?;
    match fault {
        QueueFault::KillLeader | QueueFault::KillFollower | QueueFault::Any => {
            cluster.kill(victim).await?;
            load.serving().await?;
            cluster.restart(victim).await?;
        }
        QueueFault::PowerLoss => {
            cluster.cut_power().await?;
            cluster.spawn_all()?;
        }
        QueueFault::DiskFull => {
            fill(cluster).await?;
            sleep(LASTS).await;
            (0..size).try_for_each(|node| cluster.relieve(node))?;
        }
        QueueFault::Scale => grow_and_shrink(cluster).await?,
        QueueFault::KillAll => {
            cluster.kill_all().await?;
            cluster.spawn_all()?;
        }
        QueueFault::Pause => {
            cluster.pause(victim)?;
            sleep(LASTS).await;
            cluster.resume(victim)?;
        }
        QueueFault::Cut => {
            cluster.links()?.isolate(victim);
            sleep(LASTS).await;
            cluster.links()?.heal();
        }
        QueueFault::CutOneWay => {
            cluster.links()?.deafen(victim);
            sleep(LASTS).await;
            cluster.links()?.heal();
        }
        QueueFault::Roll => {
            for node in 0..size {
                cluster.terminate(node).await?;
                cluster.restart(node).await?;
                cluster.wait_all_ready().await?;
            }
        }
        QueueFault::LoseDisk => {
            cluster.kill(victim).await?;
            cluster.wipe(victim)?;
            cluster.restart(victim).await?;
            // Until then the next fault would be a second one, and take the majority away.
            cluster
                .wait_settled("the replicas are replaced", size)
                .await?;
        }
    }
    cluster.wait_all_ready().await?;
    load.serving().await
}
