//! No cluster is founded that is open to the network, unless its owner asks for one.

use std::{fs, time::Duration};

use anyhow::ensure;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, READY_LIMIT, with_cluster},
    poll::until,
};

const LIMIT: Duration = Duration::from_secs(180);

/// Starts a node whose HTTP port listens on all addresses.
fn spawn_open(cluster: &mut Cluster, at: usize, insecure: &str) -> anyhow::Result<()> {
    let listen = format!("0.0.0.0:{}", cluster.addresses(at)?.http.port());
    let env = [
        ("LOCKSTEP_HTTP_LISTEN", &*listen),
        ("LOCKSTEP_INSECURE", insecure),
    ];
    cluster.spawn_with(at, &env)
}

async fn logs_refusal(cluster: &Cluster, at: usize, words: &str) -> anyhow::Result<()> {
    let log = cluster.dir().join(format!("node-{}.log", at + 1));
    let is_refusal = |line: &str| line.contains("founds no cluster") && line.contains(words);
    let logged = until("the refusal is logged", READY_LIMIT, || async {
        let log = fs::read_to_string(&log).map_err(|error| error.to_string())?;
        let found = log.lines().any(is_refusal);
        found.then_some(()).ok_or_else(|| "not yet".to_owned())
    });
    Ok(logged.await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_founding_of_an_open_cluster_needs_insecure() -> anyhow::Result<()> {
    let options = ClusterOptions::new("test-insecure").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let peers: Vec<_> = (0..3).map(|at| cluster.peer_endpoint(at)).collect();
        let mut peers: Vec<(String, usize)> = peers.into_iter().flatten().zip(0..).collect();
        peers.sort();
        let [(_, first), (_, second), (_, third)] = peers[..] else {
            anyhow::bail!("three nodes");
        };
        cluster.kill_all().await?;
        for at in 0..3 {
            cluster.wipe(at)?;
            spawn_open(cluster, at, "")?;
        }
        ensure!(!cluster.wait_exit(first, READY_LIMIT).await?.success());
        logs_refusal(cluster, first, "LOCKSTEP_INSECURE").await?;

        // One founder's word does not count for the others.
        spawn_open(cluster, first, "true")?;
        logs_refusal(cluster, first, &peers[1].0).await?;
        for at in [second, third] {
            cluster.kill(at).await?;
            spawn_open(cluster, at, "true")?;
        }
        cluster.wait_all_ready().await?;

        // Directories go on, and an empty node joins, even if it is the first of the founders.
        cluster.kill_all().await?;
        cluster.wipe(first)?;
        for at in 0..3 {
            spawn_open(cluster, at, "")?;
        }
        cluster.wait_ready(second).await?;
        cluster.wait_ready(third).await?;
        cluster.wait_ready(first).await
    })
    .await
}
