//! The cache through the SDK on real nodes: what requests cost, and what watches report.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{bail, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use lockstep_client::{
    Cache, CacheEntry, CacheEvent, CacheWatch, Client, NamespaceSettings, Reason, RequestError,
};
use lockstep_harness::cluster::{Cluster, ClusterOptions, with_cluster};

use crate::clients::connect_node;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);
const NAMESPACE: &str = "flags";

/// A client of one node. The namespace exists.
async fn with_namespace(cluster: &Cluster, at: usize) -> anyhow::Result<Client> {
    let client = connect_node(cluster, at).await?;
    let settings = NamespaceSettings::default();
    client.namespaces().create(NAMESPACE, &settings).await?;
    Ok(client)
}

/// On one thread, so that the SDK sends the writes in one message.
#[tokio::test]
async fn writes_share_a_commit_and_reads_count_as_hits() -> anyhow::Result<()> {
    let options = ClusterOptions::new("cache-counts").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        cluster.wait_settled("the leaders are placed", 3).await?;
        let cache = with_namespace(cluster, 0).await?.cache(NAMESPACE);
        cache.put("key", "first").await?;
        try_join_all((0..20).map(|_| cache.put("key", "next").into_future())).await?;
        cache.get_many(["key"; 5]).await?;
        let other = with_namespace(cluster, 1).await?.cache(NAMESPACE);
        other.get("key").await?;
        other.put("key", "last").await?;
        let metrics = cluster.metrics(0).await?;
        for (name, expected) in [
            ("writes", 21.0),
            ("write_backs", 2.0),
            ("hits", 5.0),
            ("recalls", 2.0),
            ("downgrades", 1.0),
            ("lease_waits", 1.0),
            ("read_duration_seconds_count", 1.0),
            ("write_duration_seconds_count", 2.0),
        ] {
            let found = metrics.sum(&format!("lockstep_cache_{name}"));
            ensure!(found == expected, "{name}: {found}, not {expected}");
        }
        Ok(())
    })
    .await
}

/// The keys under `on/`, as a watch has reported them.
struct Mirror {
    watch: CacheWatch,
    keys: BTreeMap<Bytes, CacheEntry>,
}

impl Mirror {
    /// Applies events until there are so many keys, all with this value.
    async fn reach(&mut self, count: usize, value: &str) -> anyhow::Result<()> {
        while self.keys.len() != count || self.keys.values().any(|entry| entry.value != value) {
            match self.watch.next().await? {
                CacheEvent::Written { key, entry } => {
                    ensure!(key.starts_with(b"on/"), "{key:?}");
                    let version = entry.version;
                    let before = self.keys.insert(key, entry);
                    ensure!(before.is_none_or(|before| before.version <= version));
                }
                CacheEvent::Deleted { key } => drop(self.keys.remove(&key)),
                CacheEvent::Missed => bail!("changes were missed"),
            }
        }
        Ok(())
    }
}

/// Writes 24 keys inside the prefix, and as many outside.
async fn fill(cache: &Cache, value: &'static str) -> anyhow::Result<()> {
    let keys = (0..24).flat_map(|nth| [format!("on/{nth}"), format!("off/{nth}")]);
    Ok(cache.put_many(keys.map(|key| (key, value))).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_watch_outlives_its_node_and_the_leaders() -> anyhow::Result<()> {
    let options = ClusterOptions::new("cache-watch").with_shards(3);
    with_cluster(options, LIMIT, async |cluster| {
        cluster.wait_settled("the leaders are placed", 3).await?;
        let (stays, moves) = (
            with_namespace(cluster, 1).await?,
            with_namespace(cluster, 0).await?,
        );
        let cache = stays.cache(NAMESPACE);
        cache.put("on/earlier", "not reported").await?;
        let mut mirrors = Vec::new();
        for client in [&stays, &moves] {
            mirrors.push(Mirror {
                watch: client.cache(NAMESPACE).watch("on/").await?,
                keys: BTreeMap::new(),
            });
        }
        fill(&cache, "first").await?;
        for mirror in &mut mirrors {
            mirror.reach(24, "first").await?;
        }
        cluster.make_leader(1, 0).await?;
        cluster.kill(0).await?;
        fill(&cache, "second").await?;
        cache.delete("on/0").await?;
        cache.touch("on/1", Duration::from_millis(1)).await?;
        // Only now can it find another node: it has to catch up from its cursor.
        moves.set_endpoints(cluster.endpoints())?;
        for mirror in &mut mirrors {
            mirror.reach(22, "second").await?;
        }
        stays.namespaces().delete(NAMESPACE).await?;
        let ended = loop {
            if let Err(error) = mirrors[0].watch.next().await {
                break error;
            }
        };
        ensure!(
            matches!(&ended, RequestError::Refused(it) if it.reason == Reason::NamespaceGone),
            "{ended}"
        );
        Ok(())
    })
    .await
}

/// One of the four nodes has no replica of the shard.
#[tokio::test(flavor = "multi_thread")]
async fn watches_that_share_a_node_get_their_keys_and_end_with_their_namespace()
-> anyhow::Result<()> {
    const PREFIXES: [&str; 4] = ["on/", "on/1", "on/2", "off/"];
    const KEYS: [&str; 4] = ["other", "on/1", "off/1", "on/2"];
    let options = ClusterOptions {
        nodes: 4,
        founders: 4,
        ..ClusterOptions::new("cache-watches").with_shards(1)
    };
    with_cluster(options, LIMIT, async |cluster| {
        cluster.wait_settled("the leaders are placed", 4).await?;
        let (mut clients, mut watches) = (Vec::new(), Vec::new());
        for at in 0..4 {
            let client = with_namespace(cluster, at).await?;
            for prefix in PREFIXES {
                watches.push((prefix, client.cache(NAMESPACE).watch(prefix).await?));
            }
            clients.push(client);
        }
        let cache = clients[0].cache(NAMESPACE);
        for key in KEYS {
            cache.put(key, "value").await?;
            for (prefix, watch) in watches.iter_mut().filter(|(it, _)| key.starts_with(*it)) {
                // An event may be repeated, so those of earlier keys are skipped.
                loop {
                    match watch.next().await? {
                        CacheEvent::Written { key: found, .. } if found == key => break,
                        CacheEvent::Written { key: earlier, .. } => {
                            ensure!(earlier.starts_with(prefix.as_bytes()), "{earlier:?}");
                        }
                        event @ (CacheEvent::Deleted { .. } | CacheEvent::Missed) => {
                            bail!("{event:?}")
                        }
                    }
                }
            }
        }
        clients[0].namespaces().delete(NAMESPACE).await?;
        for (_, watch) in &mut watches {
            let ended = loop {
                if let Err(error) = watch.next().await {
                    break error;
                }
            };
            ensure!(
                matches!(&ended, RequestError::Refused(it) if it.reason == Reason::NamespaceGone),
                "{ended}"
            );
        }
        Ok(())
    })
    .await
}

/// After a restart the shards may know their state only from snapshots.
#[tokio::test(flavor = "multi_thread")]
async fn the_command_line_watches_a_restarted_cluster() -> anyhow::Result<()> {
    let options = ClusterOptions::new("cache-watch-cli").with_shards(3);
    with_cluster(options, LIMIT, async |cluster| {
        let cache = with_namespace(cluster, 0).await?.cache(NAMESPACE);
        cluster.terminate_all().await?;
        cluster.spawn_all()?;
        cluster.wait_all_ready().await?;
        let writing = async {
            loop {
                if let Err(error) = cache.put("dark", "on").await {
                    break error;
                }
            }
        };
        let watching = async {
            let watch = ["cache", "watch", NAMESPACE, "da", "--count", "1"];
            let shown = cluster.lockstepctl(&watch).await?;
            ensure!(shown.trim() == "written  dark  on", "{shown}");
            let json = [&watch[..], &["-o", "json"]].concat();
            let shown = cluster.lockstepctl(&json).await?;
            let expected = r#"{"event":"written","key":"dark","value":"on","version":"#;
            ensure!(shown.starts_with(expected), "{shown}");
            Ok(())
        };
        tokio::select! {
            error = writing => Err(error.into()),
            watched = watching => watched,
        }
    })
    .await
}
