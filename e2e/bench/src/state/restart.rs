//! How long a node takes to serve again that holds many sessions and locks, after kill -9.
//!
//! Invariant: all of them are there again, or the run fails.

use std::time::Instant;

use anyhow::{Context, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions},
    console::say,
    figure::{Figures, Goal},
};
use lockstep_proto::{
    lock::v1::{
        AcquireOperation, AcquireRequest, LockMode, LockSpec, NoWait, Wait,
        lock_service_client::LockServiceClient, wait,
    },
    session::v1::{OpenSessionRequest, session_service_client::SessionServiceClient},
};
use tokio::task::JoinSet;
use tonic::transport::Channel;

use super::MIB;

/// Connections to the node, and calls on each at a time.
const CONNECTIONS: u64 = 8;
const AT_ONCE: usize = 128;
/// Locks in one acquisition: the most that there may be.
const TOGETHER: u64 = 64;
/// The longest that there is: nobody keeps the sessions alive.
const TTL_MS: u64 = 3_600_000;
/// What was agreed, for a million of each.
const GOAL: Goal = Goal::seconds(3.0);

/// Opens so many sessions on a node of its own and takes as many locks, kills the node, and starts it again.
///
/// # Errors
/// If the node fails, or something is missing afterwards.
pub async fn run(count: u64, figures: &mut Figures) -> anyhow::Result<()> {
    let options = ClusterOptions {
        own_group: true,
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("restart").with_lock_shards(0)
    };
    let mut cluster = Cluster::start(options).await?;
    let ran = measure(&mut cluster, count, figures).await;
    ran.map_err(|error| cluster.explain(error))
}

async fn measure(cluster: &mut Cluster, count: u64, figures: &mut Figures) -> anyhow::Result<()> {
    figures.set("sessions", count);
    figures.set("locks", count);
    cluster
        .wait_leaders("every shard has a leader", |_| true)
        .await?;
    let begin = Instant::now();
    let mut filling = JoinSet::new();
    for part in 0..CONNECTIONS {
        filling.spawn(fill(cluster.sessions(0)?, cluster.locks(0)?, part, count));
    }
    while let Some(ended) = filling.join_next().await {
        ended.context("a client panicked")??;
    }
    say(format_args!(
        "{count} sessions and locks after {:.0} s",
        begin.elapsed().as_secs_f64()
    ));
    let before = cluster.metrics(0).await?;
    figures.note(
        "restart_snapshots",
        before.sum("lockstep_snapshot_size_bytes") / MIB,
        "MiB",
    );
    figures.note(
        "restart_logs",
        before.sum("lockstep_raft_log_size_bytes") / MIB,
        "MiB",
    );

    cluster.kill(0).await?;
    let begin = Instant::now();
    cluster.restart(0).await?;
    let seconds = begin.elapsed().as_secs_f64();
    figures.judge("restart", seconds, "s", GOAL);

    let after = cluster.metrics(0).await?;
    for name in ["lockstep_sessions", "lockstep_locks"] {
        let found = after.sum(name);
        ensure!(found >= count as f64, "{name}: {found} of {count}");
    }
    Ok(())
}

/// Every [`CONNECTIONS`]th session, and as many locks.
async fn fill(
    opener: SessionServiceClient<Channel>,
    node: LockServiceClient<Channel>,
    part: u64,
    count: u64,
) -> anyhow::Result<()> {
    let mine = (part..count).step_by(CONNECTIONS as usize);
    let opening = stream::iter(mine.clone()).map(|_| {
        let mut node = opener.clone();
        async move {
            let open = OpenSessionRequest {
                ttl_ms: TTL_MS,
                ..OpenSessionRequest::default()
            };
            let opened = node.open_session(open).await.context("opening a session")?;
            anyhow::Ok(opened.into_inner().session_id)
        }
    });
    let sessions: Vec<u64> = opening.buffer_unordered(AT_ONCE).try_collect().await?;
    let numbers: Vec<u64> = mine.collect();
    let acquisitions = numbers.chunks(TOGETHER as usize).zip(&sessions);
    let taking = stream::iter(acquisitions).map(Ok::<_, anyhow::Error>);
    taking
        .try_for_each_concurrent(AT_ONCE, |(numbers, session)| {
            let mut node = node.clone();
            let request = acquisition(*session, numbers);
            async move {
                node.acquire(request).await.context("taking locks")?;
                Ok(())
            }
        })
        .await
}

fn acquisition(session_id: u64, numbers: &[u64]) -> AcquireRequest {
    let locks = numbers.iter().map(|number| LockSpec {
        name: format!("restart/{number}"),
        mode: LockMode::Exclusive.into(),
        ..LockSpec::default()
    });
    AcquireRequest {
        session_id,
        operation: Some(AcquireOperation {
            locks: locks.collect(),
            wait: Some(Wait {
                wait: Some(wait::Wait::NoWait(NoWait {})),
            }),
            ..AcquireOperation::default()
        }),
        ..AcquireRequest::default()
    }
}
