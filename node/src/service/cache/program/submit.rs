//! Queues programs, repeats them, and serves the queues.
//!
//! Invariant: a queue has only the batches under way that its [`Window`] allows, and what comes meanwhile joins the next one.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use lockstep_model::{
    ShardId,
    cache::{
        id::{CacheKey, NamespaceId},
        lease::Timing,
        store::transact::MAX_PLAIN_KEYS,
    },
};
use tokio::{
    task::yield_now,
    time::{Instant, sleep, timeout},
};

use super::{
    check::checked,
    flush,
    queue::{Job, Queue},
    recall,
    remote::Forwarder,
    runner::Runner,
    task::{Code, Failure, Fences, Outcome, Task},
    window::Window,
};
use crate::{
    cluster::router::time_left,
    error::{fault::Fault, reason::Reason},
    service::{
        broker::DatabaseId,
        cache::{
            coherence::{
                agent::{CALL_TIMEOUT, CallError},
                counts::Counts,
                latency,
                namespaces::Namespace,
                reply_credit::ProgramCredit,
            },
            fence,
            forward::Retry,
        },
        context::NodeContext,
    },
};

/// Bytes after which a batch takes no more programs.
const MAX_BATCH_BYTES: usize = 2 << 20;
/// Most declared keys of a batch of several programs.
const MAX_BATCH_KEYS: usize = MAX_PLAIN_KEYS;
/// A queue that has been empty for so long ends.
const IDLE: Duration = Duration::from_secs(5);
/// A program stops waiting for room for its reply so long before its deadline, because it still has to run.
const TIME_TO_RUN: Duration = Duration::from_secs(3);

/// Runs a program at the home of its keys, and returns its reply.
///
/// # Errors
/// If it is refused, finds no home in time, or its outcome is unknown.
pub(in crate::service::cache) async fn submit(
    context: &Arc<NodeContext>,
    namespace: &Arc<Namespace>,
    code: Code,
    keys: Vec<CacheKey>,
) -> Result<Vec<u8>, Fault> {
    submit_fenced(context, namespace, code, keys, Fences::new()).await
}

/// As [`submit`], for code that may name fences.
pub(in crate::service::cache) async fn submit_fenced(
    context: &Arc<NodeContext>,
    namespace: &Arc<Namespace>,
    code: Code,
    keys: Vec<CacheKey>,
    fences: Fences,
) -> Result<Vec<u8>, Fault> {
    let (began, only_reads) = (Instant::now(), code.only_reads());
    let done = submit_uncounted(context, namespace, code, keys, fences).await;
    if !only_reads {
        Counts::count(&context.cache.agent.counts.writes);
        latency::WRITES.observe(began.elapsed().as_secs_f64());
    }
    done
}

/// As [`submit_fenced`], for a caller that keeps the metrics of writes itself.
pub(in crate::service::cache) async fn submit_uncounted(
    context: &Arc<NodeContext>,
    namespace: &Arc<Namespace>,
    code: Code,
    keys: Vec<CacheKey>,
    fences: Fences,
) -> Result<Vec<u8>, Fault> {
    let began = Instant::now();
    if !fences.is_empty() {
        fence::wait_for_shards(context, &fences).await?;
    }
    let slot = code.needs_receipt().then(|| context.programs.take_slot());
    let task = Task {
        id: slot.as_ref().map(|slot| slot.id),
        is_repeat: false,
        keys: checked(&code, namespace, keys)?,
        namespace: Arc::clone(namespace),
        code,
        fences,
        deadline: began + time_left().map_or(CALL_TIMEOUT, |left| left.min(CALL_TIMEOUT)),
        forwarded: None,
        reply_credit: 0,
    };
    let done = run(context, Arc::new(task)).await;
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

/// Attempts a task until it has a reply, or must not be tried again.
async fn run(context: &Arc<NodeContext>, mut task: Arc<Task>) -> Result<Vec<u8>, Fault> {
    let shard = shard_of(context, &task);
    let mut retry = Retry::new(task.code.only_reads(), task.deadline);
    let mut credit: Option<ProgramCredit> = None;
    loop {
        let mut failure = match attempt(context, shard, Arc::clone(&task)).await {
            Ok(reply) => return Ok(reply),
            Err(failure) => failure,
        };
        if let Failure::NeedsCredit(bytes) = failure {
            drop(credit.take());
            let (buffers, deadline) = (context.broker.buffers(), task.deadline - TIME_TO_RUN);
            match Box::pin(ProgramCredit::wait(buffers, bytes, deadline)).await {
                Ok(granted) => credit = Some(granted),
                Err(full) => failure = Fault::from(full).into(),
            }
        }
        retry.after(shard, failure).await?;
        let task = Arc::make_mut(&mut task);
        task.is_repeat = retry.is_in_doubt;
        task.reply_credit = credit.as_ref().map_or(0, |it| it.bytes);
    }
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
    let answered = context.programs.admit(&context.memory, task);
    let answered = answered.map(|(job, answered)| {
        enqueue(context, shard, job);
        answered
    });
    async move {
        let Some(answered) = answered else {
            return Err(Failure::Refused(CallError::Busy.into()));
        };
        answered.await.unwrap_or(Err(Failure::Unknown))
    }
}

/// Queues a job, and starts the queue's task if it is new.
pub(super) fn enqueue(context: &Arc<NodeContext>, shard: ShardId, job: Job) {
    context.programs.enqueue(shard, job, |namespace, queue| {
        let name = (shard, namespace.record.namespace);
        let database = DatabaseId::of_namespace(namespace.record.name.as_str());
        tokio::spawn(serve_queue(Arc::clone(context), name, database, queue));
    });
}

async fn serve_queue(
    context: Arc<NodeContext>,
    name: (ShardId, NamespaceId),
    database: Option<DatabaseId>,
    mut queue: Queue,
) {
    let (shard, namespace) = name;
    let window = Arc::<Window>::default();
    let runner = Runner::new(namespace, database);
    let (mut waiting, mut forwarder) = (VecDeque::new(), Forwarder::default());
    loop {
        if waiting.is_empty() {
            match timeout(IDLE, queue.recv()).await {
                Ok(Some(job)) => waiting.push_back(job),
                Err(_) if !context.programs.retire(name, &queue) => continue,
                Ok(None) | Err(_) => return,
            }
        }
        window.gather(&mut queue, &mut waiting).await;
        // Connections whose requests have already arrived join the same batch.
        yield_now().await;
        while let Ok(job) = queue.try_recv() {
            waiting.push_back(job);
        }
        let mut batch = next_batch(&mut waiting);
        let home = context.cache.homes.get(shard).filter(|it| it.is_serving());
        if let Some(home) = &home {
            recall::set_aside(&context, home, &mut batch);
        }
        if batch.is_empty() {
            continue;
        }
        let turn = window.start(batch.len());
        match home {
            Some(home) if batch.iter().any(is_flush) => {
                for job in batch {
                    let outcome = Box::pin(flush::begin(&home, &job.task)).await;
                    job.answer(outcome);
                }
            }
            Some(home) => {
                let left = runner.run(&context, &home, batch, turn).await;
                for job in left.into_iter().rev() {
                    waiting.push_front(job);
                }
            }
            None => forwarder.send(&context, shard, batch, turn),
        }
    }
}

fn is_flush(job: &Job) -> bool {
    matches!(job.task.code, Code::Flush)
}

/// As many of the first jobs as one transaction has room for. Flushes share no batch with other programs.
fn next_batch(waiting: &mut VecDeque<Job>) -> VecDeque<Job> {
    let (mut batch, mut keys, mut bytes) = (VecDeque::new(), 0, 0);
    let now = Instant::now();
    while let Some(job) = waiting.pop_front() {
        if job.is_abandoned(now) {
            job.answer(Err(Failure::NotDone));
            continue;
        }
        keys += job.task.keys.len();
        let is_full = keys > MAX_BATCH_KEYS || bytes > MAX_BATCH_BYTES;
        let first = batch.front();
        if first.is_some_and(|first| is_full || is_flush(first) != is_flush(&job)) {
            waiting.push_front(job);
            break;
        }
        // The home holds a batch's replies until the last is built, and then copies them all into one message.
        bytes += job.task.weight() + job.task.reply_credit;
        batch.push_back(job);
    }
    batch
}
