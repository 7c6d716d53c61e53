//! What spares requests a hop or a wait: where clients send them, and what a node answers early.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, ensure};
use bytes::Bytes;
use lockstep_client::{LineState, Message, NamespaceSettings, Published, QueueSettings};
use lockstep_harness::{
    cluster::{ClusterOptions, with_cluster},
    poll::until,
};
use lockstep_proto::cache::v1::{
    self as pb, cache_service_client::CacheServiceClient, execute_stream_response::Outcome,
    operation::Operation, operation_result::Result as Answer,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use crate::clients::connect;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
const NAME: &str = "routed";

#[tokio::test(flavor = "multi_thread")]
async fn a_writer_sends_each_key_to_its_home_and_goes_on_when_a_home_dies() -> anyhow::Result<()> {
    with_cluster(
        ClusterOptions::new("routing-homes"),
        LIMIT,
        async |cluster| {
            cluster.wait_settled("the leaders are placed", 3).await?;
            let client = connect(cluster).await?;
            let spread = lockstep_client::NamespaceOptions::new().spread(true);
            client.namespaces().create_with(NAME, &spread).await?;
            let (cache, keys) = (client.cache(NAME), (0..30).map(|nth| format!("key-{nth}")));
            let keys: Vec<_> = keys.collect();
            let homes = until("every line is at its home", LIMIT / 4, || async {
                let mut homes = BTreeSet::new();
                for key in &keys {
                    cache.put(key, "0").await.map_err(|it| it.to_string())?;
                    let info = cache.inspect(key).await.map_err(|it| it.to_string())?;
                    let held = info
                        .lines
                        .iter()
                        .filter(|line| line.state != LineState::Invalid);
                    if !held.map(|line| &line.node).eq([&info.home]) {
                        return Err(format!("{key}: {info:?}"));
                    }
                    homes.insert(info.home);
                }
                Ok(homes)
            });
            ensure!(homes.await?.len() > 1, "all keys have one home");
            cluster.kill(0).await?;
            for count in 1..=3 {
                for key in &keys {
                    ensure!(cache.increment(key, 1).await? == count, "{key}");
                }
            }
            Ok(())
        },
    )
    .await
}

fn request(request_id: u64, operations: &[(&'static str, Operation)]) -> pb::ExecuteStreamRequest {
    let operations = operations.iter().map(|(key, operation)| pb::Operation {
        key: Bytes::from_static(key.as_bytes()),
        identity: None,
        operation: Some(operation.clone()),
        fence: None,
    });
    pb::ExecuteStreamRequest {
        request_id,
        execute: Some(pb::ExecuteRequest {
            namespace: NAME.to_owned(),
            operations: operations.collect(),
        }),
        sent_ms: None,
        allow_parts: true,
    }
}

fn put(value: &'static str) -> Operation {
    Operation::Put(pb::Put {
        value: Bytes::from_static(value.as_bytes()),
        ..pb::Put::default()
    })
}

/// The request, the indexes, and the values that were read.
fn summary(answer: pb::ExecuteStreamResponse) -> (u64, Vec<u32>, Vec<Bytes>) {
    let results = match answer.outcome {
        Some(Outcome::Executed(executed)) => executed.results,
        Some(Outcome::Failure(_)) | None => Vec::new(),
    };
    let values = results.into_iter().filter_map(|result| {
        let Some(Answer::Get(got)) = result.result else {
            return None;
        };
        got.value
    });
    (answer.request_id, answer.indexes, values.collect())
}

/// The followers are stopped, so that the write cannot be committed before the reads are answered.
#[tokio::test(flavor = "multi_thread")]
async fn reads_wait_neither_for_their_neighbours_nor_for_a_write_of_another_request()
-> anyhow::Result<()> {
    let options = ClusterOptions::new("routing-parts").with_shards(1);
    // The leader's lease has to outlast the pause.
    let options = options.with_env("LOCKSTEP_ELECTION_TIMEOUT_MS", 4_000);
    with_cluster(options, LIMIT, async |cluster| {
        cluster.wait_settled("the leaders are placed", 3).await?;
        let client = connect(cluster).await?;
        client
            .namespaces()
            .create(NAME, &NamespaceSettings::default())
            .await?;
        let home = cluster.leader_of(1).await.context("no home")?;
        let endpoint = cluster.endpoints().swap_remove(home);
        let mut node = CacheServiceClient::connect(format!("http://{endpoint}")).await?;
        let (asking, asked) = mpsc::channel(4);
        let mut answers = node
            .execute_stream(ReceiverStream::new(asked))
            .await?
            .into_inner();
        let mut next = async || {
            anyhow::Ok(summary(
                answers.message().await?.context("the stream has ended")?,
            ))
        };
        let whole = pb::ExecuteStreamRequest {
            allow_parts: false,
            ..request(1, &[("a", put("old")), ("b", put("other"))])
        };
        asking.send(whole).await?;
        ensure!(next().await? == (1, vec![], vec![]));

        let (get, followers) = (Operation::Get(pb::Get {}), [(home + 1) % 3, (home + 2) % 3]);
        followers.iter().try_for_each(|at| cluster.pause(*at))?;
        let mixed = [("a", put("new")), ("a", get.clone()), ("b", get.clone())];
        asking.send(request(2, &mixed)).await?;
        let hit = next().await?;
        ensure!(hit == (2, vec![2], vec!["other".into()]), "{hit:?}");
        asking.send(request(3, &[("a", get)])).await?;
        let beside = next().await?;
        ensure!(beside == (3, vec![], vec!["old".into()]), "{beside:?}");

        followers.iter().try_for_each(|at| cluster.resume(*at))?;
        let (mut indexes, mut values) = (BTreeSet::new(), Vec::new());
        while indexes.len() < 2 {
            let (_, answered, read) = next().await?;
            indexes.extend(answered);
            values.extend(read);
        }
        ensure!(
            indexes == [0, 1].into() && values == ["new"],
            "{indexes:?}: {values:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_few_producers_share_a_partition_unless_the_queue_has_a_limit() -> anyhow::Result<()> {
    with_cluster(
        ClusterOptions::new("routing-queue"),
        LIMIT,
        async |cluster| {
            cluster.wait_settled("the leaders are placed", 3).await?;
            let queues = connect(cluster).await?.queues();
            let limited = QueueSettings {
                max_length: Some(1_000),
                ..QueueSettings::default()
            };
            queues.create("free", &QueueSettings::default()).await?;
            queues.create("limited", &limited).await?;
            let mut producers = Vec::new();
            let mut partitions = async |queue, count| {
                let mut partitions = BTreeSet::new();
                for _ in 0..count {
                    let producer = queues.producer(queue);
                    if let Published::Stored { partition, .. } =
                        producer.publish(Message::new("x")).await?
                    {
                        partitions.insert(partition);
                    }
                    producers.push(producer);
                }
                anyhow::Ok(partitions.len())
            };
            ensure!(partitions("free", 12).await? == 1);
            ensure!(partitions("free", 20).await? > 1);
            ensure!(partitions("limited", 12).await? > 1);
            Ok(())
        },
    )
    .await
}

/// Clients still reach the node, so no ping fails.
#[tokio::test(flavor = "multi_thread")]
async fn a_producer_and_a_consumer_leave_a_node_that_is_cut_off_from_its_peers()
-> anyhow::Result<()> {
    let options = ClusterOptions::new("routing-cut").with_links();
    with_cluster(options.with_shards(1), LIMIT, async |cluster| {
        cluster.wait_settled("the leaders are placed", 3).await?;
        let queues = connect(cluster).await?.queues();
        queues.create(NAME, &QueueSettings::default()).await?;
        let (producer, mut consumer) = (queues.producer(NAME), queues.consumer(NAME, 1));
        let mut pass = async |text: &'static str| {
            producer.publish(Message::new(text)).await?;
            let delivery = consumer.next().await?;
            ensure!(delivery.message.data == text, "{delivery:?}");
            anyhow::Ok(delivery.ack().await?)
        };
        pass("before").await?;
        let leader = cluster.leader_of(1).await.context("no leader")?;
        cluster.links()?.isolate(leader);
        // Shorter than the minute after which an idle consumer moves anyway.
        tokio::time::timeout(LIMIT / 3, pass("during")).await?
    })
    .await
}
