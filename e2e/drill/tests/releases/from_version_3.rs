//! What release 0.2.0 stored costs and means the same after the upgrade is finalized.
//!
//! Until then, this build stores what that release did, so the tests add to its directories what they lack.

use std::fmt::Write as _;

use anyhow::{Context as _, ensure};
use lockstep_harness::{
    cluster::{Cluster, READY_LIMIT},
    poll::until,
};

use crate::{
    ports,
    stored::{Recorded, ask},
    workload::redis::rewrite,
};

/// In each database. A key has 13 bytes, and six fields of 2 bytes with values of 12.
const HASHES: u64 = 200;
/// What 0.2.0 counts for them: their bytes, and 4 for each field.
const BYTES: u64 = HASHES * (13 + 6 * (14 + 4));
/// Number, limit and eviction: half full, and 98 % full.
const DATABASES: [(u8, u64, &str); 4] = [
    (1, 2 * BYTES, "none"),
    (2, 2 * BYTES, "lru"),
    (3, BYTES + 400, "none"),
    (4, BYTES + 400, "lru"),
];

/// 0.2.0's default for `--max-value-bytes` is spelled out, because today's differs for these names.
const STORE: &str = "set -x
    for name in redis-7 shop.redis-1; do
        lockstepctl cache ns create $name --one-shard --max-bytes 64000000 --eviction lru --max-value-bytes 1048576
    done
    lockstepctl queue create orders.fifo --partitions 4 --id-window 1h
    for key in 1 2 3 4; do
        echo order | lockstepctl -o json queue publish orders.fifo --key customer-$key --id order-$key | jq -e '.stored == 1'
    done";

const CREATE_AGAIN: &str = r#"set -x
    for name in redis-7 shop.redis-1; do
        lockstepctl cache ns create $name --one-shard --max-bytes 64000000 --eviction lru
        lockstepctl -o json cache ns describe $name | jq -e '.settings.max_value_bytes == 1048576'
        { lockstepctl cache ns create $name --one-shard --max-bytes 64000000 --eviction lru --max-value-bytes 16777216 2>&1 &&
            exit 1 || true; } | grep NAMESPACE_EXISTS
    done"#;

const CREATE_AGAIN_BY_GATEWAY: &str = r#"
    curl --silent --show-error --fail-with-body "http://$gateway/lockstep.cache.v1.CacheService/CreateNamespace" \
        --header 'Content-Type: application/json' \
        --data '{"name": "redis-7", "settings": {"oneShard": true, "maxBytes": 64000000, "eviction": "EVICTION_LRU"}}'"#;

const PUBLISH_AGAIN: &str = "set -x
    for key in 1 2 3 4; do
        echo order | lockstepctl -o json queue publish orders.fifo --key customer-$key --id order-$key | jq -e '.duplicates == 1'
    done
    lockstepctl -o json queue describe orders.fifo | jq -e '.ready == 4'";

async fn store_hashes(
    cluster: &Cluster,
    database: u8,
    limit: u64,
    eviction: &str,
) -> anyhow::Result<()> {
    let create = format!(
        "cache ns create redis-{database} --one-shard --max-bytes {limit} --eviction {eviction}"
    );
    ask(cluster, &create).await?;
    let mut commands = format!("SELECT {database}");
    for hash in 0..HASHES {
        write!(commands, "\r\nHSET session:{hash:05}")?;
        for field in 1..=6 {
            write!(commands, " f{field} value-{field}-{hash:04}")?;
        }
    }
    ports::redis(cluster, &commands).await?;
    wait_counted(cluster, database).await
}

/// Waits until a database has all its hashes, and counts them as 0.2.0 did.
async fn wait_counted(cluster: &Cluster, database: u8) -> anyhow::Result<()> {
    let describe = format!("cache ns describe redis-{database}");
    let counted = || async {
        let found = ask(cluster, &describe).await;
        let found = found.map_err(|error| error.to_string())?;
        let is_right = found["keys"] == HASHES && found["bytes"] == BYTES;
        is_right.then_some(()).ok_or(found.to_string())
    };
    let what = format!("{HASHES} hashes count {BYTES} bytes");
    Ok(until(what, READY_LIMIT, counted).await?)
}

async fn check_rewrite(cluster: &Cluster, database: u8) -> anyhow::Result<()> {
    let checked = async {
        rewrite(cluster, database).await?;
        wait_counted(cluster, database).await
    };
    checked.await.with_context(|| format!("redis-{database}"))
}

/// Makes the calls that a program repeats. What went wrong, for each.
async fn repeat_calls(cluster: &Cluster, when: &str) -> anyhow::Result<Vec<String>> {
    let (gateway, mut failures) = (cluster.addresses(0)?.http, Vec::new());
    for script in [CREATE_AGAIN, CREATE_AGAIN_BY_GATEWAY, PUBLISH_AGAIN] {
        let script = format!("gateway={gateway}\n{script}");
        let ran = cluster.script(&script, cluster.dir()).await;
        failures.extend(ran.err().map(|error| format!("{when}: {error:#}")));
    }
    Ok(failures)
}

/// The cases share a cluster, so the test reports all that fail.
#[tokio::test(flavor = "multi_thread")]
async fn hashes_message_ids_and_creates_outlast_the_upgrade() -> anyhow::Result<()> {
    let recorded = Recorded::new("38f53c1", "plain");
    let mut cluster = recorded.open().await?;
    cluster.script(STORE, cluster.dir()).await?;
    for (database, limit, eviction) in DATABASES {
        store_hashes(&cluster, database, limit, eviction).await?;
    }
    let mut failures = repeat_calls(&cluster, "before finalize").await?;

    cluster.lockstepctl(&["upgrade", "finalize"]).await?;
    failures.extend(repeat_calls(&cluster, "after finalize").await?);
    for (database, ..) in DATABASES {
        let checked = check_rewrite(&cluster, database).await;
        failures.extend(checked.err().map(|error| format!("{error:#}")));
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n\n"));

    cluster.kill_all().await?;
    recorded.start_all(&mut cluster).await?;
    for (database, ..) in DATABASES {
        wait_counted(&cluster, database).await?;
    }
    cluster.script(PUBLISH_AGAIN, cluster.dir()).await?;
    // The room that was free still is, and the limit still holds.
    let set = |database| format!("SELECT {database}\r\nSET page {}", "x".repeat(500));
    let replies = ports::redis(&cluster, &set(1)).await?;
    ensure!(replies == "+OK\r\n".repeat(3), "{replies}");
    let replies = ports::redis(&cluster, &set(3)).await?;
    ensure!(replies.contains("-OOM"), "{replies}");
    cluster.compare_replicas().await.map_err(anyhow::Error::msg)
}
