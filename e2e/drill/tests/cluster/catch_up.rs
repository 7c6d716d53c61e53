//! A node that could hold its data catches up by snapshot, within its volume and its memory.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use lockstep_client::{Cache, NamespaceSettings, QueueSettings};
use lockstep_drill::drill::disk_use;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Medium, with_cluster},
    poll::until,
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};

use crate::clients::{connect, connect_node};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(280);
/// For one condition.
const STEP: Duration = Duration::from_secs(90);
const SHARD: u32 = 1;
const MIB: u64 = 1 << 20;
/// Together 64 MiB.
const KEYS: u64 = 2_048;
const VALUE_BYTES: usize = 32 << 10;

async fn of_shard(cluster: &Cluster, at: usize, name: &str) -> anyhow::Result<f64> {
    let sample = cluster.metrics(at).await?.of_shard(name, SHARD);
    sample.with_context(|| format!("node-{} has no {name}", at + 1))
}

async fn reaches(cluster: &Cluster, at: usize, name: &str, index: f64) -> anyhow::Result<()> {
    let reached = until(format!("{name} is {index}"), STEP, || async {
        let now = of_shard(cluster, at, name).await;
        let now = now.map_err(|error| format!("{error:#}"))?;
        (now >= index).then_some(()).ok_or(now.to_string())
    });
    Ok(reached.await?)
}

/// Waits until a node has applied all that the shard's leader has, and returns that index.
async fn caught_up(cluster: &Cluster, at: usize) -> anyhow::Result<f64> {
    let applied = "lockstep_raft_applied_index";
    let leaders = cluster.wait_leaders("all shards are led", |_| true).await?;
    let leader = leaders.leader_of(SHARD).context("no leader")?;
    let index = of_shard(cluster, leader, applied).await?;
    reaches(cluster, at, applied, index).await?;
    Ok(index)
}

/// Waits until no other node has the entries that follow an index.
async fn purged_beyond(cluster: &Cluster, away: usize, index: f64) -> anyhow::Result<()> {
    for at in (0..cluster.size()).filter(|at| *at != away) {
        reaches(cluster, at, "lockstep_raft_purged_index", index + 3.0).await?;
    }
    Ok(())
}

/// It does not compress.
fn value(key: u64, round: u64) -> Vec<u8> {
    let mut bytes = vec![0; VALUE_BYTES];
    StdRng::seed_from_u64(round * KEYS + key).fill_bytes(&mut bytes);
    bytes
}

async fn write(cache: &Cache, round: u64, keys: impl Iterator<Item = u64>) -> anyhow::Result<()> {
    for some in keys.collect::<Vec<_>>().chunks(16) {
        let values = some.iter().map(|key| (key.to_string(), value(*key, round)));
        cache.put_many(values).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_volume_that_is_four_fifths_full_is_enough() -> anyhow::Result<()> {
    const VOLUME_MIB: u64 = 256;
    let volume = Medium::Memory(VOLUME_MIB);
    if let Some(obstacle) = volume.obstacle() {
        eprintln!("skipped: {obstacle}");
        return Ok(());
    }
    let options = ClusterOptions::new("test-catch-up-disk")
        .with_shards(1)
        .with_volumes(volume)
        .with_env("LOCKSTEP_LOG_BUDGET_MIB", 16);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        client
            .namespaces()
            .create("n", &NamespaceSettings::default())
            .await?;
        let cache = client.cache("n");
        write(&cache, 0, 0..KEYS).await?;
        let away = (cluster.leader_of(SHARD).await.context("no leader")? + 1) % 3;
        let index = caught_up(cluster, away).await?;
        cluster.terminate(away).await?;
        // Less is free than the shard has.
        let dir = cluster.data_dir(away)?;
        let filler = dir.join("filler");
        let bytes = VOLUME_MIB * MIB * 4 / 5 - disk_use(&dir);
        fs::write(&filler, vec![1; usize::try_from(bytes)?])?;

        write(&cache, 1, 0..KEYS / 4).await?;
        purged_beyond(cluster, away, index).await?;
        cluster.spawn(away)?;
        let index = caught_up(cluster, away).await?;
        let samples = cluster.metrics(away).await?;
        let sent = samples.sum("lockstep_snapshot_body_bytes_received_total") / MIB as f64;
        ensure!(
            (1.0..17.0).contains(&sent),
            "{sent} MiB came for 16 that changed"
        );

        // Every entry that it has keeps a live body, and it dies on the way.
        cluster.terminate(away).await?;
        write(&cache, 2, (0..KEYS).filter(|key| key % 8 != 0)).await?;
        purged_beyond(cluster, away, index).await?;
        for point in ["snapshot-install-bodies:5", "snapshot-install-switch"] {
            cluster.spawn_with(away, &[("LOCKSTEP_CRASH_AT", point)])?;
            cluster.wait_exit(away, STEP).await.context(point)?;
        }
        cluster.spawn(away)?;
        caught_up(cluster, away).await?;
        ensure!(
            cluster.said(away, "disk full")? == 0,
            "it has filled its volume"
        );
        ensure!(
            cluster.said(away, "cannot be trusted")? == 0,
            "freed bodies count as damage"
        );

        fs::remove_file(filler)?;
        cluster.make_leader(SHARD, away).await?;
        let cache = connect_node(cluster, away).await?.cache("n");
        for key in 0..KEYS {
            let round = if key % 8 == 0 {
                u64::from(key < KEYS / 4)
            } else {
                2
            };
            let found = cache.get(key.to_string()).await?;
            ensure!(
                found.is_some_and(|it| it.value == value(key, round)),
                "value {key} is wrong"
            );
        }
        cluster.compare_replicas().await.map_err(anyhow::Error::msg)
    })
    .await
}

/// The most memory that a node has used, without the pages of files, which the system can take back.
fn peak_mib(cluster: &Cluster, at: usize) -> anyhow::Result<u64> {
    let status = cluster.process_file(at, "status")?;
    let kib = |name: &str| -> Option<u64> {
        let line = status.lines().find_map(|line| line.strip_prefix(name))?;
        line.split_whitespace().next()?.parse().ok()
    };
    let (peak, files) = kib("VmHWM:").zip(kib("RssFile:")).context("no figures")?;
    Ok((peak - files) >> 10)
}

/// Starts a node that needs a snapshot to reach an index, and gives its peak until then. The others are paused once
/// it has arrived, because the entries that follow take up to 32 MiB more, depending on when it was built.
async fn peak_until_installed(cluster: &mut Cluster, at: usize, index: f64) -> anyhow::Result<u64> {
    const RECEIVED: &str = "snapshot received shard=1";
    let before = cluster.said(at, RECEIVED)?;
    cluster.spawn(at)?;
    let received = until(RECEIVED, STEP, || async {
        let has_said = cluster.said(at, RECEIVED).is_ok_and(|lines| lines > before);
        has_said.then_some(()).ok_or("not in the log".to_owned())
    });
    received.await?;
    let others = [(at + 1) % 3, (at + 2) % 3];
    others.iter().try_for_each(|at| cluster.pause(*at))?;
    reaches(cluster, at, "lockstep_raft_applied_index", index).await?;
    let peak = peak_mib(cluster, at)?;
    others.iter().try_for_each(|at| cluster.resume(*at))?;
    Ok(peak)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_fills_the_memory_is_not_held_twice() -> anyhow::Result<()> {
    const MEMORY_MIB: u64 = 256;
    let options = ClusterOptions::new("test-catch-up-memory")
        .with_shards(1)
        .with_env("LOCKSTEP_MEMORY_MIB", MEMORY_MIB)
        .with_env("LOCKSTEP_LOG_BUDGET_MIB", 16);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        client
            .namespaces()
            .create("n", &NamespaceSettings::default())
            .await?;
        let settings = QueueSettings::default();
        client.queues().create("filler", &settings).await?;
        let (cache, long) = (client.cache("n"), |nth: usize| format!("{nth:01000}"));
        let mut written = 0;
        let put =
            |first: usize| cache.put_many((first..first + 200).map(move |nth| (long(nth), "v")));
        while put(written).await.is_ok() {
            written += 200;
        }
        let away = (cluster.leader_of(SHARD).await.context("no leader")? + 1) % 3;
        caught_up(cluster, away).await?;
        cluster.terminate(away).await?;
        cluster.restart(away).await?;
        let index = caught_up(cluster, away).await?;
        let held_once = peak_mib(cluster, away)?;
        cluster.terminate(away).await?;
        // So large a state is snapshotted only when the log has grown by half of it. Queues still take writes.
        let producer = client.queues().producer("filler");
        let has_purged = async |at: usize| {
            let purged = of_shard(cluster, at, "lockstep_raft_purged_index").await?;
            anyhow::Ok(purged >= index + 3.0)
        };
        for round in 0.. {
            if has_purged((away + 1) % 3).await? && has_purged((away + 2) % 3).await? {
                break;
            }
            ensure!(round < MEMORY_MIB, "the log is not purged");
            try_join_all((0..32).map(|key| producer.publish(value(key, round)))).await?;
            client.queues().purge("filler").await?;
        }
        let installed = peak_until_installed(cluster, away, index + 3.0).await?;
        caught_up(cluster, away).await?;
        let received = cluster
            .metrics(away)
            .await?
            .sum("lockstep_snapshot_bytes_received_total") as u64
            / MIB;
        let peak = peak_mib(cluster, away)?;
        let figures = format!("{written} keys, {received} MiB of snapshot, a peak of {peak} MiB, {installed} until installed, {held_once} at a restart");
        eprintln!("{figures}");
        ensure!(received > MEMORY_MIB / 8, "{figures}");
        ensure!(peak < MEMORY_MIB && installed < held_once + received, "{figures}");
        cluster.compare_replicas().await.map_err(anyhow::Error::msg)
    })
    .await
}
