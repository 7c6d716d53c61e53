//! A cluster whose nodes are all slow keeps serving and electing, with the default timing.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use lockstep_client::{
    Client, NamespaceSettings, QueueSettings, Session, SessionOptions, SessionState,
};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Syncs, with_cluster},
    link::LinkMode,
    poll::until,
};
use redis::{AsyncConnectionConfig, Cmd, aio::MultiplexedConnection, cmd};

use crate::clients::{connect_node, connect_to};

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(180);
const STEP: Duration = Duration::from_secs(60);
/// The only data shard.
const SHARD: u32 = 1;

struct Application {
    client: Client,
    session: Session,
}

impl Application {
    async fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        let client = connect_to(cluster.endpoints()).await?;
        let (namespace, queue) = (NamespaceSettings::default(), QueueSettings::default());
        client.namespaces().create("n", &namespace).await?;
        client.queues().create("q", &queue).await?;
        let options = SessionOptions {
            ttl: Duration::from_secs(30),
            ..SessionOptions::default()
        };
        let session = client.open_session(options).await?;
        Ok(Self { client, session })
    }

    /// Uses every service, and checks that the session lives.
    async fn is_served(&self, value: &'static str) -> anyhow::Result<()> {
        let lock = async {
            self.session.lock("l").acquire().await?.release().await?;
            anyhow::Ok(())
        };
        let cache = async {
            let cache = self.client.cache("n");
            cache.put("k", value).await?;
            let found = cache.get("k").await?.context("the key is gone")?;
            ensure!(found.value == value);
            anyhow::Ok(())
        };
        let queue = async {
            let producer = self.client.queues().producer("q");
            producer.send(value).await?.await?;
            anyhow::Ok(())
        };
        tokio::try_join!(Box::pin(lock), Box::pin(cache), Box::pin(queue))?;
        let state = self.session.state();
        ensure!(matches!(state, SessionState::Alive { .. }), "{state:?}");
        Ok(())
    }
}

fn set_round_trips(cluster: &Cluster, time: Duration) -> anyhow::Result<()> {
    for from in 0..cluster.size() {
        for to in (0..cluster.size()).filter(|to| *to != from) {
            cluster.links()?.set(from, to, LinkMode::Delay(time / 2));
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_links_stop_neither_a_service_nor_a_failover() -> anyhow::Result<()> {
    let options = ClusterOptions::new("slow-links").with_shards(1);
    with_cluster(options.with_links(), LIMIT, async |cluster| {
        let application = Application::start(cluster).await?;
        let leader = cluster.leader_of(SHARD).await.context("no leader")?;
        set_round_trips(cluster, Duration::from_millis(500))?;
        application.is_served("slow").await?;
        cluster.kill(leader).await?;
        application.is_served("failed over").await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_links_stop_no_backup() -> anyhow::Result<()> {
    let options = ClusterOptions::new("slow-backup").with_shards(1);
    with_cluster(options.with_links(), LIMIT, async |cluster| {
        let application = Application::start(cluster).await?;
        let leader = cluster.leader_of(SHARD).await.context("no leader")?;
        let coordinator = connect_node(cluster, (leader + 1) % 3).await?;
        set_round_trips(cluster, Duration::from_millis(300))?;
        let mut backup = coordinator.backup_with_contents(false).await?;
        // Every page takes a round trip, and the head already follows the cut.
        backup.next().await?.context("no head")?;
        ensure!(backup.contents().is_some_and(|it| it.is_consistent));
        let state = application.session.state();
        ensure!(matches!(state, SessionState::Alive { .. }), "{state:?}");
        Ok(())
    })
    .await
}

async fn redis_port(cluster: &Cluster, at: usize) -> anyhow::Result<MultiplexedConnection> {
    let client = redis::Client::open(format!("redis://{}", cluster.addresses(at)?.redis))?;
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(None)
        .set_response_timeout(None);
    let connecting = client.get_multiplexed_async_connection_with_config(&config);
    Ok(Box::pin(connecting).await?)
}

/// Repeats a command after an error, as the SDK does: on a busy machine one may take the node's ten seconds.
async fn ask(port: &MultiplexedConnection, command: &Cmd) -> anyhow::Result<Option<String>> {
    let answered = until("the Redis port answers", STEP, || async {
        let mut port = port.clone();
        let reply = command.query_async::<Option<String>>(&mut port).await;
        reply.map_err(|error| error.to_string())
    });
    Ok(answered.await?)
}

/// No leader has a lease, and followers' renewals come about when they end.
#[tokio::test(flavor = "multi_thread")]
async fn the_cache_serves_the_latest_value_without_a_lease() -> anyhow::Result<()> {
    let options = ClusterOptions::new("no-cache-lease").with_shards(1);
    let options = options.with_links().with_front_ends();
    with_cluster(options, LIMIT, async |cluster| {
        let cluster = &*cluster;
        let leader = cluster.leader_of(SHARD).await.context("no leader")?;
        let (one, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let writer = connect_node(cluster, one).await?;
        let reader = connect_node(cluster, other).await?;
        let settings = NamespaceSettings::default();
        writer.namespaces().create("n", &settings).await?;
        let (writer, reader) = (writer.cache("n"), reader.cache("n"));
        let setter = redis_port(cluster, one).await?;
        let getter = redis_port(cluster, other).await?;
        for (value, round_trip) in [("quick", 0), ("slow", 900)] {
            set_round_trips(cluster, Duration::from_millis(round_trip))?;
            let native = async {
                writer.put("k", value).await?;
                let found = reader.get("k").await?.context("the key is gone")?;
                ensure!(found.value == value);
                anyhow::Ok(())
            };
            let redis = async {
                ask(&setter, cmd("SET").arg("k").arg(value)).await?;
                let found = ask(&getter, cmd("GET").arg("k")).await?;
                ensure!(found.as_deref() == Some(value), "{found:?}");
                // It runs a program that only reads.
                ask(&getter, cmd("WATCH").arg("absent")).await?;
                anyhow::Ok(())
            };
            tokio::try_join!(Box::pin(native), Box::pin(redis))?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_disks_elect_a_leader_after_a_stop() -> anyhow::Result<()> {
    let options = ClusterOptions::new("slow-disks").with_shards(1);
    with_cluster(options.with_shim(), LIMIT, async |cluster| {
        let application = Application::start(cluster).await?;
        let leader = cluster.leader_of(SHARD).await.context("no leader")?;
        for at in 0..cluster.size() {
            cluster.set_syncs(at, Syncs::Slow(Duration::from_millis(500)))?;
        }
        application.is_served("slow").await?;
        cluster.terminate(leader).await?;
        application.is_served("handed over").await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_answers_come_too_late_for_a_lease_says_so() -> anyhow::Result<()> {
    let options = ClusterOptions::new("no-lease").with_shards(1);
    with_cluster(options.with_links(), LIMIT, async |cluster| {
        let cluster = &*cluster;
        set_round_trips(cluster, Duration::from_millis(800))?;
        until("a node reports the problem", STEP, || async {
            for at in 0..cluster.size() {
                let said = cluster.said(at, "no majority confirms it in time");
                let samples = cluster.metrics(at).await.unwrap_or_default();
                if said.is_ok_and(|times| times > 0)
                    && samples.sum("lockstep_node_health_problem") > 0.5
                {
                    return Ok(());
                }
            }
            Err("none does".to_owned())
        })
        .await?;
        for at in 0..cluster.size() {
            ensure!(cluster.http(at, "/readyz").await?.status == 200);
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_come_quickly_and_name_queues_while_the_meta_shard_is_slow() -> anyhow::Result<()> {
    let options = ClusterOptions::new("slow-metrics").with_shards(1);
    with_cluster(options.with_links(), LIMIT, async |cluster| {
        let cluster = &*cluster;
        Application::start(cluster).await?.is_served("v").await?;
        // Without a lease, a follower's query takes two round trips: longer than `Cluster::metrics` waits.
        set_round_trips(cluster, Duration::from_millis(800))?;
        until("a leader has lost its lease", STEP, || async {
            let said = |at| cluster.said(at, "no majority confirms it in time");
            let has_lost = (0..cluster.size()).any(|at| said(at).is_ok_and(|times| times > 0));
            has_lost.then_some(()).ok_or_else(|| "none has".to_owned())
        })
        .await?;
        until(
            "all nodes answer, and one names the queue",
            STEP,
            || async {
                let mut messages = 0.0;
                for at in 0..cluster.size() {
                    let samples = cluster.metrics(at).await;
                    let samples = samples.map_err(|error| format!("{error:#}"))?;
                    messages += samples.sum_of("lockstep_queue_messages", &[r#"queue="q""#]);
                }
                let is_named = messages > 0.5;
                is_named.then_some(()).ok_or_else(|| "none does".to_owned())
            },
        )
        .await?;
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_serves_at_both_ends_of_the_heartbeat_interval() -> anyhow::Result<()> {
    for interval in [10, 300] {
        let options = ClusterOptions::new("heartbeats").with_shards(1);
        let options = options.with_env("LOCKSTEP_HEARTBEAT_MS", interval);
        with_cluster(options, LIMIT, async |cluster| {
            Application::start(cluster).await?.is_served("v").await
        })
        .await?;
    }
    Ok(())
}
