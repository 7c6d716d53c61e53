//! Fenced writes: those that take effect only while the grant of a lock is held.
//!
//! The runner asks the lock's shard after it has reserved the keys, and before it runs the write. If the grant is held then,
//! a later holder has not got the lock yet. Whatever it writes later waits for the reservation, or joins a later batch, or
//! goes to a later home. So no token has to be stored.
//!
//! Invariant: an answer of the lock's shard counts only for the reservation under which it was asked for.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures::{Stream, StreamExt as _, TryStreamExt as _, future::ready, stream};
use lockstep_model::{Answer, FencingToken, LockAnswer, LockName, LockQuery, Query};
use lockstep_proto::cache::v1 as pb;
use tokio::time::sleep;

use super::{
    coherence::namespaces::Namespace,
    program::{
        check_supported,
        queue::Job,
        task::{Failure, Fence, Fences, Task},
    },
};
use crate::{
    auth::{Access, Verb},
    cluster::router::RouteError,
    error::{fault::Fault, reason::Reason},
    service::context::NodeContext,
};

/// How long a batch waits for the locks' shards: three round trips of a slow cluster. Its namespace's programs wait behind it.
const PATIENCE: Duration = Duration::from_secs(2);
/// Most questions that one request or batch has under way.
const MAX_AT_ONCE: usize = 256;

/// The fence of a request. `field` is where it stands there, with a dot behind it, or nothing.
fn decode(field: &str, wire: &pb::Fence) -> Result<Fence, Fault> {
    let lock = LockName::new(&wire.lock);
    let lock = lock.map_err(|bad| Fault::invalid(format!("{field}fence.lock"), bad.to_string()))?;
    if wire.token == 0 {
        let words = "must be the token of a grant, which is never 0";
        return Err(Fault::invalid(format!("{field}fence.token"), words));
    }
    let token = FencingToken(wire.token);
    Ok(Fence { lock, token })
}

/// The fences of a task, none of which is known to be held.
pub(super) fn decode_all<'a>(
    wire: impl IntoIterator<Item = &'a pb::Fence>,
) -> Result<Fences, Fault> {
    let mut fences = Fences::new();
    for one in wire {
        fences.insert(decode("", one)?, false);
    }
    Ok(fences)
}

pub(super) fn encode(fence: &Fence) -> pb::Fence {
    pb::Fence {
        lock: fence.lock.as_str().to_owned(),
        token: fence.token.0,
    }
}

/// Checks that a fence is well-formed, and that this caller may use it in this namespace.
pub(super) fn admit(
    access: &Access,
    namespace: &Namespace,
    field: &str,
    wire: &pb::Fence,
) -> Result<(), Fault> {
    decode(field, wire)?;
    // The answer tells whether the lock is held.
    let allowed = access.of_locks().may(Verb::Read, [wire.lock.as_str()]);
    let supported = allowed.and_then(|()| check_supported(namespace));
    supported.map_err(|fault| fault.with("lock", &wire.lock))
}

/// Returns once the locks' shards answer. While one has no leader, a write waits here, where it holds up no batch.
pub(super) async fn wait_for_shards(context: &NodeContext, fences: &Fences) -> Result<(), Fault> {
    let answers = ask(context, fences.keys().cloned().collect());
    answers.try_for_each(|_| ready(Ok(()))).await
}

/// Tells jobs, whose keys are reserved, which of their fences are held. Those that get no answer in time have to come again.
pub(super) async fn validate(context: &NodeContext, jobs: VecDeque<Job>) -> VecDeque<Job> {
    let fences = jobs.iter().flat_map(|job| job.task.fences.keys());
    let fences: BTreeSet<Fence> = fences.cloned().collect();
    if fences.is_empty() {
        return jobs;
    }
    let answers = ask(context, fences).take_until(sleep(PATIENCE));
    let answers = answers.filter_map(|answer| ready(answer.ok()));
    let answers: BTreeMap<Fence, bool> = Box::pin(answers.collect()).await;
    let mut validated = VecDeque::with_capacity(jobs.len());
    for mut job in jobs {
        let own = job.task.fences.keys();
        let own = own.map(|fence| Some((fence.clone(), *answers.get(fence)?)));
        let Some(own) = own.collect::<Option<Fences>>() else {
            job.answer(Err(Failure::NotDone));
            continue;
        };
        if !own.is_empty() {
            Arc::make_mut(&mut job.task).fences = own;
        }
        validated.push_back(job);
    }
    validated
}

/// Each fence, with true if its grant is held.
fn ask(
    context: &NodeContext,
    fences: BTreeSet<Fence>,
) -> impl Stream<Item = Result<(Fence, bool), Fault>> + Send + '_ {
    let questions = stream::iter(fences).map(move |fence| is_held(context, fence));
    questions.buffer_unordered(MAX_AT_ONCE).boxed()
}

async fn is_held(context: &NodeContext, fence: Fence) -> Result<(Fence, bool), Fault> {
    let shard = context.directory().shard_of_lock(&fence.lock);
    let question = Query::Lock(LockQuery::Validate {
        name: fence.lock.clone(),
        token: fence.token,
        session: None,
    });
    let Answer::Lock(LockAnswer::Valid(is_held)) = context.query(shard, question).await? else {
        let what = "a wrong kind of answer".to_owned();
        return Err(RouteError::Incompatible { what }.into());
    };
    Ok((fence, is_held))
}

/// Refuses a write of a task unless it has no fence, or [`validate`] has found that held.
pub(super) fn check(task: &Task, wire: Option<&pb::Fence>) -> Result<(), Fault> {
    let Some(wire) = wire else { return Ok(()) };
    if task.fences.get(&decode("", wire)?) == Some(&true) {
        return Ok(());
    }
    let pb::Fence { lock, token } = wire;
    let words = format!(
        "lock {lock} is not held under token {token}, so the write is refused: take the lock again, and start over"
    );
    let fault = Fault::failed(Reason::StaleToken, words);
    Err(fault.with("lock", lock).with("token", token))
}
