//! Queues on real nodes: what is acknowledged is delivered, whatever becomes of nodes, logs and disks.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use anyhow::{Context, ensure};
use bytes::Bytes;
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, Medium, with_cluster},
    poll::until,
};
use lockstep_proto::queue::v1::{
    self as pb, consume_request::Request, consume_response::Response,
    publish_result::Result as Told, queue_service_client::QueueServiceClient, settlement::Verdict,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

/// For a whole scenario, on a busy machine.
pub(crate) const LIMIT: Duration = Duration::from_secs(120);

const MESSAGES: &str = "lockstep_queue_messages";

pub(crate) type Client = QueueServiceClient<Channel>;

pub(crate) fn raw(cluster: &Cluster, at: usize) -> anyhow::Result<Client> {
    Ok(Client::new(cluster.channel(at, LIMIT)?).max_decoding_message_size(64 << 20))
}

pub(crate) fn message(data: &str, key: &str) -> pb::Message {
    pb::Message {
        data: Bytes::copy_from_slice(data.as_bytes()),
        key: key.to_owned(),
        ..pb::Message::default()
    }
}

pub(crate) async fn create(
    client: &mut Client,
    name: &str,
    settings: pb::QueueSettings,
) -> anyhow::Result<()> {
    let request = pb::CreateQueueRequest {
        name: name.to_owned(),
        settings: Some(settings),
        manager: String::new(),
    };
    client.create_queue(request).await?;
    Ok(())
}

pub(crate) async fn publish(
    client: &mut Client,
    queue: &str,
    all: Vec<pb::Message>,
) -> anyhow::Result<()> {
    let request = pb::PublishRequest {
        queue: queue.to_owned(),
        messages: all,
        ..pb::PublishRequest::default()
    };
    let answer = client.publish(request).await?.into_inner();
    let stored = |one: &pb::PublishResult| matches!(one.result, Some(Told::Stored(_)));
    ensure!(answer.results.iter().all(stored), "{answer:?}");
    Ok(())
}

/// Receives and acknowledges all that there is: the data by key, in the order in which it came.
async fn drain(client: &mut Client, queue: &str) -> anyhow::Result<BTreeMap<String, Vec<String>>> {
    let mut all: BTreeMap<String, Vec<String>> = BTreeMap::new();
    loop {
        let request = pb::ReceiveRequest {
            queue: queue.to_owned(),
            max_messages: 100,
            wait_ms: 1_000,
        };
        let received = client.receive(request).await?.into_inner().deliveries;
        if received.is_empty() {
            return Ok(all);
        }
        let mut settlements = Vec::new();
        for delivery in received {
            let message = delivery.message.context("a message")?;
            let data = String::from_utf8(message.data.to_vec())?;
            all.entry(message.key).or_default().push(data);
            settlements.push(pb::Settlement {
                receipt: delivery.receipt,
                verdict: Some(Verdict::Ack(pb::Ack {})),
            });
        }
        let request = pb::SettleRequest {
            queue: queue.to_owned(),
            settlements,
        };
        // Twice, as a client does that has lost the answer.
        for request in [request.clone(), request] {
            let settled = client.settle(request).await?.into_inner().results;
            ensure!(
                settled.iter().all(|one| one.failure.is_none()),
                "{settled:?}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_come_in_the_order_of_their_key_and_only_once() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("queues"), LIMIT, async |cluster| {
        let mut client = raw(cluster, 0)?;
        create(&mut client, "orders", pb::QueueSettings::default()).await?;
        let keys = ["a", "b", "c", ""];
        let all = (0..200).zip(keys.iter().cycle());
        let all = all.map(|(nth, key)| message(&nth.to_string(), key));
        publish(&mut client, "orders", all.collect()).await?;
        let mut other = raw(cluster, 1)?;
        let got = drain(&mut other, "orders").await?;
        for (nth, key) in keys.iter().enumerate() {
            let expected: Vec<_> = (nth..200)
                .step_by(keys.len())
                .map(|n| n.to_string())
                .collect();
            ensure!(got.get(*key) == Some(&expected), "{key:?}: {got:?}");
        }
        ensure!(drain(&mut client, "orders").await?.is_empty(), "once");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn large_messages_come_by_several_calls() -> anyhow::Result<()> {
    /// What gRPC libraries read, unless they are told otherwise.
    const READ: usize = 4 << 20;
    const COUNT: usize = 8;
    with_cluster(ClusterOptions::new("large"), LIMIT, async |cluster| {
        let mut client = raw(cluster, 0)?;
        let settings = pb::QueueSettings {
            partitions: 1,
            ..pb::QueueSettings::default()
        };
        create(&mut client, "large", settings).await?;
        let data = "x".repeat(1_000_000);
        for _ in 0..COUNT {
            publish(&mut client, "large", vec![message(&data, "")]).await?;
        }
        let mut careful = client.clone().max_decoding_message_size(READ);
        let request = pb::PeekRequest {
            queue: "large".to_owned(),
            limit: 100,
            ..pb::PeekRequest::default()
        };
        let seen = careful.peek(request).await?.into_inner().messages.len();
        ensure!((1..COUNT).contains(&seen), "{seen} of {COUNT} are shown");
        let got = drain(&mut careful, "large").await?;
        let count = got.get("").map_or(0, Vec::len);
        ensure!(count == COUNT, "{count} of {COUNT} messages came");
        Ok(())
    })
    .await
}

/// Takes a message by a stream that is cancelled then, as proxies do it and clients that look for another node.
async fn take_and_cancel(client: &mut Client, queue: &str) -> anyhow::Result<Bytes> {
    let open = Request::Open(pb::OpenConsumer {
        queue: queue.to_owned(),
        consumer_id: 7,
        credit: 1,
        received: Vec::new(),
        held: Vec::new(),
    });
    let (requests, outgoing) = mpsc::channel(1);
    let open = pb::ConsumeRequest {
        request: Some(open),
    };
    requests.send(open).await?;
    let answers = client.consume(ReceiverStream::new(outgoing)).await?;
    let mut answers = answers.into_inner();
    loop {
        let answer = answers.message().await?.context("a delivery")?;
        if let Some(Response::Deliveries(all)) = answer.response {
            let first = all.deliveries.into_iter().next();
            return Ok(first.context("a delivery")?.receipt);
        }
    }
}

/// Closing in order and being cut off look the same at first, unless the client says which it is.
#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_closes_at_once_while_a_message_is_on_its_way() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("leaving"), LIMIT, async |cluster| {
        let mut client = raw(cluster, 0)?;
        create(&mut client, "orders", pb::QueueSettings::default()).await?;
        publish(&mut client, "orders", vec![message("job", "a"); 10]).await?;
        let (queues, mut times) = (crate::clients::connect(cluster).await?.queues(), Vec::new());
        for _ in 0..9 {
            let mut consumer = queues.consumer("orders", 1);
            // The acknowledgement brings the next message.
            consumer.next().await?.ack().await?;
            let began = Instant::now();
            consumer.close().await;
            times.push(began.elapsed());
        }
        let slow = times.iter().filter(|it| it.as_millis() >= 500);
        ensure!(slow.count() <= 1, "{times:?}");
        let got = drain(&mut client, "orders").await?;
        ensure!(got.get("a") == Some(&vec!["job".to_owned()]), "{got:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_is_cut_off_keeps_its_messages() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("cut-off"), LIMIT, async |cluster| {
        let mut client = raw(cluster, 0)?;
        create(&mut client, "orders", pb::QueueSettings::default()).await?;
        let all = ["first", "second"].map(|data| message(data, "a"));
        publish(&mut client, "orders", all.into()).await?;
        let receipt = take_and_cancel(&mut client, "orders").await?;
        let got = drain(&mut client, "orders").await?;
        ensure!(got.is_empty(), "it may be handled still: {got:?}");
        let request = pb::SettleRequest {
            queue: "orders".to_owned(),
            settlements: vec![pb::Settlement {
                receipt,
                verdict: Some(Verdict::Ack(pb::Ack {})),
            }],
        };
        let settled = client.settle(request).await?.into_inner().results;
        ensure!(
            settled.iter().all(|one| one.failure.is_none()),
            "{settled:?}"
        );
        let got = drain(&mut client, "orders").await?;
        ensure!(got.get("a") == Some(&vec!["second".to_owned()]), "{got:?}");
        Ok(())
    })
    .await
}

/// A figure of all nodes together.
async fn measured(cluster: &Cluster, name: &str, labels: &[&str]) -> anyhow::Result<f64> {
    let mut sum = 0.0;
    for node in 0..cluster.size() {
        sum += cluster.metrics(node).await?.sum_of(name, labels);
    }
    Ok(sum)
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_count_each_message_once() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("measured"), LIMIT, async |cluster| {
        let mut client = raw(cluster, 0)?;
        let small = pb::QueueSettings {
            max_message_bytes: 2_000,
            ..pb::QueueSettings::default()
        };
        create(&mut client, "orders", small).await?;
        let mut all = vec![message("data", ""); 9];
        all.push(pb::Message {
            delay_ms: 3_600_000,
            ..message("later", "")
        });
        publish(&mut client, "orders", all).await?;
        let large = pb::PublishRequest {
            queue: "orders".to_owned(),
            messages: vec![message(&"x".repeat(9_000), "")],
            ..pb::PublishRequest::default()
        };
        client.publish(large).await?;
        let request = pb::ReceiveRequest {
            queue: "orders".to_owned(),
            max_messages: 3,
            wait_ms: 5_000,
        };
        let got = client.receive(request).await?.into_inner().deliveries;
        let first = got.first().context("a delivery")?;
        let request = pb::SettleRequest {
            queue: "orders".to_owned(),
            settlements: vec![pb::Settlement {
                receipt: first.receipt.clone(),
                verdict: Some(Verdict::Ack(pb::Ack {})),
            }],
        };
        client.settle(request).await?;
        let in_flight = got.len() as f64 - 1.0;
        let queue = "queue=\"orders\"";
        for (name, label, expected) in [
            (MESSAGES, "state=\"ready\"", 8.0 - in_flight),
            (MESSAGES, "state=\"delayed\"", 1.0),
            (MESSAGES, "state=\"in_flight\"", in_flight),
            (MESSAGES, "state=\"dead\"", 0.0),
            ("lockstep_queue_published_total", queue, 10.0),
            ("lockstep_queue_acknowledged_total", queue, 1.0),
            ("lockstep_queue_refusals_total", queue, 1.0),
        ] {
            // What came after the call had ended is still being given back.
            let what = format!("{name} {label} is {expected}");
            until(what, Duration::from_secs(10), || async {
                let found = measured(cluster, name, &[queue, label]).await;
                match found {
                    Ok(found) if (found - expected).abs() < 0.5 => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await?;
        }
        let age = measured(cluster, "lockstep_queue_oldest_age_seconds", &[queue]).await?;
        ensure!(age > 0.0, "the oldest has an age");
        Ok(())
    })
    .await
}

/// Receives so many messages and rejects them.
async fn reject(client: &mut Client, queue: &str, count: usize) -> anyhow::Result<()> {
    let mut left = count;
    while left > 0 {
        let request = pb::ReceiveRequest {
            queue: queue.to_owned(),
            max_messages: u32::try_from(left)?,
            wait_ms: 10_000,
        };
        let received = client.receive(request).await?.into_inner().deliveries;
        ensure!(!received.is_empty(), "{left} messages did not come");
        left -= received.len();
        let settlements = received.into_iter().map(|delivery| pb::Settlement {
            receipt: delivery.receipt,
            verdict: Some(Verdict::Reject(pb::Reject::default())),
        });
        let request = pb::SettleRequest {
            queue: queue.to_owned(),
            settlements: settlements.collect(),
        };
        client.settle(request).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_dead_letter_queue_holds_up_no_other() -> anyhow::Result<()> {
    /// More than are brought to one queue at a time.
    const STUCK: usize = 300;
    let mut options = ClusterOptions::new("dead-letters");
    // All partitions are in one shard, whose leader moves the messages.
    options.shards = 1;
    with_cluster(options, LIMIT, async |cluster| {
        let mut client = raw(cluster, 0)?;
        let settings = |dead_letter: &str, max_length| pb::QueueSettings {
            partitions: 1,
            dead_letter_queue: dead_letter.to_owned(),
            max_length,
            ..pb::QueueSettings::default()
        };
        create(&mut client, "full", settings("", 1)).await?;
        create(&mut client, "free", settings("", 0)).await?;
        create(&mut client, "first", settings("full", 0)).await?;
        create(&mut client, "second", settings("free", 0)).await?;
        for (queue, count) in [("first", STUCK), ("second", 5)] {
            let all = (0..count).map(|nth| message(&nth.to_string(), ""));
            publish(&mut client, queue, all.collect()).await?;
            reject(&mut client, queue, count).await?;
        }
        let got = drain(&mut client, "free").await?;
        ensure!(got.values().map(Vec::len).sum::<usize>() == 5, "{got:?}");
        // What was refused is still there, and comes when there is room.
        let mut came = 0;
        while came < 3 {
            came += drain(&mut client, "full")
                .await?
                .values()
                .map(Vec::len)
                .sum::<usize>();
        }
        Ok(())
    })
    .await
}

/// Bodies live in the log. They outlive its purge, restarts, and the loss of a disk.
#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_outlives_its_log() -> anyhow::Result<()> {
    let options = ClusterOptions::new("backlog").with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 20);
    with_cluster(options, LIMIT, async |cluster| {
        let mut client = raw(cluster, 0)?;
        create(&mut client, "backlog", pb::QueueSettings::default()).await?;
        let mut expected: Vec<String> = Vec::new();
        for round in 0..300 {
            let all: Vec<_> = (0..4).map(|nth| format!("{round}-{nth}")).collect();
            expected.extend(all.iter().cloned());
            let all = all.iter().map(|data| message(data, ""));
            publish(&mut client, "backlog", all.collect()).await?;
        }
        cluster.kill_all().await?;
        cluster.spawn_all()?;
        cluster.wait_all_ready().await?;
        cluster.kill(2).await?;
        cluster.wipe(2)?;
        cluster.spawn(2)?;
        cluster.wait_all_ready().await?;
        let mut client = raw(cluster, 2)?;
        let mut got = drain(&mut client, "backlog")
            .await?
            .remove("")
            .context("messages")?;
        got.sort();
        expected.sort();
        ensure!(got == expected, "{} of {}", got.len(), expected.len());
        Ok(())
    })
    .await
}

/// The keys are only in the bodies, and their hashes in snapshots. A blocked key comes first, and holds up no other.
#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_keeps_its_keys_and_their_order_through_kills() -> anyhow::Result<()> {
    const KEYS: usize = 1_000;
    let options = ClusterOptions::new("keys").with_env("LOCKSTEP_SNAPSHOT_ENTRIES", 20);
    with_cluster(options, LIMIT, async |cluster| {
        let mut client = raw(cluster, 0)?;
        let settings = pb::QueueSettings {
            visibility_ms: 3_600_000,
            ..pb::QueueSettings::default()
        };
        create(&mut client, "orders", settings).await?;
        publish(&mut client, "orders", vec![message("", "blocked"); 4_000]).await?;
        let first = pb::ReceiveRequest {
            queue: "orders".to_owned(),
            max_messages: 1,
            wait_ms: 10_000,
        };
        ensure!(client.receive(first).await?.into_inner().deliveries.len() == 1);
        let mut expected: BTreeMap<String, Vec<String>> = BTreeMap::new();
        // Each node is killed in turn, so each partition loses its leader. The last one also loses its disk.
        for at in 0..cluster.size() {
            let mut client = raw(cluster, at)?;
            for batch in 0..30 {
                let all = (100 * batch..100 * (batch + 1))
                    .map(|nth| (format!("{at}-{nth}"), format!("key-{}", nth % KEYS)));
                let all: Vec<_> = all.collect();
                let messages = all.iter().map(|(data, key)| message(data, key));
                publish(&mut client, "orders", messages.collect()).await?;
                for (data, key) in all {
                    expected.entry(key).or_default().push(data);
                }
            }
            cluster.kill(at).await?;
            if at + 1 == cluster.size() {
                cluster.wipe(at)?;
            }
            cluster.spawn(at)?;
            cluster.wait_all_ready().await?;
        }
        cluster
            .compare_replicas()
            .await
            .map_err(anyhow::Error::msg)?;
        cluster.kill_all().await?;
        cluster.spawn_all()?;
        cluster.wait_all_ready().await?;
        let mut client = raw(cluster, 2)?;
        let peek = pb::PeekQueueRequest {
            queue: "orders".to_owned(),
            limit: 1,
            ..pb::PeekQueueRequest::default()
        };
        let oldest = client.peek_queue(peek).await?.into_inner().messages.pop();
        let key = oldest.and_then(|it| it.peeked?.message).map(|it| it.key);
        ensure!(key.as_deref() == Some("blocked"), "{key:?}");
        let got = drain(&mut client, "orders").await?;
        let wrong = got
            .iter()
            .find(|(key, all)| expected.get(*key) != Some(all));
        ensure!(got == expected, "{} keys, among them {wrong:?}", got.len());
        Ok(())
    })
    .await
}

/// Nothing is published while the disk is low, and a purge adds next to nothing to the log: the space has to come back
/// without either.
#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_that_filled_the_disk_gives_the_space_back() -> anyhow::Result<()> {
    let volume = Medium::Memory(128);
    if let Some(obstacle) = volume.obstacle() {
        eprintln!("skipped: {obstacle}");
        return Ok(());
    }
    let options = ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new("filled")
            .with_shards(2)
            .with_volumes(volume)
    };
    with_cluster(options, LIMIT * 2, async |cluster| {
        let mut client = raw(cluster, 0)?;
        create(&mut client, "q", pb::QueueSettings::default()).await?;
        // Large entries, and small ones.
        for bytes in [500_000, 3_500] {
            let noise = || {
                let mut data = vec![0_u8; bytes];
                rand::fill(data.as_mut_slice());
                vec![pb::Message {
                    data: data.into(),
                    ..pb::Message::default()
                }]
            };
            let refusal = loop {
                if let Err(refusal) = publish(&mut client, "q", noise()).await {
                    break refusal.downcast::<tonic::Status>()?;
                }
            };
            ensure!(
                refusal.code() == tonic::Code::ResourceExhausted,
                "{refusal}"
            );
            client
                .purge(pb::PurgeRequest {
                    queue: "q".to_owned(),
                    in_flight: false,
                })
                .await?;
            until(
                format!("messages of {bytes} bytes are gone"),
                LIMIT / 4,
                || async {
                    let samples = cluster
                        .metrics(0)
                        .await
                        .map_err(|error| error.to_string())?;
                    match samples.sum("lockstep_disk_free_bytes") {
                        free if free > f64::from(40 << 20) => Ok(()),
                        free => Err(format!("{free} bytes are free")),
                    }
                },
            )
            .await?;
            publish(&mut client, "q", noise()).await?;
        }
        Ok(())
    })
    .await
}

/// A queue of one partition, of which half stays.
struct Backlog {
    client: Client,
    published: usize,
    /// What was published and not received.
    left: BTreeSet<String>,
}

impl Backlog {
    const QUEUE: &'static str = "backlog";
    /// Messages published in a turn, and received.
    const IN: usize = 4;
    const OUT: usize = 2;

    /// Publishes some messages, and receives half as many: none that it received before.
    async fn turn(&mut self) -> anyhow::Result<()> {
        let next = self.published..self.published + Self::IN;
        let all: Vec<String> = next.map(|nth| nth.to_string()).collect();
        let messages = all.iter().map(|data| message(data, "")).collect();
        publish(&mut self.client, Self::QUEUE, messages).await?;
        self.published += Self::IN;
        self.left.extend(all);
        let request = pb::ReceiveRequest {
            queue: Self::QUEUE.to_owned(),
            max_messages: u32::try_from(Self::OUT)?,
            wait_ms: 10_000,
        };
        let received = self.client.receive(request).await?.into_inner().deliveries;
        ensure!(!received.is_empty(), "{} are left", self.left.len());
        let mut settlements = Vec::new();
        for delivery in received {
            let data = delivery.message.context("a message")?.data;
            let data = String::from_utf8(data.to_vec())?;
            ensure!(self.left.remove(&data), "{data} came twice");
            settlements.push(pb::Settlement {
                receipt: delivery.receipt,
                verdict: Some(Verdict::Ack(pb::Ack {})),
            });
        }
        let request = pb::SettleRequest {
            queue: Self::QUEUE.to_owned(),
            settlements,
        };
        let settled = self.client.settle(request).await?.into_inner().results;
        ensure!(
            settled.iter().all(|one| one.failure.is_none()),
            "{settled:?}"
        );
        Ok(())
    }
}

/// The node that dies leads afterwards, so what it has on its disk is what consumers get.
#[tokio::test(flavor = "multi_thread")]
async fn kill9_at_every_step_of_a_snapshot_loses_no_message() -> anyhow::Result<()> {
    const SNAPSHOT_ENTRIES: usize = 20;
    /// Enough for several snapshots, and for the log before them to be purged.
    const TURNS: usize = 5 * SNAPSHOT_ENTRIES;
    const SHARD: u32 = 1;
    let options = ClusterOptions::new("snapshot-steps")
        .with_shards(SHARD)
        .with_env("LOCKSTEP_SNAPSHOT_ENTRIES", SNAPSHOT_ENTRIES);
    with_cluster(options, 2 * LIMIT, async |cluster| {
        let leader = cluster.leader_of(SHARD).await.context("no leader")?;
        let mut client = raw(cluster, leader)?;
        let settings = pb::QueueSettings {
            partitions: 1,
            ..pb::QueueSettings::default()
        };
        create(&mut client, Backlog::QUEUE, settings).await?;
        let mut backlog = Backlog {
            client,
            published: 0,
            left: BTreeSet::new(),
        };
        for point in [
            "snapshot-build-chunk",
            "snapshot-switch",
            "snapshot-switched",
            "snapshot-install-bodies",
            "snapshot-install-chunk",
            "snapshot-install-switch",
            "snapshot-install-switched",
        ] {
            // One that follows: nobody has to wait for an election.
            let leader = cluster.leader_of(SHARD).await.context("no leader")?;
            let victim = (leader + 1) % cluster.size();
            backlog.client = raw(cluster, leader)?;
            cluster.kill(victim).await?;
            if point.starts_with("snapshot-install") {
                // What it lacks is in no log any more.
                for _ in 0..TURNS {
                    backlog.turn().await.context(point)?;
                }
            }
            cluster.spawn_with(victim, &[("LOCKSTEP_CRASH_AT", point)])?;
            let since = Instant::now();
            while cluster.is_running(victim) {
                ensure!(since.elapsed() < LIMIT / 4, "{point} was not reached");
                backlog.turn().await.context(point)?;
            }
            cluster.restart(victim).await.context(point)?;
            cluster.make_leader(SHARD, victim).await.context(point)?;
            for _ in 0..SNAPSHOT_ENTRIES {
                backlog.turn().await.context(point)?;
            }
        }
        let got = drain(&mut backlog.client, Backlog::QUEUE).await?;
        let got: BTreeSet<String> = got.into_values().flatten().collect();
        ensure!(
            got == backlog.left,
            "{} of {}",
            got.len(),
            backlog.left.len()
        );
        Ok(())
    })
    .await
}

async fn delete(client: &mut Client, queue: &str, if_empty: bool) -> Result<(), tonic::Status> {
    let request = pb::DeleteQueueRequest {
        name: queue.to_owned(),
        manager: String::new(),
        if_empty,
    };
    client.delete_queue(request).await.map(drop)
}

/// The other nodes have met the old queue, and are told nothing of the new one.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_is_made_anew_is_used_at_once_by_every_node() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("anew"), LIMIT, async |cluster| {
        let mut first = raw(cluster, 0)?;
        let mut second = raw(cluster, 1)?;
        let mut third = raw(cluster, 2)?;
        for partitions in [4, 1, 3] {
            let settings = pb::QueueSettings {
                partitions,
                ..pb::QueueSettings::default()
            };
            create(&mut first, "again", settings).await?;
            let all = ["first", "second"].map(|data| message(data, "a"));
            publish(&mut second, "again", all.into()).await?;
            // By a stream, which keeps the message, and by calls.
            let receipt = take_and_cancel(&mut third, "again").await?;
            let request = pb::SettleRequest {
                queue: "again".to_owned(),
                settlements: vec![pb::Settlement {
                    receipt,
                    verdict: Some(Verdict::Ack(pb::Ack {})),
                }],
            };
            let settled = second.settle(request).await?.into_inner().results;
            let is_done = settled.iter().all(|one| one.failure.is_none());
            ensure!(is_done, "{settled:?}");
            let got = drain(&mut second, "again").await?;
            ensure!(got.get("a") == Some(&vec!["second".to_owned()]), "{got:?}");
            delete(&mut first, "again", false).await?;
        }
        Ok(())
    })
    .await
}

/// A message that was acknowledged would be gone.
#[tokio::test(flavor = "multi_thread")]
async fn a_queue_that_is_deleted_if_it_is_empty_loses_no_message() -> anyhow::Result<()> {
    /// Each has a publisher and a deletion at the same time; who comes first differs.
    const ROUNDS: usize = 30;
    with_cluster(ClusterOptions::new("if-empty"), LIMIT, async |cluster| {
        let mut publisher = raw(cluster, 0)?;
        let mut other = raw(cluster, 1)?;
        for round in 0..ROUNDS {
            create(&mut other, "race", pb::QueueSettings::default()).await?;
            let all = vec![message("data", "")];
            let (published, deleted) = tokio::join!(
                publish(&mut publisher, "race", all),
                delete(&mut other, "race", true),
            );
            ensure!(
                published.is_err() || deleted.is_err(),
                "round {round}: the message was taken, and went with its queue"
            );
            if let Err(refused) = deleted {
                let words = refused.message();
                ensure!(words.contains("holds 1 message,"), "{refused}");
                publish(&mut publisher, "race", vec![message("data", "")]).await?;
                delete(&mut other, "race", false).await?;
            }
        }
        Ok(())
    })
    .await
}
