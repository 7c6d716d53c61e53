//! What waiting costs: watches of other keys, long polls, and an idle node.
//!
//! Invariant: each number of waiters gets new nodes, so that none is left over from the run before.

use std::{
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use anyhow::{Context as _, ensure};
use futures::future::try_join_all;
use lockstep_client::{Client, ClientConfig};
use lockstep_harness::{
    cluster::Cluster,
    console::say,
    sqs::{Entry, Sqs},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{Options, cache, options::in_order, samples::Samples};
use crate::{
    cache::{
        scenario::{Mix, Scenario},
        store::lockstep::{Lockstep, Policy},
        workload,
    },
    load::Window,
    peer::lockstep::start_nodes,
    usage::{ProcessId, Usage},
};

const WATCHES: [usize; 2] = [0, 1_000];
/// How long a watch may take to report a write.
const EVENT_LIMIT: Duration = Duration::from_secs(10);
const POLLS: [usize; 2] = [6, 300];
const QUEUE: &str = "polled";
/// From one message to the next: 100 a second.
const MESSAGE_GAP: Duration = Duration::from_millis(10);
/// Enough to keep that rate while each waits for its answer, also in three zones.
const SENDERS: u32 = 6;
/// The longest poll that SQS allows.
const POLL_SECONDS: u32 = 20;
/// An idle node is measured so many times longer than a load, because Linux reports CPU time in steps of 10 ms.
const IDLE_SPANS: u32 = 4;

pub(super) async fn watches(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    for turn in options.own_turns() {
        samples.prefix = turn.prefix;
        for count in in_order(turn.round, WATCHES.to_vec()) {
            let mut nodes = Box::pin(Lockstep::start(turn.cluster.clone())).await?;
            let ran = Box::pin(write_beside(&nodes, count, turn.round, options)).await;
            let run = ran.map_err(|error| nodes.explain(error))?;
            cache::record(samples, &format!("watches_{count}"), &run);
        }
    }
    Ok(())
}

async fn write_beside(
    nodes: &Lockstep,
    count: usize,
    round: u32,
    options: &Options,
) -> anyhow::Result<workload::Measured> {
    let mut caches = Vec::new();
    for endpoint in nodes.cluster().endpoints() {
        let config = ClientConfig {
            only_endpoints: true,
            ..ClientConfig::new([endpoint])
        };
        let client = Client::connect(config).await?;
        caches.push(client.cache(Policy::Lockstep.name()));
    }
    let spread = caches.iter().cycle().take(count).enumerate();
    let opening = spread.map(|(number, cache)| cache.watch(format!("watched/{number}/")));
    let mut watches = try_join_all(opening).await?;
    let scenario = Scenario {
        mix: Mix::Puts,
        clients: 64,
        nodes: 3,
        rate: None,
    };
    let store = nodes.namespace(Policy::Lockstep);
    let run = workload::run_filled(&store, scenario, options.span(), cache::seed(round)).await?;
    // Watches that have broken off would have cost nothing.
    if let Some((watch, cache)) = watches.first_mut().zip(caches.first()) {
        cache.put("watched/0/key", "value").await?;
        let event = timeout(EVENT_LIMIT, watch.next()).await;
        event.context("a watch has not reported a write")??;
    }
    Ok(run)
}

pub(super) async fn polls(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    for turn in options.own_turns() {
        samples.prefix = turn.prefix;
        for count in in_order(turn.round, POLLS.to_vec()) {
            let cluster = turn.cluster.clone().with_front_ends();
            let (mut cluster, servers) = Box::pin(start_nodes(cluster)).await?;
            let ran = Box::pin(send_to(&cluster, &servers, count, options)).await;
            let (messages, seconds, usage) = ran.map_err(|error| cluster.explain(error))?;
            samples.record_run(&format!("polls_{count}"), messages, seconds, usage);
        }
    }
    Ok(())
}

/// The messages that so many pollers have received and deleted, in how many seconds, and at what cost.
async fn send_to(
    cluster: &Cluster,
    servers: &[ProcessId],
    pollers: usize,
    options: &Options,
) -> anyhow::Result<(f64, f64, Usage)> {
    let address = |client: usize| anyhow::Ok(cluster.addresses(client % servers.len())?.sqs);
    Sqs::new(address(0)?).create(QUEUE, &[]).await?;
    let mut span = options.span();
    // Hundreds of polls take a while to open.
    span.warmup *= 3;
    let (window, deleted) = (Window::from_now(span), Arc::new(AtomicU64::new(0)));
    let mut clients = JoinSet::new();
    for number in 0..pollers {
        clients.spawn(poll(address(number)?, Arc::clone(&deleted)));
    }
    for number in 0..SENDERS {
        let first = window.start + MESSAGE_GAP * number;
        clients.spawn(send(address(number as usize)?, first));
    }
    let sample = async || anyhow::Ok((Usage::now(servers)?, deleted.load(Ordering::Relaxed)));
    let (seconds, before, after) = window.measure(&mut clients, sample).await?;
    clients.shutdown().await;
    ensure!(after.1 > before.1, "no message was received");
    let messages = (after.1 - before.1) as f64;
    Ok((messages, seconds, after.0.since(before.0)))
}

async fn send(address: SocketAddr, mut due: Instant) -> anyhow::Result<()> {
    let mut client = Sqs::new(address);
    let entries = [Entry {
        id: "0".to_owned(),
        message_body: Some("v".repeat(100)),
        ..Entry::default()
    }];
    loop {
        sleep_until(due).await;
        let sent = client.batch("SendMessageBatch", QUEUE, &entries).await?;
        ensure!(!sent.is_empty(), "a message was refused");
        due += MESSAGE_GAP * SENDERS;
    }
}

async fn poll(address: SocketAddr, deleted: Arc<AtomicU64>) -> anyhow::Result<()> {
    let mut client = Sqs::new(address);
    loop {
        for message in client.receive(QUEUE, 10, POLL_SECONDS).await? {
            let entries = [Entry {
                id: "0".to_owned(),
                receipt_handle: Some(message.receipt_handle),
                ..Entry::default()
            }];
            let done = client.batch("DeleteMessageBatch", QUEUE, &entries).await?;
            deleted.fetch_add(done.len() as u64, Ordering::Relaxed);
        }
    }
}

pub(super) async fn idle(options: &Options, samples: &mut Samples) -> anyhow::Result<()> {
    let span = options.span();
    let measured = span.measured * IDLE_SPANS;
    for turn in options.own_turns() {
        samples.prefix = turn.prefix;
        let (_cluster, servers) = Box::pin(start_nodes(turn.cluster.with_front_ends())).await?;
        sleep(span.warmup * IDLE_SPANS).await;
        let before = Usage::now(&servers)?;
        sleep(measured).await;
        let used = Usage::now(&servers)?.since(before);
        let [mean, busiest] = [used.servers / servers.len() as f64, used.busiest()]
            .map(|seconds| 100.0 * seconds / measured.as_secs_f64());
        say(format_args!("{}idle: {mean:.2} % of a core", turn.prefix));
        samples.record("idle_cpu".to_owned(), mean, "%");
        samples.record("idle_busiest_cpu".to_owned(), busiest, "%");
    }
    Ok(())
}
