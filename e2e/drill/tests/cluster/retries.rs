//! Retry policies, cancellations and follow-ups on real nodes.

use std::{
    collections::BTreeMap,
    future::pending,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use lockstep_client::{Message, QueueDescription, QueueOptions, Queues, Reason, SettleError};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
    sqs::Sqs,
};
use serde_json::{Value, json};
use tokio::{
    sync::{mpsc, oneshot},
    time::sleep,
};

use crate::clients::connect;

/// For a whole scenario, on a busy machine.
const LIMIT: Duration = Duration::from_secs(150);
const SECOND: Duration = Duration::from_secs(1);
const MOMENT: Duration = Duration::from_millis(1);

fn alone(name: &str) -> ClusterOptions {
    ClusterOptions {
        nodes: 1,
        founders: 1,
        ..ClusterOptions::new(name).with_shards(2)
    }
}

async fn until_described(
    queues: &Queues,
    name: &str,
    holds: impl Fn(&QueueDescription) -> bool,
) -> anyhow::Result<()> {
    until("the queue holds what it should", LIMIT, || async {
        let found = queues.describe(name).await.map_err(|it| it.to_string())?;
        holds(&found).then_some(()).ok_or(format!("{found:?}"))
    })
    .await?;
    Ok(())
}

/// Publishes the numbers below `count`, under so many keys by turns.
async fn publish(queues: &Queues, name: &str, count: u32, keys: u32) -> anyhow::Result<()> {
    let (producer, mut sent) = (queues.producer(name), Vec::new());
    for number in 0..count {
        let message = Message::new(number.to_string()).with_key((number % keys).to_string());
        sent.push(producer.send(message).await?);
    }
    for confirmation in sent {
        confirmation.await?;
    }
    Ok(())
}

/// Takes so many messages, and checks that they are what [`publish`] sent, with each key in its order.
async fn consume_in_order(
    queues: &Queues,
    name: &str,
    count: u32,
    keys: u32,
) -> anyhow::Result<()> {
    let (mut consumer, mut next) = (queues.consumer(name, keys), BTreeMap::new());
    for _ in 0..count {
        let delivery = consumer.next().await?;
        let key: u32 = delivery.message.key.parse()?;
        let number: u32 = str::from_utf8(&delivery.message.data)?.parse()?;
        let expected = next.entry(key).or_insert(key);
        ensure!(number == *expected, "{number} came instead of {expected}");
        *expected += keys;
        drop(delivery.ack());
    }
    consumer.close().await;
    Ok(())
}

async fn shell(cluster: &Cluster, script: &str) -> anyhow::Result<()> {
    const PRELUDE: &str = r#"set -x
        fails() { local said; ! said=$("${@:2}" 2>&1) && grep -q -- "$1" <<<"$said"; }
        shows() { lockstepctl -o json queue describe $1 | jq -e "$2"; }"#;
    let script = format!("{PRELUDE}\n{script}");
    cluster.script(&script, cluster.dir()).await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn hung_handlers_end_as_dead_letters_that_hold_back_their_keys() -> anyhow::Result<()> {
    with_cluster(alone("retries-hung"), LIMIT, async |cluster| {
        let queues = connect(cluster).await?.queues();
        let options = QueueOptions::new().max_deliveries(2).min_backoff(MOMENT);
        let options = options.attempt_timeout(2 * SECOND).dead_letters_block_key(true);
        queues.create_with("q", &options).await?;
        publish(&queues, "q", 501, 2).await?;
        let (stop, stopped) = oneshot::channel::<()>();
        let (began, mut attempts) = mpsc::unbounded_channel();
        let worker = queues.consumer("q", 4).run(async { drop(stopped.await) }, move |delivery| {
            let _read_later = began.send((delivery.message.data.clone(), delivery.attempts));
            pending::<Result<(), String>>()
        });
        let worker = tokio::spawn(worker);
        until_described(&queues, "q", |it| it.info.depth().dead == 2).await?;
        drop(stop);
        // It waits for its handlers, so they were cancelled.
        worker.await??;
        let mut seen = Vec::new();
        attempts.recv_many(&mut seen, 99).await;
        seen.sort();
        assert_eq!(seen, [("0", 0), ("0", 1), ("1", 0), ("1", 1)].map(|(data, nth)| (data.into(), nth)));

        let deliverable = async || {
            let all = cluster.metrics(0).await?;
            anyhow::Ok(all.sum("lockstep_queue_deliverable_messages") as u64)
        };
        assert_eq!(deliverable().await?, 0);
        let blocked = "
            shows q '.ready == 499 and .deliverable == 0'
            lockstepctl queue peek q --dead | grep 'the attempt timed out'
            lockstepctl queue create dead
            fails 'does not go with a dead-letter queue' lockstepctl queue update q --dead-letter-queue dead
            lockstepctl queue update q --attempt-timeout 0s
            lockstepctl queue redrive q
            shows q '.ready == 501 and .deliverable == 2'";
        shell(cluster, blocked).await?;
        assert_eq!(deliverable().await?, 2);
        consume_in_order(&queues, "q", 501, 2).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_that_were_only_fetched_ahead_use_up_no_attempt() -> anyhow::Result<()> {
    const COUNT: u32 = 12;
    with_cluster(alone("retries-prefetch"), LIMIT, async |cluster| {
        let queues = connect(cluster).await?.queues();
        let options = QueueOptions::new().max_deliveries(1);
        queues
            .create_with("q", &options.attempt_timeout(4 * SECOND))
            .await?;
        publish(&queues, "q", COUNT, COUNT).await?;
        let mut consumer = queues.consumer("q", COUNT);
        for _ in 0..COUNT {
            let delivery = consumer.next().await?;
            // The jobs together take longer than an attempt may.
            sleep(SECOND / 2).await;
            delivery.ack().await?;
        }
        let partitions = queues.get("q").await?.partitions;
        ensure!(
            partitions.iter().all(|it| it.totals.failed == 0),
            "{partitions:?}"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_of_sqs_back_off_time_out_and_delete_no_protected_queue() -> anyhow::Result<()> {
    let options = alone("retries-sqs").with_front_ends();
    with_cluster(options, LIMIT, async |cluster| {
        let mut sqs = Sqs::new(cluster.addresses(0)?.sqs);
        sqs.create("q", &[]).await?;
        let prepare = "
            lockstepctl queue update q --attempt-timeout 2s --min-backoff 2s --deletion-protection
            echo job | lockstepctl queue publish q";
        shell(cluster, prepare).await?;
        let change = json!({"QueueUrl": "q", "Attributes": {"VisibilityTimeout": "600"}});
        sqs.call::<Value>("SetQueueAttributes", &change).await?;

        let receive = json!({"QueueUrl": "q", "WaitTimeSeconds": 20, "AttributeNames": ["All"]});
        let began = Instant::now();
        let first: Value = sqs.call("ReceiveMessage", &receive).await?;
        let handle = &first["Messages"][0]["ReceiptHandle"];
        let extend = json!({"QueueUrl": "q", "ReceiptHandle": handle, "VisibilityTimeout": 600});
        sqs.call::<Value>("ChangeMessageVisibility", &extend).await?;
        let second: Value = sqs.call("ReceiveMessage", &receive).await?;
        assert_eq!(second["Messages"][0]["Attributes"]["ApproximateReceiveCount"], "2");
        ensure!(began.elapsed() > 3 * SECOND, "it came without a backoff");
        let late = sqs.call::<Value>("ChangeMessageVisibility", &extend).await;
        ensure!(format!("{late:?}").contains("not available"), "{late:?}");

        let deleted = sqs.call::<Value>("DeleteQueue", &json!({"QueueUrl": "q"})).await;
        ensure!(format!("{deleted:?}").contains("DELETION_PROTECTED"), "{deleted:?}");
        let delete = "
            lockstepctl queue purge q --in-flight
            for how in --yes --force --if-empty; do fails DELETION_PROTECTED lockstepctl queue rm q $how; done
            lockstepctl queue update q --deletion-protection=false
            lockstepctl queue rm q";
        shell(cluster, delete).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn follow_ups_arrive_once_and_in_order_through_kills_and_a_full_queue() -> anyhow::Result<()>
{
    const COUNT: u32 = 3_000;
    const KEYS: u32 = 50;
    let options = ClusterOptions::new("retries-follow-ups").with_shards(3);
    with_cluster(options, LIMIT, async |cluster| {
        let queues = connect(cluster).await?.queues();
        let options = QueueOptions::new().id_window(MOMENT);
        queues
            .create_with("orders", &options.clone().visibility(2 * SECOND))
            .await?;
        queues
            .create_with("shipments", &options.max_length(600))
            .await?;
        publish(&queues, "orders", COUNT, KEYS).await?;
        let worker = queues
            .consumer("orders", KEYS)
            .run(pending(), |delivery| async move {
                delivery.set_follow_up("shipments", delivery.message.clone())?;
                // What a failed attempt has marked is not published.
                ensure!(
                    delivery.attempts > 0 || delivery.sequence % 200 != 0,
                    "not yet"
                );
                Ok(())
            });
        let worker = tokio::spawn(worker);
        let done = |it: &QueueDescription| -> u64 {
            it.info
                .partitions
                .iter()
                .map(|it| it.totals.acknowledged)
                .sum()
        };
        for (shard, least) in [(1, 300), (2, 900), (3, 1_500)] {
            until_described(&queues, "orders", |it| done(it) >= least).await?;
            let leader = cluster.leader_of(shard).await.context("a leader")?;
            cluster.kill(leader).await?;
            cluster.restart(leader).await?;
            cluster.wait_converged().await?;
        }
        until_described(&queues, "orders", |it| {
            done(it) == u64::from(COUNT)
                && it.follow_ups >= 600
                && it.follow_up_queues == ["shipments"]
        })
        .await?;
        worker.abort();
        shell(
            cluster,
            "fails QUEUE_NOT_EMPTY lockstepctl queue rm orders --if-empty",
        )
        .await?;
        consume_in_order(&queues, "shipments", COUNT, KEYS).await?;
        until_described(&queues, "orders", |it| it.follow_ups == 0).await?;
        let partitions = queues.get("shipments").await?.partitions;
        let stored: u64 = partitions.iter().map(|it| it.totals.published).sum();
        assert_eq!(stored, u64::from(COUNT));
        Ok(())
    })
    .await
}

/// Leaves a dead letter that blocks its key, a delayed message, and two follow-ups whose queue was deleted.
async fn fill(cluster: &Cluster) -> anyhow::Result<()> {
    const BEFORE: &str = "
        lockstepctl queue create orders --partitions 1 --id-window 1ms --dead-letters-block-key --deletion-protection \
            --min-backoff 1ms --max-backoff 1h --attempt-timeout 1h
        lockstepctl queue create shipments --partitions 1 --max-length 1
        echo full | lockstepctl queue publish shipments
        printf '%s\\n' 0 1 0 1 | lockstepctl queue publish orders --key 0
        echo reminder | lockstepctl queue publish orders --delay 8760h --id late";
    shell(cluster, BEFORE).await?;
    let queues = connect(cluster).await?.queues();
    let mut consumer = queues.consumer("orders", 1);
    let delivery = consumer.next().await?;
    delivery.set_follow_up("misspelt", "lost")?;
    let refused = delivery.ack().await;
    ensure!(
        matches!(&refused, Err(SettleError::Refused(it)) if it.reason == Reason::QueueNotFound),
        "{refused:?}"
    );
    for attempts in [1, 0] {
        let delivery = consumer.next().await?;
        assert_eq!(delivery.attempts, attempts);
        delivery.set_follow_up("shipments", delivery.message.clone())?;
        delivery.ack().await?;
    }
    consumer.next().await?.reject().await?;
    consumer.close().await;
    Ok(queues.delete("shipments").await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_keeps_policies_blocked_keys_ids_and_follow_ups() -> anyhow::Result<()> {
    const AFTER: &str = r#"
        shows orders '.settings | [.min_backoff_ms, .max_backoff_ms, .attempt_timeout_ms] == [1, 3600000, 3600000]'
        shows orders '[.ready, .deliverable, .delayed, .dead, .follow_ups, .follow_up_queues] == [1, 0, 1, 1, 2, ["shipments"]]'
        shows copy '[.ready, .delayed, .dead, .follow_ups // 0] == [1, 1, 1, 0]'
        lockstepctl queue ls | grep -E '^orders .* 2$'
        fails DELETION_PROTECTED lockstepctl queue rm orders
        lockstepctl queue cancel orders --id late-1
        fails 'no delayed message' lockstepctl queue cancel orders --id late-1
        lockstepctl queue create shipments
        lockstepctl queue redrive orders"#;
    let files = tempfile::tempdir()?;
    with_cluster(alone("retries-restore"), LIMIT, async |cluster| {
        fill(cluster).await?;
        cluster
            .script("lockstepctl backup save all", files.path())
            .await?;
        cluster.kill_all().await?;
        cluster.wipe(0)?;
        cluster.spawn_all()?;
        cluster.wait_all_ready().await?;
        cluster
            .script("lockstepctl backup restore all", files.path())
            .await?;
        let copy = "lockstepctl backup restore all --queue orders=copy | grep 'left out 2 waiting follow-ups.*own name'
            lockstepctl -o json backup restore all --queue orders=second | jq -e '.follow_ups_left_out == 2'";
        cluster.script(copy, files.path()).await?;
        shell(cluster, AFTER).await?;
        let queues = connect(cluster).await?.queues();
        consume_in_order(&queues, "orders", 2, 1).await?;
        consume_in_order(&queues, "shipments", 2, 1).await?;
        shell(cluster, "shows orders '.ready + .delayed + .dead == 0'").await
    })
    .await
}
