//! Checks programs, queues them, and serves the queues.
//!
//! Invariant: a queue has at most [`MAX_IN_FLIGHT`] batches under way, and what comes meanwhile joins the next one.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_model::{
    ClusterVersion, ShardId,
    cache::{
        id::{CacheKey, NamespaceId},
        lease::Timing,
        memory::{WritePolicy, transact::MAX_KEYS},
    },
};
use tokio::{
    sync::Semaphore,
    task::yield_now,
    time::{Instant, sleep, timeout},
};
use tonic::Code;

use super::{forward, runner::Runner};
use crate::{
    cluster::router::RouteError,
    error::{fault::Fault, reason::Reason},
    service::{
        cache::coherence::{
            agent::{CALL_TIMEOUT, CallError},
            counts::Counts,
            latency,
            namespaces::Namespace,
            programs::{Job, Language, Outcome, Queue, Task},
        },
        context::NodeContext,
    },
};

/// One batch is committed while the next is run and proposed. More would only make log entries smaller.
const MAX_IN_FLIGHT: usize = 2;
/// Bytes after which a batch takes no more programs.
const MAX_BATCH_BYTES: usize = 2 << 20;
/// A queue that has been empty for so long ends.
const IDLE: Duration = Duration::from_secs(5);
/// The first and the longest pause between two attempts.
const PAUSES: (Duration, Duration) = (Duration::from_millis(2), Duration::from_millis(100));

/// Runs a program at the home of its keys, and returns its reply.
///
/// # Errors
/// If it is refused, finds no home in time, or its outcome is unknown.
pub(in crate::service::cache) async fn submit(
    context: &Arc<NodeContext>,
    namespace: &Arc<Namespace>,
    (language, code, may_block): (Language, Bytes, bool),
    keys: Vec<CacheKey>,
) -> Result<Vec<u8>, Fault> {
    let (needed, present) = (ClusterVersion::V3, context.directory().version());
    if present < needed {
        return Err(RouteError::VersionTooLow { needed, present }.into());
    }
    let began = Instant::now();
    let task = Arc::new(Task {
        keys: checked(namespace, keys)?,
        namespace: Arc::clone(namespace),
        language,
        code,
        may_block,
        deadline: began + CALL_TIMEOUT,
        forwarded: None,
    });
    let shard = shard_of(context, &task);
    let mut pause = PAUSES.0;
    let done = loop {
        match attempt(context, shard, Arc::clone(&task)).await {
            Outcome::Reply(reply) => break Ok(reply),
            Outcome::Failed(fault) => break Err(fault),
            Outcome::Again if Instant::now() + pause >= task.deadline => {
                break Err(CallError::NoHome(shard).into());
            }
            Outcome::Again => sleep(pause).await,
        }
        pause = PAUSES.1.min(pause * 2);
    };
    if language != Language::Read {
        Counts::count(&context.cache.agent.counts.writes);
        latency::WRITES.observe(began.elapsed().as_secs_f64());
    }
    if done
        .as_ref()
        .is_err_and(|it| it.reason == Reason::NamespaceGone)
    {
        context
            .cache
            .namespaces
            .drop_gone(namespace.record.namespace);
        // Whoever has a lease then has heard of it. So no node shows an old key in a new namespace of the same name.
        let lease = Timing::surely(context.cache.agent.timing.agent_lease);
        sleep(Duration::from_millis(lease.0)).await;
    }
    done
}

/// Refuses a namespace whose latest values may be elsewhere than in the log.
pub(super) fn check_supported(namespace: &Namespace) -> Result<(), Fault> {
    let definition = &namespace.record.definition;
    let why = match definition.write_policy {
        _ if definition.redis.is_some() => "has a Redis behind it",
        WritePolicy::BackLocal(_) => "has the write policy back-local",
        WritePolicy::Back | WritePolicy::Through => return Ok(()),
    };
    let name = namespace.record.name.as_str();
    let words = format!(
        "namespace {name} {why}, and so has no transactions: use a namespace created with one_shard"
    );
    Err(Fault::failed(Reason::TransactionsUnsupported, words))
}

/// The keys of a program, ascending and distinct.
pub(super) fn checked(
    namespace: &Namespace,
    mut keys: Vec<CacheKey>,
) -> Result<Vec<CacheKey>, Fault> {
    check_supported(namespace)?;
    keys.sort_unstable();
    keys.dedup();
    if keys.len() > MAX_KEYS {
        let count = keys.len();
        let words = format!("a transaction may have {MAX_KEYS} keys, not {count}: split it");
        return Err(too_large(words));
    }
    if keys.len() > 1 && !namespace.record.definition.one_shard {
        let name = namespace.record.name.as_str();
        let words = format!(
            "namespace {name} spreads its keys over shards, so a transaction may have only one: use a namespace created with one_shard"
        );
        return Err(Fault::failed(Reason::NotOneShard, words));
    }
    Ok(keys)
}

pub(super) fn too_large(words: impl Into<String>) -> Fault {
    Fault::new(Code::InvalidArgument, Reason::TransactionTooLarge, words)
}

pub(super) fn shard_of(context: &NodeContext, task: &Task) -> ShardId {
    let (directory, record) = (context.directory(), &task.namespace.record);
    match task.keys.first() {
        Some(key) => directory.shard_of_cache_key(key, record.definition.one_shard),
        None => directory.shard_of_namespace(record.namespace),
    }
}

/// Queues a task when it is called, not when it is awaited.
pub(super) fn attempt(
    context: &Arc<NodeContext>,
    shard: ShardId,
    task: Arc<Task>,
) -> impl Future<Output = Outcome> + use<> {
    let name = (shard, task.namespace.record.namespace);
    let answered = context.cache.programs.enqueue(shard, task, |queue| {
        tokio::spawn(serve_queue(Arc::clone(context), name, queue));
    });
    async move {
        let Some(answered) = answered else {
            return Outcome::Failed(CallError::Busy.into());
        };
        let unknown = |_| Outcome::Failed(CallError::Unknown(shard).into());
        answered.await.unwrap_or_else(unknown)
    }
}

async fn serve_queue(context: Arc<NodeContext>, name: (ShardId, NamespaceId), mut queue: Queue) {
    let (shard, namespace) = name;
    let turns = Arc::new(Semaphore::new(MAX_IN_FLIGHT));
    let runner = Runner::new(namespace);
    let mut waiting = VecDeque::new();
    loop {
        if waiting.is_empty() {
            match timeout(IDLE, queue.recv()).await {
                Ok(Some(job)) => waiting.push_back(job),
                Err(_) if !context.cache.programs.retire(name, &queue) => continue,
                Ok(None) | Err(_) => return,
            }
        }
        let Ok(turn) = Arc::clone(&turns).acquire_owned().await else {
            return;
        };
        // Connections whose requests have already arrived join the same batch.
        yield_now().await;
        while let Ok(job) = queue.try_recv() {
            waiting.push_back(job);
        }
        let batch = next_batch(&mut waiting);
        if batch.is_empty() {
            continue;
        }
        match context.cache.homes.get(shard).filter(|it| it.is_serving()) {
            Some(home) => {
                let left = runner.run(&context, &home, batch, turn).await;
                for job in left.into_iter().rev() {
                    waiting.push_front(job);
                }
            }
            None => forward::start(&context, shard, batch, turn),
        }
    }
}

/// As many of the first jobs as one transaction has room for.
fn next_batch(waiting: &mut VecDeque<Job>) -> VecDeque<Job> {
    let (mut batch, mut keys, mut bytes) = (VecDeque::new(), 0, 0);
    let now = Instant::now();
    while let Some(job) = waiting.pop_front() {
        if job.is_abandoned(now) {
            job.answer(Outcome::Again);
            continue;
        }
        keys += job.task.keys.len();
        if !batch.is_empty() && (keys > MAX_KEYS || bytes > MAX_BATCH_BYTES) {
            waiting.push_front(job);
            break;
        }
        bytes += job.task.weight();
        batch.push_back(job);
    }
    batch
}
