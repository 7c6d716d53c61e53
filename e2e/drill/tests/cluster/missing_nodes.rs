//! What people are told when a node is missing.

use std::time::Duration;

use anyhow::ensure;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};

const LIMIT: Duration = Duration::from_secs(150);

#[tokio::test(flavor = "multi_thread")]
async fn status_says_when_the_majority_is_gone() -> anyhow::Result<()> {
    let options = ClusterOptions::new("minority").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        cluster.kill(2).await?;
        let status = cluster.lockstepctl(&["status"]).await?;
        ensure!(!status.contains("NO MAJORITY"), "{status}");
        cluster.kill(1).await?;
        let said = until("status says so", LIMIT / 3, || async {
            match cluster.lockstepctl(&["status"]).await {
                Ok(status) if status.contains("NO MAJORITY in 2 of 2 shards") => Ok(()),
                seen => Err(format!("{seen:?}")),
            }
        });
        Ok(said.await?)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_names_a_dead_peer_and_replace_says_what_it_waits_for() -> anyhow::Result<()> {
    let options = ClusterOptions::new("missing").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        const SILENT: &str = "a peer does not answer heartbeats";
        let warnings =
            |cluster: &Cluster| anyhow::Ok(cluster.said(0, SILENT)? + cluster.said(1, SILENT)?);
        let before = warnings(cluster)?;
        cluster.kill(2).await?;
        until("a leader warns", LIMIT / 3, || async {
            match warnings(cluster) {
                Ok(now) if now > before => Ok(()),
                seen => Err(format!("{seen:?}")),
            }
        })
        .await?;

        let script = "! lockstepctl node replace node-3 --timeout 5s 2>&1";
        let said = cluster.script(script, cluster.dir()).await?;
        let waiting = said.lines().find(|line| line.contains("waiting: node-3"));
        ensure!(
            waiting.is_some_and(|line| line.contains("add nodes")),
            "{said}"
        );
        Ok(())
    })
    .await
}
