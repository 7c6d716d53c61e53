//! Sends batches of programs to the node of their home, and takes them in there.
//!
//! Invariant: a program that may have reached the home is never sent again, unless the home says that it was not done.

use std::{
    collections::VecDeque,
    error::Error,
    sync::{Arc, atomic::AtomicUsize},
    time::Duration,
};

use bytes::Bytes;
use futures::future::join_all;
use lockstep_model::{
    NodeId, ShardId,
    codec::{decode_versioned, encode_versioned},
    meta::NamespaceRecord,
};
use lockstep_proto::raft::v1::{self as wire, cache_program_outcome::Outcome as Wire};
use tokio::{sync::OwnedSemaphorePermit, time::Instant};
use tonic::Status;

use super::submit::{attempt, checked, shard_of};
use crate::{
    error::fault::Fault,
    net::transport::MAX_PEER_MESSAGE_BYTES,
    service::{
        cache::{
            coherence::{
                agent::{CALL_TIMEOUT, CallError},
                namespaces::Namespace,
                programs::{Job, Language, Outcome, Task},
            },
            convert, through,
        },
        context::NodeContext,
    },
};

/// Sends a batch to its home, and answers its jobs later.
pub(super) fn start(
    context: &Arc<NodeContext>,
    shard: ShardId,
    batch: VecDeque<Job>,
    turn: OwnedSemaphorePermit,
) {
    let directory = context.directory();
    let home = directory.leader(shard).filter(|it| *it != directory.me);
    let mut jobs = Vec::with_capacity(batch.len());
    for job in batch {
        match home.is_none() || job.task.forwarded.is_some() {
            true => job.answer(Outcome::Again),
            false => jobs.push(job),
        }
    }
    let Some(home) = home.filter(|_| !jobs.is_empty()) else {
        return;
    };
    let context = Arc::clone(context);
    tokio::spawn(async move {
        let unknown = || Outcome::Failed(CallError::Unknown(shard).into());
        let outcomes = tokio::select! {
            outcomes = send(&context, home, &jobs) => outcomes,
            () = through::given_up(&context, shard, home) => None,
        };
        drop(turn);
        let mut outcomes = outcomes.unwrap_or_default().into_iter();
        for job in jobs {
            let outcome = match (outcomes.next(), job.task.language) {
                (Some(outcome), _) => outcome,
                (None, Language::Read) => Outcome::Again,
                (None, Language::FrontEnd | Language::Transact | Language::Delete) => unknown(),
            };
            job.answer(outcome);
        }
    });
}

/// What became of each job; none if that is unknown.
async fn send(context: &NodeContext, home: NodeId, jobs: &[Job]) -> Option<Vec<Outcome>> {
    let not_sent = || Some(vec![Outcome::Again; jobs.len()]);
    let node = context.directory().node(home);
    let peer = node.and_then(|node| context.peers().get(home, &node.peer_address).ok());
    let (Some(peer), Some(last)) = (peer, jobs.last()) else {
        return not_sent();
    };
    let request = wire::RunCacheProgramsRequest {
        to: Some(context.peers().addressee(home, ShardId::META)),
        namespace: encode_versioned(&last.task.namespace.record).into(),
        programs: jobs.iter().map(|job| encode(&job.task)).collect(),
    };
    let outcomes = match peer.client().run_cache_programs(request).await {
        Ok(answer) => answer.into_inner().outcomes,
        Err(status) if never_connected(&status) => return not_sent(),
        Err(_) => return None,
    };
    let outcomes = outcomes.into_iter().map(|outcome| {
        Some(match outcome.outcome? {
            Wire::Reply(reply) => Outcome::Reply(reply.into()),
            Wire::NotDone(_) => Outcome::Again,
            Wire::Failure(failure) => Outcome::Failed(through::failed(failure)),
        })
    });
    outcomes.collect()
}

fn never_connected(status: &Status) -> bool {
    let mut causes = std::iter::successors(status.source(), |&cause| cause.source());
    causes.any(|cause| cause.is::<tonic::ConnectError>())
}

fn encode(task: &Task) -> wire::CacheProgram {
    let language = match task.language {
        Language::FrontEnd => wire::CacheLanguage::FrontEnd,
        Language::Transact => wire::CacheLanguage::Transact,
        Language::Read => wire::CacheLanguage::Read,
        Language::Delete => wire::CacheLanguage::Delete,
    };
    let keys = task.keys.iter();
    let left = task.deadline.saturating_duration_since(Instant::now());
    wire::CacheProgram {
        language: language.into(),
        keys: keys.map(|key| Bytes::copy_from_slice(key.name())).collect(),
        code: task.code.clone(),
        may_block: task.may_block,
        patience_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
    }
}

fn decode(
    namespace: &Arc<Namespace>,
    room: &Arc<AtomicUsize>,
    program: wire::CacheProgram,
) -> Result<Task, Fault> {
    let language = match program.language() {
        wire::CacheLanguage::FrontEnd => Language::FrontEnd,
        wire::CacheLanguage::Transact => Language::Transact,
        wire::CacheLanguage::Read => Language::Read,
        wire::CacheLanguage::Delete => Language::Delete,
        wire::CacheLanguage::Unspecified => {
            return Err(Fault::invalid("language", "is not known to this node"));
        }
    };
    let keys = program.keys.iter();
    let keys = keys.map(|key| convert::key("", namespace.record.namespace, key));
    Ok(Task {
        keys: checked(namespace, keys.collect::<Result<_, _>>()?)?,
        namespace: Arc::clone(namespace),
        language,
        code: program.code,
        may_block: program.may_block,
        deadline: Instant::now() + CALL_TIMEOUT.min(Duration::from_millis(program.patience_ms)),
        forwarded: Some(Arc::clone(room)),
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
    // A larger answer would be refused, after its writes were committed. The largest reply fits.
    let room = Arc::new(AtomicUsize::new(MAX_PEER_MESSAGE_BYTES / 4 * 3));
    let tasks = request.programs.into_iter();
    let tasks: Result<Vec<_>, _> = tasks.map(|it| decode(&namespace, &room, it)).collect();
    let attempts = tasks?.into_iter();
    let attempts = attempts.map(|task| attempt(context, shard_of(context, &task), Arc::new(task)));
    let outcomes = join_all(attempts).await.into_iter().map(|outcome| {
        let outcome = Some(match outcome {
            Outcome::Reply(reply) => Wire::Reply(reply.into()),
            Outcome::Again => Wire::NotDone(true),
            Outcome::Failed(fault) => Wire::Failure(convert::failure(fault)),
        });
        wire::CacheProgramOutcome { outcome }
    });
    Ok(wire::RunCacheProgramsResponse {
        outcomes: outcomes.collect(),
    })
}
