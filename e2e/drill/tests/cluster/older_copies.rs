//! Nodes that start on earlier states of their directories: one, a majority, and all.

use std::{fs, path::PathBuf, time::Duration};

use anyhow::{Context as _, ensure};
use lockstep_client::{Client, NamespaceSettings, QueueSettings, SessionOptions, SessionState};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    link::LinkMode,
    poll::until,
};

use crate::{
    clients::{connect_node, connect_to},
    restart::says,
};

const LIMIT: Duration = Duration::from_secs(240);
const STEP: Duration = Duration::from_secs(30);
/// Of the lock, the queue and the namespace.
const NAME: &str = "orders";
/// What a node logs when it suspects its directory.
const SUSPECTED: &str = "may be an older copy: ";
/// Why it is not ready meanwhile.
const HELD_BACK: &str = "may be an older copy";
/// What it logs when a shard goes on without later writes.
const RESUMED: &str = "goes on from the best one";
/// The least jump of tokens.
const JUMP: u64 = 1 << 40;

/// How a directory is put back.
#[derive(Clone, Copy)]
enum Restore {
    /// From a backup of its files.
    Files,
    /// From a snapshot of its volume, which keeps the files' identities.
    Blocks,
}

fn options(name: &str) -> ClusterOptions {
    ClusterOptions::new(name).with_shards(2)
}

fn epoch_files(cluster: &Cluster, at: usize) -> anyhow::Result<(PathBuf, PathBuf)> {
    let kept = cluster.dir().join(format!("epoch-{at}"));
    Ok((cluster.data_dir(at)?.join("epoch"), kept))
}

/// Saves a running node's directory.
fn save(cluster: &Cluster, at: usize, how: Restore) -> anyhow::Result<()> {
    if let Restore::Blocks = how {
        let (own, kept) = epoch_files(cluster, at)?;
        fs::hard_link(own, kept)?;
    }
    cluster.take_image(at)
}

fn put_back(cluster: &mut Cluster, at: usize, how: Restore) -> anyhow::Result<()> {
    cluster.restore_image(at)?;
    if let Restore::Blocks = how {
        let (own, kept) = epoch_files(cluster, at)?;
        fs::remove_file(&own)?;
        fs::hard_link(kept, own)?;
    }
    Ok(())
}

async fn prepare(cluster: &Cluster) -> anyhow::Result<Client> {
    let client = connect_to(cluster.endpoints()).await?;
    client
        .queues()
        .create(NAME, &QueueSettings::default())
        .await?;
    let settings = NamespaceSettings::default();
    client.namespaces().create(NAME, &settings).await?;
    Ok(client)
}

async fn next_token(client: &Client) -> anyhow::Result<u64> {
    let session = client.open_session(SessionOptions::default()).await?;
    let token = session.lock(NAME).acquire().await?.token().0;
    session.close().await?;
    Ok(token)
}

async fn publish(client: &Client, count: usize) -> anyhow::Result<()> {
    let producer = client.queues().producer(NAME);
    for nth in 0..count {
        producer.send(nth.to_string()).await?.await?;
    }
    Ok(())
}

async fn receive(client: &Client, count: usize) -> anyhow::Result<()> {
    let (mut consumer, mut held) = (client.queues().consumer(NAME, 100), Vec::new());
    while held.len() < count {
        let delivery = tokio::time::timeout(STEP, consumer.next()).await;
        held.push(delivery.with_context(|| format!("{} of {count} messages came", held.len()))??);
    }
    Ok(())
}

async fn logged(cluster: &Cluster, at: usize, words: &str) -> anyhow::Result<()> {
    let what = format!("node {at} logs {words:?}");
    let said = until(what, STEP, || async {
        match cluster.said(at, words) {
            Ok(1..) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    Ok(said.await?)
}

/// Node 1 goes back, and meets node 2, which was down, before it meets node 0, which alone has what was confirmed.
async fn meets_a_lagging_node(how: Restore) -> anyhow::Result<()> {
    with_cluster(options("older-lagging"), LIMIT, async |cluster| {
        let client = prepare(cluster).await?;
        cluster.wait_converged().await?;
        save(cluster, 1, how)?;
        // So node 2 hears a later epoch than was saved, and has written that down when it has stopped.
        cluster.terminate(1).await?;
        cluster.restart(1).await?;
        cluster.terminate(2).await?;
        cluster.restart(2).await?;
        cluster.wait_converged().await?;
        cluster.terminate(2).await?;
        publish(&client, 20).await?;
        let before = next_token(&client).await?;
        cluster.pause(0)?;
        cluster.kill(1).await?;
        put_back(cluster, 1, how)?;
        cluster.spawn(1)?;
        cluster.spawn(2)?;
        says(cluster, 1, HELD_BACK).await?;

        // Now nobody is there to tell it again.
        cluster.kill(2).await?;
        cluster.kill(1).await?;
        cluster.spawn(1)?;
        says(cluster, 1, HELD_BACK).await?;

        cluster.spawn(2)?;
        cluster.resume(0)?;
        cluster.wait_all_ready().await?;
        cluster.wait_converged().await?;
        // It counts towards a majority again.
        cluster.kill(0).await?;
        let client = connect_to(cluster.endpoints().into_iter().skip(1)).await?;
        receive(&client, 20).await?;
        let after = next_token(&client).await?;
        ensure!(before < after && after < JUMP, "{before}, then {after}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn copied_files_elect_no_lagging_node() -> anyhow::Result<()> {
    meets_a_lagging_node(Restore::Files).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_volume_elects_no_lagging_node_that_has_heard_from_it_since() -> anyhow::Result<()> {
    meets_a_lagging_node(Restore::Blocks).await
}

/// Silence at its start must not pass for consent, and neither must a network that carries only the others' calls.
#[tokio::test(flavor = "multi_thread")]
async fn an_old_volume_is_noticed_however_late_its_network_comes() -> anyhow::Result<()> {
    with_cluster(options("older-late").with_links(), LIMIT, async |cluster| {
        let client = prepare(cluster).await?;
        save(cluster, 1, Restore::Blocks)?;
        for (round, dials) in [true, false].into_iter().enumerate() {
            publish(&client, 20).await?;
            cluster.terminate(1).await?;
            cluster.restart(1).await?;
            cluster.wait_converged().await?;
            cluster.kill(1).await?;
            put_back(cluster, 1, Restore::Blocks)?;
            cluster.links()?.isolate(1);
            cluster.spawn(1)?;
            until("it has opened its replicas", STEP, || async {
                let samples = cluster.metrics(1).await;
                let samples = samples.map_err(|error| format!("{error:#}"))?;
                let applied = samples.of_shard("lockstep_raft_applied_index", 2);
                applied.ok_or_else(|| "not yet".to_owned())
            })
            .await?;
            for other in [0, 2] {
                let (from, to) = if dials { (1, other) } else { (other, 1) };
                cluster.links()?.set(from, to, LinkMode::Open);
            }
            until("it is noticed", STEP, || async {
                match cluster.said(1, SUSPECTED) {
                    Ok(count) if count > round => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await?;
            cluster.links()?.heal();
            cluster.wait_all_ready().await?;
            cluster.wait_converged().await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn directories_that_move_one_by_one_keep_sessions_and_tokens() -> anyhow::Result<()> {
    with_cluster(options("older-moved"), LIMIT, async |cluster| {
        let client = prepare(cluster).await?;
        let patient = SessionOptions {
            ttl: Duration::from_secs(120),
            ..SessionOptions::default()
        };
        let session = client.open_session(patient).await?;
        let held = session.lock("held").acquire().await?;
        for at in 0..3 {
            cluster.terminate(at).await?;
            let (data, moved) = (cluster.data_dir(at)?, cluster.dir().join("moved"));
            let (data, moved) = (data.display(), moved.display());
            let script =
                format!("cp -a '{data}' '{moved}' && rm -r '{data}' && mv '{moved}' '{data}'");
            cluster.script(&script, cluster.dir()).await?;
            cluster.restart(at).await?;
            logged(cluster, at, SUSPECTED).await?;
            cluster.wait_converged().await?;
        }
        held.release().await?;
        ensure!(next_token(&client).await? < JUMP);
        Ok(())
    })
    .await
}

/// The shard that it lacks is still held back when it becomes a learner there.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_went_back_takes_new_replicas() -> anyhow::Result<()> {
    let options = ClusterOptions {
        nodes: 4,
        ..options("older-learner")
    };
    with_cluster(options, LIMIT, async |cluster| {
        cluster.restart(3).await?;
        cluster.wait_converged().await?;
        save(cluster, 3, Restore::Files)?;
        cluster.kill(3).await?;
        put_back(cluster, 3, Restore::Files)?;
        cluster.restart(3).await?;
        cluster.drain(0).await?;
        cluster.wait_empty(0).await?;
        Ok(())
    })
    .await
}

/// Twice from the same copies: the second time has to jump over the first as well.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_versions_jump_when_all_nodes_go_back() -> anyhow::Result<()> {
    with_cluster(options("older-all"), LIMIT, async |cluster| {
        let client = prepare(cluster).await?;
        publish(&client, 5).await?;
        client.cache(NAME).put("key", "saved").await?;
        let session = client.open_session(SessionOptions::default()).await?;
        cluster.wait_converged().await?;
        (0..3).try_for_each(|at| save(cluster, at, Restore::Files))?;
        for _ in 0..2 {
            let client = connect_to(cluster.endpoints()).await?;
            let token = next_token(&client).await?;
            let version = client.cache(NAME).put("key", "lost").await?.version();
            cluster.kill_all().await?;
            (0..3).try_for_each(|at| put_back(cluster, at, Restore::Files))?;
            cluster.spawn(0)?;
            cluster.spawn(1)?;
            says(cluster, 0, HELD_BACK).await?;
            says(cluster, 1, HELD_BACK).await?;
            cluster.spawn(2)?;
            cluster.wait_all_ready().await?;
            cluster.wait_converged().await?;

            let client = connect_to(cluster.endpoints()).await?;
            let cache = client.cache(NAME);
            let found = cache.get("key").await?.context("no value")?;
            ensure!(found.value == "saved");
            let later = cache.put("key", "later").await?.version();
            ensure!(later > version, "{version:?}, then {later:?}");
            let next = next_token(&client).await?;
            ensure!(next > token, "{token}, then {next}");
            receive(&client, 5).await?;
        }
        let state = session.state();
        ensure!(matches!(state, SessionState::Lost(_)), "{state:?}");

        // The jump is part of the log, for whoever applies it again.
        let token = next_token(&connect_to(cluster.endpoints()).await?).await?;
        cluster.kill_all().await?;
        cluster.recover(&[0]).await?;
        cluster.restart(0).await?;
        let next = next_token(&connect_node(cluster, 0).await?).await?;
        ensure!(next > token + JUMP / 2, "{token}, then {next}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_majority_that_goes_back_continues_from_the_last_copy() -> anyhow::Result<()> {
    with_cluster(options("older-majority"), LIMIT, async |cluster| {
        let client = prepare(cluster).await?;
        cluster.wait_converged().await?;
        (1..3).try_for_each(|at| save(cluster, at, Restore::Files))?;
        publish(&client, 20).await?;
        let before = next_token(&client).await?;
        cluster.wait_converged().await?;
        cluster.pause(0)?;
        for at in 1..3 {
            cluster.kill(at).await?;
            put_back(cluster, at, Restore::Files)?;
        }
        for at in 1..3 {
            cluster.spawn(at)?;
            says(cluster, at, HELD_BACK).await?;
        }
        cluster.resume(0)?;
        cluster.wait_all_ready().await?;
        receive(&client, 20).await?;
        let after = next_token(&client).await?;
        ensure!(after > before + JUMP, "{before}, then {after}");
        ensure!(cluster.said(1, RESUMED)? + cluster.said(2, RESUMED)? > 0);
        cluster.wait_converged().await?;
        Ok(())
    })
    .await
}

/// One node, so that nobody but the operator knows anything.
#[tokio::test(flavor = "multi_thread")]
async fn the_operator_s_testimony_shows_a_restored_volume() -> anyhow::Result<()> {
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..options("older-operator")
    };
    with_cluster(options, LIMIT, async |cluster| {
        let file = cluster.dir().join("volume");
        cluster.set_env(0, "LOCKSTEP_VOLUME_FILE", &file.to_string_lossy())?;
        let mut last = 0;
        // The claim, how far the operator's epoch is ahead, and whether that is a restore.
        let pods = [
            ("a", 0, false),
            ("a", 0, false),
            ("b", 0, true),
            ("b", 9, true),
        ];
        for (pod, (claim, ahead, jumps)) in pods.into_iter().enumerate() {
            let status = cluster.status(0).await?;
            let (cluster_id, node) = (&status.cluster_id, &status.nodes[0]);
            let (node, epoch) = (node.node_id, node.epoch + ahead);
            cluster.terminate(0).await?;
            cluster.set_env(0, "LOCKSTEP_POD_UID", &format!("pod-{pod}"))?;
            cluster.spawn(0)?;
            says(cluster, 0, "check that the operator runs").await?;
            let next = file.with_extension("next");
            fs::write(
                &next,
                format!("pod-{pod} {claim} {cluster_id} {node} {epoch}"),
            )?;
            fs::rename(next, &file)?;
            let token = next_token(&connect_node(cluster, 0).await?).await?;
            ensure!(
                (token > last + JUMP) == jumps,
                "pod {pod}: {last}, then {token}"
            );
            last = token;
        }
        Ok(())
    })
    .await
}
