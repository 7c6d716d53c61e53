//! `status`: nodes and their health, shards, leaders, lag.

use lockstep_client::{
    Client, ClusterStatus, HealthProblem, Lifecycle, NodeId, NodeStatus, ShardStatus, UpgradeStatus,
};

use crate::{
    args::Format,
    exit::Failure,
    output::Output,
    refresh::refresh,
    row::{ShardList, Status},
    table::{Cell, Table, printable},
};

/// Shows the cluster once, or every second.
pub(crate) async fn show(client: &Client, watch: bool, output: &Output) -> Result<(), Failure> {
    if !watch {
        let status = client.upgrade_status().await?;
        return match output.format() {
            Format::Json => output.json(&Status::from(&status)),
            Format::Table => output.write(&in_words(&status, output.has_colour())),
        };
    }
    let colour = output.has_colour();
    let look = async || client.upgrade_status().await;
    let words = |status: &UpgradeStatus| in_words(status, colour);
    let row = |status: &UpgradeStatus| Status::from(status);
    refresh(output, look, words, row).await
}

/// Lists the shards.
pub(crate) async fn shards(client: &Client, output: &Output) -> Result<(), Failure> {
    let status = client.status().await?;
    match output.format() {
        Format::Json => {
            let shards = status.shards.iter().map(Into::into).collect();
            output.json(&ShardList { shards })
        }
        Format::Table => output.write(&shard_table(&status).render(output.has_colour())),
    }
}

fn in_words(upgrade: &UpgradeStatus, colour: bool) -> String {
    let status = &upgrade.cluster;
    let mut text = format!(
        "cluster {}, as {} sees it\n{}\n{}\n{}",
        printable(&status.cluster_id),
        printable(&name(status, status.answered_by)),
        super::upgrade::summary(upgrade),
        node_table(upgrade).render(colour),
        shard_table(status).render(colour),
    );
    text += &match upgrade.lock_shards {
        1 => "\nlocks and sessions are in shard 1\n".to_owned(),
        last => format!("\nlocks and sessions are in shards 1 to {last}\n"),
    };
    let stopped = status
        .shards
        .iter()
        .filter(|shard| !has_majority(status, shard));
    if let stopped @ 1.. = stopped.count() {
        text += &format!(
            "\nNO MAJORITY in {stopped} of {} shards, as seen from this node: bring the unreachable nodes back (docs/operate/troubleshooting.md)\n",
            status.shards.len()
        );
    }
    for node in &status.nodes {
        for remark in remarks(upgrade, node) {
            text += &format!("\n{}\n", printable(&remark));
        }
    }
    let mut protected = status
        .nodes
        .iter()
        .filter_map(|node| node.security.as_ref());
    if protected.any(|node| node.certificate_expires.is_none() || !node.authenticates) {
        text +=
            "\nNOT SECURE: not every node has TLS and authentication (docs/operate/security.md)\n";
    }
    if !status.obstacles.is_empty() {
        text += "\nthe placement waits for:\n";
    }
    for obstacle in &status.obstacles {
        text += &format!("  {}\n", printable(obstacle));
    }
    text
}

fn problems<'a>(status: &'a UpgradeStatus, node: &NodeStatus) -> &'a [HealthProblem] {
    status
        .health
        .get(&node.id)
        .map_or(&[], |health| &health.problems)
}

/// What is wrong with a node, each cause once.
fn remarks(status: &UpgradeStatus, node: &NodeStatus) -> Vec<String> {
    let name = name(&status.cluster, node.id);
    let problems = problems(status, node);
    let mut remarks = Vec::new();
    if let Some(why) = &node.not_ready {
        remarks.push(format!("{name} is not ready: {why}"));
    }
    let said = node.not_ready.as_deref().unwrap_or_default();
    for problem in problems
        .iter()
        .filter(|problem| !said.contains(&problem.message))
    {
        remarks.push(format!(
            "{name} is unhealthy ({}): {}",
            problem.kind.name(),
            problem.message
        ));
    }
    if status.avoiding_leadership.contains(&node.id) {
        remarks.push(format!(
            "{name} avoids leadership since a `leader transfer`; `lockstepctl node activate {}` ends that",
            node.id
        ));
    }
    remarks
}

/// A leader that has lost its majority may still call itself one, so this counts voters that answer.
fn has_majority(status: &ClusterStatus, shard: &ShardStatus) -> bool {
    let voters = || shard.replicas.iter().filter(|replica| replica.voter);
    let is_away = |id| {
        status
            .nodes
            .iter()
            .any(|node| node.id == id && !node.reachable)
    };
    let away = voters().filter(|replica| is_away(replica.node)).count();
    away == 0 || 2 * away < voters().count()
}

/// The nodes, a row each.
pub(crate) fn node_table(status: &UpgradeStatus) -> Table {
    let mut nodes = Table::new([
        "NODE", "NAME", "STATE", "LEADS", "HOLDS", "CLIENTS", "PEERS", "ZONE", "VERSION",
    ]);
    for node in &status.cluster.nodes {
        nodes.row([
            node.id.0.into(),
            node.name.as_str().into(),
            state(node, problems(status, node)),
            node.shards_led.into(),
            node.shards_placed.into(),
            node.client_address.as_str().into(),
            node.peer_address.as_str().into(),
            dash(&node.zone).into(),
            node.version.as_str().into(),
        ]);
    }
    nodes
}

fn shard_table(status: &ClusterStatus) -> Table {
    let mut shards = Table::new([
        "SHARD",
        "LEADER",
        "TERM",
        "LAST",
        "COMMITTED",
        "LAG",
        "REPLICAS",
    ]);
    for shard in &status.shards {
        let lag = shard.replicas.iter().map(|replica| replica.lag).max();
        let leader = shard.leader;
        shards.row([
            if shard.id.0 == 0 {
                "meta".into()
            } else {
                shard.id.0.into()
            },
            leader.map_or_else(|| Cell::bad("none"), |leader| name(status, leader).into()),
            shard.term.into(),
            shard.last_index.into(),
            shard.committed_index.into(),
            lag.unwrap_or(0).into(),
            replicas(status, shard).into(),
        ]);
    }
    shards
}

fn state(node: &NodeStatus, problems: &[HealthProblem]) -> Cell {
    match (node.lifecycle, node.reachable, node.ready) {
        (Lifecycle::Lost, ..) => Cell::bad("lost"),
        (_, false, _) => Cell::bad("unreachable"),
        (_, true, false) => Cell::bad("not ready"),
        (Lifecycle::Draining, true, true) => "draining".into(),
        (_, true, true) if !problems.is_empty() => Cell::bad("unhealthy"),
        (Lifecycle::Active | Lifecycle::Unknown, true, true) => "ready".into(),
    }
}

/// A node's name, or what it is called where it has none.
pub(crate) fn name(status: &ClusterStatus, id: NodeId) -> String {
    let node = status.nodes.iter().find(|node| node.id == id);
    match node.map(|node| node.name.as_str()) {
        Some(name) if !name.is_empty() => name.to_owned(),
        Some(_) | None => format!("node {id}"),
    }
}

/// The nodes of a shard; the lag of those that are behind.
fn replicas(status: &ClusterStatus, shard: &ShardStatus) -> String {
    let replicas: Vec<String> = shard
        .replicas
        .iter()
        .map(|replica| {
            let mut text = name(status, replica.node);
            if !replica.voter {
                text += " (learner)";
            }
            if replica.lag > 0 {
                text += &format!(" (-{})", replica.lag);
            }
            text
        })
        .collect();
    replicas.join(", ")
}

const fn dash(text: &str) -> &str {
    if text.is_empty() { "-" } else { text }
}
