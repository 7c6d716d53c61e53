//! Every kind of write to each key of the cache. None makes a namespace larger than it was.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::future::try_join_all;
use lockstep_client::{Cache, Client};
use lockstep_harness::cluster::Cluster;

use super::redis;

/// More than any record has namespaces, or keys in one.
const PAGE: u32 = 1_000;
const HOUR: Duration = Duration::from_secs(3_600);

/// Checks that no write is refused, and that each namespace ends up with the same contents.
pub(super) async fn rewrite_all(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    let all = client.namespaces().list(PAGE, "").await?.items;
    ensure!(!all.is_empty());
    let rewritten = all.iter().map(|namespace| async {
        let name = namespace.name.as_str();
        let rewritten = match name.strip_prefix("redis-") {
            // The only database that was recorded without keys.
            Some("7") => Ok(()),
            Some(database) => redis::rewrite(cluster, database.parse()?).await,
            None => rewrite(&client.cache(name)).await,
        };
        rewritten.with_context(|| format!("namespace {name}"))
    });
    try_join_all(rewritten).await.map(drop)
}

/// Without the keys that could expire during the test.
async fn contents(cache: &Cache) -> anyhow::Result<Vec<(Bytes, Bytes)>> {
    let rows = cache.scan("", PAGE, "").await?.items.into_iter();
    let lasting = rows.filter(|row| row.ttl.is_none_or(|ttl| ttl > HOUR));
    lasting
        .map(|row| Ok((row.key, row.value.context("a value")?)))
        .collect()
}

async fn rewrite(cache: &Cache) -> anyhow::Result<()> {
    let before = contents(cache).await?;
    for (key, value) in &before {
        let replaced = cache.put(key, "1").if_value(value.clone()).await?;
        ensure!(replaced.is_written(), "replacing {key:?}: {replaced:?}");
        let sum = cache.increment(key, 1).await?;
        ensure!(sum == 2, "incrementing {key:?}: {sum}");
        let touched = cache.touch(key, HOUR).await?;
        ensure!(touched.is_written(), "touching {key:?}: {touched:?}");
        let deleted = cache.delete(key).await?;
        ensure!(deleted.is_written(), "deleting {key:?}: {deleted:?}");
        let restored = cache.put(key, value.clone()).if_absent().await?;
        ensure!(restored.is_written(), "restoring {key:?}: {restored:?}");
    }
    let after = contents(cache).await?;
    ensure!(after == before, "was {before:?}\nis {after:?}");
    Ok(())
}
