//! The cache through the SDK on real nodes: what requests cost, and what watches report.

use std::time::Duration;

use anyhow::ensure;
use lockstep_client::{Client, ClientConfig, NamespaceSettings};
use lockstep_harness::cluster::{Cluster, ClusterOptions, with_cluster};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);
const NAMESPACE: &str = "flags";

/// A client of these nodes alone. The namespace exists.
async fn connect(cluster: &Cluster, nodes: &[usize]) -> anyhow::Result<Client> {
    let all = cluster.endpoints();
    let endpoints = nodes.iter().filter_map(|at| all.get(*at).cloned());
    let config = ClientConfig {
        only_endpoints: true,
        request_timeout: Duration::from_secs(30),
        ..ClientConfig::new(endpoints)
    };
    let client = Client::connect(config).await?;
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
        let cache = connect(cluster, &[0]).await?.cache(NAMESPACE);
        cache.put("key", "first").await?;
        cache.put_many([("key", "next"); 20]).await?;
        cache.get_many(["key"; 5]).await?;
        let other = connect(cluster, &[1]).await?.cache(NAMESPACE);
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
