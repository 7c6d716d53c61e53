//! Every part of a node that can stop is stopped: the node ends in order and names it, or is not ready and says
//! which it is and why.

use std::{convert::Infallible, time::Duration};

use anyhow::ensure;
use lockstep_drill::load::ballast;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};

/// For all parts together on a busy machine.
const LIMIT: Duration = Duration::from_secs(400);
/// For one of them.
const STEP: Duration = Duration::from_secs(40);
/// The node whose parts are stopped.
const VICTIM: usize = 2;
/// More than a segment of the journal has, so that it is flushed.
const BALLAST: usize = 8 << 20;

/// A node does not go on without one of these: whoever supervises it starts it anew.
const ENDING: [&str; 18] = [
    "the storage",
    "the listener for peers",
    "the listener for clients",
    "the listener for HTTP",
    "the replica host",
    // The host opens the replica anew, and breaks where it applies the same log.
    "the application of a log",
    "the watch over disk space",
    "the watch over memory",
    "the check for an older copy",
    "the follower of the tables",
    "the search for deadlocks",
    "the timer of hold limits",
    "the driver of the placement",
    "the spreading of queues' definitions",
    "the spreading of namespaces",
    "the end of abandoned restores",
    "the cache's agent",
    "the description of this node",
];

/// A node lives without one of these. What it says then.
const LIVING: [(&str, &str); 5] = [
    ("a proposer", "its proposer has ended"),
    (
        "what looks after a replica",
        "what looks after it has ended",
    ),
    ("the storage writer", "the storage has stopped"),
    ("the collector of the storage", "the storage has stopped"),
    ("a flush of the storage", "the storage has stopped"),
];

#[tokio::test(flavor = "multi_thread")]
async fn a_node_names_the_part_that_it_lacks() -> anyhow::Result<()> {
    let options = ClusterOptions::new("test-parts")
        .with_shards(2)
        .with_env("LOCKSTEP_LOG_BUDGET_MIB", 16);
    with_cluster(options, LIMIT, async |cluster| {
        for part in ENDING {
            cluster.terminate(VICTIM).await?;
            cluster.spawn_with(VICTIM, &[("LOCKSTEP_BREAK", part)])?;
            let ended = cluster.wait_exit(VICTIM, STEP).await?;
            ensure!(!ended.success(), "without {part} it ended with {ended}");
            let named = cluster.said(VICTIM, &format!("panicked: a test breaks {part}"))?;
            ensure!(named > 0, "it does not say that it lacks {part}");
            cluster.restart(VICTIM).await?;
        }
        for (part, words) in LIVING {
            cluster.terminate(VICTIM).await?;
            cluster.spawn_with(VICTIM, &[("LOCKSTEP_BREAK", part)])?;
            tokio::select! {
                told = is_told(cluster, part, words) => told?,
                Err(error) = fill_journal(cluster), if part == "a flush of the storage" => {
                    return Err(error);
                }
            }
            cluster.kill(VICTIM).await?;
            cluster.restart(VICTIM).await?;
        }
        Ok(())
    })
    .await
}

/// Writes until it is dropped. No fixed amount is enough: a node that lags gets a snapshot, which passes the journal by.
async fn fill_journal(cluster: &Cluster) -> anyhow::Result<Infallible> {
    loop {
        // It fails once the locks are held, but their values go through the log all the same.
        let _ = ballast::place(cluster.sessions(0)?, cluster.locks(0)?, BALLAST).await;
    }
}

/// Waits until the node itself and, of it, another one say so.
async fn is_told(cluster: &Cluster, part: &str, words: &str) -> anyhow::Result<()> {
    until(
        format!("the node says that {part} is missing"),
        STEP,
        || async {
            let (own, other) = tokio::join!(cluster.http(VICTIM, "/readyz"), cluster.status(0));
            let own = own.map_err(|error| format!("{error:#}"))?;
            let other = other.map_err(|error| format!("{error:#}"))?;
            let name = format!("node-{}", VICTIM + 1);
            let node = other.nodes.iter().find(|node| node.name == name);
            let told = node.map_or("", |node| node.not_ready.as_str());
            if own.status == 503 && own.body.contains(words) && told.contains(words) {
                Ok(())
            } else {
                Err(format!("{own:?}; status: {told:?}"))
            }
        },
    )
    .await?;
    Ok(())
}
