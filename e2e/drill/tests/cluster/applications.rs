//! What every application needs of the Rust SDK: a worker, and a read-through cache.

use std::{
    convert::Infallible,
    future::pending,
    process::{self, Command},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, ensure};
use futures::future::{join_all, try_join_all};
use lockstep_client::{
    Cache, Client, Delivery, LoadError, Message, NamespaceOptions, NamespaceSettings,
    QueueSettings, Release, shutdown_signal,
};
use lockstep_harness::cluster::{ClusterOptions, with_cluster};
use tokio::{
    sync::{Barrier, Notify, oneshot},
    time::sleep,
};

use crate::clients::connect_to;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);
const POLL: Duration = Duration::from_millis(20);
const NAME: &str = "users";

fn one_node(name: &str) -> ClusterOptions {
    ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new(name)
            .with_shards(1)
            .with_env("LOCKSTEP_REPLICATION_FACTOR", 1)
    }
}

/// Waits until so many sessions wait for the lock of a load.
async fn waiters(client: &Client, count: usize) -> anyhow::Result<()> {
    loop {
        let locks = client.list_locks("cache-load/users/", 10, "").await?.items;
        if locks.iter().any(|lock| lock.waiters.len() == count) {
            return Ok(());
        }
        sleep(POLL).await;
    }
}

async fn callers_share_one_load(client: &Client) -> anyhow::Result<()> {
    // Each has a session of its own, as a process would.
    let caches: Vec<Cache> = (0..3).map(|_| client.cache(NAME)).collect();
    let loads = AtomicU32::new(0);
    let load = || async {
        loads.fetch_add(1, Ordering::Relaxed);
        waiters(client, 2).await.map(|()| "blue")
    };
    let ttl = Duration::from_secs(600);
    let calls = caches.iter().cycle().take(30);
    let values = try_join_all(calls.map(|cache| cache.get_or_load("alice", ttl, load))).await?;
    ensure!(values == ["blue"; 30], "{values:?}");
    ensure!(loads.into_inner() == 1);
    let rows = client.cache(NAME).scan("alice", 1, "").await?.items;
    ensure!(rows.first().is_some_and(|row| row.ttl.is_some()));
    Ok(())
}

async fn a_failed_or_overtaken_load_stores_nothing(cache: &Cache) -> anyhow::Result<()> {
    let failed = cache.get_or_load("bob", None, || async { Err::<&str, _>("down") });
    ensure!(matches!(failed.await, Err(LoadError::Loader("down"))));
    let overtaken = || async { cache.put("bob", "new").await.map(|_| "old") };
    ensure!(cache.get_or_load("bob", None, overtaken).await? == "new");
    Ok(())
}

async fn a_loader_may_ask_for_its_own_key(client: &Client) -> anyhow::Result<()> {
    let (cache, other) = (client.cache(NAME), client.cache(NAME));
    for (key, inner) in [("fay", &cache), ("gus", &other)] {
        let own =
            || Box::pin(inner.get_or_load(key, None, || async { Ok::<_, Infallible>("red") }));
        let indirect = || Box::pin(cache.get_or_load(format!("{key}/part"), None, own));
        ensure!(cache.get_or_load(key, None, indirect).await? == "red");
        ensure!(cache.get(key).await?.is_some());
    }
    Ok(())
}

async fn what_cannot_be_stored_is_returned(client: &Client) -> anyhow::Result<()> {
    let cache = client.cache(NAME);
    let deleted = || async { cache.delete("dan").await.map(|_| "old") };
    ensure!(cache.get_or_load("dan", None, deleted).await? == "old");
    let large = || async { Ok::<_, Infallible>(vec![0_u8; 1_100_000]) };
    ensure!(cache.get_or_load("dan", None, large).await?.len() == 1_100_000);
    let nothing = || async { Ok::<Option<Vec<u8>>, Infallible>(None) };
    let read = tokio::spawn(async move { cache.get_or_load_optional("dan", None, nothing).await });
    ensure!(read.await??.is_none());
    let misspelt = client.cache("usres");
    let read = tokio::spawn(async move { misspelt.get_or_load("dan", None, large).await });
    ensure!(matches!(read.await?, Err(LoadError::Cache(_))));
    Ok(())
}

async fn processes_do_not_fail_one_by_one(client: &Client) -> anyhow::Result<()> {
    let caches: Vec<Cache> = (0..4).map(|_| client.cache(NAME)).collect();
    let (loads, side_by_side) = (AtomicU32::new(0), Barrier::new(3));
    let load = || async {
        if loads.fetch_add(1, Ordering::Relaxed) == 0 {
            waiters(client, 3).await?;
        } else {
            side_by_side.wait().await;
        }
        Err::<&str, _>(anyhow::anyhow!("down"))
    };
    for result in join_all(caches.iter().map(|it| it.get_or_load("eve", None, load))).await {
        ensure!(matches!(result, Err(LoadError::Loader(_))), "{result:?}");
    }
    Ok(())
}

async fn a_waiter_takes_over_from_a_lost_loader(client: &Client) -> anyhow::Result<()> {
    let (first, second) = (client.cache(NAME), client.cache(NAME));
    let (began, loading) = oneshot::channel();
    let hanging = first.get_or_load("cy", None, || async {
        let _sent = began.send(());
        pending::<Result<&str, Infallible>>().await
    });
    let waiting = async {
        loading.await?;
        let load = || async { Ok::<_, Infallible>("green") };
        anyhow::Ok(second.get_or_load("cy", None, load).await?)
    };
    let expiring = async {
        waiters(client, 1).await?;
        let locks = client.list_locks("cache-load/users/", 10, "").await?.items;
        let lock = locks.iter().find(|lock| !lock.waiters.is_empty());
        let holder = lock.and_then(|lock| lock.holders.first());
        let session = holder.context("no holder")?.session;
        client.close_session(session, Release::Now).await?;
        anyhow::Ok(())
    };
    tokio::select! {
        ended = hanging => anyhow::bail!("the first loader returned {ended:?}"),
        both = async { tokio::try_join!(waiting, expiring) } => ensure!(both?.0 == "green"),
    }
    Ok(())
}

#[tokio::test]
async fn a_missing_value_is_loaded_once() -> anyhow::Result<()> {
    let options = one_node("load-once");
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect_to(cluster.endpoints()).await?;
        let settings = NamespaceSettings::default();
        let namespace = client.namespaces().declare(NAME, &settings).await?;
        let other = NamespaceOptions::new().one_shard(true);
        ensure!(client.namespaces().declare_with(NAME, &other).await? == namespace);
        Box::pin(what_cannot_be_stored_is_returned(&client)).await?;
        Box::pin(a_loader_may_ask_for_its_own_key(&client)).await?;
        Box::pin(processes_do_not_fail_one_by_one(&client)).await?;
        Box::pin(callers_share_one_load(&client)).await?;
        Box::pin(a_failed_or_overtaken_load_stores_nothing(
            &client.cache(NAME),
        ))
        .await?;
        Box::pin(a_waiter_takes_over_from_a_lost_loader(&client)).await
    })
    .await
}

#[tokio::test]
async fn a_worker_survives_panics_and_drains_on_sigterm() -> anyhow::Result<()> {
    let options = one_node("worker");
    with_cluster(options, LIMIT, async |cluster| {
        let queues = connect_to(cluster.endpoints()).await?.queues();
        let queue = queues.declare(NAME, &QueueSettings::default()).await?;
        let other = QueueSettings {
            max_deliveries: 1,
            ..QueueSettings::default()
        };
        ensure!(queues.declare(NAME, &other).await? == queue);
        let producer = queues.producer(NAME);
        producer.publish(Message::new("job")).await?;
        let (signalled, stopped) = (shutdown_signal()?, Arc::new(Notify::new()));
        let stop = async {
            signalled.await;
            stopped.notify_one();
        };
        let handle = |delivery: Arc<Delivery>| {
            assert!(delivery.attempts > 0, "on purpose, outside of the task");
            let stopped = Arc::clone(&stopped);
            async move {
                assert!(delivery.attempts > 1, "on purpose, in the task");
                let kill = format!("kill -TERM {}", process::id());
                ensure!(Command::new("sh").args(["-c", &kill]).status()?.success());
                stopped.notified().await;
                anyhow::Ok(())
            }
        };
        queues.consumer(NAME, 2).run(stop, handle).await?;
        let partitions = queues.get(NAME).await?.partitions;
        let totals = partitions.iter().map(|partition| partition.totals);
        let counts = totals.fold((0, 0), |sum, it| {
            (sum.0 + it.failed, sum.1 + it.acknowledged)
        });
        ensure!(counts == (2, 1), "{counts:?}");
        Ok(())
    })
    .await
}
