//! Rolling upgrades and the cluster version, on real nodes. `make drill NAME=upgrade` rolls under load.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use lockstep_harness::cluster::{Cluster, ClusterOptions, with_cluster};
use lockstep_model::VersionRange;
use lockstep_proto::{
    cluster::v1::ClusterVersionRange,
    raft::v2::{JoinRequest, peer_service_client::PeerServiceClient},
};
use serde_json::json;

use crate::stored::ask;

/// For a scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(150);
/// The newest cluster version of this build.
const NEWEST: u32 = VersionRange::SUPPORTED.max.0;
/// The version that only tests have, and what makes a node support it.
const NEXT: u32 = NEWEST + 1;
const WITH_NEXT: (&str, &str) = ("LOCKSTEP_NEXT_VERSION", "1");

/// The first line of each node's file `VERSION`.
fn marks(cluster: &Cluster) -> anyhow::Result<Vec<String>> {
    let marks = (0..cluster.size()).map(|at| {
        let text = fs::read_to_string(cluster.data_dir(at)?.join("VERSION"))?;
        Ok(text.lines().next().unwrap_or_default().to_owned())
    });
    marks.collect()
}

/// The cluster version and the available one, as `status` shows them.
async fn versions(cluster: &Cluster) -> anyhow::Result<serde_json::Value> {
    let status = ask(cluster, "status").await?;
    Ok(json!([
        status.get("cluster_version"),
        status.get("available_cluster_version")
    ]))
}

async fn refusal(cluster: &Cluster, asked: &str) -> anyhow::Result<String> {
    let refused = ask(cluster, asked).await.err();
    Ok(refused.context("it was not refused")?.to_string())
}

async fn restart_with_next(cluster: &mut Cluster, at: usize) -> anyhow::Result<()> {
    cluster.terminate(at).await?;
    cluster.spawn_with(at, &[WITH_NEXT])?;
    cluster.wait_ready(at).await
}

async fn roll_and_finalize(cluster: &mut Cluster) -> anyhow::Result<()> {
    let resize = "semaphore resize pool --size 3";
    cluster
        .script(&format!("lockstepctl {resize}"), cluster.dir())
        .await?;
    // There and back.
    restart_with_next(cluster, 0).await?;
    let refused = refusal(cluster, &format!("upgrade finalize --to {NEXT}")).await?;
    ensure!(refused.contains("NODE_TOO_OLD"), "{refused}");
    cluster.terminate(0).await?;
    cluster.restart(0).await?;

    for at in 0..cluster.size() {
        restart_with_next(cluster, at).await?;
    }
    ensure!(versions(cluster).await? == json!([NEWEST, NEXT]));
    let status = cluster.lockstepctl(&["status"]).await?;
    ensure!(status.contains("upgrade finalize"), "{status}");
    let refused = refusal(cluster, resize).await?;
    ensure!(refused.contains("CLUSTER_VERSION_TOO_LOW"), "{refused}");
    let refused = refusal(cluster, "upgrade finalize --to 99").await?;
    let range = format!("supports cluster version {NEWEST} to {NEXT}");
    ensure!(refused.contains(&range), "{refused}");

    cluster.terminate(2).await?;
    ensure!(versions(cluster).await? == json!([NEWEST, null]));
    let refused = refusal(cluster, "upgrade finalize").await?;
    ensure!(
        refused.contains(r#"node-3\") does not answer"#),
        "{refused}"
    );
    // A lost node could come back with the old release.
    cluster.replace(2).await?;
    let refused = refusal(cluster, "upgrade finalize").await?;
    ensure!(refused.contains("does not answer"), "{refused}");
    // Every node can still be rolled back.
    ensure!(marks(cluster)? == vec![format!("cluster_version = {NEWEST}"); 3]);

    cluster.spawn_with(2, &[WITH_NEXT])?;
    cluster.wait_ready(2).await?;
    for _ in 0..2 {
        let raised = ask(cluster, "upgrade finalize").await?;
        ensure!(raised == json!({ "cluster_version": NEXT }), "{raised}");
    }
    ensure!(marks(cluster)? == vec![format!("cluster_version = {NEXT}"); 3]);

    cluster.kill_all().await?;
    cluster.spawn(0)?;
    ensure!(!cluster.wait_exit(0, LIMIT).await?.success());
    ensure!(cluster.said(0, "A cluster version cannot be lowered")? == 1);
    for at in 0..cluster.size() {
        cluster.spawn_with(at, &[WITH_NEXT])?;
    }
    cluster.wait_all_ready().await?;
    cluster
        .script(&format!("lockstepctl {resize}"), cluster.dir())
        .await?;
    let refused = refusal(cluster, &format!("upgrade finalize --to {NEWEST}")).await?;
    ensure!(refused.contains("cannot be lowered"), "{refused}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_roll_can_be_undone_until_it_is_finalized() -> anyhow::Result<()> {
    if !cfg!(debug_assertions) {
        println!("skipped: only a node with debug assertions has a next version");
        return Ok(());
    }
    with_cluster(ClusterOptions::new("roll"), LIMIT, roll_and_finalize).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_is_at_the_newest_version_and_admits_no_older_node() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("founded"), LIMIT, async |cluster| {
        ensure!(versions(cluster).await? == json!([NEWEST, null]));
        ensure!(marks(cluster)? == vec![format!("cluster_version = {NEWEST}"); 3]);

        let request = JoinRequest {
            nonce: 7,
            name: "node-4".to_owned(),
            client_address: "node-4.invalid:7400".to_owned(),
            peer_address: "node-4.invalid:7401".to_owned(),
            cluster_versions: Some(ClusterVersionRange {
                min: NEWEST - 2,
                max: NEWEST - 1,
            }),
            ..JoinRequest::default()
        };
        let address = format!("http://{}", cluster.peer_endpoint(0)?);
        let joined = PeerServiceClient::connect(address)
            .await?
            .join(request)
            .await;
        let refused = joined.err().context("it was admitted")?;
        ensure!(
            refused
                .message()
                .contains(&format!("the cluster is at version {NEWEST}")),
            "{refused}"
        );
        ensure!(cluster.status(0).await?.nodes.len() == 3);

        cluster.kill_all().await?;
        cluster.recover(&[0]).await?;
        cluster.restart(0).await?;
        ensure!(cluster.status(0).await?.cluster_version == NEWEST);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn programs_and_nodes_name_their_version_and_commit() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("build"), LIMIT, async |cluster| {
        let node = cluster
            .script("lockstep-node version", cluster.dir())
            .await?;
        let node: serde_json::Value = serde_json::from_str(&node)?;
        let commit = node["commit"].as_str().context("a commit")?;
        let version = env!("CARGO_PKG_VERSION");
        let ctl = ask(cluster, "version").await?;
        ensure!(
            ctl == json!({ "version": version, "commit": commit }),
            "{ctl}"
        );
        let status = ask(cluster, "upgrade status").await?;
        let expected = json!({
            "node_id": 1,
            "name": "node-1",
            "version": format!("{version}+{commit}"),
            "min_cluster_version": node["min_cluster_version"],
            "max_cluster_version": node["max_cluster_version"],
        });
        ensure!(status["nodes"][0] == expected, "{status}");
        Ok(())
    })
    .await
}
