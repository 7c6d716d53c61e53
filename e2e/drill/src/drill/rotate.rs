//! Certificates, their keys and their authority are replaced under load, as docs/operate/security-runbooks.md says.

use std::fs;

use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Protection, READY_LIMIT},
    console::say,
    figure::{Figures, quantile},
    poll::until,
};

use super::{DrillOptions, Outcome, steady::Steady};

/// Everybody trusts both authorities, then shows the new one's certificates, then trusts only that.
const STEPS: [&str; 3] = [
    r#"rm -rf next
    id=$(lockstepctl certs show pki/ca.crt | grep -oE '[0-9a-f]{16}')
    lockstepctl certs init next --cluster $id --nodes node-
    for to in admin nodes; do cat next/ca.crt pki/ca.crt >both; mv both pki/$to/ca.crt; done"#,
    "mv next/admin/tls.* pki/admin; mv next/nodes/node-* pki/nodes",
    "for to in admin nodes .; do mv next/$to/ca.crt pki/$to; done",
];

/// Each cycle replaces the authority, and every certificate and key.
///
/// # Errors
/// If the harness itself fails, or a node does not take its new files.
pub async fn rotate(options: DrillOptions, cluster: ClusterOptions) -> anyhow::Result<Outcome> {
    let mut cluster = Cluster::start(
        cluster
            .with_shards(options.shards)
            .with_protection(Protection::Encrypted),
    )
    .await?;
    let mut steady = Steady::start(&cluster).await?;
    let rotating = async {
        for cycle in 1..=options.cycles {
            for step in STEPS {
                take(&cluster, step).await?;
            }
            say(format_args!("cycle {cycle}/{}", options.cycles));
        }
        Ok(())
    };
    let times = steady
        .during(rotating)
        .await
        .map_err(|error| cluster.explain(error))?;
    let mut figures = Figures::new("rotate");
    figures.note("rotations", options.cycles.into(), "count");
    figures.note("longest_round", quantile(&times, 1.0), "ms");
    Ok(steady.finish(cluster, figures).await)
}

/// Takes a step, and waits until every node has followed.
async fn take(cluster: &Cluster, step: &str) -> anyhow::Result<()> {
    let reloads = |node: usize| {
        let log = fs::read_to_string(cluster.dir().join(format!("node-{node}.log")));
        log.unwrap_or_default()
            .matches("new certificates are in use")
            .count()
    };
    let before: Vec<_> = (1..=cluster.size()).map(reloads).collect();
    cluster.script(step, cluster.dir()).await?;
    for (node, before) in (1..).zip(before) {
        let has_followed = || async {
            (reloads(node) > before)
                .then_some(())
                .ok_or_else(|| "the old files".to_owned())
        };
        until(
            format!("node-{node} uses the new files"),
            READY_LIMIT,
            has_followed,
        )
        .await?;
    }
    Ok(())
}
