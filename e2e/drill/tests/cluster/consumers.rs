//! Producers and consumers on real nodes: when they are refused, close or die, and when a node is frozen.

use std::time::Duration;

use anyhow::{Context, ensure};
use lockstep_client::{Client, ClientConfig, Message, QueueSettings, Queues};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use lockstep_proto::queue::v1::{
    self as pb, consume_request::Request, consume_response::Response,
    publish_result::Result as Told, queue_service_client::QueueServiceClient,
};
use tokio::{sync::mpsc, time::timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

use crate::clients::connect;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(120);
/// For what takes a lease of a second or two: well below the minute for which a partition remembers a silent consumer.
const SOON: Duration = Duration::from_secs(25);

type Raw = QueueServiceClient<Channel>;

async fn queues_and_raw(cluster: &Cluster) -> anyhow::Result<(Queues, Raw)> {
    let client = connect(cluster).await?;
    Ok((client.queues(), Raw::new(cluster.channel(0, LIMIT)?)))
}

/// A queue of one partition.
async fn create(raw: &mut Raw, name: &str, settings: pb::QueueSettings) -> anyhow::Result<()> {
    let request = pb::CreateQueueRequest {
        name: name.to_owned(),
        settings: Some(pb::QueueSettings {
            partitions: 1,
            ..settings
        }),
        manager: String::new(),
    };
    raw.create_queue(request).await?;
    Ok(())
}

fn single_active(visibility_ms: u64) -> pb::QueueSettings {
    pb::QueueSettings {
        single_active_consumer: true,
        visibility_ms,
        ..pb::QueueSettings::default()
    }
}

fn receive(queue: &str, max_messages: u32, wait_ms: u64) -> pb::ReceiveRequest {
    pb::ReceiveRequest {
        queue: queue.to_owned(),
        max_messages,
        wait_ms,
    }
}

async fn wait_for(
    queues: &Queues,
    name: &str,
    what: &str,
    holds: impl Fn(&lockstep_client::QueueInfo) -> bool,
) -> anyhow::Result<()> {
    until(what, SOON, || async {
        let found = queues.get(name).await.map_err(|error| error.to_string())?;
        holds(&found).then_some(()).ok_or(format!("{found:?}"))
    })
    .await?;
    Ok(())
}

/// Takes and acknowledges so many messages; their lengths.
async fn lengths(queues: &Queues, name: &str, count: usize) -> anyhow::Result<Vec<usize>> {
    let mut consumer = queues.consumer(name, 1);
    let mut lengths = Vec::new();
    while lengths.len() < count {
        let delivery = timeout(SOON, consumer.next())
            .await
            .context(name.to_owned())??;
        lengths.push(delivery.message.data.len());
        delivery.ack().await?;
    }
    Ok(lengths)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redrive_into_a_full_queue_keeps_the_order_of_a_key() -> anyhow::Result<()> {
    with_cluster(
        ClusterOptions::new("redrive-order"),
        LIMIT,
        async |cluster| {
            let (queues, mut raw) = queues_and_raw(cluster).await?;
            create(&mut raw, "dead", pb::QueueSettings::default()).await?;
            let settings = pb::QueueSettings {
                max_bytes: 1_000,
                dead_letter_queue: "dead".to_owned(),
                ..pb::QueueSettings::default()
            };
            create(&mut raw, "small", settings).await?;
            let (producer, mut consumer) = (queues.producer("small"), queues.consumer("small", 1));
            for length in [600, 601, 10] {
                let message = Message::new(vec![0_u8; length]).with_key("k");
                producer.publish(message).await?;
                consumer.next().await?.reject().await?;
            }
            consumer.close().await;
            wait_for(&queues, "dead", "all have moved", |it| {
                it.depth().ready == 3
            })
            .await?;
            queues.redrive("dead").await?;
            let got = lengths(&queues, "small", 3).await?;
            ensure!(got == [600, 601, 10], "{got:?}");
            Ok(())
        },
    )
    .await
}

fn consumers(queue: &lockstep_client::QueueInfo) -> u64 {
    queue.depth().consumers
}

async fn a_standby_follows_a_stream_that_is_cut_off(
    queues: &Queues,
    mut raw: Raw,
) -> anyhow::Result<()> {
    create(&mut raw, "cut", single_active(2_000)).await?;
    queues.producer("cut").publish("one").await?;
    {
        let open = pb::ConsumeRequest {
            request: Some(Request::Open(pb::OpenConsumer {
                queue: "cut".to_owned(),
                credit: 1,
                ..pb::OpenConsumer::default()
            })),
        };
        // The stream is cancelled once both of its ends are dropped.
        let (requests, outgoing) = mpsc::channel(1);
        requests.send(open).await?;
        let outgoing = ReceiverStream::new(outgoing);
        let mut answers = raw.consume(outgoing).await?.into_inner();
        loop {
            let answer = answers.message().await?.context("the stream ended")?;
            if matches!(answer.response, Some(Response::Deliveries(_))) {
                break;
            }
        }
    }
    // A stream that is closed in order would give the message back untried.
    let mut standby = queues.consumer("cut", 1);
    let delivery = timeout(SOON, standby.next()).await.context("cut")??;
    ensure!(delivery.attempts == 1, "{delivery:?}");
    Ok(())
}

async fn a_standby_follows_a_caller_that_calls_no_more(
    queues: &Queues,
    mut raw: Raw,
) -> anyhow::Result<()> {
    create(&mut raw, "called", single_active(2_000)).await?;
    queues.producer("called").publish("one").await?;
    let got = raw.receive(receive("called", 1, 20_000)).await?;
    ensure!(got.get_ref().deliveries.len() == 1);
    ensure!(lengths(queues, "called", 1).await? == [3]);
    Ok(())
}

async fn a_cancelled_call_does_not_keep_the_next_one_waiting(
    queues: &Queues,
    mut raw: Raw,
) -> anyhow::Result<()> {
    create(&mut raw, "cancelled", single_active(600_000)).await?;
    tokio::select! {
        got = raw.receive(receive("cancelled", 1, 20_000)) => anyhow::bail!("{got:?}"),
        attached = wait_for(queues, "cancelled", "attached", |it| consumers(it) == 1) => attached?,
    }
    queues.producer("cancelled").publish("one").await?;
    let got = raw.receive(receive("cancelled", 1, 20_000)).await?;
    ensure!(got.get_ref().deliveries.len() == 1, "{got:?}");
    Ok(())
}

async fn a_caller_may_hold_any_number(queues: &Queues, mut raw: Raw) -> anyhow::Result<()> {
    const COUNT: usize = 6_000;
    let settings = pb::QueueSettings {
        visibility_ms: 600_000,
        ..pb::QueueSettings::default()
    };
    create(&mut raw, "many", settings).await?;
    let producer = queues.producer("many");
    for _ in 0..COUNT {
        drop(producer.send("m").await?);
    }
    producer.close().await;
    let mut held = 0;
    while held < COUNT {
        let got = raw.receive(receive("many", 1_000, 10_000)).await?;
        let count = got.get_ref().deliveries.len();
        ensure!(count > 0, "nothing more after {held}");
        held += count;
    }
    Ok(())
}

/// A partition that has forgotten a producer takes its numbers for new ones.
async fn a_closed_producer_is_forgotten(mut raw: Raw) -> anyhow::Result<()> {
    create(&mut raw, "closed", pb::QueueSettings::default()).await?;
    let (queue, producer_id) = ("closed".to_owned(), 7);
    let request = pb::PublishRequest {
        queue: queue.clone(),
        messages: vec![pb::Message {
            number: 1,
            ..pb::Message::default()
        }],
        producer_id,
        ..pb::PublishRequest::default()
    };
    let mut stored = Vec::new();
    for round in 0..3 {
        if round == 2 {
            let queue = queue.clone();
            let request = pb::CloseProducerRequest { queue, producer_id };
            raw.close_producer(request).await?;
        }
        let results = raw.publish(request.clone()).await?.into_inner().results;
        let told = results.into_iter().next().and_then(|one| one.result);
        stored.push(matches!(told, Some(Told::Stored(_))));
    }
    ensure!(stored == [true, false, true], "{stored:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_is_gone_frees_its_place() -> anyhow::Result<()> {
    Box::pin(with_cluster(
        ClusterOptions::new("gone"),
        LIMIT,
        async |cluster| {
            let (queues, raw) = queues_and_raw(cluster).await?;
            let results = tokio::join!(
                a_standby_follows_a_stream_that_is_cut_off(&queues, raw.clone()),
                a_standby_follows_a_caller_that_calls_no_more(&queues, raw.clone()),
                a_cancelled_call_does_not_keep_the_next_one_waiting(&queues, raw.clone()),
                a_caller_may_hold_any_number(&queues, raw.clone()),
                a_closed_producer_is_forgotten(raw.clone()),
            );
            let results: [anyhow::Result<()>; 5] = results.into();
            ensure!(results.iter().all(Result::is_ok), "{results:?}");
            Ok(())
        },
    ))
    .await
}

/// With a request timeout of an hour, only the connection's pings end a call to the frozen node, after seconds.
#[tokio::test(flavor = "multi_thread")]
async fn listings_leave_a_frozen_node_alone() -> anyhow::Result<()> {
    with_cluster(
        ClusterOptions::new("frozen-listings"),
        LIMIT,
        async |cluster| {
            let (queues, _) = queues_and_raw(cluster).await?;
            queues.create("listed", &QueueSettings::default()).await?;
            cluster.pause(2)?;
            cluster.wait_leaders("others lead", |at| at != 2).await?;
            for only_endpoints in [false, true] {
                let client = Client::connect(ClientConfig {
                    only_endpoints,
                    request_timeout: Duration::from_secs(3_600),
                    ..ClientConfig::new(cluster.endpoints())
                });
                let client = client.await?;
                // A third of them at the frozen node would take many minutes.
                for _ in 0..50 {
                    client.queues().list(10, "").await?;
                    client.queues().get("listed").await?;
                    client.namespaces().list(10, "").await?;
                    client.list_locks("", 10, "").await?;
                    client.list_sessions(10, "").await?;
                }
            }
            cluster.resume(2)
        },
    )
    .await
}
