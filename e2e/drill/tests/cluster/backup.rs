//! A backup brings back what a cluster held: each thing once, however often it is restored.

mod clocks;
mod cut;
mod partial;
mod state;

use std::time::Duration;

use anyhow::ensure;
use lockstep_harness::cluster::{ClusterOptions, with_cluster};

/// For the whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(150);

const FILL: &str = r#"
lockstepctl queue create failed
lockstepctl queue create orders --partitions 2
lockstepctl queue update orders --dead-letter-queue failed
seq 500 | lockstepctl queue publish orders --key customer-17
echo later | lockstepctl queue publish orders --delay 1h
lockstepctl queue consume orders --count 100
lockstepctl queue update orders --max-length 77 --overflow drop-oldest
lockstepctl cache ns create sessions
lockstepctl cache put sessions alice blue
lockstepctl cache put sessions bob red --ttl 1h
lockstepctl job run yearly --every 366d --once -- true
lockstepctl semaphore resize pool --size 4321
lockstepctl backup save all.backup
lockstepctl -o json backup verify all.backup | jq -e '.format == 5 and .consistent'
"#;

/// From a file and from standard input.
const RESTORE: &str = "
lockstepctl backup restore all.backup
lockstepctl backup restore - <all.backup
lockstepctl queue describe orders
lockstepctl cache scan sessions
lockstepctl job run yearly --every 366d --once -- false
lockstepctl lock records
";

#[tokio::test(flavor = "multi_thread")]
async fn queues_and_the_cache_come_back_once() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("backup"), LIMIT, async |cluster| {
        let files = tempfile::tempdir()?;
        cluster.script(FILL, files.path()).await?;
        cluster.kill_all().await?;
        for node in 0..cluster.size() {
            cluster.wipe(node)?;
        }
        cluster.spawn_all()?;
        cluster.wait_all_ready().await?;

        let said = cluster.script(RESTORE, files.path()).await?;
        for words in [
            "with 401 messages and 2 cached keys",
            "failed",
            "77",
            "4321",
            "blue",
            "red",
        ] {
            ensure!(said.contains(words), "{words:?} is not in {said}");
        }
        let consume = "lockstepctl queue consume orders --wait 3s";
        let got = cluster.script(consume, files.path()).await?;
        let expected: Vec<String> = (101..=500).map(|nth| nth.to_string()).collect();
        let got: Vec<&str> = got.lines().collect();
        ensure!(got == expected, "{} of {}", got.len(), expected.len());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_restore_of_one_backup_gives_greater_tokens() -> anyhow::Result<()> {
    const TAKE: &str = "lockstepctl backup restore all.backup >/dev/null
        lockstepctl lock run one -- printenv LOCKSTEP_TOKEN";
    with_cluster(
        ClusterOptions::new("backup-twice"),
        LIMIT,
        async |cluster| {
            let files = tempfile::tempdir()?;
            cluster
                .script("lockstepctl backup save all.backup", files.path())
                .await?;
            let mut last = 0;
            for _ in 0..2 {
                cluster.kill_all().await?;
                for node in 0..cluster.size() {
                    cluster.wipe(node)?;
                }
                cluster.spawn_all()?;
                cluster.wait_all_ready().await?;
                let token: u64 = cluster.script(TAKE, files.path()).await?.trim().parse()?;
                ensure!(token > last, "{token} came after {last}");
                last = token;
            }
            Ok(())
        },
    )
    .await
}
