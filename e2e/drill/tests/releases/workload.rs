//! A workload that fitted its limits and rights before an upgrade still runs after it, and all that is new works beside it.

mod cache;
mod queues;
pub(crate) mod redis;

use anyhow::{Context as _, ensure};
use lockstep_client::Client;
use lockstep_harness::{cluster::Cluster, credentials::client_config};
use serde_json::json;

use crate::{
    ports,
    stored::{Recorded, ask, close_sessions},
};

const CREATES: &str = include_str!("workload/creates.sh");
const WRITES: &str = include_str!("workload/writes.sh");
const NEW_WRITES: &str = include_str!("workload/new_writes.sh");
/// For the scripts: prints the values in the replies to its commands as words, once `port` is set.
const REDIS: &str = r#"
    redis() {
        { printf '%s\r\n' "$@" QUIT >&3; tr -d '\r' <&3; } 3<>"/dev/tcp/$port" | sed -E '$d; /^[$*]/d; s/^[+:]//' | xargs
    }"#;
/// The move tasks that wait for room go on once there is some. They retry ever more rarely, so this comes first.
const FINISH_MOVES: &str = r#"set -x
    for name in early late; do
        test "$(lockstepctl queue consume $name-stuck --count 6 --wait 40s | xargs)" = '1 2 3 1 2 3'
    done"#;

/// Runs a script of `workload/` with these variables.
async fn run(cluster: &Cluster, variables: &str, script: &str) -> anyhow::Result<()> {
    let port = cluster.addresses(0)?.redis;
    let port = format!("port={}/{}", port.ip(), port.port());
    let script = format!("{port} {variables}{REDIS}\n{script}");
    cluster.script(&script, cluster.dir()).await.map(drop)
}

/// Stores and reads one thing of each kind, under new names. The cluster needs a Redis port.
pub(crate) async fn write_anew(cluster: &Cluster) -> anyhow::Result<()> {
    run(cluster, "", NEW_WRITES).await
}

/// Repeats every create, and checks that this has changed nothing.
async fn repeat_creates(recorded: &Recorded, cluster: &Cluster) -> anyhow::Result<()> {
    for name in ["early", "late"] {
        let variables = format!("name={name} version={}", recorded.version());
        run(cluster, &variables, CREATES).await?;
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

/// Checks that an opened cluster answers as the release did, and writes to all that it has.
pub(crate) async fn check_works(recorded: &Recorded, cluster: &mut Cluster) -> anyhow::Result<()> {
    if recorded.version() >= 4 {
        cluster.script(FINISH_MOVES, cluster.dir()).await?;
    }
    recorded.check_answers(cluster).await?;
    let repeated = repeat_creates(recorded, cluster).await;
    repeated.context("after the creates were repeated")?;

    let client = Client::connect(client_config(cluster.endpoints())).await?;
    cache::rewrite_all(cluster, &client).await?;
    close_sessions(cluster).await?;
    recorded.check_goes_on(cluster).await?;
    for name in ["early", "late"] {
        let variables = format!("name={name} version={}", recorded.version());
        run(cluster, &variables, WRITES).await?;
    }
    write_anew(cluster).await?;
    queues::use_and_delete(&client).await?;
    cluster.compare_replicas().await.map_err(anyhow::Error::msg)
}

async fn goes_on_working(recorded: &Recorded) -> anyhow::Result<()> {
    let worked = check_works(recorded, &mut recorded.open().await?).await;
    worked.with_context(|| format!("{recorded:?}"))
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
        goes_on_working(recorded).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinalized_cluster_goes_on_working() -> anyhow::Result<()> {
    goes_on_working(&Recorded::new("46cadaa1", "unfinalized")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_whose_finalize_was_interrupted_goes_on_working() -> anyhow::Result<()> {
    goes_on_working(&Recorded::new("46cadaa1", "interrupted")).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_that_was_killed_while_it_wrote_keeps_what_it_confirmed() -> anyhow::Result<()> {
    let recorded = Recorded::new("46cadaa1", "unapplied");
    let mut cluster = recorded.open().await?;
    // What only node 1 has logged counts if that node is elected.
    let peeked = ask(&cluster, "queue peek tail").await?;
    let messages = peeked["messages"].as_array().context("messages")?;
    let messages: Vec<_> = messages.iter().map(|message| &message["data"]).collect();
    ensure!(
        messages == ["confirmed-message"] || messages == ["confirmed-message", "doubtful-message"],
        "{messages:?}"
    );
    let items = r#"set -x; [[ $(redis 'LRANGE tail 0 -1') =~ ^confirmed-item( doubtful-item)?$ ]]"#;
    run(&cluster, "", items).await?;
    check_works(&recorded, &mut cluster).await
}
