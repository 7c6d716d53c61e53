//! Messages go through a queue while a node is killed: as many come out as went in.

use std::time::Duration;

use anyhow::Context;
use lockstep_harness::{cluster::Cluster, poll::until, queues::QueueLoad};

use super::stage::Stage;

/// Half of them produce, half consume.
const CLIENTS: usize = 8;
/// Messages before the node is killed, and after it.
const MESSAGES: u64 = 300;
/// How long they may take on a busy machine.
const LIMIT: Duration = Duration::from_secs(60);

pub(super) async fn show(stage: &Stage, cluster: &mut Cluster) -> anyhow::Result<()> {
    stage.heading(5, "A queue loses nothing, although a node is killed");
    let load = QueueLoad::start(&cluster.endpoints(), "demo", CLIENTS, rand::random()).await?;
    acknowledged(&load, MESSAGES).await?;
    stage.tell("4 producers and 4 consumers are at work");
    let victim = cluster
        .leader_of(1)
        .await
        .context("shard 1 has no leader")?;
    cluster.kill(victim).await?;
    stage.tell(format_args!("kill -9 of node-{}", victim + 1));
    acknowledged(&load, 2 * MESSAGES).await?;
    cluster.restart(victim).await?;
    let summary = load.finish().await?;
    stage.holds(
        format_args!(
            "all {} messages that were acknowledged were delivered, and each key in its order",
            summary.acknowledged
        ),
        summary.lost == 0 && summary.violation_count == 0,
    )
}

async fn acknowledged(load: &QueueLoad, count: u64) -> anyhow::Result<()> {
    let enough = until(format!("{count} messages are stored"), LIMIT, || async {
        match load.ledger().acknowledged() {
            stored if stored >= count => Ok(()),
            stored => Err(format!("{stored} are")),
        }
    });
    Ok(enough.await?)
}
