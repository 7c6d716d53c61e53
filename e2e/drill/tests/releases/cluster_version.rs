//! The cluster version on real nodes. `make drill NAME=upgrade` does the same with the last release's programs.

use std::{fs, time::Duration};

use anyhow::{Context as _, ensure};
use lockstep_harness::cluster::{Cluster, ClusterOptions, with_cluster};
use lockstep_model::VersionRange;
use lockstep_proto::raft::v2::{JoinRequest, peer_service_client::PeerServiceClient};
use serde_json::json;

use crate::stored::{Recorded, ask};

/// For a scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(150);
/// The newest cluster version of this build.
const NEWEST: u32 = VersionRange::SUPPORTED.max.0;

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

#[tokio::test(flavor = "multi_thread")]
async fn an_upgraded_cluster_keeps_its_version_until_it_is_finalized() -> anyhow::Result<()> {
    let recorded = Recorded::new("d300cc9", "encrypted");
    let mut cluster = recorded.open().await?;
    assert_eq!(versions(&cluster).await?, json!([2, NEWEST]));
    let status = cluster.lockstepctl(&["status"]).await?;
    assert!(status.contains("upgrade finalize"), "{status}");

    for asked in ["topic create events", "topic ls"] {
        let refused = refusal(&cluster, asked).await?;
        assert!(refused.contains("CLUSTER_VERSION_TOO_LOW"), "{refused}");
    }

    let refused = refusal(&cluster, "upgrade finalize --to 99").await?;
    assert!(
        refused.contains(&format!("supports cluster version 2 to {NEWEST}")),
        "{refused}"
    );
    cluster.terminate(2).await?;
    assert_eq!(versions(&cluster).await?, json!([2, null]));
    let refused = refusal(&cluster, "upgrade finalize").await?;
    assert!(
        refused.contains(r#"node-3\") does not answer"#),
        "{refused}"
    );
    // Every node can still be rolled back.
    assert_eq!(marks(&cluster)?, ["cluster_version = 2"; 3]);

    // A lost node could come back with the old release.
    cluster.replace(2).await?;
    let refused = refusal(&cluster, "upgrade finalize").await?;
    assert!(refused.contains("does not answer"), "{refused}");

    recorded.start_all(&mut cluster).await?;
    for _ in 0..2 {
        let raised = ask(&cluster, "upgrade finalize").await?;
        assert_eq!(raised, json!({ "cluster_version": NEWEST }));
    }
    assert_eq!(
        marks(&cluster)?,
        vec![format!("cluster_version = {NEWEST}"); 3]
    );

    cluster.kill_all().await?;
    recorded.start_all(&mut cluster).await?;
    let refused = refusal(&cluster, "upgrade finalize --to 2").await?;
    assert!(refused.contains("cannot be lowered"), "{refused}");
    recorded.check_answers(&cluster).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_cluster_is_at_the_newest_version_and_admits_no_older_node() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("founded"), LIMIT, async |cluster| {
        ensure!(versions(cluster).await? == json!([NEWEST, null]));
        ensure!(marks(cluster)? == vec![format!("cluster_version = {NEWEST}"); 3]);

        // As release d300cc9 asks.
        let request = JoinRequest {
            nonce: 7,
            name: "node-4".to_owned(),
            client_address: "node-4.invalid:7400".to_owned(),
            peer_address: "node-4.invalid:7401".to_owned(),
            version: "0.1.0".to_owned(),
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
