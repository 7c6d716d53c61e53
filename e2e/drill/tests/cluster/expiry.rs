//! TTLs and delays are real time, and exact.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use lockstep_client::{
    Cache, Client, Message, NamespaceSettings, Published, QueueSettings, WritePolicy,
};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use tokio::time::sleep;

use crate::clients::connect_node;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);
const HOUR: Duration = Duration::from_secs(3_600);
/// Of the namespace, and of the queue.
const NAME: &str = "logins";

async fn keys(client: &Client, namespace: &str) -> anyhow::Result<Vec<String>> {
    let page = client.cache(namespace).keys("", 10, "").await?;
    let keys = page.items.iter();
    Ok(keys
        .map(|row| String::from_utf8_lossy(&row.key).into_owned())
        .collect())
}

/// Checks which keys the namespace has, and how many messages are ready and delayed.
async fn expect(cluster: &Cluster, alive: &[&str], messages: (u64, u64)) -> anyhow::Result<()> {
    let client = connect_node(cluster, 0).await?;
    let info = client.queues().get(NAME).await?;
    let depths = info
        .partitions
        .iter()
        .map(|it| (it.depth.ready, it.depth.delayed));
    let depths: Vec<_> = depths.collect();
    ensure!(
        depths == [messages],
        "ready and delayed: {depths:?}, not {messages:?}"
    );
    let found = keys(&client, NAME).await?;
    ensure!(found == alive, "{found:?}, not {alive:?}");
    let short = client.cache(NAME).get("short").await?;
    ensure!(short.is_some() == alive.contains(&"short"), "{short:?}");
    Ok(())
}

/// Stops all nodes, and starts them with wall clocks that are so many hours ahead.
async fn restart_all(cluster: &mut Cluster, hours: [u32; 3]) -> anyhow::Result<()> {
    cluster.kill_all().await?;
    for (at, hours) in hours.into_iter().enumerate() {
        cluster.set_clock(at, HOUR * hours)?;
    }
    cluster.spawn_all()?;
    cluster.wait_all_ready().await
}

#[tokio::test(flavor = "multi_thread")]
async fn downtime_counts_and_wrong_clocks_do_not() -> anyhow::Result<()> {
    if let Some(obstacle) = ClusterOptions::own_clocks_obstacle() {
        println!("skipped: {obstacle}");
        return Ok(());
    }
    let options = ClusterOptions::new("expiry-clock").with_shards(1);
    with_cluster(options.with_own_clocks(), LIMIT, async |cluster| {
        let client = connect_node(cluster, 0).await?;
        client
            .namespaces()
            .create(NAME, &NamespaceSettings::default())
            .await?;
        client.cache(NAME).put("short", "1").ttl(HOUR / 2).await?;
        client.cache(NAME).put("long", "1").ttl(HOUR * 3).await?;
        let settings = QueueSettings {
            partitions: 1,
            ..QueueSettings::default()
        };
        client.queues().create(NAME, &settings).await?;
        let producer = client.queues().producer(NAME);
        for (delay, ttl) in [
            (Duration::ZERO, HOUR / 2),
            (Duration::ZERO, HOUR / 2),
            (HOUR / 2, HOUR * 3),
        ] {
            let ttl = Some(ttl);
            producer
                .publish(Message {
                    delay,
                    ttl,
                    ..Message::new("m")
                })
                .await?;
        }
        let with_id = Message {
            ttl: Some(HOUR / 2),
            ..Message::new("m").with_id("once")
        };
        producer.publish(with_id.clone()).await?;

        // One wrong clock.
        restart_all(cluster, [50, 0, 0]).await?;
        expect(cluster, &["long", "short"], (3, 1)).await?;

        // An hour of downtime.
        restart_all(cluster, [50, 1, 1]).await?;
        expect(cluster, &["long"], (1, 0)).await?;
        let again = connect_node(cluster, 1)
            .await?
            .queues()
            .producer(NAME)
            .publish(with_id)
            .await?;
        ensure!(matches!(again, Published::Stored { .. }), "{again:?}");

        // All clocks jump, but some replica always runs.
        for at in 0..3 {
            cluster.set_clock(at, HOUR * 100)?;
        }
        for at in 0..3 {
            cluster.kill(at).await?;
            cluster.restart(at).await?;
            cluster.make_leader(1, at).await?;
            expect(cluster, &["long"], (2, 0)).await?;
        }
        Ok(())
    })
    .await
}

/// Long enough for a near cache to borrow a value.
const TTL: Duration = Duration::from_secs(2);

/// Tries one operation on each of the keys 0 to 6, whose TTL is over.
async fn all_find_nothing(cache: &Cache, other: &Cache) -> anyhow::Result<()> {
    let (get, touch, absent, sum, swap, delete, present) = tokio::try_join!(
        other.get("0"),
        cache.touch("1", HOUR),
        cache.put("2", "new").if_absent().into_future(),
        cache.increment("3", 1).into_future(),
        cache.put("4", "new").if_value("7").into_future(),
        cache.delete("5").into_future(),
        cache.put("6", "new").ttl(HOUR).if_present().into_future(),
    )?;
    let written = [touch, absent, swap, delete, present].map(|it| it.is_written());
    let found = (get, written, sum);
    ensure!(
        found == (None, [false, true, false, false, false], 1),
        "{found:?}"
    );
    Ok(())
}

/// The sweep is far behind with other keys, or the values are not even committed.
#[tokio::test(flavor = "multi_thread")]
async fn an_expired_value_is_absent_at_once() -> anyhow::Result<()> {
    let options = ClusterOptions::new("expiry-exact").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let (client, second) = (
            connect_node(cluster, 0).await?,
            connect_node(cluster, 1).await?,
        );
        let delay = Duration::from_secs(1);
        for (name, policy) in [
            ("back", WritePolicy::Back),
            ("local", WritePolicy::BackLocal { delay }),
        ] {
            let settings = NamespaceSettings {
                write_policy: policy,
                ..NamespaceSettings::default()
            };
            client.namespaces().create(name, &settings).await?;
            let cache = client.cache(name);
            let near = second.cache(name).with_near_cache(1 << 20);
            let others = if name == "back" { 1_200 } else { 0 };
            let keys_of_others = (0..others).map(|nth| format!("-{nth}"));
            let all = keys_of_others.chain((0..8).map(|nth| nth.to_string()));
            try_join_all(all.map(|key| cache.put(key, "7").ttl(TTL).into_future())).await?;
            // The passing of time is what is tested.
            let over = sleep(TTL);
            near.get("0").await?;
            over.await;
            tokio::try_join!(all_find_nothing(&cache, &near), async {
                Ok(cache.put("7", "new").await?)
            })
            .context(name)?;
            let found = keys(&client, name).await?;
            ensure!(found == ["2", "3", "7"], "{name}: {found:?}");
            let rows = cache.scan("", 10, "").await?.items;
            ensure!(rows.iter().all(|row| row.ttl.is_none()), "{name}: {rows:?}");
        }
        Ok(())
    })
    .await
}

/// The write is acknowledged at once, and its home takes it in much later.
#[tokio::test(flavor = "multi_thread")]
async fn a_slow_write_back_does_not_extend_a_ttl() -> anyhow::Result<()> {
    // Shorter than the writer's lease, so that the home accepts the write that waited for it.
    const BRIEF: Duration = Duration::from_millis(500);
    // The home stays the leader while it is paused.
    let options = ClusterOptions::new("expiry-write-back")
        .with_shards(1)
        .with_env("LOCKSTEP_ELECTION_TIMEOUT_MS", 10_000);
    with_cluster(options, LIMIT, async |cluster| {
        cluster.make_leader(1, 1).await?;
        let client = connect_node(cluster, 0).await?;
        let delay = Duration::from_millis(10);
        let settings = NamespaceSettings {
            write_policy: WritePolicy::BackLocal { delay },
            ..NamespaceSettings::default()
        };
        client.namespaces().create(NAME, &settings).await?;
        let cache = client.cache(NAME);
        cache.put("code", "old").await?;
        // A scan has it committed, so that the next write is sent without waiting.
        ensure!(keys(&client, NAME).await? == ["code"]);

        cluster.pause(1)?;
        cache.put("code", "new").ttl(BRIEF).await?;
        // The passing of time is what is tested.
        sleep(BRIEF).await;
        cluster.resume(1)?;
        until("the write is committed", LIMIT, || async {
            let metrics = cluster
                .metrics(0)
                .await
                .map_err(|error| error.to_string())?;
            let dirty = metrics.sum("lockstep_cache_dirty_bytes");
            (dirty == 0.0).then_some(()).ok_or(format!("{dirty} bytes"))
        })
        .await?;
        let left = keys(&client, NAME).await?;
        ensure!(left.is_empty(), "the home still has {left:?}");
        let found = cache.get("code").await?;
        ensure!(found.is_none(), "{found:?}");
        Ok(())
    })
    .await
}
