//! Replicas compare their states, and name the one that differs.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use lockstep_client::{NamespaceSettings, QueueSettings, SessionOptions};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};

use crate::clients::connect;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(150);
/// For one condition.
const STEP: Duration = Duration::from_secs(30);
const SHARD: u32 = 1;
const CHECKS: &str = "lockstep_digest_checks_total";
const DIVERGED: &str = "lockstep_replica_diverged";

async fn grows_by(cluster: &Cluster, at: usize, name: &str, more: f64) -> anyhow::Result<()> {
    let enough = cluster.metrics(at).await?.sum(name) + more;
    let grown = until(format!("{name} is {enough}"), STEP, || async {
        let samples = cluster.metrics(at).await;
        let now = samples.map_err(|error| format!("{error:#}"))?.sum(name);
        (now >= enough).then_some(()).ok_or(now.to_string())
    });
    Ok(grown.await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_replicas_agree_under_load_and_idle_ones_are_left_alone() -> anyhow::Result<()> {
    let options = ClusterOptions::new("test-digests")
        .with_shards(1)
        .with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 20)
        .with_env("LOCKSTEP_COMPARE_EVERY_MS", 50);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        client
            .namespaces()
            .create("n", &NamespaceSettings::default())
            .await?;
        client
            .queues()
            .create("q", &QueueSettings::default())
            .await?;
        let session = client.open_session(SessionOptions::default()).await?;
        let (cache, producer) = (client.cache("n"), client.queues().producer("q"));
        let work = async || -> anyhow::Result<()> {
            for nth in 0..20 {
                session.lock("l").acquire().await?.release().await?;
                cache.put(nth.to_string(), "v").await?;
                producer.send("m").await?.await?;
            }
            Ok(())
        };
        // One follower restores its own snapshot and then the leader's; the other never does.
        let follower = (cluster.leader_of(SHARD).await.context("no leader")? + 1) % 3;
        work().await?;
        cluster.terminate(follower).await?;
        work().await?;
        cluster.restart(follower).await?;
        work().await?;
        session.close().await?;
        producer.close().await;
        cluster
            .compare_replicas()
            .await
            .map_err(anyhow::Error::msg)?;
        let table = cluster.lockstepctl(&["shard", "compare"]).await?;
        ensure!(table.matches("agrees").count() == 6, "{table}");

        // Chores and handovers still write now and then, but not a marker for each comparison.
        let entries = async || {
            let samples = cluster.metrics(follower).await?;
            anyhow::Ok(samples.sum("lockstep_raft_applied_index"))
        };
        let before = entries().await?;
        grows_by(cluster, follower, CHECKS, 60.0).await?;
        let written = entries().await? - before;
        ensure!(written < 20.0, "60 comparisons wrote {written} entries");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_planted_divergence_is_reported_and_repaired_by_the_cluster_itself() -> anyhow::Result<()>
{
    const PLANTED: usize = 1;
    let options = ClusterOptions::new("test-diverged")
        .with_shards(1)
        .with_env("LOCKSTEP_COMPARE_EVERY_MS", 1_000);
    with_cluster(options, LIMIT, async |cluster| {
        cluster.terminate(PLANTED).await?;
        cluster.spawn_with(PLANTED, &[("LOCKSTEP_DIVERGE", "1")])?;
        until("the replica is marked", STEP, || async {
            let samples = cluster.metrics(PLANTED).await;
            let samples = samples.map_err(|error| format!("{error:#}"))?;
            let marked = samples.of_shard(DIVERGED, SHARD);
            marked.filter(|it| *it > 0.5).ok_or(format!("{marked:?}"))
        })
        .await?;
        let named = "the state on node-2 is not that of the majority";
        ensure!(cluster.said(PLANTED, named)? > 0);
        for other in [0, 2] {
            ensure!(cluster.metrics(other).await?.sum(DIVERGED) < 0.5);
        }
        let found = cluster.compare_replicas().await;
        ensure!(
            found.as_ref().is_err_and(|it| it.contains("diverged")),
            "a drill would end with {found:?}"
        );
        let rebuilt = until("the replica is rebuilt", STEP, || async {
            let compared = cluster.lockstepctl(&["shard", "compare"]).await;
            compared.map_err(|error| format!("{error:#}"))
        });
        rebuilt.await?;
        ensure!(cluster.said(PLANTED, "emptied a damaged replica")? == 1);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_copy_of_a_diverged_leader_does_not_outvote_the_good_replica() -> anyhow::Result<()> {
    const DIVERGES: usize = 0;
    const COPIES: usize = 1;
    let options = ClusterOptions::new("test-copied")
        .with_shards(1)
        .with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 20)
        .with_env("LOCKSTEP_COMPARE_EVERY_MS", 3_600_000);
    with_cluster(options, LIMIT, async |cluster| {
        cluster.terminate(DIVERGES).await?;
        cluster.spawn_with(DIVERGES, &[("LOCKSTEP_DIVERGE", "1")])?;
        cluster.wait_ready(DIVERGES).await?;
        cluster.terminate(COPIES).await?;
        // The good replica avoids leading from now on, even if this attempt fails.
        let _ = cluster.lockstepctl(&["leader", "transfer", "node-3"]).await;
        cluster
            .wait_leaders("node-1 leads", |at| at == DIVERGES)
            .await?;
        let client = connect(cluster).await?;
        let session = client.open_session(SessionOptions::default()).await?;
        until("the log is purged", STEP, || async {
            let purged = async {
                session.lock("l").acquire().await?.release().await?;
                let samples = cluster.metrics(DIVERGES).await?;
                let purged = samples.of_shard("lockstep_raft_purged_index", SHARD);
                ensure!(purged > Some(40.0), "only to {purged:?}");
                anyhow::Ok(())
            };
            purged.await.map_err(|error| format!("{error:#}"))
        })
        .await?;
        cluster.restart(COPIES).await?;
        cluster.wait_converged().await?;
        ensure!(cluster.said(COPIES, "snapshot received")? > 0);
        // The mark outlasts the process.
        cluster.terminate(COPIES).await?;
        cluster.restart(COPIES).await?;
        let said = cluster.script("lockstepctl shard compare 2>&1 || true", cluster.dir());
        let said = said.await?;
        ensure!(said.matches("undecided").count() >= 3, "{said}");
        ensure!(cluster.said(2, "is not that of the majority")? == 0);
        Ok(())
    })
    .await
}
