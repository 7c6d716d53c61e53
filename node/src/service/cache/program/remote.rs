//! Sends batches of programs to the node of their home, and takes them in there.
//!
//! Invariant: a program travels one hop. Only the node of its client looks for another home.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use bytes::Bytes;
use futures::future::join_all;
use lockstep_model::{
    NodeId, ShardId,
    cache::memory::receipt::{ProgramId, SlotId},
    codec::{decode_versioned, encode_versioned},
    meta::NamespaceRecord,
};
use lockstep_proto::raft::v2::{self as wire, cache_program_outcome::Outcome as Wire};
use tokio::time::Instant;

use super::{
    check,
    submit::{attempt, shard_of},
    window::WindowPermit,
};
use crate::{
    error::fault::Fault,
    service::{
        cache::{
            coherence::{
                agent::CALL_TIMEOUT,
                namespaces::Namespace,
                programs::{Failure, Job, Language, Outcome, Task},
                reply_credit::ReplyBudget,
            },
            convert, forward,
        },
        context::NodeContext,
    },
};

/// Sends a batch to its home, and answers its jobs later.
pub(super) fn start(
    context: &Arc<NodeContext>,
    shard: ShardId,
    batch: VecDeque<Job>,
    turn: WindowPermit,
) {
    let home = forward::remote_home(context, shard);
    let mut jobs = Vec::with_capacity(batch.len());
    for job in batch {
        match home.is_none() || job.task.forwarded.is_some() {
            true => job.answer(Err(Failure::NotDone)),
            false => jobs.push(job),
        }
    }
    let Some(home) = home.filter(|_| !jobs.is_empty()) else {
        return;
    };
    let context = Arc::clone(context);
    tokio::spawn(async move {
        let outcomes = send(&context, (shard, home), &jobs).await;
        drop(turn);
        let outcomes = outcomes.unwrap_or_else(|failure| vec![Err(failure); jobs.len()]);
        let mut outcomes = outcomes.into_iter();
        for job in jobs {
            job.answer(outcomes.next().unwrap_or(Err(Failure::Unknown)));
        }
    });
}

async fn send(
    context: &NodeContext,
    home: (ShardId, NodeId),
    jobs: &[Job],
) -> Result<Vec<Outcome>, Failure> {
    let latest = jobs.iter().max_by_key(|job| job.task.deadline);
    let latest = &latest.ok_or(Failure::NotDone)?.task;
    let namespace = encode_versioned(&latest.namespace.record).into();
    let programs = jobs.iter().map(|job| encode(&job.task)).collect();
    let credit = context
        .cache
        .programs
        .credit
        .grant(context.broker.buffers());
    let reply_credit = credit.bytes as u64;
    let bytes = jobs.iter().map(|job| job.task.weight()).sum();
    let earliest = jobs.iter().map(|job| job.task.deadline).min();
    let time_left = earliest.map(|it| it.saturating_duration_since(Instant::now()));
    let arrival = context.router.transit_deadline(home.1, bytes, time_left);
    // A program that begins just in time still has to commit.
    let deadline = latest.deadline + forward::GRACE;
    let answer = forward::call(context, home, deadline, |mut client, to| async move {
        let request = wire::RunCacheProgramsRequest {
            to: Some(to),
            namespace,
            programs,
            reply_credit,
            deadline: arrival,
        };
        client.run_cache_programs(request).await
    });
    let outcomes = answer.await?.outcomes.into_iter();
    let outcomes = outcomes.map(|outcome| match outcome.outcome {
        Some(Wire::Reply(reply)) => Ok(reply.into()),
        Some(Wire::NotDone(_)) => Err(Failure::NotDone),
        Some(Wire::NeedsCredit(bytes)) => Err(Failure::NeedsCredit(size(bytes))),
        Some(Wire::Failure(failure)) => Err(forward::failed(failure).into()),
        Some(Wire::Unknown(_)) | None => Err(Failure::Unknown),
    });
    Ok(outcomes.collect())
}

fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

fn encode(task: &Task) -> wire::CacheProgram {
    let language = match task.language {
        Language::FrontEnd | Language::FrontEndRead => wire::CacheLanguage::FrontEnd,
        Language::Transact => wire::CacheLanguage::Transact,
        Language::Read => wire::CacheLanguage::Read,
        Language::Delete => wire::CacheLanguage::Delete,
        Language::Flush => wire::CacheLanguage::Flush,
        Language::Elements => wire::CacheLanguage::Elements,
        Language::Import => wire::CacheLanguage::Import,
        Language::Refresh => wire::CacheLanguage::Unspecified,
    };
    let keys = task.keys.iter();
    let left = task.deadline.saturating_duration_since(Instant::now());
    wire::CacheProgram {
        slot: task.id.map_or(0, |id| id.slot.0),
        sequence: task.id.map_or(0, |id| id.sequence),
        is_repeat: task.is_repeat,
        language: language.into(),
        keys: keys.map(|key| Bytes::copy_from_slice(key.name())).collect(),
        code: task.code.clone(),
        may_block: task.may_block,
        patience_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
        reply_credit: task.reply_credit as u64,
    }
}

fn decode(
    namespace: &Arc<Namespace>,
    budget: &Arc<ReplyBudget>,
    program: wire::CacheProgram,
) -> Result<Task, Fault> {
    let language = match program.language() {
        wire::CacheLanguage::FrontEnd => Language::FrontEnd,
        wire::CacheLanguage::Transact => Language::Transact,
        wire::CacheLanguage::Read => Language::Read,
        wire::CacheLanguage::Delete => Language::Delete,
        wire::CacheLanguage::Flush => Language::Flush,
        wire::CacheLanguage::Elements => Language::Elements,
        wire::CacheLanguage::Import => Language::Import,
        wire::CacheLanguage::Unspecified => {
            return Err(Fault::invalid("language", "is not known to this node"));
        }
    };
    let keys = program.keys.iter();
    let keys = keys.map(|key| check::key(namespace.record.namespace, key));
    Ok(Task {
        id: (program.sequence > 0).then_some(ProgramId {
            slot: SlotId(program.slot),
            sequence: program.sequence,
        }),
        is_repeat: program.is_repeat,
        keys: check::checked(language, namespace, keys.collect::<Result<_, _>>()?)?,
        namespace: Arc::clone(namespace),
        language,
        code: program.code,
        may_block: program.may_block,
        deadline: Instant::now() + CALL_TIMEOUT.min(Duration::from_millis(program.patience_ms)),
        forwarded: Some(Arc::clone(budget)),
        reply_credit: size(program.reply_credit),
    })
}

/// Runs the programs of another node's clients, if their home is here.
///
/// # Errors
/// If the request is malformed: two versions disagree.
pub async fn serve(
    context: &Arc<NodeContext>,
    request: wire::RunCacheProgramsRequest,
) -> Result<wire::RunCacheProgramsResponse, Fault> {
    let record = decode_versioned::<NamespaceRecord>(&request.namespace);
    let record = record.map_err(|bad| Fault::invalid("namespace", bad.to_string()))?;
    let namespace = Arc::new(Namespace::new(record));
    let credit = size(request.reply_credit);
    let budget = Arc::new(ReplyBudget::new(context.broker.buffers(), credit));
    let tasks = request.programs.into_iter();
    let tasks: Result<Vec<_>, _> = tasks.map(|it| decode(&namespace, &budget, it)).collect();
    let attempts = tasks?.into_iter();
    let attempts = attempts.map(|task| attempt(context, shard_of(context, &task), Arc::new(task)));
    let outcomes = join_all(attempts).await.into_iter().map(|outcome| {
        let outcome = Some(match outcome {
            Ok(reply) => Wire::Reply(reply.into()),
            Err(Failure::Unknown) => Wire::Unknown(true),
            Err(Failure::NotDone) => Wire::NotDone(true),
            Err(Failure::NeedsCredit(bytes)) => Wire::NeedsCredit(bytes as u64),
            Err(Failure::Refused(fault)) => Wire::Failure(convert::failure(fault)),
        });
        wire::CacheProgramOutcome { outcome }
    });
    Ok(wire::RunCacheProgramsResponse {
        outcomes: outcomes.collect(),
    })
}
