//! The full stop that brings an earlier release's directories to this one. `make drill NAME=upgrade` does it with the last
//! release's own programs, under load.

mod old_peer;

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use anyhow::{Context as _, ensure};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, READY_LIMIT, with_cluster},
    poll::until,
};
use lockstep_model::VersionRange;
use lockstep_proto::raft::v2::{ProbeRequest, ProbeResponse};
use tonic::{Code, Request, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use self::old_peer::OldPeer;
use crate::{
    stored::Recorded,
    testdata::{folder, releases},
};

/// For a scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(150);
const VERSION: u32 = VersionRange::SUPPORTED.min.0;

/// Every file and directory below `dir`, with its bytes and the time of its last change.
fn contents(dir: &Path) -> anyhow::Result<BTreeMap<PathBuf, (Vec<u8>, SystemTime)>> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            found.extend(contents(&path)?);
        }
        let changed = fs::metadata(&path)?.modified()?;
        found.insert(path.clone(), (fs::read(path).unwrap_or_default(), changed));
    }
    Ok(found)
}

async fn wait_for_words(cluster: &Cluster, at: usize, words: &str) -> anyhow::Result<()> {
    let what = format!("node {at} is not ready, because of {words:?}");
    let said = until(what, READY_LIMIT, || async {
        // A client of the gateway must hear that it should try another node.
        for (path, words) in [
            ("/readyz", words),
            (
                "/lockstep.session.v1.SessionService/KeepAlive",
                "NOT_IN_CLUSTER",
            ),
        ] {
            let answer = cluster.http(at, path).await;
            let answer = answer.map_err(|error| error.to_string())?;
            if answer.status != 503 || !answer.body.contains(words) {
                return Err(format!("{path}: {} {}", answer.status, answer.body));
            }
        }
        Ok(())
    });
    Ok(said.await?)
}

/// Starts two nodes beside an old third one, and stops them again.
async fn start_among_old(cluster: &mut Cluster, env: &[(&str, &str)]) -> anyhow::Result<()> {
    let old = OldPeer::start(cluster.addresses(2)?.peer)?;
    for at in 0..2 {
        cluster.spawn_with(at, env)?;
        wait_for_words(cluster, at, "an earlier release still runs at").await?;
    }
    let seen = old.probes();
    let asked_again = || async { (old.probes() > seen + 8).then_some(()).ok_or(String::new()) };
    until("they ask again and again", READY_LIMIT, asked_again).await?;
    wait_for_words(cluster, 0, "Stop all nodes").await?;
    cluster.terminate(0).await?;
    cluster.kill(1).await?;
    ensure!(old.stop().await? == 0, "it was sent more than probes");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_node_among_old_ones_changes_nothing_and_says_what_to_do() -> anyhow::Result<()> {
    for release in releases() {
        let keys = folder(&release).join("test.keys");
        let (name, env) = match keys.to_str().filter(|_| keys.exists()) {
            Some(keys) => ("encrypted", vec![("LOCKSTEP_ENCRYPTION_KEY_FILE", keys)]),
            None => ("plain", Vec::new()),
        };
        let recorded = Recorded::new(&release, name);
        let mut cluster = recorded.unpack(ClusterOptions::new("among-old")).await?;
        let dirs = [cluster.data_dir(0)?, cluster.data_dir(1)?];
        let before = [contents(&dirs[0])?, contents(&dirs[1])?];
        let started = start_among_old(&mut cluster, &env).await;
        started.map_err(|error| cluster.explain(error))?;

        // Alone, it has read the members from its directory.
        cluster.spawn_with(1, &env)?;
        let words = r#""node-1" at node-1.invalid:7401, "node-3" at node-3.invalid:7401, and a shard has no majority"#;
        wait_for_words(&cluster, 1, words).await?;
        cluster.kill(1).await?;
        let after = [contents(&dirs[0])?, contents(&dirs[1])?];
        ensure!(after == before, "a directory of {release} has changed");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_empty_node_among_old_ones_creates_nothing() -> anyhow::Result<()> {
    let mut cluster = Cluster::prepare(ClusterOptions::new("empty-among-old")).await?;
    start_among_old(&mut cluster, &[]).await?;
    let dir = cluster.data_dir(0)?;
    ensure!(!dir.exists() || contents(&dir)?.is_empty());
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_upgrade_survives_a_kill_at_every_step() -> anyhow::Result<()> {
    let recorded = Recorded::new("38f53c1", "plain");
    let mut cluster = recorded.unpack(ClusterOptions::new("killed")).await?;
    for point in [
        "upgrade-agreed",
        "upgrade-opened",
        "upgrade-marked",
        "upgrade-raised",
    ] {
        for at in 0..cluster.size() {
            // The first to get there dies, and the others are killed wherever they are.
            cluster.spawn_with(at, &[("LOCKSTEP_CRASH_AT", point)])?;
        }
        let died = until(format!("a node dies at {point}"), READY_LIMIT, || async {
            let said = (0..3).map(|at| cluster.said(at, point).unwrap_or_default());
            (said.sum::<usize>() > 0).then_some(()).ok_or(String::new())
        });
        let died = died.await;
        died.map_err(|error| cluster.explain(error.into()))?;
        cluster.kill_all().await?;
    }
    recorded.start_all(&mut cluster).await?;
    ensure!(cluster.status(0).await?.cluster_version == VERSION);
    recorded.check_answers(&cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_silent_member_is_passed_and_can_follow_later() -> anyhow::Result<()> {
    let recorded = Recorded::new("7f1a9c18", "plain");
    let mut cluster = recorded.unpack(ClusterOptions::new("absent")).await?;
    for at in 0..2 {
        cluster.spawn(at)?;
    }
    wait_for_words(&cluster, 0, "the others go on without it").await?;
    for at in 0..2 {
        cluster.wait_ready(at).await?;
    }
    ensure!(cluster.status(0).await?.cluster_version == VERSION);
    let put = ["cache", "put", "early", "meanwhile", "kept"];
    cluster.lockstepctl(&put).await?;

    // It returns with its old release, and is sent nothing that it understands. A restart does not wait for it.
    let old = OldPeer::start(cluster.addresses(2)?.peer)?;
    cluster.kill(0).await?;
    cluster.restart(0).await?;
    cluster.lockstepctl(&put).await?;
    ensure!(old.stop().await? == 0);

    cluster.restart(2).await?;
    cluster.kill(0).await?;
    let get = ["cache", "get", "early", "meanwhile"];
    ensure!(cluster.lockstepctl(&get).await?.trim() == "kept");
    Ok(())
}

/// Calls a method as the nodes of earlier releases do. An empty message is valid for all.
async fn call_as_old(
    cluster: &Cluster,
    method: &str,
) -> anyhow::Result<Result<ProbeResponse, Status>> {
    let address = format!("http://{}", cluster.peer_endpoint(0)?);
    let mut client = Grpc::new(Channel::from_shared(address)?.connect().await?);
    client.ready().await?;
    let path = format!("/lockstep.raft.v1.PeerService/{method}").parse()?;
    let request = Request::new(ProbeRequest::default());
    let answer = client.unary(request, path, ProstCodec::default()).await;
    Ok(answer.map(tonic::Response::into_inner))
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_node_learns_the_version_and_can_neither_join_nor_lead() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("old-calls"), LIMIT, async |cluster| {
        ensure!(call_as_old(cluster, "Probe").await??.cluster_version == VERSION);
        for method in ["Join", "Found", "Vote", "Heartbeat", "Replicate", "Execute"] {
            let refused = call_as_old(cluster, method).await?.err();
            let refused = refused.with_context(|| format!("{method} was answered"))?;
            ensure!(
                refused.code() == Code::PermissionDenied
                    && refused
                        .message()
                        .contains("start every node with that release"),
                "{method}: {refused}"
            );
        }
        Ok(())
    })
    .await
}
