//! The faults of the queue drill under a topic: each subscription gets what was confirmed, once, and keys keep their order.

use anyhow::Context as _;
use futures::future::try_join_all;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    console::say,
    figure::Figures,
};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

use super::{
    DrillOptions, Outcome, QueueFault,
    queue::{cluster_for, draw, gap_limit, inflict, judge},
    scale::FOUNDERS,
};
use crate::queues::{QueueLoad, TopicLoad};

/// As [`super::queue()`], with producers that publish to a topic of three subscriptions. Its figures count each copy of
/// a message.
///
/// # Errors
/// If the harness itself fails.
pub async fn topic(
    options: DrillOptions,
    cluster: ClusterOptions,
    fault: QueueFault,
) -> anyhow::Result<Outcome> {
    say(format_args!("topic drill, seed {}", options.seed));
    let mut rng = StdRng::seed_from_u64(options.seed);
    let cluster = cluster_for(fault, options.shards, cluster);
    if let Some(skipped) = Outcome::skipped(&cluster) {
        return Ok(skipped);
    }
    let mut cluster = Cluster::start(cluster).await?;
    let endpoints: Vec<_> = cluster.endpoints().into_iter().take(FOUNDERS).collect();
    let load = TopicLoad::start(&endpoints, options.clients, rng.random()).await?;
    let queues = load.subscriptions();
    let serving = || try_join_all(queues.iter().map(QueueLoad::serving));
    serving().await?;
    for cycle in 1..=options.cycles {
        let fault = draw(fault, &mut rng)?;
        let aim = queues.choose(&mut rng).context("there are subscriptions")?;
        let inflicted = inflict(&mut cluster, aim, fault, &mut rng).await;
        inflicted.map_err(|error| cluster.explain(error))?;
        serving().await.map_err(|error| cluster.explain(error))?;
        let copies: u64 = queues.iter().map(|it| it.ledger().acknowledged()).sum();
        let cycles = options.cycles;
        say(format_args!(
            "cycle {cycle}/{cycles}: {fault:?}; {copies} copies acknowledged"
        ));
    }
    let mut figures = Figures::new("drill-topic");
    figures.set("seed", options.seed);
    figures.set("fault", format!("{fault:?}"));
    figures.set("subscriptions", queues.len());
    let verdict = judge(&mut figures, load.finish().await?, gap_limit(fault));
    Ok(Outcome::of_cluster(cluster, figures, verdict).await)
}
