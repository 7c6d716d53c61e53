//! Locks and sessions stay in the shards that the founders chose, and tokens grow when a restore changes that number.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, ensure};
use lockstep_harness::cluster::{Cluster, ClusterOptions, with_cluster};
use lockstep_proto::{
    lock::v1 as pb,
    session::v1::{CloseSessionRequest, OpenSessionRequest},
};

const LIMIT: Duration = Duration::from_secs(150);
/// Enough to have some in each of four shards.
const LOCKS: usize = 32;

/// Takes the same locks each time. Checks that they use `lock_shards` shards and have tokens above `floor`, and returns the
/// greatest.
async fn take_locks(cluster: &Cluster, lock_shards: u32, floor: u64) -> anyhow::Result<u64> {
    ensure!(cluster.status(0).await?.lock_shards == lock_shards);
    let (mut sessions, mut locks) = (cluster.sessions(0)?, cluster.locks(0)?);
    let open = OpenSessionRequest {
        ttl_ms: 600_000,
        ..OpenSessionRequest::default()
    };
    let session_id = sessions.open_session(open).await?.into_inner().session_id;
    let spec = |nth| pb::LockSpec {
        name: format!("lock-{nth}"),
        mode: pb::LockMode::Exclusive.into(),
        ..pb::LockSpec::default()
    };
    let acquire = pb::AcquireRequest {
        session_id,
        operation: Some(pb::AcquireOperation {
            locks: (0..LOCKS).map(spec).collect(),
            ..pb::AcquireOperation::default()
        }),
        ..pb::AcquireRequest::default()
    };
    locks.acquire(acquire).await?;
    let held = locks.list_locks(pb::ListLocksRequest::default()).await?;
    let held = held.into_inner().locks;
    ensure!(held.len() == LOCKS, "{held:?}");
    let shards: BTreeSet<u32> = held.iter().map(|lock| lock.shard).collect();
    ensure!(shards.iter().copied().eq(1..=lock_shards), "{shards:?}");
    let holders = held.iter().flat_map(|lock| &lock.holders);
    let tokens: Vec<u64> = holders.map(|holder| holder.token).collect();
    ensure!(
        tokens.iter().all(|token| *token > floor),
        "{tokens:?} after {floor}"
    );
    let close = CloseSessionRequest {
        session_id,
        at_once: true,
        ..CloseSessionRequest::default()
    };
    sessions.close_session(close).await?;
    tokens.into_iter().max().context("nothing is held")
}

async fn start(cluster: &mut Cluster, lock_shards: u32) -> anyhow::Result<()> {
    cluster.spawn_with(0, &[("LOCKSTEP_LOCK_SHARDS", &lock_shards.to_string())])?;
    cluster.wait_ready(0).await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_restore_changes_the_number_and_tokens_keep_growing() -> anyhow::Result<()> {
    // A job whose record were in the wrong shard would run again.
    let jobs = |command: &str| {
        format!(
            "for job in a b c d; do lockstepctl job run $job --every 366d --once -- {command}; done"
        )
    };
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        shards: 4,
        ..ClusterOptions::new("lock-shards").with_lock_shards(0)
    };
    with_cluster(options, LIMIT, async |cluster| {
        let files = tempfile::tempdir()?;
        let mut token = take_locks(cluster, 1, 0).await?;

        cluster.kill(0).await?;
        cluster.recover(&[0]).await?;
        start(cluster, 4).await?;
        token = take_locks(cluster, 1, token).await?;
        ensure!(cluster.said(0, "lock_shards is ignored")? == 1);

        cluster.script(&jobs("true"), files.path()).await?;
        for lock_shards in [4, 2] {
            let save = format!("lockstepctl backup save {lock_shards}.backup");
            cluster.script(&save, files.path()).await?;
            cluster.kill(0).await?;
            cluster.wipe(0)?;
            start(cluster, lock_shards).await?;
            let restore = format!("lockstepctl backup restore {lock_shards}.backup");
            cluster.script(&restore, files.path()).await?;
            cluster.script(&jobs("false"), files.path()).await?;
            token = take_locks(cluster, lock_shards, token).await?;
        }
        Ok(())
    })
    .await
}
