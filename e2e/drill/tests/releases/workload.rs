//! A workload that fitted its limits and rights before an upgrade still runs after it.

mod cache;
mod queues;
pub(crate) mod redis;

use anyhow::Context as _;
use lockstep_client::Client;
use lockstep_harness::{cluster::Cluster, credentials::client_config};
use serde_json::json;

use crate::{
    ports,
    stored::{Recorded, close_sessions},
};

const CREATES: &str = include_str!("workload/creates.sh");
const WRITES: &str = include_str!("workload/writes.sh");
/// The move tasks that wait for room go on once there is some. They retry ever more rarely, so this comes first.
const FINISH_MOVES: &str = r#"set -x
    for name in early late; do
        test "$(lockstepctl queue consume $name-stuck --count 6 --wait 40s | xargs)" = '1 2 3 1 2 3'
    done"#;

/// Repeats every create, and checks that this has changed nothing.
async fn repeat_creates(recorded: &Recorded, cluster: &Cluster) -> anyhow::Result<()> {
    for name in ["early", "late"] {
        let script = format!("name={name} version={}\n{CREATES}", recorded.version());
        cluster.script(&script, cluster.dir()).await?;
        if recorded.version() >= 3 {
            let standard = json!({
                "QueueName": format!("{name}-sqs"),
                "Attributes": {"VisibilityTimeout": "45"},
                "tags": {"team": "billing"},
            });
            let fifo = json!({
                "QueueName": format!("{name}.fifo"),
                "Attributes": {"FifoQueue": "true", "ContentBasedDeduplication": "true"},
            });
            for request in [standard, fifo] {
                ports::sqs(cluster, "CreateQueue", &request).await?;
            }
        }
    }
    recorded.check_answers(cluster).await
}

async fn goes_on_working(recorded: &Recorded) -> anyhow::Result<()> {
    let mut cluster = recorded.open().await?;
    if recorded.version() >= 4 {
        cluster.script(FINISH_MOVES, cluster.dir()).await?;
    }
    let before = repeat_creates(recorded, &cluster).await;
    before.context("before the upgrade is finalized")?;
    cluster.lockstepctl(&["upgrade", "finalize"]).await?;
    repeat_creates(recorded, &cluster).await?;

    let client = Client::connect(client_config(cluster.endpoints())).await?;
    cache::rewrite_all(&cluster, &client).await?;
    close_sessions(&cluster).await?;
    recorded.check_goes_on(&cluster).await?;
    for name in ["early", "late"] {
        let script = format!("name={name} version={}\n{WRITES}", recorded.version());
        cluster.script(&script, cluster.dir()).await?;
    }
    queues::use_and_delete(&client).await?;
    cluster.compare_replicas().await.map_err(anyhow::Error::msg)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_release_goes_on_working() -> anyhow::Result<()> {
    let last = Recorded::all("plain").pop().context("a release")?;
    goes_on_working(&last).await
}

/// The migration's tests do the same for the first release.
#[tokio::test(flavor = "multi_thread")]
async fn earlier_releases_go_on_working() -> anyhow::Result<()> {
    for recorded in Recorded::all("plain").iter().rev().skip(1) {
        let worked = goes_on_working(recorded).await;
        worked.with_context(|| format!("from cluster version {}", recorded.version()))?;
    }
    Ok(())
}
