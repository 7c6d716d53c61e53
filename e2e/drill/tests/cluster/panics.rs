//! A node's panic fails whatever uses its cluster, also when nothing else went wrong.

use std::{fs, io::Write as _, path::Path, time::Duration};

use anyhow::{Context as _, ensure};
use lockstep_drill::{
    checker::Expectations,
    drill::{DrillOptions, Exercise},
};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    violation::{Violated, catch},
};

/// For a scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
const PANIC: &str = "thread 'main' (1) panicked at planted.rs:1:1:";

/// One node. The harness keeps the directory of a panic, so the test owns it.
fn options(dir: &Path) -> ClusterOptions {
    ClusterOptions {
        nodes: 1,
        founders: 1,
        dir: Some(dir.to_owned()),
        ..ClusterOptions::new("panics").with_shards(1)
    }
}

fn plant(cluster: &Cluster) -> anyhow::Result<()> {
    let log = cluster.dir().join("node-1.log");
    let mut log = fs::File::options().append(true).open(log)?;
    Ok(log.write_all(format!("{PANIC}\n").as_bytes())?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_fails_a_scenario_after_its_node_was_replaced() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let ran = with_cluster(options(dir.path()), LIMIT, async |cluster| {
        plant(cluster)?;
        cluster.kill(0).await?;
        cluster.wipe(0)?;
        cluster.restart(0).await
    });
    let error = ran.await.err().context("the scenario passed")?.to_string();
    ensure!(error.starts_with("violation: a node panicked"), "{error}");
    // A later cluster in the same directory is not to blame.
    with_cluster(options(dir.path()), LIMIT, async |_| Ok(())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_fails_whoever_drops_the_cluster() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let ran = catch(async { plant(&Cluster::start(options(dir.path())).await?) });
    let error = ran.await.err().context("nothing failed")?;
    ensure!(error.downcast::<Violated>()?.0.contains(PANIC));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_panic_is_a_violation_in_a_drill() -> anyhow::Result<()> {
    let dir = tempfile::tempdir()?;
    let drill = DrillOptions {
        cycles: 1,
        clients: 4,
        seed: rand::random(),
        shards: 1,
    };
    let expectations = Expectations {
        sessions_survive: true,
    };
    let exercise = Exercise::start("panics", drill, options(dir.path()), expectations).await?;
    plant(&exercise.cluster)?;
    let outcome = exercise.finish().await?;
    let is_reported = outcome.verdict.violation_count == 1 && outcome.to_string().contains(PANIC);
    ensure!(is_reported, "{outcome}");
    Ok(())
}
