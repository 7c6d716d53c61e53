//! Namespaces keep to their limits, by refusing or by evicting, and the cache leaves locks their memory.

use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures::future::{join_all, try_join_all};
use lockstep_client::{
    Cache, CacheError, Client, Eviction, NamespaceSettings, QueueSettings, Reason, RequestError,
    SessionOptions, WritePolicy,
};
use lockstep_drill::drill::{EvictOptions, evict};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::clients::{connect, connect_node};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);
/// For one condition.
const SOON: Duration = Duration::from_secs(40);
/// Of the one shard.
const MAX_BYTES: u64 = 100_000;
/// With a key of [`key`], 1,000 bytes.
const VALUE: &[u8] = &[7; 994];

async fn client_of_each(cluster: &Cluster) -> anyhow::Result<[Client; 3]> {
    let clients = (0..cluster.size()).map(|at| connect_node(cluster, at));
    let clients = try_join_all(clients).await?;
    clients.try_into().ok().context("not three nodes")
}

fn key(nth: usize) -> String {
    format!("{nth:06}")
}

fn limited(write_policy: WritePolicy) -> NamespaceSettings {
    NamespaceSettings {
        write_policy,
        max_bytes: Some(MAX_BYTES),
        ..NamespaceSettings::default()
    }
}

/// False if the namespace is full.
async fn put(cache: &Cache, key: &str, value: &'static [u8]) -> anyhow::Result<bool> {
    match cache.put(key, value).await {
        Ok(_) => Ok(true),
        Err(CacheError::Refused(error)) if error.reason == Reason::NamespaceFull => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// Writes five times the limit through all nodes at once. The keys that were taken.
async fn flood(caches: &[Cache]) -> anyhow::Result<Vec<String>> {
    let puts = caches
        .iter()
        .cycle()
        .zip(0..500)
        .map(|(cache, nth)| async move {
            anyhow::Ok(put(cache, &key(nth), VALUE).await?.then(|| key(nth)))
        });
    Ok(try_join_all(puts).await?.into_iter().flatten().collect())
}

/// Waits until a namespace has between nine tenths of `most` and all of it.
async fn settles_at(client: &Client, name: &str, most: u64) -> anyhow::Result<()> {
    let settled = until("the namespace is at its limit", SOON, || async {
        let found = client.namespaces().get(name).await;
        match found.map_err(|error| error.to_string())?.bytes {
            bytes if (most / 10 * 9..=most).contains(&bytes) => Ok(()),
            bytes => Err(format!("{name}: {bytes} bytes")),
        }
    });
    Ok(settled.await?)
}

const POLICIES: [(&str, WritePolicy); 3] = [
    ("back", WritePolicy::Back),
    ("through", WritePolicy::Through),
    (
        "local",
        WritePolicy::BackLocal {
            delay: Duration::from_secs(10),
        },
    ),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_full_namespace_refuses_only_what_does_not_fit() -> anyhow::Result<()> {
    let options = ClusterOptions::new("cache-full").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let clients = client_of_each(cluster).await?;
        let namespaces = clients[0].namespaces();
        for (name, policy) in POLICIES {
            namespaces.create(name, &limited(policy)).await?;
            let caches = clients.each_ref().map(|client| client.cache(name));
            let taken = flood(&caches).await?;
            ensure!(taken.len() == 100, "{name}: {} values", taken.len());
            let cache = &caches[1];
            ensure!(put(cache, &taken[0], VALUE).await?, "{name}: the same size");
            ensure!(!put(cache, &taken[0], &[7; 995]).await?, "{name}: larger");
            ensure!(cache.increment("n", 1).await.is_err(), "{name}: a counter");
            let unmet = cache.put(&taken[0], &[7; 999][..]).if_absent().await?;
            ensure!(!unmet.is_written(), "{name}: a condition");
            ensure!(put(cache, &taken[0], &[7; 494]).await?, "{name}: smaller");
            ensure!(put(cache, &key(900), &[7; 494]).await?, "{name}: freed");
            ensure!(cache.delete(&taken[1]).await?.is_written());
            ensure!(put(cache, &key(901), VALUE).await?, "{name}: deleted");
            ensure!(!put(cache, &key(902), b"").await?, "{name}: full again");
        }
        namespaces
            .create("brief", &limited(WritePolicy::Back))
            .await?;
        let cache = clients[1].cache("brief");
        for nth in 0..5 {
            // It fits only because the one before has expired, deleted or not.
            let written = cache.put(key(nth), &[7; 90_000][..]);
            ensure!(written.ttl(Duration::from_millis(1)).await?.is_written());
            sleep(Duration::from_millis(2)).await;
        }
        // The other nodes remember it without a limit.
        namespaces
            .create("late", &NamespaceSettings::default())
            .await?;
        let caches = clients.each_ref().map(|client| client.cache("late"));
        try_join_all(caches.iter().map(|cache| cache.get("k"))).await?;
        namespaces
            .change("late", |it| it.max_bytes = Some(MAX_BYTES))
            .await?;
        let taken = flood(&caches).await?.len();
        ensure!(taken == 100, "{taken} values under a new limit");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evicting_namespace_takes_every_write_and_keeps_its_size() -> anyhow::Result<()> {
    let options = ClusterOptions::new("cache-evict").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let clients = client_of_each(cluster).await?;
        let namespaces = clients[0].namespaces();
        let unlimited = NamespaceSettings::default();
        let refused = namespaces
            .create_with_eviction("no", &unlimited, Eviction::Lru)
            .await;
        let Err(RequestError::Refused(refused)) = refused else {
            bail!("eviction without a limit: {refused:?}");
        };
        ensure!(refused.message.contains("set max_bytes"), "{refused}");
        for (name, policy) in POLICIES {
            namespaces
                .create_with_eviction(name, &limited(policy), Eviction::Lru)
                .await?;
            let caches = clients.each_ref().map(|client| client.cache(name));
            ensure!(flood(&caches).await?.len() == 500, "{name} refuses");
            // Has all that was acknowledged committed.
            let _first = caches[0].keys("", 1, "").await?;
            settles_at(&clients[0], name, MAX_BYTES).await?;
        }
        let cache = clients[1].cache("back");
        ensure!(put(&cache, "large", &[7; 99_000]).await?);
        ensure!(cache.get("large").await?.is_some());
        let refused = cache.put("huge", &[7; 100_000][..]).await;
        let Err(CacheError::Refused(refused)) = refused else {
            bail!("a value above the limit: {refused:?}");
        };
        ensure!(refused.reason == Reason::ValueTooLarge, "{refused}");
        // New homes know no key's last use, and a change that does not name eviction keeps it.
        cluster.terminate_all().await?;
        cluster.spawn_all()?;
        cluster.wait_all_ready().await?;
        let [client, ..] = client_of_each(cluster).await?;
        let namespaces = client.namespaces();
        namespaces
            .change("through", |it| it.max_bytes = Some(20_000))
            .await?;
        ensure!(namespaces.describe("through").await?.eviction == Eviction::Lru);
        settles_at(&client, "through", 20_000).await
    })
    .await
}

/// Creates an evicting namespace whose limit has room for ten values, and stores them.
async fn fill_evicting(client: &Client, name: &str, policy: WritePolicy) -> anyhow::Result<Cache> {
    let settings = NamespaceSettings {
        max_bytes: Some(10_000),
        ..limited(policy)
    };
    let namespaces = client.namespaces();
    namespaces
        .create_with_eviction(name, &settings, Eviction::Lru)
        .await?;
    let cache = client.cache(name);
    cache.put_many((0..10).map(|nth| (key(nth), VALUE))).await?;
    ensure!(cache.keys("", 100, "").await?.items.len() == 10);
    Ok(cache)
}

/// Deletes each key of [`fill_evicting`], and puts it again.
async fn replace_keys(cache: &Cache) -> anyhow::Result<()> {
    for key in (0..10).map(key) {
        ensure!(cache.delete(&key).await?.is_written(), "{key} was evicted");
        ensure!(cache.put(&key, VALUE).await?.is_written());
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_evicting_namespace_evicts_nothing_while_its_keys_fit() -> anyhow::Result<()> {
    let options = ClusterOptions::new("cache-fits").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        for (name, policy) in POLICIES {
            let cache = fill_evicting(&client, name, policy).await?;
            replace_keys(&cache).await.context(name)?;
            ensure!(cache.keys("", 100, "").await?.items.len() == 10, "{name}");
        }
        Ok(())
    })
    .await
}

/// A change of leader takes the lines from writes that have already got their credit.
#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_leader_evicts_no_key_that_fits() -> anyhow::Result<()> {
    let options = ClusterOptions::new("cache-fits-moved").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        let names: Vec<_> = (0..32).map(|nth| format!("n{nth}")).collect();
        let caches = names.iter();
        let caches = caches.map(|name| fill_evicting(&client, name, WritePolicy::Back));
        let caches = try_join_all(caches).await?;
        for round in 0..60 {
            let replaced = try_join_all(caches.iter().map(replace_keys));
            tokio::try_join!(replaced, cluster.make_leader(1, round % 3))?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn reads_at_any_node_and_in_near_caches_save_keys_from_eviction() -> anyhow::Result<()> {
    let options = ClusterOptions::new("cache-lru").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let clients = client_of_each(cluster).await?;
        let (namespaces, settings) = (clients[0].namespaces(), limited(WritePolicy::Back));
        namespaces
            .create_with_eviction("n", &settings, Eviction::Lru)
            .await?;
        let [writer, second, third] = clients.each_ref().map(|client| client.cache("n"));
        let near = third.clone().with_near_cache(1 << 20);
        let readers = [
            ("first", &writer),
            ("second", &second),
            ("third", &third),
            ("near", &near),
        ];
        for name in ["first", "second", "third", "near", "unread"] {
            ensure!(put(&writer, name, VALUE).await?);
        }
        until("the near cache hits", SOON, || async {
            near.get("near").await.map_err(|error| error.to_string())?;
            let stats = near.near_cache_stats();
            (stats.hits > 0)
                .then_some(())
                .ok_or_else(|| format!("{stats:?}"))
        })
        .await?;
        // Reads are reported in batches, so the namespace must not turn over faster than that.
        let mut pace = interval(Duration::from_millis(10));
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        for nth in 0..250 {
            pace.tick().await;
            ensure!(put(&writer, &key(nth), VALUE).await?);
            for (name, reader) in readers {
                ensure!(reader.get(name).await?.is_some(), "{name} went at {nth}");
            }
        }
        settles_at(&clients[0], "n", MAX_BYTES).await?;
        let keys = ["unread".to_owned(), key(0), key(140), key(170), key(249)];
        let found = second.get_many(keys).await?;
        let found: Vec<_> = found.iter().map(Option::is_some).collect();
        ensure!(found == [false, false, false, true, true], "{found:?}");
        Ok(())
    })
    .await
}

/// The lines' default capacity is as large as this node's memory.
#[tokio::test(flavor = "multi_thread")]
async fn a_flooded_cache_leaves_memory_to_locks_and_gives_its_own_back() -> anyhow::Result<()> {
    const MIB: f64 = (1 << 20) as f64;
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("cache-memory")
    };
    let options = options.with_shards(1).with_env("LOCKSTEP_MEMORY_MIB", 256);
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
        let (cache, producer) = (client.cache("n"), client.queues().producer("q"));
        let session = client.open_session(SessionOptions::default()).await?;
        for round in 0..150 {
            let puts = (0..16).map(|nth| cache.put(key(16 * round + nth), &[7; 100_000][..]));
            for written in join_all(puts.map(IntoFuture::into_future)).await {
                ensure!(written?.is_written());
            }
            session.lock("l").acquire().await?.release().await?;
            producer.publish("m").await?;
        }
        ensure!(cache.get(key(0)).await?.is_some());
        let full = cluster.metrics(0).await?;
        let (used, lines) = ("lockstep_memory_used_bytes", "lockstep_cache_size_bytes");
        ensure!(
            full.sum(lines) > 20.0 * MIB,
            "{} bytes of lines",
            full.sum(lines)
        );
        client.namespaces().delete("n").await?;
        until("the memory is back", SOON, || async {
            let now = cluster
                .metrics(0)
                .await
                .map_err(|error| error.to_string())?;
            let freed = full.sum(used) - now.sum(used);
            let is_back = now.sum(lines) < 1.0 && freed > full.sum(lines) / 2.0;
            let seen = format!(
                "{} of {} in lines, {freed} freed",
                now.sum(lines),
                full.sum(lines)
            );
            is_back.then_some(()).ok_or(seen)
        })
        .await?;
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_short_run_of_the_drill_meets_its_goals() -> anyhow::Result<()> {
    let options = EvictOptions {
        max_bytes: MAX_BYTES,
        value_bytes: 1_000,
        times: 10,
        memory_mib: 512,
        shards: 2,
        clients: 6,
        seed: rand::random(),
    };
    let outcome = evict(options, ClusterOptions::new("test-evict")).await?;
    let figures = outcome.figures.all();
    ensure!(outcome.verdict.is_clean(), "{outcome}");
    ensure!(
        figures.iter().all(|it| it.met != Some(false)),
        "{figures:?}"
    );
    Ok(())
}

/// Keys cannot be dropped as lines can.
#[tokio::test(flavor = "multi_thread")]
async fn keys_that_fill_the_memory_stop_the_cache_and_no_lock() -> anyhow::Result<()> {
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("cache-keys")
    };
    let options = options.with_shards(4).with_env("LOCKSTEP_MEMORY_MIB", 160);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        for name in ["n", "other"] {
            client
                .namespaces()
                .create(name, &NamespaceSettings::default())
                .await?;
        }
        let session = client.open_session(SessionOptions::default()).await?;
        let (cache, long) = (client.cache("n"), |nth: usize| format!("{nth:01000}"));
        let mut written = 0;
        let refused = loop {
            let put = cache
                .put_many((written..written + 200).map(|nth| (long(nth), "v")))
                .await;
            session.lock("l").acquire().await?.release().await?;
            if let Err(refused) = put {
                break refused;
            }
            written += 200;
        };
        ensure!(
            refused
                .to_string()
                .contains("the largest namespaces and queues stop growing first"),
            "{refused}"
        );
        ensure!(cache.get(long(0)).await?.is_some());
        ensure!(cache.delete(long(0)).await?.is_written());
        client.namespaces().delete("n").await?;
        let other = client.cache("other");
        until("the cache takes writes again", SOON, || async {
            other
                .put("k", "v")
                .await
                .map(drop)
                .map_err(|error| error.to_string())
        })
        .await?;
        Ok(())
    })
    .await
}

/// A snapshot is as large as the keys, for which a full node has no room a second time.
#[tokio::test(flavor = "multi_thread")]
async fn snapshots_a_backup_and_a_restart_of_a_full_cache_leave_memory_to_locks()
-> anyhow::Result<()> {
    const MEMORY_MIB: u32 = 192;
    const SHARDS: u32 = 4;
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("cache-snapshots")
    };
    let options = options
        .with_shards(SHARDS)
        .with_env("LOCKSTEP_MEMORY_MIB", MEMORY_MIB)
        .with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 300);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        client
            .namespaces()
            .create("n", &NamespaceSettings::default())
            .await?;
        let (cache, long) = (client.cache("n"), |nth: usize| format!("{nth:01000}"));
        let mut written = 0;
        while cache
            .put_many((written..written + 200).map(|nth| (long(nth), "v")))
            .await
            .is_ok()
        {
            written += 200;
        }
        let has_room = async |cluster: &Cluster| {
            until("locks have memory", SOON, || async {
                let metrics = cluster
                    .metrics(0)
                    .await
                    .map_err(|error| error.to_string())?;
                let share = metrics.sum("lockstep_memory_used_bytes") / f64::from(MEMORY_MIB << 20);
                // Below the fuse.
                (share < 0.85)
                    .then_some(())
                    .ok_or(format!("{share} is used"))
            })
            .await
        };
        let builds = "lockstep_snapshot_builds_total";
        let enough = cluster.metrics(0).await?.sum(builds) + f64::from(2 * SHARDS);
        let session = client.open_session(SessionOptions::default()).await?;
        while cluster.metrics(0).await?.sum(builds) < enough {
            for nth in 0..100 {
                session.lock(key(nth)).acquire().await?.release().await?;
            }
        }
        has_room(cluster).await?;
        let file = cluster.dir().join("backup").display().to_string();
        cluster.lockstepctl(&["backup", "save", &file]).await?;
        session.lock("l").acquire().await?.release().await?;
        has_room(cluster).await?;
        cluster.kill(0).await?;
        cluster.restart(0).await?;
        ensure!(cache.get(long(written - 1)).await?.is_some());
        has_room(cluster).await?;
        let session = client.open_session(SessionOptions::default()).await?;
        session.lock("l").acquire().await?.release().await?;
        Ok(())
    })
    .await
}
