//! Requests that do not wait for the answers before them keep the order of their messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use futures::future::try_join_all;
use lockstep_client::{Message, QueueSettings};
use lockstep_harness::cluster::{ClusterOptions, with_cluster};
use lockstep_proto::queue::v1::{
    self as pb, publish_result::Result as Told, publish_stream_response::Outcome,
    queue_service_client::QueueServiceClient,
};
use tokio::{
    sync::mpsc,
    time::{MissedTickBehavior, interval},
};
use tokio_stream::wrappers::ReceiverStream;

use crate::clients::connect;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(240);
const REFUSALS: &str = "lockstep_queue_refusals_total";

fn limited(partitions: u32, max_length: u64) -> QueueSettings {
    QueueSettings {
        partitions,
        max_length: Some(max_length),
        ..QueueSettings::default()
    }
}

fn request(follows: u64, number: u64) -> pb::PublishStreamRequest {
    let message = pb::Message {
        number,
        ..pb::Message::default()
    };
    pb::PublishStreamRequest {
        request_id: number,
        publish: Some(pb::PublishRequest {
            queue: "q".to_owned(),
            messages: vec![message],
            producer_id: 7,
            answered_below: 1,
        }),
        follows,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_does_not_overtake_one_that_found_no_room() -> anyhow::Result<()> {
    let options = ClusterOptions::new("pipelining-raw").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        let queues = client.queues();
        queues.create("q", &limited(1, 1)).await?;
        let mut raw = QueueServiceClient::new(cluster.channel(0, LIMIT)?);
        let (requests, outgoing) = mpsc::channel(1);
        let answers = raw.publish_stream(ReceiverStream::new(outgoing)).await?;
        let mut answers = answers.into_inner();
        let mut send = async |follows, number| {
            requests.send(request(follows, number)).await?;
            let answer = answers.message().await?.context("the stream has ended")?;
            ensure!(answer.can_pipeline);
            let failure = match answer.outcome {
                Some(Outcome::Failure(failure)) => failure,
                Some(Outcome::Published(mut published)) => match published.results.remove(0).result
                {
                    Some(Told::Failure(failure)) => failure,
                    Some(Told::Stored(_)) => return Ok("stored".to_owned()),
                    other => bail!("{other:?}"),
                },
                None => bail!("no outcome"),
            };
            Ok(failure.reason)
        };
        ensure!(send(0, 1).await? == "stored");
        ensure!(send(1, 2).await? == "QUEUE_FULL");
        queues.purge("q").await?;
        ensure!(send(2, 3).await? == "OUT_OF_ORDER");
        ensure!(send(8, 9).await? == "OUT_OF_ORDER", "8 never came");
        ensure!(send(3, 0).await? == "INVALID_ARGUMENT");
        ensure!(send(0, 2).await? == "stored");
        queues.purge("q").await?;
        ensure!(send(2, 3).await? == "stored");
        Ok(())
    })
    .await
}

/// Each turn sends more than the partitions hold, while a consumer makes room at any moment.
#[tokio::test(flavor = "multi_thread")]
async fn a_producer_keeps_its_order_at_a_full_queue_while_nodes_die() -> anyhow::Result<()> {
    const KEYS: [&str; 4] = ["", "a", "b", "c"];
    const TURNS: usize = 45;
    const EACH: usize = 12;
    let options = ClusterOptions::new("pipelining").with_shards(2);
    with_cluster(options, LIMIT, async |cluster| {
        let client = connect(cluster).await?;
        let queues = client.queues();
        queues.create("q", &limited(2, 3)).await?;
        let (producer, mut consumer) = (queues.producer("q"), queues.consumer("q", 4));
        let produce = async {
            let (mut pace, mut refused) = (interval(Duration::from_millis(1)), 0.0);
            pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
            for turn in 0..TURNS {
                let mut all = Vec::new();
                for (nth, key) in (turn * EACH..).take(EACH).zip(KEYS.iter().cycle()) {
                    pace.tick().await;
                    all.push(
                        producer
                            .send(Message::new(nth.to_string()).with_key(*key))
                            .await?,
                    );
                }
                if turn % 15 == 14 {
                    let (at, reason) = (turn / 15, [r#"reason="OUT_OF_ORDER""#]);
                    refused += cluster.metrics(at).await?.sum_of(REFUSALS, &reason);
                    cluster.kill(at).await?;
                    cluster.restart(at).await?;
                }
                try_join_all(all).await?;
            }
            anyhow::Ok(refused)
        };
        let consume = async {
            let (mut places, mut seen) = (BTreeMap::new(), BTreeSet::new());
            while seen.len() < TURNS * EACH {
                let delivery = consumer.next().await?;
                let nth: usize = str::from_utf8(&delivery.message.data)?.parse()?;
                places.insert((delivery.partition, delivery.sequence), nth);
                seen.insert(nth);
                // One whose lease is lost comes again.
                let _either_way = delivery.ack().await;
            }
            anyhow::Ok(places)
        };
        let (refused, places) = tokio::try_join!(produce, consume)?;
        ensure!(places.len() == TURNS * EACH, "some are stored twice");
        let stored = places.iter().map(|((partition, _), nth)| (partition, nth));
        ensure!(stored.is_sorted(), "{places:?}");
        ensure!(refused > 0.0, "no request was behind a refused one");
        Ok(())
    })
    .await
}
