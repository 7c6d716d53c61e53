//! Patient clients, which write and read once through each service.
//!
//! Invariant: they demand only what a majority that can commit has to give. They ask all nodes at once, and any node's
//! answer counts. They never wait for each other's locks or keys, and give up no sooner than a node does.

use std::{cell::RefCell, collections::BTreeMap, time::Duration};

use anyhow::{Context as _, anyhow, ensure};
use futures::future::{join_all, select_all, try_join_all};
use lockstep_harness::{
    channel,
    sqs::{Entry, Sqs},
};
use lockstep_proto::{
    cache::v1::{GetRequest, cache_service_client::CacheServiceClient},
    lock::v1::LockMode,
    queue::v1::{self as queue, queue_service_client::QueueServiceClient},
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::TcpStream,
    time::{Instant, sleep, timeout},
};
use tonic::transport::Channel;

use super::calls::{self, Session, lock_spec};
use crate::{
    admin::eventually,
    cluster::{CLIENT_PORT, REDIS_PORT, SQS_PORT, hosts},
    os::HostId,
    plan::Plan,
};

/// Of the queue and the namespace.
const NAME: &str = "probes";
const SQS_QUEUE: &str = "sqs-probes";
/// How long a service may take: four times what an election on slow nodes may.
const LIMIT: Duration = Duration::from_secs(60);
/// For all calls of one attempt.
const ATTEMPT: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// How long a consumer waits for a message.
const RECEIVE_SECONDS: u32 = 10;
/// So many that they usually are in all shards.
const KEYS: usize = 6;

#[derive(Clone, Copy, Debug)]
enum Service {
    Locks,
    Queues,
    Cache,
    Sqs,
    Redis,
}

pub struct Probes {
    nodes: usize,
    /// One in each lock shard.
    locks: Vec<String>,
}

impl Probes {
    /// Creates what they use, on a healthy cluster of so many nodes. Across a cut, a creation may wait until that heals.
    pub async fn prepare(plan: &Plan, nodes: usize) -> anyhow::Result<Self> {
        let create = async || {
            calls::declare(NAME, plan.shards).await?;
            sqs_client(HostId(1)).create(SQS_QUEUE, &[]).await?;
            // The first write creates the database.
            use_redis(HostId(1)).await?;
            calls::spread_locks(0).await
        };
        let arena = eventually("the probes are prepared", create).await?;
        let locks = arena.quiet.into_values().map(|lock| lock.name).collect();
        Ok(Self { nodes, locks })
    }

    /// Returns once every service has served.
    pub async fn run(&self) -> anyhow::Result<()> {
        let services = [
            Service::Locks,
            Service::Queues,
            Service::Cache,
            Service::Sqs,
            Service::Redis,
        ];
        let served = join_all(services.map(|service| self.await_service(service))).await;
        let failures: Vec<_> = served.into_iter().filter_map(Result::err).collect();
        ensure!(failures.is_empty(), "{}", failures.join("\n  "));
        Ok(())
    }

    /// The error has each node's last failure.
    async fn await_service(&self, service: Service) -> Result<(), String> {
        let (began, failures) = (Instant::now(), &RefCell::new(BTreeMap::new()));
        let clients = hosts(self.nodes).map(|host| {
            Box::pin(async move {
                loop {
                    let attempt = timeout(ATTEMPT, self.attempt(service, host)).await;
                    let Err(error) = attempt.unwrap_or_else(|_| Err(anyhow!("no answer"))) else {
                        return host;
                    };
                    let line = format!("\n    {host}: {error:#}");
                    failures.borrow_mut().insert(host, line);
                    sleep(RETRY_PAUSE).await;
                }
            })
        });
        let Ok((host, ..)) = timeout(LIMIT, select_all(clients)).await else {
            let lines: String = failures.take().into_values().collect();
            return Err(format!("no node serves {service:?} in {LIMIT:?}:{lines}"));
        };
        tracing::info!(%host, after = ?began.elapsed(), "{service:?} is served");
        Ok(())
    }

    async fn attempt(&self, service: Service, host: HostId) -> anyhow::Result<()> {
        let node = || channel::open(&format!("{}:{CLIENT_PORT}", host.ip()));
        match service {
            Service::Locks => {
                let node = node()?;
                let uses = self.locks.iter().map(|name| use_lock(&node, name));
                try_join_all(uses).await.map(drop)
            }
            Service::Queues => use_queue(&node()?).await,
            Service::Cache => {
                let node = node()?;
                let uses = (0..KEYS).map(|key| use_key(&node, format!("{host}/{key}")));
                try_join_all(uses).await.map(drop)
            }
            Service::Sqs => use_sqs(host).await,
            Service::Redis => use_redis(host).await,
        }
    }
}

async fn use_lock(node: &Channel, name: &str) -> anyhow::Result<()> {
    let mut session = Session::open(node, ATTEMPT).await.context("open")?;
    let spec = lock_spec(name, LockMode::Shared);
    let acquired = session.acquire(spec, Duration::ZERO).await;
    let token = acquired.context("acquire")?;
    session.keep_alive().await.context("keep alive")?;
    let is_held = session.is_held(name, token).await.context("validate")?;
    ensure!(is_held, "{name} is not held");
    Ok(())
}

async fn use_queue(node: &Channel) -> anyhow::Result<()> {
    // With a key of its own, the message waits for no other.
    let key = rand::random::<u64>().to_string();
    calls::publish(node, NAME, &key).await.context("publish")?;
    let mut queues = QueueServiceClient::new(node.clone());
    let request = queue::ReceiveRequest {
        queue: NAME.to_owned(),
        max_messages: 1,
        wait_ms: u64::from(RECEIVE_SECONDS) * 1_000,
    };
    let received = queues.receive(request).await.context("receive")?;
    let delivery = received.into_inner().deliveries.pop();
    let settlement = queue::Settlement {
        receipt: delivery.context("no message comes")?.receipt,
        verdict: Some(queue::settlement::Verdict::Ack(queue::Ack::default())),
    };
    let request = queue::SettleRequest {
        queue: NAME.to_owned(),
        settlements: vec![settlement],
    };
    // It asks the leader of every partition, and so of every data shard.
    let describe = queue::GetQueueRequest {
        name: NAME.to_owned(),
        ..Default::default()
    };
    let mut reader = queues.clone();
    let (settled, described) = tokio::join!(queues.settle(request), reader.get_queue(describe));
    described.context("describe")?;
    let results = settled.context("settle")?.into_inner().results;
    ensure!(results.iter().all(|it| it.failure.is_none()), "{results:?}");
    Ok(())
}

async fn use_key(node: &Channel, key: String) -> anyhow::Result<()> {
    calls::put(node, NAME, &key).await.context("put")?;
    let request = GetRequest {
        namespace: NAME.to_owned(),
        key: key.into(),
    };
    let mut cache = CacheServiceClient::new(node.clone());
    let found = cache.get(request).await.context("get")?;
    ensure!(found.into_inner().value.is_some(), "the value is missing");
    Ok(())
}

fn sqs_client(host: HostId) -> Sqs {
    Sqs::new((host.ip(), SQS_PORT).into())
}

async fn use_sqs(host: HostId) -> anyhow::Result<()> {
    let mut sqs = sqs_client(host);
    let entry = Entry {
        id: "only".to_owned(),
        message_body: Some("body".to_owned()),
        ..Entry::default()
    };
    let sent = sqs.batch("SendMessageBatch", SQS_QUEUE, &[entry]).await;
    ensure!(!sent.context("send")?.is_empty(), "the message is refused");
    let received = sqs.receive(SQS_QUEUE, 1, RECEIVE_SECONDS).await;
    ensure!(!received.context("receive")?.is_empty(), "no message comes");
    Ok(())
}

async fn use_redis(host: HostId) -> anyhow::Result<()> {
    let mut stream = BufReader::new(TcpStream::connect((host.ip(), REDIS_PORT)).await?);
    let write = (format!("SET {NAME}/{host} value\r\n"), "+OK");
    // Unlike that of `GET`, its reply has one line.
    let read = (format!("STRLEN {NAME}/{host}\r\n"), ":5");
    for (request, expected) in [write, read] {
        stream.write_all(request.as_bytes()).await?;
        let mut reply = String::new();
        stream.read_line(&mut reply).await?;
        ensure!(reply.trim_end() == expected, "{request:?} gets {reply:?}");
    }
    Ok(())
}
