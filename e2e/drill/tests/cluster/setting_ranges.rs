//! A node serves at both ends of its numeric settings' documented ranges.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use lockstep_client::{NamespaceSettings, QueueOptions, SessionOptions};
use lockstep_harness::cluster::{ClusterOptions, with_cluster};

use crate::clients::connect_to;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);

/// Each setting with its least and its greatest value. 1,024 shards take too long to start for this test.
const RANGES: [(&str, [u64; 2]); 13] = [
    ("ELECTION_TIMEOUT_MS", [300, 60_000]),
    ("HEARTBEAT_MS", [10, 12_000]),
    ("SNAPSHOT_ENTRIES", [10, 10_000_000]),
    ("LOG_BUDGET_MIB", [16, 1_048_576]),
    ("MEMORY_MIB", [128, 16_777_216]),
    ("CACHE_CAPACITY_MIB", [1, 16_777_216]),
    ("QUEUE_PARTITIONS", [1, 1_024]),
    ("QUEUE_VISIBILITY_MS", [1_000, 43_200_000]),
    ("QUEUE_MAX_DELIVERIES", [1, 1_000]),
    ("QUEUE_MAX_MESSAGE_BYTES", [1, 1_048_576]),
    ("SNAPSHOT_MIB_PER_SECOND", [1, 65_536]),
    ("SCRUB_MIB_PER_SECOND", [1, 1_024]),
    ("REPLACE_LOST_AFTER_SECONDS", [10, 604_800]),
];

/// Uses every service.
async fn serves(choose: fn([u64; 2]) -> u64) -> anyhow::Result<()> {
    let mut options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("setting-ranges").with_shards(1)
    };
    for (key, range) in RANGES {
        options = options.with_env(&format!("LOCKSTEP_{key}"), choose(range));
    }
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect_to(cluster.endpoints()).await?;
        let session = client.open_session(SessionOptions::default()).await?;
        session.lock("l").acquire().await?.release().await?;
        let (queues, settings) = (client.queues(), NamespaceSettings::default());
        let queue = queues.create_with("q", &QueueOptions::new()).await?;
        ensure!(u64::from(queue.settings.partitions) == choose([1, 1_024]));
        queues.producer("q").send("v").await?.await?;
        client.namespaces().create("n", &settings).await?;
        let cache = client.cache("n");
        // More entries than lie between two snapshots at the least.
        for number in 1..=25 {
            cache.put("k", number.to_string()).await?;
        }
        let found = cache.get("k").await?.context("the key is gone")?;
        ensure!(found.value == "25");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_with_every_setting_at_its_minimum() -> anyhow::Result<()> {
    serves(|[least, _]| least).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_serves_with_every_setting_at_its_maximum() -> anyhow::Result<()> {
    serves(|[_, most]| most).await
}
