//! A node that serves stays ready while it receives replicas over slow links.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::ensure;
use lockstep_client::SessionOptions;
use lockstep_drill::load::ballast;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    link::LinkMode,
    poll::until,
};

use crate::clients::connect_to;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);
/// For all moves.
const MOVES: Duration = Duration::from_secs(120);
/// The node that goes. The others stay.
const LAST: usize = 3;
/// With the meta shard there are four, so each of four nodes has three replicas.
const SHARDS: u32 = 3;
/// A mebibyte for each shard: a snapshot of one takes a second.
const BALLAST_BYTES: usize = 3 << 20;
const DELAY: Duration = Duration::from_millis(15);

fn options(name: &str) -> ClusterOptions {
    ClusterOptions {
        nodes: LAST + 1,
        founders: LAST + 1,
        ..ClusterOptions::new(name)
            .with_shards(SHARDS)
            .with_links()
            .with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 20)
            .with_env("LOCKSTEP_SNAPSHOT_MIB_PER_SECOND", 1)
    }
}

async fn fill_and_slow_down(cluster: &Cluster) -> anyhow::Result<()> {
    cluster.wait_settled("all have replicas", LAST + 1).await?;
    ballast::place(cluster.sessions(0)?, cluster.locks(0)?, BALLAST_BYTES).await?;
    let links = cluster.links()?;
    for from in 0..=LAST {
        for to in (0..=LAST).filter(|to| *to != from) {
            links.set(from, to, LinkMode::Delay(DELAY));
        }
    }
    Ok(())
}

/// Asks the nodes that stay whether they are ready, until each of them votes in every shard.
async fn watch_moves(cluster: &Cluster) -> anyhow::Result<()> {
    let has_seen_learner = AtomicBool::new(false);
    let unready = until("the replicas have moved", MOVES, || async {
        for at in 0..LAST {
            // A busy machine may delay an answer, or make a node miss its peers. Neither is about replicas.
            let answer = cluster.http(at, "/readyz").await.ok();
            if let Some(answer) = answer.filter(|answer| answer.status != 200)
                && !answer.body.contains("serves no clients")
            {
                return Ok(Some(format!("node-{}: {}", at + 1, answer.body)));
            }
        }
        let status = cluster.status(0).await;
        let status = status.map_err(|error| format!("{error:#}"))?;
        let mut replicas = status.shards.iter().flat_map(|shard| &shard.replicas);
        let is_moving = replicas.any(|replica| !replica.voter);
        has_seen_learner.fetch_or(is_moving, Ordering::Relaxed);
        let name = format!("node-{}", LAST + 1);
        let mut nodes = status.nodes.iter();
        if is_moving || nodes.any(|node| node.name == name && node.shards_placed > 0) {
            return Err(format!("{:?}", status.obstacles));
        }
        Ok(None)
    })
    .await?;
    ensure!(unready.is_none(), "{unready:?}");
    ensure!(
        has_seen_learner.load(Ordering::Relaxed),
        "no replica was seen to move"
    );
    Ok(())
}

/// Runs `begin`, and watches the moves that follow while a client takes locks in every shard.
async fn stays_ready_under_load(
    cluster: &Cluster,
    begin: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let client = connect_to(cluster.endpoints().into_iter().take(LAST)).await?;
    let options = SessionOptions {
        ttl: Duration::from_secs(60),
        ..SessionOptions::default()
    };
    let session = client.open_session(options).await?;
    let has_moved = AtomicBool::new(false);
    let load = async {
        let mut granted = 0_u32;
        while granted == 0 || !has_moved.load(Ordering::Relaxed) {
            let name = format!("load-{granted}");
            let lock = session.lock(name.as_str());
            lock.acquire().await?.release().await?;
            granted += 1;
        }
        anyhow::Ok(())
    };
    let moves = async {
        tokio::try_join!(Box::pin(begin), Box::pin(watch_moves(cluster)))?;
        has_moved.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    tokio::try_join!(Box::pin(load), Box::pin(moves))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn no_voter_turns_unready_during_a_scale_down() -> anyhow::Result<()> {
    with_cluster(options("ready-drain"), LIMIT, async |cluster| {
        fill_and_slow_down(cluster).await?;
        Box::pin(stays_ready_under_load(cluster, cluster.drain(LAST))).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn no_voter_turns_unready_during_a_repair() -> anyhow::Result<()> {
    with_cluster(options("ready-repair"), LIMIT, async |cluster| {
        fill_and_slow_down(cluster).await?;
        cluster.kill(LAST).await?;
        cluster
            .wait_leaders("the others lead", |at| at != LAST)
            .await?;
        Box::pin(stays_ready_under_load(cluster, cluster.replace(LAST))).await
    })
    .await
}
