//! Locks without a session, hold limits and jobs: what the conformance suite cannot say for every client.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use anyhow::{Result, ensure};
use futures::future::try_join_all;
use lockstep_client::{AcquireError, Client, config::MAX_IN_FLIGHT};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use tokio::sync::mpsc;

use crate::clients::connect_to;

/// For everything, on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);

const SCRIPT: &str = r#"
job="lockstepctl job run yearly --every 366d --once --"
$job false || echo "failed $?"
$job echo ran
$job echo twice
lockstepctl semaphore resize yearly --size 2 2>/dev/null || echo refused
lockstepctl lock forget yearly
$job echo anew
lockstepctl job run yearly --every 1s --once -- true 2>&1 | grep -c "more than a period"
lockstepctl lock run hung --max-hold 1s -- sleep 600 2>/dev/null || echo "ended $?"
"#;

#[tokio::test(flavor = "multi_thread")]
async fn locks_and_jobs_need_no_session() -> Result<()> {
    with_cluster(
        ClusterOptions::new("client-locks"),
        LIMIT,
        async |cluster| {
            let client = connect_to(cluster.endpoints()).await?;
            Box::pin(futures_of_one_task_exclude_each_other(&client)).await?;
            Box::pin(a_dropped_guard_makes_no_victim(&client)).await?;
            Box::pin(waiters_leave_room_for_the_release(&client)).await?;
            Box::pin(a_failed_period_is_run_again(&client)).await?;
            Box::pin(each_job_in_a_select_owns_its_locks(&client)).await?;
            let said = cluster.script(SCRIPT, tempfile::tempdir()?.path()).await?;
            ensure!(
                said == "failed 1\nran\nrefused\nanew\n1\nended 74\n",
                "{said}"
            );
            Box::pin(a_limit_outlives_a_restart(cluster, &client)).await
        },
    )
    .await
}

async fn waiters(client: &Client, name: &str, count: usize) -> Result<()> {
    let look = || async {
        let found = client
            .get_lock(name)
            .await
            .map(|lock| lock.waiter_count as usize);
        if found == Ok(count) {
            Ok(())
        } else {
            Err(format!("{found:?}"))
        }
    };
    until(format!("{count} waiters"), LIMIT, look).await?;
    Ok(())
}

async fn futures_of_one_task_exclude_each_other(client: &Client) -> Result<()> {
    let is_inside = AtomicBool::new(false);
    let enter = async || {
        let mut guard = client.lock("joined").acquire().await?;
        ensure!(!is_inside.swap(true, Ordering::SeqCst), "two holders");
        guard.renew().await?;
        is_inside.store(false, Ordering::SeqCst);
        Ok(())
    };
    tokio::try_join!(enter(), enter(), enter())?;
    let _held = client.lock("joined").acquire().await?;
    let again = client.lock("joined").try_().acquire().await;
    ensure!(
        matches!(again, Err(AcquireError::Unavailable { .. })),
        "{again:?}"
    );
    Ok(())
}

async fn a_dropped_guard_makes_no_victim(client: &Client) -> Result<()> {
    let _outer = client.lock("outer").acquire().await?;
    let first = client.lock("a").acquire().await?;
    let (b, a) = (client.lock("b"), client.lock("a"));
    let other = tokio::spawn(async move {
        let _b = b.acquire().await?;
        a.acquire().await.map(drop)
    });
    waiters(client, "a", 1).await?;
    drop(first);
    client.lock("b").acquire().await?;
    Ok(other.await??)
}

async fn waiters_leave_room_for_the_release(client: &Client) -> Result<()> {
    let writer = client.lock("crowded").acquire().await?;
    let read = |_| tokio::spawn(client.lock("crowded").shared().acquire());
    let readers: Vec<_> = (0..=MAX_IN_FLIGHT).map(read).collect();
    waiters(client, "crowded", readers.len()).await?;
    writer.release().await?;
    for reader in try_join_all(readers).await? {
        reader?;
    }
    Ok(())
}

async fn a_failed_period_is_run_again(client: &Client) -> Result<()> {
    let every = Duration::from_millis(100);
    let job = client.job("often", every).catch_up(u32::MAX);
    let (called, mut calls) = mpsc::channel(1);
    let mut outcomes = [Ok(()), Err("failed")].into_iter();
    let handler = move |period: lockstep_client::Period| {
        let (called, outcome) = (called.clone(), outcomes.next());
        async move {
            called.send(period.start).await.map_err(|_| "over")?;
            outcome.unwrap_or(Ok(()))
        }
    };
    let running = tokio::spawn(async move { job.run(handler).await });
    let mut starts = Vec::new();
    for _ in 0..4 {
        starts.extend(calls.recv().await);
    }
    running.abort();
    let expected = starts
        .first()
        .map(|first| [0, 1, 1, 2].map(|nth| *first + every * nth));
    ensure!(expected.is_some_and(|it| starts == it), "{starts:?}");
    Ok(())
}

/// With one owner for both jobs, the detector would see no cycle here, and elsewhere one that is none.
async fn each_job_in_a_select_owns_its_locks(client: &Client) -> Result<()> {
    let both_run = &tokio::sync::Barrier::new(2);
    let victim = &tokio::sync::Notify::new();
    let run = |own: &'static str, other: &'static str| async move {
        let handler = move |_| async move {
            both_run.wait().await;
            let taken = client.lock(other).acquire().await;
            if matches!(taken, Err(AcquireError::Deadlock { .. })) {
                victim.notify_one();
            }
            taken.map(drop)
        };
        client.job(own, LIMIT).run(handler).await
    };
    tokio::select! {
        ended = run("left", "right") => anyhow::bail!("{ended:?}"),
        ended = run("right", "left") => anyhow::bail!("{ended:?}"),
        () = victim.notified() => Ok(()),
    }
}

async fn a_limit_outlives_a_restart(cluster: &mut Cluster, client: &Client) -> Result<()> {
    // Only the limit can end this hold.
    let options = lockstep_client::SessionOptions {
        ttl: LIMIT,
        ..Default::default()
    };
    let session = client.open_session(options).await?;
    let hung = session
        .lock("limited")
        .max_hold(Duration::from_secs(2))
        .acquire()
        .await?;
    cluster.kill_all().await?;
    cluster.spawn_all()?;
    client.lock("limited").acquire().await?;
    ensure!(!hung.is_held(), "two holders");
    ensure!(hung.run(async {}).await == Err(hung.lost().await));
    Ok(())
}
