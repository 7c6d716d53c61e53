//! The cache on real nodes: every read sees the latest value, whatever becomes of nodes.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use anyhow::{Context, ensure};
use bytes::Bytes;
use lockstep_client::{ClientConfig, LineState, NamespaceSettings};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use lockstep_proto::cache::v1::{self as pb, cache_service_client::CacheServiceClient};
use tokio::{sync::mpsc, task::JoinSet, time::sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
const NAMESPACE: &str = "sessions";

/// A client of one node.
struct Client(CacheServiceClient<Channel>);

impl Client {
    fn of_node(cluster: &Cluster, at: usize) -> anyhow::Result<Self> {
        let client = CacheServiceClient::new(cluster.channel(at, LIMIT)?);
        Ok(Self(client.max_decoding_message_size(64 << 20)))
    }

    fn all(cluster: &Cluster) -> anyhow::Result<Vec<Self>> {
        let mut clients = Vec::new();
        for at in 0..3 {
            clients.push(Self::of_node(cluster, at)?);
        }
        Ok(clients)
    }

    /// Spread, so that the keys have homes on all nodes.
    async fn create(&mut self, mut settings: pb::NamespaceSettings) -> anyhow::Result<()> {
        settings.spread = !settings.one_shard;
        let request = pb::CreateNamespaceRequest {
            name: NAMESPACE.to_owned(),
            settings: Some(settings),
            manager: String::new(),
        };
        self.0.create_namespace(request).await?;
        Ok(())
    }

    async fn get(&mut self, key: &str) -> anyhow::Result<Option<String>> {
        let request = pb::GetRequest {
            namespace: NAMESPACE.to_owned(),
            key: Bytes::copy_from_slice(key.as_bytes()),
        };
        let value = self.0.get(request).await?.into_inner().value;
        let value = value.map(|value| String::from_utf8(value.to_vec()));
        Ok(value.transpose()?)
    }

    /// The state of a key's line on each node, by name.
    async fn states(&mut self, key: &str) -> anyhow::Result<Vec<pb::LineState>> {
        let request = pb::InspectRequest {
            namespace: NAMESPACE.to_owned(),
            key: Bytes::copy_from_slice(key.as_bytes()),
        };
        let mut lines = self.0.inspect(request).await?.into_inner().lines;
        lines.sort_by(|one, other| one.node.cmp(&other.node));
        Ok(lines.iter().map(pb::LineInfo::state).collect())
    }

    /// All keys with their values, a few at a time.
    async fn scan(&mut self, prefix: &str) -> anyhow::Result<Vec<(String, String)>> {
        let (mut all, mut page_token) = (Vec::new(), String::new());
        loop {
            let request = pb::ScanRequest {
                namespace: NAMESPACE.to_owned(),
                prefix: Bytes::copy_from_slice(prefix.as_bytes()),
                page_size: 5,
                page_token,
                keys_only: false,
            };
            let page = self.0.scan(request).await?.into_inner();
            for entry in page.entries {
                let (key, value) = (entry.key.to_vec(), entry.value.to_vec());
                all.push((String::from_utf8(key)?, String::from_utf8(value)?));
            }
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(all);
            }
        }
    }

    async fn increment(&mut self, key: &str) -> anyhow::Result<i64> {
        let request = pb::IncrementRequest {
            namespace: NAMESPACE.to_owned(),
            key: Bytes::copy_from_slice(key.as_bytes()),
            by: 1,
            ..pb::IncrementRequest::default()
        };
        Ok(self.0.increment(request).await?.into_inner().value)
    }

    async fn put_for(&mut self, key: &str, ttl_ms: u64) -> anyhow::Result<()> {
        let request = pb::PutRequest {
            namespace: NAMESPACE.to_owned(),
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::from_static(b"short"),
            lifetime: Some(pb::Lifetime {
                lifetime: Some(pb::lifetime::Lifetime::TtlMs(ttl_ms)),
            }),
            ..pb::PutRequest::default()
        };
        self.0.put(request).await?;
        Ok(())
    }

    async fn put(&mut self, key: &str, value: &str) -> anyhow::Result<()> {
        let request = pb::PutRequest {
            namespace: NAMESPACE.to_owned(),
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::copy_from_slice(value.as_bytes()),
            ..pb::PutRequest::default()
        };
        let answer = self.0.put(request).await?.into_inner();
        ensure!(answer.written, "{answer:?}");
        Ok(())
    }
}

/// Keys of all shards.
fn keys() -> impl Iterator<Item = String> {
    (0..24).map(|nth| format!("key-{nth}"))
}

#[tokio::test(flavor = "multi_thread")]
async fn whoever_reads_sees_the_latest_value() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("cache"), LIMIT, async |cluster| {
        let mut clients = Client::all(cluster)?;
        clients[0].create(pb::NamespaceSettings::default()).await?;
        for round in 0..4 {
            for key in keys() {
                let value = format!("{key} {round}");
                clients[round % 3].put(&key, &value).await?;
                for client in &mut clients {
                    let found = client.get(&key).await?;
                    ensure!(found.as_deref() == Some(&*value), "{key}: {found:?}");
                }
            }
        }
        ensure!(clients[1].get("other").await?.is_none());
        Ok(())
    })
    .await
}

/// The owner of a key dies right after it has answered.
#[tokio::test(flavor = "multi_thread")]
async fn what_was_acknowledged_outlives_its_owner() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("cache-kill"), LIMIT, async |cluster| {
        let mut clients = Client::all(cluster)?;
        clients[0].create(pb::NamespaceSettings::default()).await?;
        for key in keys() {
            clients[2].put(&key, "first").await?;
        }
        for key in keys() {
            clients[2].put(&key, "last").await?;
        }
        cluster.kill(2).await?;
        for key in keys() {
            let found = clients[0].get(&key).await?;
            ensure!(found.as_deref() == Some("last"), "{key}: {found:?}");
        }
        Ok(())
    })
    .await
}

/// What is seen instead, if the line is not so on the three nodes.
async fn states(
    clients: &mut [Client],
    key: &str,
    expected: [pb::LineState; 3],
) -> Result<(), String> {
    let client = clients.first_mut().ok_or("no client")?;
    let states = client.states(key).await;
    let states = states.map_err(|error| error.to_string())?;
    (states == expected)
        .then_some(())
        .ok_or_else(|| format!("{key}: {states:?}"))
}

/// A key that all read is shared; who writes it has it alone.
#[tokio::test(flavor = "multi_thread")]
async fn a_line_is_shared_by_readers_and_its_writer_has_it_alone() -> anyhow::Result<()> {
    use pb::LineState::{Exclusive, Invalid, Shared};
    with_cluster(ClusterOptions::new("cache-lines"), LIMIT, async |cluster| {
        let mut clients = Client::all(cluster)?;
        clients[0].create(pb::NamespaceSettings::default()).await?;
        for key in keys().take(8) {
            // On a machine that stops processes for seconds, a lease may end in between.
            clients[0].put(&key, "first").await?;
            let readers = clients.iter().map(|client| client.0.clone());
            let readers: Vec<_> = readers.collect();
            until("all share the line", LIMIT, || {
                let mut clients: Vec<_> = readers.iter().cloned().map(Client).collect();
                let key = key.clone();
                async move {
                    for client in &mut clients {
                        client.get(&key).await.map_err(|error| error.to_string())?;
                    }
                    states(&mut clients, &key, [Shared; 3]).await
                }
            })
            .await?;
            until("the writer has it alone", LIMIT, || {
                let mut clients: Vec<_> = readers.iter().cloned().map(Client).collect();
                let key = key.clone();
                async move {
                    let written = clients[1].put(&key, "second").await;
                    written.map_err(|error| error.to_string())?;
                    states(&mut clients, &key, [Invalid, Exclusive, Invalid]).await
                }
            })
            .await?;
        }
        Ok(())
    })
    .await
}

/// Whatever the policy, counters count, scans see all, and what was acknowledged outlives a stop in order.
#[tokio::test(flavor = "multi_thread")]
async fn every_policy_counts_right_and_stops_in_order() -> anyhow::Result<()> {
    for policy in [
        pb::WritePolicy::Back,
        pb::WritePolicy::BackLocal,
        pb::WritePolicy::Through,
    ] {
        with_cluster(
            ClusterOptions::new("cache-policy"),
            LIMIT,
            async |cluster| {
                let mut clients = Client::all(cluster)?;
                let settings = pb::NamespaceSettings {
                    write_policy: policy.into(),
                    // Longer than the test: nothing is committed but by what the test does.
                    write_back_delay_ms: 10_000 * u64::from(policy == pb::WritePolicy::BackLocal),
                    ..pb::NamespaceSettings::default()
                };
                clients[0].create(settings).await?;
                for round in 1..=9 {
                    for key in keys().take(8) {
                        let count = clients[round % 3].increment(&key).await?;
                        ensure!(count == round as i64, "{policy:?} {key}: {count}");
                    }
                }
                let mut expected: Vec<_> =
                    keys().take(8).map(|key| (key, "9".to_owned())).collect();
                expected.sort();
                let seen = clients[1].scan("key-").await?;
                ensure!(seen == expected, "{policy:?}: {seen:?}");
                for key in keys().take(8) {
                    clients[2].increment(&key).await?;
                }
                cluster.terminate(2).await?;
                for key in keys().take(8) {
                    let found = clients[0].get(&key).await?;
                    ensure!(
                        found.as_deref() == Some("10"),
                        "{policy:?} {key}: {found:?}"
                    );
                }
                let seen = clients[0].scan("key-").await.context("without a node")?;
                ensure!(seen.len() == expected.len(), "{policy:?}: {seen:?}");
                Ok(())
            },
        )
        .await?;
    }
    Ok(())
}

/// Values live in the log. They outlive its purge, restarts, and the loss of a disk; and they end when they are due.
#[tokio::test(flavor = "multi_thread")]
async fn values_outlive_their_log_and_end_when_they_are_due() -> anyhow::Result<()> {
    let options = ClusterOptions::new("cache-log").with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 20);
    with_cluster(options, LIMIT, async |cluster| {
        let mut clients = Client::all(cluster)?;
        clients[0].create(pb::NamespaceSettings::default()).await?;
        for key in keys() {
            clients[0].put(&key, &key).await?;
        }
        for round in 0..600 {
            clients[round % 2].put("busy", &round.to_string()).await?;
        }
        cluster.kill_all().await?;
        cluster.spawn_all()?;
        cluster.wait_all_ready().await?;
        cluster.kill(2).await?;
        cluster.wipe(2)?;
        cluster.spawn(2)?;
        cluster.wait_ready(2).await?;
        let mut clients = Client::all(cluster)?;
        for client in &mut clients {
            for key in keys() {
                let found = client.get(&key).await?;
                ensure!(found.as_ref() == Some(&key), "{key}: {found:?}");
            }
        }
        clients[1].put_for("short", 300).await?;
        let client = clients[0].0.clone();
        until("the value has ended", LIMIT, || {
            let mut client = Client(client.clone());
            async move {
                match client.get("short").await {
                    Ok(None) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            }
        })
        .await?;
        Ok(())
    })
    .await
}

/// A writer does not wait for ever for a reader that does not answer; and the reader, when it goes on, does not show
/// what it had.
#[tokio::test(flavor = "multi_thread")]
async fn a_paused_reader_neither_stops_writers_nor_shows_old_values() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("cache-pause"), LIMIT, async |cluster| {
        let mut clients = Client::all(cluster)?;
        clients[0].create(pb::NamespaceSettings::default()).await?;
        for key in keys() {
            clients[0].put(&key, "old").await?;
            clients[2].get(&key).await?;
        }
        cluster.pause(2)?;
        for key in keys() {
            clients[0].put(&key, "new").await?;
        }
        cluster.resume(2)?;
        for key in keys() {
            let found = clients[2].get(&key).await?;
            ensure!(found.as_deref() == Some("new"), "{key}: {found:?}");
        }
        Ok(())
    })
    .await
}

/// Writes "late".
fn put_late(key: &str, identity: Option<pb::Identity>) -> pb::ExecuteRequest {
    let put = pb::Put {
        value: Bytes::from_static(b"late"),
        ..pb::Put::default()
    };
    pb::ExecuteRequest {
        namespace: NAMESPACE.to_owned(),
        operations: vec![pb::Operation {
            key: Bytes::copy_from_slice(key.as_bytes()),
            identity,
            operation: Some(pb::operation::Operation::Put(put)),
            fence: None,
        }],
    }
}

/// A node that was stopped finds a write in its socket that its client has long given up: it must not come over what was
/// written since.
#[tokio::test]
async fn a_write_that_was_given_up_does_not_come_over_a_newer_one() -> anyhow::Result<()> {
    /// How long the client waits.
    const PATIENCE: Duration = Duration::from_millis(500);
    with_cluster(ClusterOptions::new("cache-late"), LIMIT, async |cluster| {
        let mut clients = Client::all(cluster)?;
        clients[0].create(pb::NamespaceSettings::default()).await?;
        clients[0].put("key", "old").await?;
        let (asking, asked) = mpsc::channel(2);
        let asked = clients[2].0.execute_stream(ReceiverStream::new(asked));
        let mut answers = asked.await?.into_inner();
        cluster.pause(2)?;
        let identity = pb::Identity {
            client_id: 1,
            serial: 1,
            is_repeat: false,
            patience_ms: u64::try_from(PATIENCE.as_millis())?,
        };
        let message = pb::ExecuteStreamRequest {
            request_id: 1,
            execute: Some(put_late("key", Some(identity))),
            allow_parts: false,
            sent_ms: Some(0),
        };
        asking.send(message).await?;
        // This time is what the test is about.
        sleep(PATIENCE).await;
        clients[0].put("key", "new").await?;
        cluster.resume(2)?;
        let answer = answers.message().await?.context("the stream has ended")?;
        let found = clients[0].get("key").await?;
        ensure!(found.as_deref() == Some("new"), "{found:?}: {answer:?}");
        Ok(())
    })
    .await
}

/// What a client asked on a stream that it has left is not done behind its back: it asks another node.
#[tokio::test(flavor = "multi_thread")]
async fn what_was_asked_on_a_stream_that_ended_is_given_up() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("cache-left"), LIMIT, async |cluster| {
        let mut clients = Client::all(cluster)?;
        clients[0].create(pb::NamespaceSettings::default()).await?;
        let mut found = None;
        for key in keys() {
            clients[2].put(&key, "old").await?;
            let request = pb::InspectRequest {
                namespace: NAMESPACE.to_owned(),
                key: Bytes::copy_from_slice(key.as_bytes()),
            };
            if clients[0].0.inspect(request).await?.into_inner().home != "node-3" {
                found = Some(key);
                break;
            }
        }
        let key = found.context("node-3 leads all shards")?;
        // Whoever writes the key now waits for its lease.
        cluster.pause(2)?;
        let execute = put_late(&key, None);
        let (asking, asked) = mpsc::channel(2);
        for (request_id, execute) in [(1, Some(execute)), (2, None)] {
            asking
                .send(pb::ExecuteStreamRequest {
                    request_id,
                    execute,
                    allow_parts: false,
                    sent_ms: None,
                })
                .await?;
        }
        let asked = ReceiverStream::new(asked);
        let mut answers = clients[0].0.execute_stream(asked).await?.into_inner();
        // The second asks for nothing, and is refused at once: so the first waits.
        let first = answers.message().await?.context("the stream has ended")?;
        drop((asking, answers));
        // On a machine that stops processes for seconds, the lease may be over already.
        if first.request_id == 2 {
            let found = clients[0].get(&key).await?;
            ensure!(found.as_deref() == Some("old"), "{key}: {found:?}");
        }
        cluster.resume(2)?;
        Ok(())
    })
    .await
}

/// Nobody is told that something was written in a namespace that was deleted, or that may not have more.
#[tokio::test(flavor = "multi_thread")]
async fn a_namespace_that_is_gone_or_full_takes_nothing() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("cache-gone"), LIMIT, async |cluster| {
        let mut clients = Client::all(cluster)?;
        clients[0].create(pb::NamespaceSettings::default()).await?;
        for key in keys() {
            clients[2].put(&key, "old").await?;
        }
        let (name, manager) = (NAMESPACE.to_owned(), String::new());
        let request = pb::DeleteNamespaceRequest { name, manager };
        clients[0].0.delete_namespace(request).await?;
        let settings = pb::NamespaceSettings {
            max_bytes: 1_000,
            ..pb::NamespaceSettings::default()
        };
        clients[0].create(settings).await?;
        // This node had the old keys.
        for key in keys() {
            let found = clients[2].get(&key).await?;
            ensure!(found.is_none(), "{key}: {found:?}");
            clients[2].put(&key, "new").await?;
            let found = clients[0].get(&key).await?;
            ensure!(found.as_deref() == Some("new"), "{key}: {found:?}");
        }
        let client = clients[0].0.clone();
        until("the namespace is full", LIMIT, || {
            let mut client = Client(client.clone());
            async move {
                match client
                    .put(&rand::random::<u64>().to_string(), &"v".repeat(100))
                    .await
                {
                    Ok(()) => Err("written".to_owned()),
                    Err(error) if error.to_string().contains("raise its max_bytes") => Ok(()),
                    Err(error) => Err(error.to_string()),
                }
            }
        })
        .await?;
        Ok(())
    })
    .await
}

/// The node that a program talks to dies under it: what was not answered is sent again, to another one.
#[tokio::test(flavor = "multi_thread")]
async fn each_write_of_the_sdk_takes_effect_once_although_its_node_dies() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("cache-sdk"), LIMIT, async |cluster| {
        let config = ClientConfig {
            request_timeout: Duration::from_secs(30),
            ..ClientConfig::new(cluster.endpoints())
        };
        let client = lockstep_client::Client::connect(config).await?;
        let settings = NamespaceSettings::default();
        client.namespaces().create(NAMESPACE, &settings).await?;
        let cache = client.cache(NAMESPACE);
        let is_killed = Arc::new(AtomicBool::new(false));
        let mut writing = JoinSet::new();
        for _ in 0..16 {
            let (cache, is_killed) = (cache.clone(), Arc::clone(&is_killed));
            writing.spawn(async move {
                let (mut sums, mut afterwards) = (Vec::new(), 0);
                while afterwards < 10 {
                    afterwards += usize::from(is_killed.load(Ordering::Relaxed));
                    sums.push(cache.increment("sum", 1).await?);
                }
                anyhow::Ok(sums)
            });
        }
        let owner = until("a node has the key to itself", LIMIT, || async {
            let found = cache.inspect("sum").await.map_err(|e| e.to_string())?;
            let mut lines = found.lines.iter();
            let is_owner = |state| matches!(state, LineState::Exclusive | LineState::Modified);
            let owner = lines.find(|line| is_owner(line.state));
            let number = owner.and_then(|owner| owner.node.strip_prefix("node-")?.parse().ok());
            number.ok_or_else(|| format!("{:?}", found.lines))
        });
        let owner: usize = owner.await?;
        cluster.kill(owner - 1).await?;
        is_killed.store(true, Ordering::Relaxed);
        let mut sums = Vec::new();
        while let Some(written) = writing.join_next().await {
            sums.extend(written??);
        }
        sums.sort_unstable();
        let expected: Vec<i64> = (1..).take(sums.len()).collect();
        ensure!(sums == expected, "{sums:?}");
        Ok(())
    })
    .await
}
