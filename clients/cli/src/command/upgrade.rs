//! `upgrade status` and `upgrade finalize`.

use lockstep_client::{Client, UpgradeStatus};

use crate::{
    args::{Format, UpgradeAction},
    command::status::name,
    exit::Failure,
    output::Output,
    row::{Finalized, Upgrade},
    table::{Table, printable},
};

/// Does what was asked for.
pub(crate) async fn act(
    client: &Client,
    action: UpgradeAction,
    output: &Output,
) -> Result<(), Failure> {
    match action {
        UpgradeAction::Status => show(client, output).await,
        UpgradeAction::Finalize { to } => finalize(client, to, output).await,
    }
}

async fn show(client: &Client, output: &Output) -> Result<(), Failure> {
    let status = client.upgrade_status().await?;
    match output.format() {
        Format::Json => output.json(&Upgrade::from(&status)),
        Format::Table => {
            let nodes = node_table(&status).render(output.has_colour());
            output.write(&format!("{nodes}\n{}", summary(&status)))
        }
    }
}

async fn finalize(client: &Client, to: Option<u32>, output: &Output) -> Result<(), Failure> {
    let cluster_version = client.raise_cluster_version(to).await?;
    if to.is_some_and(|to| to < cluster_version) {
        return Err(Failure::Other(format!(
            "the cluster is at version {cluster_version}, and a cluster version cannot be lowered"
        )));
    }
    // During a roll, a node that is not upgraded yet reports success at the newest version that it knows.
    if to.is_none()
        && let Ok(status) = client.upgrade_status().await
        && newest(&status) > Some(cluster_version)
    {
        return Err(Failure::Other(format!(
            "the cluster stays at version {cluster_version}, because a node runs an older release: upgrade every node first"
        )));
    }
    match output.format() {
        Format::Json => output.json(&Finalized { cluster_version }),
        Format::Table => output.write(&format!("the cluster is at version {cluster_version}\n")),
    }
}

/// The newest cluster version that any node supports.
fn newest(status: &UpgradeStatus) -> Option<u32> {
    status.supported.values().map(|range| *range.end()).max()
}

fn node_table(status: &UpgradeStatus) -> Table {
    let mut nodes = Table::new(["NODE", "NAME", "VERSION", "CLUSTER VERSIONS"]);
    for node in &status.cluster.nodes {
        let supported = match status.supported.get(&node.id) {
            None => "-".to_owned(),
            Some(range) if range.start() == range.end() => range.start().to_string(),
            Some(range) => format!("{} to {}", range.start(), range.end()),
        };
        nodes.row([
            node.id.0.into(),
            node.name.as_str().into(),
            node.version.as_str().into(),
            supported.into(),
        ]);
    }
    nodes
}

/// The cluster version, and what is to be done about it, as a line.
pub(crate) fn summary(status: &UpgradeStatus) -> String {
    let name = |id| printable(&name(&status.cluster, id));
    let version = status.version.unwrap_or_default();
    let newest = newest(status).unwrap_or(version).max(version);
    let mut waits = Vec::new();
    for node in &status.cluster.nodes {
        match status.supported.get(&node.id) {
            Some(range) if *range.end() < newest => {
                waits.push(format!("{} runs an older release", name(node.id)));
            }
            None if newest > version => waits.push(format!("{} does not answer", name(node.id))),
            Some(_) | None => {}
        }
    }
    let advice = match status.available {
        Some(available) => format!(
            ": `lockstepctl upgrade finalize` raises it to {available}; until then you can roll back to a release that \
             supports version {version}"
        ),
        None if waits.is_empty() => String::new(),
        None => format!(
            ", and cannot be raised to {newest} yet: {}",
            waits.join(", ")
        ),
    };
    format!("cluster version {version}{advice}\n")
}
