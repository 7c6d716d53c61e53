//! The two ways to grow: more shards by backup and restore, and more nodes, which form copysets.

use std::{collections::BTreeSet, time::Duration};

use anyhow::ensure;
use lockstep_harness::cluster::{ClusterOptions, with_cluster};

/// For each cluster, on a busy machine.
const LIMIT: Duration = Duration::from_secs(150);

const FILL: &str = "
    lockstepctl cache ns create spread
    lockstepctl cache ns create together --one-shard
    for n in $(seq 6); do
        lockstepctl queue create q$n --partitions 2
        seq 3 | lockstepctl queue publish q$n --key customer-$n
        lockstepctl cache put spread key-$n $n
        lockstepctl cache put together key-$n $n
        lockstepctl lock run lock-$n -- printenv LOCKSTEP_TOKEN >token-$n
    done
    lockstepctl job run yearly --every 366d --once -- true
    lockstepctl backup save move.backup";

const CHECK: &str = r#"set -x
    for n in $(seq 6); do
        echo 4 | lockstepctl queue publish q$n --key customer-$n
        test "$(lockstepctl queue consume q$n --count 4 | xargs)" = '1 2 3 4'
        test "$(lockstepctl cache get spread key-$n)" = $n
        test "$(lockstepctl cache get together key-$n)" = $n
        test "$(lockstepctl lock run lock-$n -- printenv LOCKSTEP_TOKEN)" -gt "$(cat token-$n)"
        lockstepctl -o json queue describe q$n | jq '.partitions[0].shard' >>first-shards
    done
    test "$(sort first-shards | xargs)" = '1 2 3 4 5 6'
    lockstepctl cache transact together --if-present key-1 del key-2
    lockstepctl job run yearly --every 366d --once -- false"#;

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_moves_to_more_shards_and_these_to_two_copysets() -> anyhow::Result<()> {
    let files = tempfile::tempdir()?;
    let small = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("scaling-from").with_shards(2)
    };
    with_cluster(small, LIMIT, async |cluster| {
        cluster.script(FILL, files.path()).await
    })
    .await?;
    let large = ClusterOptions {
        nodes: 6,
        founders: 3,
        ..ClusterOptions::new("scaling-to").with_shards(6)
    };
    with_cluster(large, LIMIT, async |cluster| {
        let restore = "lockstepctl backup restore move.backup";
        cluster.script(restore, files.path()).await?;
        for node in 3..6 {
            cluster.spawn(node)?;
        }
        cluster
            .wait_settled("six nodes have their share", 6)
            .await?;
        let status = cluster.status(0).await?;
        let data = status.shards.iter().filter(|shard| shard.shard != 0);
        let copysets: BTreeSet<BTreeSet<u64>> = data
            .map(|shard| shard.replicas.iter().map(|it| it.node_id).collect())
            .collect();
        ensure!(copysets.len() == 2, "{copysets:?}");
        cluster.script(CHECK, files.path()).await.map(drop)
    })
    .await
}
