//! Damage on a node's disk costs clients nothing, and reading a value costs about its size.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use lockstep_client::{Client, NamespaceSettings, QueueSettings};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use tokio::time::timeout;

use crate::clients::{connect_node, connect_to};

const LIMIT: Duration = Duration::from_secs(180);
const SOON: Duration = Duration::from_secs(40);
const NAME: &str = "precious";
const MESSAGES: u64 = 200;

/// It does not compress, so it can be found in files.
fn content(nth: u64, length: usize) -> Vec<u8> {
    let mut bytes = vec![0; length];
    StdRng::seed_from_u64(nth).fill_bytes(&mut bytes);
    bytes
}

fn options(name: &str) -> ClusterOptions {
    ClusterOptions::new(name)
        .with_shards(1)
        .with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 20)
}

/// Publishes messages of 5 kB, of which a second try would be the last.
async fn publish(cluster: &Cluster) -> anyhow::Result<Client> {
    let client = connect_to(cluster.endpoints()).await?;
    let settings = QueueSettings {
        partitions: 1,
        max_deliveries: 2,
        ..QueueSettings::default()
    };
    client.queues().create(NAME, &settings).await?;
    client
        .namespaces()
        .create(NAME, &NamespaceSettings::default())
        .await?;
    let producer = client.queues().producer(NAME);
    let mut confirmations = Vec::new();
    for nth in 0..MESSAGES {
        confirmations.push(producer.send(content(nth, 5_000)).await?);
    }
    try_join_all(confirmations).await?;
    Ok(client)
}

async fn fill(client: &Client, writes: u32) -> anyhow::Result<()> {
    for _ in 0..writes {
        client.cache(NAME).put("filler", "x").await?;
    }
    Ok(())
}

/// Writes until no node has in its log, or in memory, what was written before.
async fn purge(cluster: &Cluster, client: &Client) -> anyhow::Result<()> {
    let index =
        async |at, name| anyhow::Ok(cluster.metrics(at).await?.of_shard(name, 1).unwrap_or(0.0));
    let leader = cluster.leader_of(1).await.context("no leader")?;
    let last = index(leader, "lockstep_raft_last_index").await?;
    for at in 0..cluster.size() {
        while index(at, "lockstep_raft_purged_index").await? < last {
            fill(client, 10).await?;
        }
    }
    Ok(())
}

/// All messages but one, or all, come once and unchanged.
async fn consume(client: &Client, except: Option<u64>) -> anyhow::Result<()> {
    let mut consumer = client.queues().consumer(NAME, 50);
    let mut acks = Vec::new();
    for nth in (0..MESSAGES).filter(|nth| Some(*nth) != except) {
        let delivery = timeout(SOON, consumer.next()).await;
        let delivery = delivery.with_context(|| format!("only {nth} messages came"))??;
        ensure!(delivery.attempts == 0, "an attempt was counted");
        let data = &delivery.message.data;
        let sent = delivery.sequence - 1;
        ensure!(*data == content(sent, 5_000), "message {sent} has changed");
        acks.push(tokio::spawn(delivery.ack()));
    }
    for acked in try_join_all(acks).await? {
        acked?;
    }
    consumer.close().await;
    Ok(())
}

async fn logged(cluster: &Cluster, at: usize, words: &str) -> anyhow::Result<()> {
    let done = until(format!("the node logs {words:?}"), SOON, || async {
        match cluster.said(at, words) {
            Ok(1..) => Ok(()),
            said => Err(format!("{said:?}")),
        }
    });
    Ok(done.await?)
}

/// Waits for a whole pass of a node's scrub. The one under way may be past an entry, and find only its frame damaged.
async fn scrubbed(cluster: &Cluster, at: usize) -> anyhow::Result<()> {
    const PASSES: &str = "lockstep_scrub_passes_total";
    let enough = cluster.metrics(at).await?.sum(PASSES) + 2.0;
    let done = until("the scrub has read everything", SOON, || async {
        let samples = cluster.metrics(at).await;
        let now = samples.map_err(|error| format!("{error:#}"))?.sum(PASSES);
        (now >= enough).then_some(()).ok_or(now.to_string())
    });
    Ok(done.await?)
}

async fn repaired(cluster: &Cluster, at: usize) -> anyhow::Result<()> {
    let done = until("damage is found and repaired", SOON, || async {
        let samples = cluster
            .metrics(at)
            .await
            .map_err(|error| format!("{error:#}"))?;
        let found = samples.sum("lockstep_damage_found_total");
        let repaired = samples.sum("lockstep_damage_repaired_total");
        match found > 0.0 && repaired >= found {
            true => Ok(()),
            false => Err(format!("{found} found, {repaired} repaired")),
        }
    });
    Ok(done.await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_costs_no_message_an_attempt_and_is_found_on_followers_too()
-> anyhow::Result<()> {
    with_cluster(options("flipped-bit"), LIMIT, async |cluster| {
        let client = publish(cluster).await?;
        let leader = cluster.leader_of(1).await.context("no leader")?;
        let follower = (leader + 1) % 3;
        purge(cluster, &client).await?;
        // The leader's scrub is still resting, so it is the delivery that meets the damage.
        cluster.flip_bit_in(leader, &content(77, 32))?;
        consume(&client, None).await?;
        repaired(cluster, leader).await?;

        cluster.terminate(follower).await?;
        cluster.spawn_with(follower, &[("LOCKSTEP_SCRUB_MIB_PER_SECOND", "256")])?;
        cluster.wait_ready(follower).await?;
        let value = content(MESSAGES, 10_000);
        client.cache(NAME).put("key", value.clone()).await?;
        cluster.wait_converged().await?;
        purge(cluster, &client).await?;
        cluster.flip_bit_in(follower, &value[..32])?;
        scrubbed(cluster, follower).await?;
        repaired(cluster, follower).await?;

        // The damaged frames were in the segments that a restart would have replayed.
        cluster.kill_all().await?;
        cluster.spawn_all()?;
        cluster.wait_all_ready().await?;
        cluster.make_leader(1, follower).await?;
        let found = client.cache(NAME).get("key").await?;
        ensure!(found.is_some_and(|found| found.value == value));
        let samples = cluster.metrics(follower).await?;
        ensure!(samples.sum("lockstep_damage_found_total") == 0.0);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_cannot_be_opened_is_rebuilt_but_not_while_it_may_have_the_last_copy()
-> anyhow::Result<()> {
    with_cluster(options("rebuilt"), LIMIT, async |cluster| {
        let client = publish(cluster).await?;
        // Keys are in the snapshot.
        let key = content(MESSAGES, 64);
        client.cache(NAME).put(&key, "value").await?;
        purge(cluster, &client).await?;
        cluster.terminate_all().await?;
        cluster.flip_bit_in(2, &key[16..48])?;
        cluster.spawn(2)?;
        cluster.spawn(0)?;
        logged(cluster, 2, "a majority without it").await?;
        ensure!(cluster.said(2, "emptied a damaged replica")? == 0);

        cluster.spawn(1)?;
        repaired(cluster, 2).await?;
        // The repair is counted before its tables are dropped, and logged after that.
        logged(cluster, 2, "emptied a damaged replica").await?;
        cluster.wait_all_ready().await?;
        cluster.make_leader(1, 2).await?;
        ensure!(client.cache(NAME).get(&key).await?.is_some());
        consume(&client, None).await
    })
    .await
}

/// The leader remembers how far the replica's log had come.
#[tokio::test(flavor = "multi_thread")]
async fn a_replica_that_comes_back_empty_is_filled_by_the_same_leader() -> anyhow::Result<()> {
    with_cluster(options("refilled"), LIMIT, async |cluster| {
        let client = publish(cluster).await?;
        let key = content(MESSAGES, 64);
        client.cache(NAME).put(&key, "value").await?;
        cluster.make_leader(1, 0).await?;
        purge(cluster, &client).await?;
        cluster.terminate(2).await?;
        cluster.flip_bit_in(2, &key[16..48])?;
        cluster.spawn(2)?;
        logged(cluster, 2, "emptied a damaged replica").await?;
        cluster.wait_all_ready().await?;
        cluster.make_leader(1, 2).await?;
        ensure!(client.cache(NAME).get(&key).await?.is_some());
        consume(&client, None).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_keeps_a_damaged_entry_and_serves_its_other_bodies() -> anyhow::Result<()>
{
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..options("last-copy")
    };
    with_cluster(options, LIMIT, async |cluster| {
        let client = publish(cluster).await?;
        purge(cluster, &client).await?;
        cluster.flip_bit_in(0, &content(77, 32))?;
        consume(&client, Some(77)).await?;
        ensure!(cluster.said(0, "no replica has a good copy")? == 1);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_replica_is_healthy_and_restarts_once_what_it_lost_is_deleted()
-> anyhow::Result<()> {
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("lost-in-log")
            .with_shards(1)
            .with_env("LOCKSTEP_SCRUB_MIB_PER_SECOND", 256)
    };
    with_cluster(options, LIMIT, async |cluster| {
        let client = publish(cluster).await?;
        client.cache(NAME).put("key", "kept").await?;
        cluster.flip_bit_in(0, &content(77, 32))?;
        logged(cluster, 0, "no replica has a good copy").await?;
        client.queues().delete(NAME).await?;
        repaired(cluster, 0).await?;
        cluster.terminate(0).await?;
        cluster.restart(0).await?;
        ensure!(client.cache(NAME).get("key").await?.is_some());
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flipped_bit_in_each_stopped_nodes_log_is_recovered_from() -> anyhow::Result<()> {
    const SMALL: u64 = 100;
    let options = ClusterOptions::new("all-damaged").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect_to(cluster.endpoints()).await?;
        let settings = QueueSettings {
            partitions: 1,
            ..QueueSettings::default()
        };
        client.queues().create(NAME, &settings).await?;
        let producer = client.queues().producer(NAME);
        // One at a time, so that each has an entry of its own.
        for nth in 0..SMALL {
            producer.send(content(nth, 500)).await?.await?;
        }
        drop((producer, client));
        cluster.wait_converged().await?;
        cluster.terminate_all().await?;
        for (at, nth) in [(0, 20), (1, 50), (2, 80)] {
            cluster.flip_bit_in(at, &content(nth, 32))?;
        }
        cluster.spawn_all()?;
        for at in 0..cluster.size() {
            logged(cluster, at, "with all their directories, damaged ones too").await?;
        }
        // They could still serve other shards.
        cluster.wait_all_ready().await?;
        cluster.terminate_all().await?;
        ensure!(cluster.recover(&[0]).await.is_err());

        let said = cluster.recover(&[0, 1, 2]).await?;
        ensure!(said.matches("partly damaged").count() == 3, "{said}");
        ensure!(!said.contains("may lack"), "{said}");
        let closed = |cluster: &Cluster| -> anyhow::Result<usize> {
            (0..3).map(|at| cluster.said(at, "stays closed")).sum()
        };
        let before = closed(cluster)?;
        cluster.spawn_all()?;
        cluster.wait_all_ready().await?;
        let client = connect_to(cluster.endpoints()).await?;
        let mut consumer = client.queues().consumer(NAME, 100);
        let mut held = Vec::new();
        for nth in 0..SMALL {
            let delivery = timeout(SOON, consumer.next()).await;
            let delivery = delivery.with_context(|| format!("only {nth} messages came"))??;
            let sent = content(delivery.sequence - 1, 500);
            ensure!(delivery.message.data == sent, "a message has changed");
            held.push(delivery);
        }
        let sequences: BTreeSet<u64> = held.iter().map(|delivery| delivery.sequence).collect();
        ensure!(sequences.into_iter().eq(1..=SMALL));
        ensure!(closed(cluster)? == before, "a replica does not open");
        Ok(())
    })
    .await
}

/// Node 1 is put back on an older image of its disk, and elects a leader with node 2, which was down.
#[tokio::test(flavor = "multi_thread")]
async fn no_snapshot_replaces_committed_entries_that_its_leader_lacks() -> anyhow::Result<()> {
    with_cluster(options("old-image"), LIMIT, async |cluster| {
        let client = connect_to(cluster.endpoints()).await?;
        let settings = NamespaceSettings::default();
        client.namespaces().create(NAME, &settings).await?;
        cluster.make_leader(1, 0).await?;
        client.cache(NAME).put("key", "old").await?;
        cluster.wait_converged().await?;
        cluster.terminate(2).await?;
        cluster.take_image(1)?;
        // The commit mark on disk lags behind the last entries.
        for _ in 0..5 {
            client.cache(NAME).put("key", "confirmed").await?;
        }
        cluster.kill(0).await?;
        cluster.kill(1).await?;
        // The case that nobody can detect: the blocks go back, and nobody has heard a later epoch than they have.
        let (epoch, aside) = (
            cluster.data_dir(1)?.join("epoch"),
            cluster.dir().join("epoch"),
        );
        std::fs::rename(&epoch, &aside)?;
        cluster.restore_image(1)?;
        std::fs::rename(&aside, &epoch)?;
        cluster.spawn(1)?;
        cluster.restart(2).await?;
        let others = connect_to(cluster.endpoints().into_iter().skip(1)).await?;
        fill(&others, 1).await?;
        cluster.spawn(0)?;
        logged(cluster, 0, "to give them up, replace this node shard=1").await?;

        // The refusal outlasts a restart, and the purge of the leader's log.
        cluster.kill(0).await?;
        fill(&others, 60).await?;
        cluster.spawn(0)?;
        while cluster.said(0, "refusing a snapshot")? == 0 {
            fill(&others, 10).await?;
        }

        cluster.kill_all().await?;
        cluster.recover(&[0]).await?;
        cluster.restart(0).await?;
        let client = connect_node(cluster, 0).await?;
        let found = client.cache(NAME).get("key").await?;
        ensure!(found.is_some_and(|found| found.value == "confirmed"));
        Ok(())
    })
    .await
}

/// A counter of a node's reads from files and connections.
fn io_counter(cluster: &Cluster, name: &str) -> anyhow::Result<u64> {
    let io = cluster.process_file(0, "io")?;
    let value = io
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    Ok(value.context("no such counter")?.parse()?)
}

fn bytes_read(cluster: &Cluster) -> anyhow::Result<u64> {
    io_counter(cluster, "rchar")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_reads_small_messages_by_the_entry() -> anyhow::Result<()> {
    const SMALL: u64 = 20_000;
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("backup-reads").with_shards(1)
    };
    with_cluster(options, LIMIT, async |cluster| {
        let client = publish(cluster).await?;
        let (producer, mut confirmations) = (client.queues().producer(NAME), Vec::new());
        for nth in 0..SMALL {
            confirmations.push(producer.send(content(nth, 100)).await?);
        }
        try_join_all(confirmations).await?;
        cluster.terminate(0).await?;
        cluster.restart(0).await?;
        let (file, before) = (cluster.dir().join("backup"), io_counter(cluster, "syscr")?);
        cluster
            .lockstepctl(&["backup", "save", &file.to_string_lossy()])
            .await?;
        let reads = io_counter(cluster, "syscr")? - before;
        ensure!(reads < SMALL / 2, "{reads} reads for {SMALL} messages");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_takes_small_values_from_memory() -> anyhow::Result<()> {
    // Far more than the log keeps in memory.
    const VALUES: u64 = 20_000;
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("backup-inline")
            .with_shards(1)
            .with_front_ends()
            .with_env("LOCKSTEP_SCRUB_MIB_PER_SECOND", 1)
    };
    with_cluster(options, LIMIT, async |cluster| {
        let redis = ::redis::Client::open(format!("redis://{}", cluster.addresses(0)?.redis))?;
        let config = ::redis::AsyncConnectionConfig::new().set_response_timeout(Some(SOON));
        let mut connection = redis
            .get_multiplexed_async_connection_with_config(&config)
            .await?;
        // Keys that follow each other are in different entries.
        for first in 0..20 {
            let mut mset = ::redis::cmd("MSET");
            for nth in (first..VALUES).step_by(20) {
                mset.arg(format!("{nth:05}")).arg(content(nth, 1_000));
            }
            mset.exec_async(&mut connection).await?;
        }
        let (file, before) = (cluster.dir().join("backup"), io_counter(cluster, "syscr")?);
        cluster
            .lockstepctl(&["backup", "save", &file.to_string_lossy()])
            .await?;
        let reads = io_counter(cluster, "syscr")? - before;
        ensure!(reads < VALUES / 2, "{reads} reads for {VALUES} values");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn values_that_came_in_large_entries_are_read_alone() -> anyhow::Result<()> {
    const VALUES: u64 = 20_000;
    const BYTES: usize = 1_000;
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("read-cost")
            .with_shards(1)
            .with_front_ends()
            .with_env("LOCKSTEP_SCRUB_MIB_PER_SECOND", 1)
    };
    with_cluster(options, LIMIT, async |cluster| {
        let redis = ::redis::Client::open(format!("redis://{}", cluster.addresses(0)?.redis))?;
        let config = ::redis::AsyncConnectionConfig::new().set_response_timeout(Some(SOON));
        let mut connection = redis
            .get_multiplexed_async_connection_with_config(&config)
            .await?;
        for first in (0..VALUES).step_by(1_000) {
            let mut mset = ::redis::cmd("MSET");
            for nth in first..first + 1_000 {
                mset.arg(content(nth, 12)).arg(content(nth, BYTES));
            }
            mset.exec_async(&mut connection).await?;
        }
        cluster.kill(0).await?;
        cluster.restart(0).await?;
        let mut connection = redis
            .get_multiplexed_async_connection_with_config(&config)
            .await?;

        let before = bytes_read(cluster)?;
        for nth in (0..1_000).map(|nth| nth * 7_919 % VALUES) {
            let mut get = ::redis::cmd("GET");
            let found: Vec<u8> = get
                .arg(content(nth, 12))
                .query_async(&mut connection)
                .await?;
            ensure!(found == content(nth, BYTES), "value {nth} has changed");
        }
        let after_gets = bytes_read(cluster)?;
        let file = cluster.dir().join("backup");
        cluster
            .lockstepctl(&["backup", "save", &file.to_string_lossy()])
            .await?;
        let (gets, backup) = (after_gets - before, bytes_read(cluster)? - after_gets);
        eprintln!("1,000 reads of 1 kB: {gets} bytes; a backup of 20 MB: {backup} bytes");
        ensure!(gets < 2 * 1_000 * BYTES as u64 && backup < 2 * VALUES * BYTES as u64);
        Ok(())
    })
    .await
}
