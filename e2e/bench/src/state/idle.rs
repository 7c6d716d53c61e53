//! What a node costs that holds many shards of which nobody wants anything.

use std::time::Duration;

use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    figure::{Figures, Goal},
};
use tokio::time::sleep;

use super::MIB;
use crate::{
    peer::lockstep::start_nodes,
    usage::{ProcessId, Usage, resident},
};

/// For how long nobody wants anything.
const IDLE: Duration = Duration::from_secs(10);
/// What was agreed, for 256 shards.
const MEMORY_GOAL: Goal = Goal::at_most(200.0);

/// Starts three nodes with so many shards, each with a replica on every node.
///
/// # Errors
/// If the cluster fails.
pub async fn run(shards: u32, figures: &mut Figures) -> anyhow::Result<()> {
    let options = ClusterOptions {
        own_group: true,
        shards,
        ..ClusterOptions::new("idle")
    };
    let (mut cluster, servers) = start_nodes(options).await?;
    let ran = measure(&cluster, &servers, figures).await;
    ran.map_err(|error| cluster.explain(error))
}

async fn measure(
    cluster: &Cluster,
    servers: &[ProcessId],
    figures: &mut Figures,
) -> anyhow::Result<()> {
    let shards = cluster.options().shards;
    figures.set("shards", shards);
    cluster
        .wait_settled("all replicas are in place", servers.len())
        .await?;
    let before = Usage::now(servers)?;
    sleep(IDLE).await;
    let used = Usage::now(servers)?.since(before).servers;
    let mut most = 0.0_f64;
    for server in servers {
        most = most.max(resident(*server)?);
    }
    let name = format!("idle_{shards}_shards_memory");
    figures.judge(&name, most / MIB, "MiB", MEMORY_GOAL);
    let of_node = used / IDLE.as_secs_f64() / servers.len() as f64;
    let name = format!("idle_{shards}_shards_processors");
    figures.note(&name, of_node, "processors");
    Ok(())
}
