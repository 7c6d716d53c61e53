//! One wrong clock changes nothing of what a restore keeps, and the restore says what has expired.

use std::time::Duration;

use lockstep_harness::cluster::{Cluster, ClusterOptions, with_cluster};

use super::{
    LIMIT,
    state::{shell, start_anew},
};

const HOUR: Duration = Duration::from_secs(3_600);
/// In hours.
const YEAR: u32 = 365 * 24;

/// Of each kind, some end after an hour and one lasts.
const SAVE: &str = "
    lockstepctl cache ns create c
    lockstepctl cache put c ends v --ttl 1h
    lockstepctl cache put c lasts v --ttl 24h
    for queue in short long delayed; do lockstepctl queue create $queue --partitions 1; done
    lockstepctl queue update short --retention 1h
    lockstepctl queue update long --retention 96h
    seq 2 | lockstepctl queue publish short
    seq 3 | lockstepctl queue publish long --ttl 1h
    echo lasts | lockstepctl queue publish long
    seq 4 | lockstepctl queue publish delayed --delay 1h
    echo lasts | lockstepctl queue publish delayed --delay 24h
    lockstepctl --only-endpoints --endpoints $WRONG backup save all.backup";

const RESTORE: &str = r#"
    shows '.expired == {messages: 5, keys: 1, delays: 4}' --only-endpoints --endpoints $WRONG backup restore all.backup
    lockstepctl backup restore all.backup | grep '5 of these messages and 1 of these keys have expired'
    shows '[.keys[] | [.key, (.ttl_ms / 3600000 | round)]] == [["lasts", 22]]' cache scan c
    shows '.ready == 0' queue describe short
    shows '[.messages[].data] == ["lasts"]' queue peek long
    shows '.ready == 4 and .delayed == 1' queue describe delayed"#;

/// Founds a cluster whose clocks are so many hours ahead. The first node leads the data, and is `$WRONG` in the script.
async fn run(cluster: &mut Cluster, hours: [u32; 3], script: &str) -> anyhow::Result<()> {
    for (at, hours) in hours.into_iter().enumerate() {
        cluster.set_clock(at, HOUR * hours)?;
    }
    start_anew(cluster).await?;
    cluster.make_leader(1, 0).await?;
    let script = format!("WRONG={}\n{script}", cluster.addresses(0)?.client);
    shell(cluster, cluster.dir(), &script).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_behind_at_the_backup_and_ahead_at_the_restore_loses_nothing() -> anyhow::Result<()>
{
    if let Some(obstacle) = ClusterOptions::own_clocks_obstacle() {
        println!("skipped: {obstacle}");
        return Ok(());
    }
    let options = ClusterOptions::new("backup-clocks").with_shards(1);
    with_cluster(options.with_own_clocks(), LIMIT, async |cluster| {
        run(cluster, [0, YEAR, YEAR], SAVE).await?;
        run(cluster, [2 * YEAR, YEAR + 2, YEAR + 2], RESTORE).await
    })
    .await
}
