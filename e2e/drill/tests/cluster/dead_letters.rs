//! Messages that fail, on real nodes: which are given up, and what can be done with them then.

use std::{
    collections::BTreeMap,
    sync::{Arc, mpsc},
    time::Duration,
};

use anyhow::{Context, ensure};
use lockstep_client::{Depth, Message, QueueSettings, Queues};
use lockstep_harness::{
    cluster::{ClusterOptions, with_cluster},
    poll::until,
};
use lockstep_proto::queue::v1::{
    self as pb, consume_request::Request, consume_response::Response,
    publish_result::Result as Told, queue_service_client::QueueServiceClient,
};
use parking_lot::Mutex;
use tokio::{runtime, sync::oneshot, task::spawn_blocking};
use tokio_stream::wrappers::ReceiverStream;

use crate::clients::connect_to;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(150);
const POISON: &str = "poison";
const GOOD: usize = 20;

async fn until_depth(
    queues: &Queues,
    name: &str,
    holds: impl Fn(Depth) -> bool,
) -> anyhow::Result<()> {
    until("the queue holds what it should", LIMIT, || async {
        let info = queues.get(name).await.map_err(|error| error.to_string())?;
        let depth = info.depth();
        holds(depth)
            .then_some(())
            .ok_or(format!("{name}: {depth:?}"))
    })
    .await?;
    Ok(())
}

/// The attempts that each message had whenever a handler saw it.
type Seen = Arc<Mutex<BTreeMap<String, Vec<u32>>>>;

/// Handles one message after another, and returns at the poison without another word to the cluster.
async fn work(
    endpoints: Vec<String>,
    name: &str,
    prefetch: u32,
    seen: Seen,
) -> anyhow::Result<impl Sized + use<>> {
    let mut consumer = connect_to(endpoints)
        .await?
        .queues()
        .consumer(name, prefetch);
    loop {
        let delivery = consumer.next().await?;
        let data = String::from_utf8(delivery.message.data.to_vec())?;
        let is_poison = data == POISON;
        seen.lock().entry(data).or_default().push(delivery.attempts);
        if is_poison {
            return Ok((consumer, delivery));
        }
        delivery.ack().await?;
    }
}

/// Starts one worker after another, until all messages are done or dead. At the poison, a worker dies, or hangs.
async fn poison(
    endpoints: Vec<String>,
    name: &'static str,
    max_deliveries: u32,
    prefetch: u32,
    hangs: bool,
) -> anyhow::Result<Vec<u32>> {
    let queues = connect_to(endpoints.clone()).await?.queues();
    let settings = QueueSettings {
        visibility: Duration::from_secs(2),
        max_deliveries,
        ..QueueSettings::default()
    };
    queues.create(name, &settings).await?;
    let producer = queues.producer(name);
    // Its priority puts it first, and keys spread the others over the partitions.
    producer
        .publish(Message::new(POISON).with_priority(1))
        .await?;
    for nth in 0..GOOD {
        producer
            .publish(Message::new(nth.to_string()).with_key(nth.to_string()))
            .await?;
    }
    let seen = Seen::default();
    let mut hanging = Vec::new();
    loop {
        let (stop, stopped) = oneshot::channel::<()>();
        let (failed, has_failed) = oneshot::channel();
        let (release, released) = mpsc::channel::<()>();
        let (endpoints, seen) = (endpoints.clone(), Arc::clone(&seen));
        spawn_blocking(move || {
            let runtime = runtime::Builder::new_current_thread()
                .enable_all()
                .build()?;
            let held = runtime.block_on(async {
                tokio::select! {
                    held = work(endpoints, name, prefetch, seen) => Some(held),
                    _ = stopped => None,
                }
            });
            let _ = failed.send(());
            if hangs {
                let _ = released.recv();
            }
            drop(runtime);
            drop(held);
            anyhow::Ok(())
        });
        hanging.push((stop, release));
        let is_over = |depth: Depth| depth.ready + depth.in_flight == 0;
        tokio::select! {
            over = until_depth(&queues, name, is_over) => break over?,
            _ = has_failed => {}
        }
    }
    let mut seen = seen.lock().clone();
    let poison = seen.remove(POISON).context("the poison was never seen")?;
    let is_uncharged = seen
        .values()
        .all(|attempts| attempts.iter().all(|count| *count == 0));
    ensure!(seen.len() == GOOD && is_uncharged, "{name}: {seen:?}");
    ensure!(queues.get(name).await?.depth().dead == 1, "{name}");
    Ok(poison)
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_message_that_breaks_its_workers_is_given_up() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("poison"), LIMIT, async |cluster| {
        cluster.wait_settled("the leaders are placed", 3).await?;
        let run = |name, most, prefetch, hangs| {
            Box::pin(poison(cluster.endpoints(), name, most, prefetch, hangs))
        };
        let (dies, once, single, hangs) = tokio::try_join!(
            run("dies", 3, 16, false),
            run("once", 1, 64, false),
            run("single", 2, 1, false),
            run("hangs", 1, 16, true),
        )?;
        ensure!(dies.len() == 3, "{dies:?}");
        ensure!(single == [0, 1], "{single:?}");
        ensure!(once.len() <= 2 && hangs.len() <= 2, "{once:?}, {hangs:?}");
        Ok(())
    })
    .await
}

const GONE: &str = r#"
lockstepctl queue ls | grep -E '^orders +0 +0 +0 +1 '
lockstepctl queue peek failed | grep -E 'orders +no such customer'
lockstepctl queue peek orders --dead | grep 'no such customer'
lockstepctl queue redrive orders
lockstepctl queue consume orders --count 1
lockstepctl queue rm orders
lockstepctl queue peek failed | grep orders
lockstepctl queue redrive failed && exit 1
lockstepctl queue create orders
lockstepctl queue purge failed --dead --partition 0 --sequence 1
lockstepctl queue purge failed --dead --partition 0 --sequence 1 && exit 1
lockstepctl queue redrive failed --partition 0 --sequence 2
lockstepctl queue consume orders --count 1
lockstepctl queue redrive failed
lockstepctl queue consume orders --count 1 -o json | grep '"data":"c"'
"#;

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_seen_sent_back_and_dropped() -> anyhow::Result<()> {
    with_cluster(
        ClusterOptions::new("dead-letters"),
        LIMIT,
        async |cluster| {
            let queues = connect_to(cluster.endpoints()).await?.queues();
            let mut settings = QueueSettings {
                partitions: 1,
                max_length: Some(3),
                ..QueueSettings::default()
            };
            queues.create("failed", &settings).await?;
            settings.dead_letter_queue = Some("failed".to_owned());
            queues.create("orders", &settings).await?;
            let (producer, mut consumer) =
                (queues.producer("orders"), queues.consumer("orders", 1));
            for (data, stored) in [("a", 1), ("b", 2), ("c", 3), ("d", 3)] {
                producer.publish(data).await?;
                consumer
                    .next()
                    .await?
                    .reject_with_error("no such customer")
                    .await?;
                until_depth(&queues, "failed", |depth| depth.ready == stored).await?;
            }
            consumer.close().await;
            until_depth(&queues, "orders", |depth| depth.moving == 1).await?;
            let mut reader = queues.consumer("failed", 1);
            let letter = reader.next().await?;
            let origin = letter.origin.as_ref().map(|origin| origin.queue.as_str());
            ensure!((origin, letter.origin_error()) == (Some("orders"), Some("no such customer")));
            tokio::join!(reader.close(), async { drop(letter) });
            let files = tempfile::tempdir()?;
            let said = cluster.script(GONE, files.path()).await?;
            for words in [
                "1 dead letters are redelivered: orders\nd\n",
                "0 dead letters are redelivered: failed\n",
                "1 messages were dropped from failed\n",
                "1 dead letters are redelivered: failed\nb\n",
            ] {
                ensure!(said.contains(words), "{words:?} is not in {said}");
            }
            until_depth(&queues, "failed", |depth| depth.bytes == 0).await
        },
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn priorities_ttls_and_creation_hold_for_the_whole_queue() -> anyhow::Result<()> {
    with_cluster(ClusterOptions::new("whole-queue"), LIMIT, async |cluster| {
        cluster.wait_settled("the leaders are placed", 3).await?;
        let queues = connect_to(cluster.endpoints()).await?.queues();
        let settings = QueueSettings::default();
        queues.create("jobs", &settings).await?;
        queues.pause("jobs").await?;
        ensure!(queues.create("jobs", &settings).await?.settings.paused);
        queues.resume("jobs").await?;

        let address = format!(
            "http://{}",
            cluster.endpoints()[0].trim_start_matches("http://")
        );
        let mut raw = QueueServiceClient::connect(address).await?;
        let message = |nth: u32, priority| pb::Message {
            id: nth.to_string(),
            priority,
            ..pb::Message::default()
        };
        let never = pb::Message {
            delay_ms: 4_000,
            ttl_ms: 3_000,
            ..pb::Message::default()
        };
        let priorities = [vec![0; 60], vec![5; 3], vec![9; 10]].concat();
        let messages = (0..)
            .zip(&priorities)
            .map(|(nth, priority)| message(nth, *priority));
        let request = pb::PublishRequest {
            queue: "jobs".to_owned(),
            messages: messages.chain([never]).collect(),
            ..pb::PublishRequest::default()
        };
        let results = raw.publish(request).await?.into_inner().results;
        let last = results.last().and_then(|one| one.result.as_ref());
        ensure!(
            matches!(last, Some(Told::Failure(failure)) if failure.reason == "INVALID_ARGUMENT"),
            "{last:?}"
        );

        refuses_a_delay_beyond_the_retention(&mut raw).await?;

        // Without credit until all partitions serve it: a new consumer does not wait long for a slow one.
        let (requests, outgoing) = tokio::sync::mpsc::channel(2);
        let say = |request| {
            requests.send(pb::ConsumeRequest {
                request: Some(request),
            })
        };
        say(Request::Open(pb::OpenConsumer {
            queue: "jobs".to_owned(),
            ..pb::OpenConsumer::default()
        }))
        .await?;
        let mut answers = raw
            .consume(ReceiverStream::new(outgoing))
            .await?
            .into_inner();
        until("all partitions serve the consumer", LIMIT, || async {
            let info = queues
                .get("jobs")
                .await
                .map_err(|error| error.to_string())?;
            let is_served = info.partitions.iter().all(|one| one.depth.consumers == 1);
            is_served.then_some(()).ok_or(format!("{info:?}"))
        })
        .await?;
        say(Request::Credit(pb::SetCredit {
            credit: 256,
            leaving: false,
        }))
        .await?;
        let mut got = Vec::new();
        while got.len() < priorities.len() {
            let answer = answers.message().await?.context("the stream has ended")?;
            if let Some(Response::Deliveries(all)) = answer.response {
                got.extend(
                    all.deliveries
                        .into_iter()
                        .filter_map(|one| Some(one.message?.priority)),
                );
            }
        }
        ensure!(got.iter().rev().eq(&priorities), "{got:?}");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dead_letter_that_can_never_fit_stays_dead_in_its_queue() -> anyhow::Result<()> {
    const SCRIPT: &str = "
        lockstepctl queue create small --partitions 1 --max-bytes 100
        lockstepctl queue create jobs --partitions 1 --max-deliveries 1 --dead-letter-queue small
        printf '%0200d\\nfits\\n' 0 | lockstepctl queue publish jobs
        lockstepctl queue consume jobs --count 2 --exec false || true";
    let options = ClusterOptions::new("oversize-dead-letter").with_shards(1);
    with_cluster(options, Duration::from_secs(120), async |cluster| {
        cluster.script(SCRIPT, cluster.dir()).await?;
        let queues = connect_to(cluster.endpoints()).await?.queues();
        until_depth(&queues, "small", |depth| depth.ready == 1).await?;
        until_depth(&queues, "jobs", |depth| {
            (depth.dead, depth.moving) == (1, 0)
        })
        .await?;
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_gets_its_whole_message_though_its_consumer_dies() -> anyhow::Result<()> {
    const SCRIPT: &str = r#"
        lockstepctl queue create jobs >/dev/null
        head -c 900000 /dev/zero >large
        lockstepctl queue publish jobs --file large >/dev/null
        lockstepctl queue consume jobs --exec 'kill -9 $PPID; wc -c' || true"#;
    let options = ClusterOptions::new("dying-consumer").with_shards(1);
    with_cluster(options, Duration::from_secs(120), async |cluster| {
        let read = cluster.script(SCRIPT, cluster.dir()).await?;
        ensure!(read.trim() == "900000", "{read}");
        Ok(())
    })
    .await
}

/// Such a message would be confirmed, and never delivered.
async fn refuses_a_delay_beyond_the_retention(
    raw: &mut QueueServiceClient<tonic::transport::Channel>,
) -> anyhow::Result<()> {
    let brief = pb::CreateQueueRequest {
        name: "brief".to_owned(),
        settings: Some(pb::QueueSettings {
            retention_ms: Some(60_000),
            ..pb::QueueSettings::default()
        }),
        ..pb::CreateQueueRequest::default()
    };
    raw.create_queue(brief).await?;
    let delayed = |delay_ms| pb::Message {
        delay_ms,
        ..pb::Message::default()
    };
    let request = pb::PublishRequest {
        queue: "brief".to_owned(),
        messages: vec![delayed(59_000), delayed(60_000)],
        ..pb::PublishRequest::default()
    };
    let results = raw.publish(request).await?.into_inner().results;
    let told: Vec<_> = results.into_iter().filter_map(|one| one.result).collect();
    ensure!(
        matches!(&told[..], [Told::Stored(_), Told::Failure(failure)] if failure.message.contains("retention")),
        "{told:?}"
    );
    Ok(())
}
