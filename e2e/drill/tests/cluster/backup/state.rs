//! A restore gives an exact copy, whenever it is interrupted, and only to a cluster that nobody has used.

use std::path::Path;

use anyhow::{Context as _, ensure};
use lockstep_client::{BackupPart, BackupPartKind, Client};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, READY_LIMIT, with_cluster},
    credentials::client_config,
    poll::until,
    redis::RedisServer,
};
use lockstep_proto::cluster::v1::{BackupRequest, backup_part::Part};
use serde_json::Value;
use tokio::sync::mpsc;

use super::LIMIT;

/// `fails WORDS COMMAND` expects a failure with these words, and `eventually COMMAND` waits for success.
pub(super) async fn shell(cluster: &Cluster, dir: &Path, script: &str) -> anyhow::Result<String> {
    const PRELUDE: &str = r#"set -x
        fails() { local said; ! said=$("${@:2}" 2>&1) && grep -q -- "$1" <<<"$said"; }
        eventually() { until "$@"; do sleep 0.1; done; }
        shows() { lockstepctl -o json "${@:2}" | jq -e "$1" >/dev/null; }"#;
    cluster.script(&format!("{PRELUDE}\n{script}"), dir).await
}

pub(super) fn alone(name: &str, shards: u32) -> ClusterOptions {
    ClusterOptions {
        nodes: 1,
        founders: 1,
        shards,
        ..ClusterOptions::new(name)
    }
}

pub(super) async fn start_anew(cluster: &mut Cluster) -> anyhow::Result<()> {
    cluster.kill_all().await?;
    for node in 0..cluster.size() {
        cluster.wipe(node)?;
    }
    cluster.spawn_all()?;
    cluster.wait_all_ready().await
}

const FILL: &str = r#"
    lockstepctl queue create gone
    lockstepctl queue rm gone
    lockstepctl queue create ids --partitions 1 --id-window 1ms
    thrice() { echo again | lockstepctl queue publish ids --id one; shows '.ready == 3' queue describe ids; }
    eventually thrice
    lockstepctl queue update ids --id-window 1h
    echo once | lockstepctl queue publish ids --id two

    lockstepctl queue create failed --partitions 1 --max-length 1
    lockstepctl queue create orders --partitions 1 --max-deliveries 1 --dead-letter-queue failed
    lockstepctl queue create jobs --partitions 1 --max-deliveries 1
    for queue in orders orders jobs; do
        echo poison | lockstepctl queue publish $queue --header from=test
        lockstepctl queue consume $queue --count 1 --exec false || true
    done
    eventually shows '.moving == 1 and .partitions[0].moved == 1' queue describe orders
    eventually shows '.dead == 1' queue describe jobs
    seq 5000 | lockstepctl queue publish jobs
    lockstepctl queue consume jobs --count 7
    eventually shows '.consumers == 0' queue describe jobs
    echo urgent | lockstepctl queue publish jobs --priority 9 --key a --ttl 2h
    echo later | lockstepctl queue publish jobs --delay 1h
    lockstepctl queue update jobs --max-length 5
    lockstepctl queue pause jobs

    lockstepctl cache ns create sessions --default-ttl 1h --max-value-bytes 3000000
    lockstepctl cache ns create counts --write-policy back-local
    for key in $(seq 8); do lockstepctl cache put sessions $key blue; done
    lockstepctl cache put sessions empty ''
    seq 300000 | lockstepctl cache put sessions large
    lockstepctl cache put counts visits 7
    lockstepctl role add reader --allow '* read *'
    lockstepctl user add app --role reader
    lockstepctl token new app
    lockstepctl backup save all.backup"#;

const SHOW: &str = "
    show() { lockstepctl -o json \"$@\" | jq -c .; }
    for queue in ids failed orders jobs; do show queue describe $queue; show queue peek $queue --limit 1000; done
    show queue peek jobs --partition 0 --after 4090 --limit 1000
    for namespace in sessions counts; do show cache ns describe $namespace; show cache scan $namespace; done
    show user ls
    show role ls";

/// Checks that two answers are the same, except that time has passed and shards may differ.
fn compare(name: &str, before: &Value, after: &Value) -> anyhow::Result<()> {
    match (before, after) {
        (Value::Object(before), Value::Object(after)) if before.keys().eq(after.keys()) => {
            let mut fields = before.iter().zip(after.values());
            fields.try_for_each(|((name, before), after)| compare(name, before, after))
        }
        (Value::Array(before), Value::Array(after)) if before.len() == after.len() => {
            let mut rows = before.iter().zip(after);
            rows.try_for_each(|(before, after)| compare(name, before, after))
        }
        _ => {
            let (was, is) = (before.as_u64(), after.as_u64());
            let is_right = match name {
                "shard" => true,
                "age_ms" | "oldest_ms" if was > Some(0) => is > was,
                "ttl_ms" | "delay_ms" if was > Some(0) => is > Some(0) && is < was,
                _ => before == after,
            };
            ensure!(is_right, "{name} was {before}, and is {after}");
            Ok(())
        }
    }
}

async fn show(cluster: &Cluster, dir: &Path) -> anyhow::Result<Value> {
    let said = shell(cluster, dir, SHOW).await?;
    let answers: Result<Vec<Value>, _> = said.lines().map(serde_json::from_str).collect();
    Ok(answers?.into())
}

const GO_ON: &str = r#"
    lockstepctl backup restore all.backup 2>&1 | grep 'nothing was changed'
    echo once | shows '.duplicates == 1' queue publish ids --id two
    version=$(lockstepctl -o json cache get sessions 1 | jq -r .version)
    lockstepctl cache put sessions 1 red --if-version $version
    test "$(lockstepctl cache get sessions 1)" = red
    lockstepctl queue purge failed
    eventually shows '.moving == 0' queue describe orders
    lockstepctl queue redrive failed
    eventually shows '.ready == 1' queue describe orders
    lockstepctl queue resume jobs
    test "$(lockstepctl queue consume jobs --count 2 | xargs)" = 'urgent 8'
    fails 'was used since' lockstepctl backup restore all.backup"#;

#[tokio::test(flavor = "multi_thread")]
async fn what_was_shown_before_is_shown_after_with_other_shards() -> anyhow::Result<()> {
    let files = tempfile::tempdir()?;
    let before = with_cluster(alone("backup-from", 3), LIMIT, async |cluster| {
        shell(cluster, files.path(), FILL).await?;
        show(cluster, files.path()).await
    })
    .await?;
    let options = ClusterOptions::new("backup-to").with_shards(2);
    with_cluster(options, LIMIT, async |cluster| {
        cluster
            .script("lockstepctl backup restore all.backup", files.path())
            .await?;
        compare("", &before, &show(cluster, files.path()).await?)?;
        shell(cluster, files.path(), GO_ON).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_replaces_a_failed_restore_of_another() -> anyhow::Result<()> {
    const OTHER: &str = "
        lockstepctl queue create orders --partitions 5
        seq 3 | lockstepctl queue publish orders
        lockstepctl cache ns create sessions
        lockstepctl cache put sessions abandoned red
        lockstepctl semaphore resize abandoned --size 7
        lockstepctl user add abandoned";
    let files = tempfile::tempdir()?;
    with_cluster(alone("backup-replaced", 3), LIMIT, async |cluster| {
        shell(cluster, files.path(), FILL).await?;
        let before = show(cluster, files.path()).await?;
        start_anew(cluster).await?;
        shell(cluster, files.path(), OTHER).await?;
        let client = Client::connect(client_config(cluster.endpoints())).await?;
        let (mut backup, mut parts) = (client.backup_with_contents(false).await?, Vec::new());
        while let Some(part) = backup.next().await? {
            parts.push(part);
        }
        start_anew(cluster).await?;
        let client = Client::connect(client_config(cluster.endpoints())).await?;
        ensure!(restore(&client, &parts[..parts.len() - 1]).await.is_err());

        shell(
            cluster,
            files.path(),
            "lockstepctl backup restore all.backup",
        )
        .await?;
        cluster.kill(0).await?;
        cluster.restart(0).await?;
        compare("", &before, &show(cluster, files.path()).await?)?;
        let records = cluster.lockstepctl(&["lock", "records"]).await?;
        ensure!(!records.contains("abandoned"), "{records}");
        shell(cluster, files.path(), GO_ON).await?;
        ensure!(restore(&client, &parts).await.is_err());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_in_use_takes_no_backup() -> anyhow::Result<()> {
    const SAME_CLUSTER: &str = r#"
        lockstepctl backup save empty.backup
        lockstepctl queue create q --partitions 1
        seq 2 | lockstepctl queue publish q
        lockstepctl backup save all.backup
        lockstepctl queue consume q --count 2
        echo 3 | lockstepctl queue publish q
        fails 'new cluster' lockstepctl backup restore all.backup
        shows '[.messages[].data] == ["3"]' queue peek q"#;
    const USES: [&str; 4] = [
        "lockstepctl cache ns create other",
        "lockstepctl user add other",
        "lockstepctl lock run other -- true",
        "lockstepctl backup restore empty.backup",
    ];
    const REFUSED: &str = "
        fails NOT_EMPTY lockstepctl backup restore all.backup
        shows '.queues == []' queue ls";
    with_cluster(alone("backup-in-use", 2), LIMIT, async |cluster| {
        let files = tempfile::tempdir()?;
        shell(cluster, files.path(), SAME_CLUSTER).await?;
        for used in USES {
            start_anew(cluster).await?;
            shell(cluster, files.path(), &format!("{used}\n{REFUSED}")).await?;
        }
        Ok(())
    })
    .await
}

pub(super) async fn restore(client: &Client, parts: &[BackupPart]) -> anyhow::Result<()> {
    let (sender, receiver) = mpsc::channel(parts.len().max(1));
    for part in parts {
        sender.send(part.clone()).await?;
    }
    drop(sender);
    client.restore(receiver).await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_restore_shows_nothing_and_goes_on() -> anyhow::Result<()> {
    const FILL: &str = "
        lockstepctl queue create q --partitions 2
        seq 3 | lockstepctl queue publish q --key a
        lockstepctl cache ns create c
        lockstepctl cache put c stays blue
        lockstepctl cache put c ends red --ttl 1s
        echo ends | lockstepctl queue publish q --ttl 1s";
    const CLOSED: &str = "
        shows '.queues == []' queue ls
        fails RESTORE_UNFINISHED lockstepctl queue create q
        fails RESTORE_UNFINISHED lockstepctl backup save half.backup
        lockstepctl lock run meanwhile -- true";
    const WHOLE: &str = r#"
        shows '[.messages[].data] == ["1", "2", "3"]' queue peek q
        shows '[.keys[].key] == ["stays"]' cache scan c"#;
    with_cluster(alone("backup-interrupted", 2), LIMIT, async |cluster| {
        let files = tempfile::tempdir()?;
        shell(cluster, files.path(), FILL).await?;
        let client = Client::connect(client_config(cluster.endpoints())).await?;
        let (mut backup, mut parts) = (client.backup_with_contents(false).await?, Vec::new());
        while let Some(part) = backup.next().await? {
            parts.push(part);
        }
        // What ends between the backup and the restore is over.
        let ended = "eventually shows '.ready == 3' queue describe q
            eventually shows '.keys | length == 1' cache scan c";
        shell(cluster, files.path(), ended).await?;

        start_anew(cluster).await?;
        let client = Client::connect(client_config(cluster.endpoints())).await?;
        ensure!(parts.last().map(BackupPart::kind) == Some(BackupPartKind::End));
        for cut in 0..parts.len() {
            let refused = restore(&client, &parts[..cut]).await.err();
            let refused = refused.context("half a backup was taken")?.to_string();
            ensure!(refused.contains("part: "), "cut at {cut}: {refused}");
        }
        cluster.kill(0).await?;
        cluster.restart(0).await?;
        shell(cluster, files.path(), CLOSED).await?;
        restore(&client, &parts).await?;
        shell(cluster, files.path(), WHOLE).await.map(drop)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn what_redis_lacks_reaches_it_after_a_restore() -> anyhow::Result<()> {
    const FILL: &str = "
        LOCKSTEP_REDIS_PASSWORD=planted lockstepctl cache ns create r --redis redis://$REDIS
        lockstepctl cache put r written new
        lockstepctl cache del r deleted
        lockstepctl cache get r read
        lockstepctl encryption keygen keys
        lockstepctl backup save sealed.backup --encryption-key-file keys
        lockstepctl backup save plain.backup 2>&1 | grep 'lacks the Redis credentials of r'";
    const SEALED: &str = "lockstepctl backup restore sealed.backup --encryption-key-file keys";
    const PLAIN: &str = "
        lockstepctl backup restore plain.backup 2>&1 | grep 'lacks the Redis credentials of r'
        lockstepctl cache ns update r --default-ttl 1h
        lockstepctl cache ns describe r | grep -- --redis-password-file
        [[ $(lockstepctl cache get r written) == new ]]
        echo planted > password
        lockstepctl cache ns update r --redis-password-file password";
    let Some(redis) = RedisServer::start("planted").await? else {
        println!("skipped: there is no redis-server");
        return Ok(());
    };
    with_cluster(alone("backup-redis", 2), LIMIT, async |cluster| {
        let files = tempfile::tempdir()?;
        let keys = ["r:written", "r:deleted", "r:read"];
        for key in keys {
            redis.set(key, "old").await?;
        }
        let fill = format!("REDIS={}\n{FILL}", redis.address());
        shell(cluster, files.path(), &fill).await?;
        for with_contents in [true, false] {
            ensure!(has_password(cluster, with_contents, true).await?);
        }
        ensure!(!has_password(cluster, true, false).await?);
        ensure!(has_password(cluster, false, false).await.is_err());
        for restore in [SEALED, PLAIN] {
            start_anew(cluster).await?;
            for key in keys {
                redis.set(key, "other").await?;
            }
            shell(cluster, files.path(), restore).await?;
            let expected = [Some("new"), None, Some("other")].map(|it| it.map(str::to_owned));
            until("Redis has the changes", READY_LIMIT, || async {
                let mut found = Vec::new();
                for key in keys {
                    found.push(redis.get(key).await.map_err(|error| error.to_string())?);
                }
                (found == expected)
                    .then_some(())
                    .ok_or(format!("{found:?}"))
            })
            .await?;
        }
        Ok(())
    })
    .await
}

/// Whether the node sends the password in such a backup.
async fn has_password(
    cluster: &Cluster,
    with_contents: bool,
    encrypted: bool,
) -> anyhow::Result<bool> {
    let request = BackupRequest {
        with_contents,
        encrypted,
    };
    // The node takes one backup at a time, and may still be ending the last.
    let parts = until("a backup begins", READY_LIMIT, || async {
        let mut service = cluster.cluster_service(0).map_err(|it| it.to_string())?;
        service.backup(request).await.map_err(|it| it.to_string())
    });
    let (mut parts, mut bytes) = (parts.await?.into_inner(), Vec::new());
    while let Some(response) = parts.message().await? {
        match response.part.and_then(|part| part.part) {
            Some(Part::Chunk(chunk)) => bytes.extend(chunk.data),
            Some(Part::PieceChunk(chunk)) => bytes.extend(chunk.data),
            Some(Part::Head(_) | Part::Shard(_) | Part::End(_)) | None => {}
        }
    }
    Ok(String::from_utf8_lossy(&bytes).contains("planted"))
}
