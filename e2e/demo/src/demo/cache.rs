//! A key is in the memory of every node, and still every read sees the latest value.

use std::time::Duration;

use anyhow::Context;
use lockstep_client::{Cache, CacheKeyInfo, Client, ClientConfig, LineState, NamespaceSettings};
use lockstep_harness::{cluster::Cluster, credentials::client_config, poll::until};

use super::stage::Stage;

const NAMESPACE: &str = "demo";
const KEY: &str = "price";
/// How long the nodes may take to come to a state that they were led to, on a busy machine.
const LIMIT: Duration = Duration::from_secs(30);

pub(super) async fn show(stage: &Stage, cluster: &mut Cluster) -> anyhow::Result<()> {
    stage.heading(6, "Every node has the key in memory, and none an old value");
    let settings = NamespaceSettings::default();
    let namespaces = stage.client.namespaces();
    namespaces.create(NAMESPACE, &settings).await?;
    let mut nodes = Vec::new();
    for endpoint in cluster.endpoints() {
        let config = ClientConfig {
            only_endpoints: true,
            ..client_config([endpoint])
        };
        nodes.push(Client::connect(config).await?.cache(NAMESPACE));
    }
    let anywhere = stage.client.cache(NAMESPACE);
    anywhere.put(KEY, "10").await?;

    let mut seen = Vec::new();
    for node in &nodes {
        seen.push(read(node).await?);
    }
    all_in(&anywhere, |_| LineState::Shared).await?;
    stage.holds(
        "three nodes have read it: each has it, shared with the others",
        seen.iter().all(|value| value == "10"),
    )?;

    // One that does not lead the key's shard, so that only the owner is lost with it.
    let home = anywhere.inspect(KEY).await?.home;
    let owner = (0..nodes.len()).find(|at| name(*at) != home);
    let owner = owner.context("every node leads the shard")?;
    let own = nodes.get(owner).context("no such node")?;
    own.put(KEY, "11").await?;
    let alone = |node: &str| {
        if node == name(owner) {
            LineState::Exclusive
        } else {
            LineState::Invalid
        }
    };
    all_in(&anywhere, alone).await?;
    stage.holds(
        format_args!(
            "{} has written it: it has the key to itself, and the others' copies are invalid",
            name(owner)
        ),
        read(own).await? == "11",
    )?;

    own.put(KEY, "12").await?;
    cluster.kill(owner).await?;
    stage.tell(format_args!(
        "{} writes it again, and is killed with -9 right after the answer",
        name(owner)
    ));
    let value = read(&anywhere).await?;
    stage.holds("the value that it had acknowledged is there", value == "12")?;
    cluster.restart(owner).await
}

fn name(node: usize) -> String {
    format!("node-{}", node + 1)
}

async fn read(cache: &Cache) -> anyhow::Result<String> {
    let entry = cache.get(KEY).await?.context("the key has no value")?;
    Ok(String::from_utf8_lossy(&entry.value).into_owned())
}

/// Waits until each node has the key in the state that it should have.
async fn all_in(cache: &Cache, expected: impl Fn(&str) -> LineState) -> anyhow::Result<()> {
    let is_so = |found: &CacheKeyInfo| {
        let mut lines = found.lines.iter();
        found.lines.len() == 3 && lines.all(|line| line.state == expected(&line.node))
    };
    let what = "the nodes have the key as they should";
    until(what, LIMIT, || async {
        match cache.inspect(KEY).await {
            Ok(found) if is_so(&found) => Ok(()),
            Ok(found) => Err(format!("{:?}", found.lines)),
            Err(error) => Err(error.to_string()),
        }
    })
    .await?;
    Ok(())
}
