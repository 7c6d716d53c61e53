//! Reads that take no line still see the latest value.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use lockstep_client::{NamespaceSettings, WritePolicy};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use redis::{AsyncConnectionConfig, RedisResult, aio::MultiplexedConnection, cmd, pipe};
use tokio::time::timeout;

use crate::clients::connect_node;

/// For the whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);

async fn redis_port(cluster: &Cluster, at: usize) -> anyhow::Result<MultiplexedConnection> {
    let client = redis::Client::open(format!("redis://{}", cluster.addresses(at)?.redis))?;
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    Ok(client
        .get_multiplexed_async_connection_with_config(&config)
        .await?)
}

async fn get(port: &mut MultiplexedConnection, key: &str) -> RedisResult<Option<String>> {
    cmd("GET").arg(key).query_async(port).await
}

/// Repeats a check that may be false while a busy machine lets leases lapse.
async fn eventually(
    what: &str,
    check: impl AsyncFn() -> anyhow::Result<bool>,
) -> anyhow::Result<()> {
    until(what, LIMIT / 4, || async {
        match check().await {
            Ok(false) => Err("not yet".to_owned()),
            done => Ok(done.map(drop)),
        }
    })
    .await?
}

/// True if no write had to recall a line.
async fn read_after_writes(cluster: &Cluster) -> anyhow::Result<bool> {
    let recalls = async || {
        let mut sum = 0.0;
        for at in 0..3 {
            sum += cluster.metrics(at).await?.sum("lockstep_cache_recalls");
        }
        anyhow::Ok(sum)
    };
    let before = recalls().await?;
    for writer in 0..3 {
        let values: Vec<_> = (0..100).map(|key| format!("{key} by {writer}")).collect();
        let (mut sets, mut gets) = (pipe(), pipe());
        for (key, value) in values.iter().enumerate() {
            sets.cmd("SET").arg(key).arg(value);
            gets.cmd("GET").arg(key);
        }
        sets.exec_async(&mut redis_port(cluster, writer).await?)
            .await?;
        for reader in 0..3 {
            let mut port = redis_port(cluster, reader).await?;
            // A connection's first read takes the general path.
            for _ in 0..2 {
                let found: Vec<String> = gets.query_async(&mut port).await?;
                ensure!(found == values, "node {reader}: {found:?}");
            }
        }
    }
    Ok(recalls().await? == before)
}

/// True if a node that does not lead has answered from a line.
async fn read_hot_key(cluster: &Cluster) -> anyhow::Result<bool> {
    let Some(leader) = cluster.leader_of(1).await else {
        return Ok(false);
    };
    let at = (leader + 1) % 3;
    let hits = async || anyhow::Ok(cluster.metrics(at).await?.sum("lockstep_cache_hits"));
    let (before, mut port) = (hits().await?, redis_port(cluster, at).await?);
    ensure!(get(&mut port, "hot").await?.is_none());
    Ok(hits().await? > before)
}

/// Far more misses than a node takes lines for, of keys whose writes the home has not seen yet. True if all reads saw
/// them, which `back-local` promises unless a lease runs out.
async fn read_uncommitted(cluster: &Cluster) -> anyhow::Result<bool> {
    let settings = NamespaceSettings {
        write_policy: WritePolicy::BackLocal {
            delay: Duration::from_secs(5),
        },
        ..NamespaceSettings::default()
    };
    connect_node(cluster, 0)
        .await?
        .namespaces()
        .create("local", &settings)
        .await?;
    let keys: Vec<_> = (0..700).map(|key| key.to_string()).collect();
    for (writer, value) in ["first", "second", "third"].into_iter().enumerate() {
        let reader = connect_node(cluster, (writer + 1) % 3).await?;
        let writer = connect_node(cluster, writer).await?;
        writer
            .cache("local")
            .put_many(keys.iter().map(|key| (key, value)))
            .await?;
        for found in reader.cache("local").get_many(&keys).await? {
            if found.is_none_or(|it| it.value != value) {
                return Ok(false);
            }
        }
    }
    Ok(true)
}

/// The leader hears nothing of its successor, so only its lease stops it.
async fn read_at_deposed_leader(cluster: &Cluster) -> anyhow::Result<()> {
    let leader = until("a leader", LIMIT / 4, || async {
        cluster.leader_of(1).await.ok_or_else(|| "none".to_owned())
    });
    let leader = leader.await?;
    let mut port = redis_port(cluster, leader).await?;
    get(&mut port, "7").await?.context("the key is gone")?;
    let mut other = redis_port(cluster, leader).await?;
    cmd("HSET")
        .arg("hash")
        .arg("field")
        .arg("old")
        .exec_async(&mut other)
        .await?;
    let writer = connect_node(cluster, (leader + 1) % 3).await?;
    cluster.links()?.isolate(leader);
    writer.cache("redis-0").put("7", "new").await?;
    writer.cache("redis-0").delete("hash").await?;
    // A stale answer would come at once; an error or none is right.
    if let Ok(Ok(found)) = timeout(Duration::from_millis(400), get(&mut port, "7")).await {
        ensure!(found.as_deref() == Some("new"), "{found:?}");
    }
    let mut length = cmd("HLEN");
    let length = length.arg("hash").query_async::<u64>(&mut other);
    if let Ok(Ok(found)) = timeout(Duration::from_millis(400), length).await {
        ensure!(found == 0, "the deleted hash has {found} fields");
    }
    cluster.links()?.heal();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_hot_keys_get_lines_and_no_read_is_stale() -> anyhow::Result<()> {
    let options = ClusterOptions::new("direct-reads")
        .with_shards(1)
        .with_front_ends()
        .with_links()
        .with_env("LOCKSTEP_NOTICE_CUTS_AFTER_MS", 60_000);
    with_cluster(options, LIMIT, async |cluster| {
        let cluster = &*cluster;
        eventually("reads leave no lines", async || {
            read_after_writes(cluster).await
        })
        .await?;
        eventually("a hot key has its line", async || {
            read_hot_key(cluster).await
        })
        .await?;
        eventually("delayed writes are seen", async || {
            read_uncommitted(cluster).await
        })
        .await?;
        read_at_deposed_leader(cluster).await
    })
    .await
}
