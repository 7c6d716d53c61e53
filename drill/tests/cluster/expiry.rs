//! TTLs and delays are real time, and exact.

use std::time::Duration;

use anyhow::ensure;
use lockstep_client::{Client, ClientConfig, Message, NamespaceSettings, Published, QueueSettings};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);
const HOUR: Duration = Duration::from_secs(3_600);
/// Of the namespace, and of the queue.
const NAME: &str = "logins";

/// A client of one node.
async fn connect(cluster: &Cluster, at: usize) -> anyhow::Result<Client> {
    let config = ClientConfig {
        only_endpoints: true,
        request_timeout: Duration::from_secs(60),
        ..ClientConfig::new(cluster.endpoints().into_iter().skip(at).take(1))
    };
    Ok(Client::connect(config).await?)
}

async fn keys(client: &Client, namespace: &str) -> anyhow::Result<Vec<String>> {
    let page = client.cache(namespace).keys("", 10, "").await?;
    let keys = page.items.iter();
    Ok(keys
        .map(|row| String::from_utf8_lossy(&row.key).into_owned())
        .collect())
}

/// Waits until the namespace has these keys, and checks how many messages are ready and delayed.
async fn expect(cluster: &Cluster, alive: &[&str], messages: (u64, u64)) -> anyhow::Result<()> {
    let client = connect(cluster, 0).await?;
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
    until("the keys", LIMIT, || async {
        let found = keys(&client, NAME)
            .await
            .map_err(|error| error.to_string())?;
        (found == alive).then_some(()).ok_or(format!("{found:?}"))
    })
    .await?;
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
        let client = connect(cluster, 0).await?;
        client
            .namespaces()
            .create(NAME, &NamespaceSettings::default())
            .await?;
        client.cache(NAME).put("short", "1").ttl(HOUR / 2).await?;
        client.cache(NAME).put("long", "1").ttl(HOUR * 3).await?;
        let mut settings = QueueSettings::default();
        settings.partitions = 1;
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
        let again = connect(cluster, 1)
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
