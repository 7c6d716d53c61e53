//! What was stored at cluster version 3 costs and means the same after the upgrade.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, READY_LIMIT},
    poll::until,
};

use crate::{
    ports,
    stored::{Recorded, ask},
    workload::redis::rewrite,
};

/// In each of the databases 1 to 4. A key has 13 bytes, and six fields of 2 bytes with values of 12.
const HASHES: u64 = 200;
/// What version 3 counts for them: their bytes, and 4 for each field. Databases 1 and 2 have room for twice as much, and
/// 3 and 4 for another 400 bytes.
const BYTES: u64 = HASHES * (13 + 6 * (14 + 4));

/// These were created with the default for `--max-value-bytes` of 0.2.0, which differs from today's for such names.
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

/// Waits until a database has all its hashes, and counts them as version 3 did.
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

fn recorded() -> Recorded {
    Recorded::new("46cadaa1", "unfinalized")
}

#[tokio::test(flavor = "multi_thread")]
async fn hashes_fit_their_limits_and_creates_can_be_repeated() -> anyhow::Result<()> {
    let mut cluster = recorded().open().await?;
    let gateway = cluster.addresses(0)?.http;
    for script in [CREATE_AGAIN, CREATE_AGAIN_BY_GATEWAY] {
        let script = format!("gateway={gateway}\n{script}");
        cluster.script(&script, cluster.dir()).await?;
    }
    for database in 1..=4 {
        let rewritten = rewrite(&cluster, database).await;
        rewritten.with_context(|| format!("redis-{database}"))?;
        wait_counted(&cluster, database).await?;
    }

    cluster.kill_all().await?;
    recorded().start_all(&mut cluster).await?;
    for database in 1..=4 {
        wait_counted(&cluster, database).await?;
    }
    // The room that was free still is, and the limit still holds.
    let set = |database| format!("SELECT {database}\r\nSET page {}", "x".repeat(500));
    let replies = ports::redis(&cluster, &set(1)).await?;
    ensure!(replies == "+OK\r\n".repeat(3), "{replies}");
    let replies = ports::redis(&cluster, &set(3)).await?;
    ensure!(replies.contains("-OOM"), "{replies}");
    cluster.compare_replicas().await.map_err(anyhow::Error::msg)
}

/// Ids are remembered for a day, so the nodes start an hour after the record was made.
#[tokio::test(flavor = "multi_thread")]
async fn a_message_that_is_repeated_after_the_upgrade_is_a_duplicate() -> anyhow::Result<()> {
    if let Some(obstacle) = ClusterOptions::own_clocks_obstacle() {
        println!("skipped: {obstacle}");
        return Ok(());
    }
    let answers = recorded().answers()?;
    let lock = answers.iter().find(|it| it.0 == "lock show after/held");
    let granted = lock.and_then(|(_, lock)| lock["holders"][0]["since_ms"].as_u64());
    let made = SystemTime::UNIX_EPOCH + Duration::from_millis(granted.context("a holder")?);

    let options = ClusterOptions::new("former-ids").with_own_clocks();
    let mut cluster = recorded().unpack(options).await?;
    cluster.set_clocks_to(made + Duration::from_secs(3_600))?;
    for _ in 0..2 {
        recorded().start_all(&mut cluster).await?;
        cluster.script(PUBLISH_AGAIN, cluster.dir()).await?;
        cluster.kill_all().await?;
    }
    Ok(())
}
