//! Backlogs whose keys do not fit into their queue's key window.

use std::{collections::BTreeMap, ops::Range};

use anyhow::{Context as _, ensure};
use lockstep_harness::{
    cluster::{Cluster, ClusterOptions, with_cluster},
    poll::until,
};
use lockstep_proto::queue::v1::{self as pb, settlement::Verdict};

use crate::queues::{Client, LIMIT, create, message, publish, raw};

const QUEUE: &str = "orders";
const SHARD: u32 = 1;
/// The default size of a key window.
const WINDOW: usize = 65_536;
const BATCH: usize = 1_000;

async fn create_queue(client: &mut Client) -> anyhow::Result<()> {
    let settings = pb::QueueSettings {
        partitions: 1,
        visibility_ms: 600_000,
        ..pb::QueueSettings::default()
    };
    create(client, QUEUE, settings).await
}

/// Publishes messages whose data is their number.
async fn fill(
    client: &mut Client,
    numbers: Range<usize>,
    key_of: impl Fn(usize) -> String,
) -> anyhow::Result<()> {
    for numbers in numbers.collect::<Vec<_>>().chunks(BATCH) {
        let all = numbers.iter().map(|n| message(&n.to_string(), &key_of(*n)));
        publish(client, QUEUE, all.collect()).await?;
    }
    Ok(())
}

async fn receive(client: &mut Client, wait_ms: u64) -> anyhow::Result<Vec<pb::Delivery>> {
    let request = pb::ReceiveRequest {
        queue: QUEUE.to_owned(),
        max_messages: u32::try_from(BATCH)?,
        wait_ms,
    };
    Ok(client.receive(request).await?.into_inner().deliveries)
}

fn key_and_number(delivery: &pb::Delivery) -> anyhow::Result<(String, usize)> {
    let message = delivery.message.as_ref().context("a message")?;
    Ok((message.key.clone(), str::from_utf8(&message.data)?.parse()?))
}

async fn acknowledge(client: &mut Client, all: &[pb::Delivery]) -> anyhow::Result<()> {
    let settlements = all.iter().map(|delivery| pb::Settlement {
        receipt: delivery.receipt.clone(),
        verdict: Some(Verdict::Ack(pb::Ack {})),
    });
    let request = pb::SettleRequest {
        queue: QUEUE.to_owned(),
        settlements: settlements.collect(),
    };
    let settled = client.settle(request).await?.into_inner().results;
    ensure!(settled.iter().all(|it| it.failure.is_none()), "{settled:?}");
    Ok(())
}

/// Takes at least so many messages, and adds their numbers to those of their keys.
async fn take(
    client: &mut Client,
    count: usize,
    taken: &mut BTreeMap<String, Vec<usize>>,
) -> anyhow::Result<usize> {
    let mut done = 0;
    while done < count {
        let deliveries = receive(client, 20_000).await?;
        ensure!(!deliveries.is_empty(), "{done} of {count} have come");
        let all = deliveries.iter().map(key_and_number);
        let by_key = all.collect::<anyhow::Result<BTreeMap<_, _>>>()?;
        ensure!(by_key.len() == deliveries.len(), "two of one key at once");
        for (key, number) in by_key {
            taken.entry(key).or_default().push(number);
        }
        acknowledge(client, &deliveries).await?;
        done += deliveries.len();
    }
    Ok(done)
}

/// The bytes that the first node counts for the queue, once its measurement shows the other queue too.
async fn memory_beside(cluster: &Cluster, other: &str) -> anyhow::Result<f64> {
    let look = || async {
        let metrics = cluster.metrics(0).await.map_err(|it| it.to_string())?;
        let [own, other] = [QUEUE, other].map(|name| {
            let label = format!("name=\"{name}\"");
            metrics.sum_of("lockstep_memory_largest_user_bytes", &[&label])
        });
        let is_seen = own > 0.0 && other > 0.0;
        is_seen.then_some(own).ok_or(format!("{own} and {other}"))
    };
    Ok(until("both queues are measured", LIMIT, look).await?)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_backlog_takes_no_memory_for_its_keys() -> anyhow::Result<()> {
    let options = ClusterOptions::new("long-backlog").with_shards(1);
    with_cluster(options, LIMIT, async |cluster| {
        let mut client = raw(cluster, 0)?;
        create_queue(&mut client).await?;
        fill(&mut client, 0..4 * WINDOW, |number| number.to_string()).await?;
        // A measurement that shows this queue has seen all that came before it.
        create(&mut client, "marker", pb::QueueSettings::default()).await?;
        let later = pb::Message {
            delay_ms: 3_600_000,
            ..message("", "")
        };
        publish(&mut client, "marker", vec![later; 2 * BATCH]).await?;
        let of_tail = memory_beside(cluster, "marker").await? - 29.0 * WINDOW as f64;
        let each = of_tail / (3 * WINDOW) as f64;
        ensure!(each < 2.0, "{each} bytes for each message of the tail");
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_long_backlog_keeps_its_order_behind_a_blocked_key_and_through_a_kill()
-> anyhow::Result<()> {
    const BLOCKED: usize = 3_000;
    const ALL: usize = BLOCKED + 12_000;
    let key_of = |number: usize| match number {
        ..BLOCKED => "blocked".to_owned(),
        // Some keys repeat at once, and all of them a window later.
        _ => (number / 2 % 1_500).to_string(),
    };
    let options = ClusterOptions::new("key-window").with_shards(1);
    let options = options.with_env("LOCKSTEP_KEY_WINDOW", 1_000);
    with_cluster(options, LIMIT, async |cluster| {
        let leader = cluster.leader_of(SHARD).await.context("a leader")?;
        let mut client = raw(cluster, (leader + 1) % cluster.size())?;
        create_queue(&mut client).await?;
        fill(&mut client, 0..1, key_of).await?;
        let held = receive(&mut client, 20_000).await?;
        ensure!(held.len() == 1, "{held:?}");
        fill(&mut client, 1..ALL, key_of).await?;
        let urgent = pb::Message {
            priority: 9,
            ..message(&ALL.to_string(), &key_of(ALL))
        };
        let mut taken = BTreeMap::new();
        let mut done = take(&mut client, 3_000, &mut taken).await?;
        cluster.kill(leader).await?;
        cluster
            .wait_leaders("others lead", |it| it != leader)
            .await?;
        done += take(&mut client, 3_000, &mut taken).await?;
        publish(&mut client, QUEUE, vec![urgent]).await?;
        take(&mut client, ALL + 1 - BLOCKED - done, &mut taken).await?;
        let mut expected: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for number in BLOCKED..=ALL {
            expected.entry(key_of(number)).or_default().push(number);
        }
        let wrong = taken
            .iter()
            .find(|(key, it)| expected.get(*key) != Some(it));
        ensure!(taken == expected, "{wrong:?}");
        ensure!(receive(&mut client, 0).await?.is_empty(), "it is blocked");
        acknowledge(&mut client, &held).await?;
        take(&mut client, 3, &mut taken).await?;
        ensure!(taken.get("blocked") == Some(&vec![1, 2, 3]));
        Ok(())
    })
    .await
}
