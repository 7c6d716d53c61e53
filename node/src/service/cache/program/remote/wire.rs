//! Tasks and their outcomes, as nodes exchange them.
//!
//! Invariant: a task that is decoded passes the checks of one that is made here.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use lockstep_model::{
    Millis,
    cache::store::receipt::{ProgramId, SlotId},
};
use lockstep_proto::raft::v2::{
    self as pb, cache_program::Code as WireCode, cache_program_outcome::Outcome as WireOutcome,
};
use tokio::time::Instant;

use crate::{
    cluster::router::RouteError,
    error::fault::Fault,
    service::{
        broker::Broker,
        cache::{
            coherence::{
                self, agent::CALL_TIMEOUT, namespaces::Namespace, reply_credit::ReplyBudget,
            },
            convert, fence, forward,
            program::{
                check,
                task::{Code, Failure, Outcome, Task},
            },
        },
        redis::program::Program,
    },
};

pub(super) fn size(bytes: u64) -> usize {
    usize::try_from(bytes).unwrap_or(usize::MAX)
}

/// The program, if the home finds its keys in its commands. With `one_shard` it also finds those that scripts compute.
fn names_keys<'a>(code: &'a Code, namespace: &Namespace) -> Option<&'a Program> {
    let Code::Redis(program) = code else {
        return None;
    };
    namespace.record.definition.one_shard.then_some(program)
}

pub(super) fn encode(task: &Task, now: Instant) -> pb::CacheProgram {
    let code = match &task.code {
        Code::Redis(program) => Some(WireCode::Redis(program.encode().into())),
        Code::FindCursor(cursor) => Some(WireCode::FindCursor(*cursor)),
        Code::SaveCursor(after) => Some(WireCode::SaveCursor(after.clone())),
        Code::Transact(request) => Some(WireCode::Transact(request.clone())),
        Code::Writes(request, sent) => Some(WireCode::Writes(pb::CacheWrites {
            request: request.clone(),
            waited_ms: coherence::now().since(*sent).0,
        })),
        Code::Elements(request) => Some(WireCode::Elements(request.clone())),
        Code::Import(request) => Some(WireCode::Import(request.clone())),
        Code::Read => Some(WireCode::Read(true)),
        Code::Watch => Some(WireCode::Watch(true)),
        Code::Delete => Some(WireCode::Delete(true)),
        Code::Flush => Some(WireCode::Flush(true)),
        Code::Refresh => None,
    };
    let keys = match names_keys(&task.code, &task.namespace) {
        Some(_) => &[][..],
        None => &task.keys,
    };
    let left = task.deadline.saturating_duration_since(now);
    pb::CacheProgram {
        code,
        keys: (keys.iter().map(|key| Bytes::copy_from_slice(key.name()))).collect(),
        fences: task.fences.keys().map(fence::encode).collect(),
        slot: task.id.map_or(0, |id| id.slot.0),
        sequence: task.id.map_or(0, |id| id.sequence),
        is_repeat: task.is_repeat,
        patience_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
        reply_credit: task.reply_credit as u64,
    }
}

pub(super) fn decode(
    program: pb::CacheProgram,
    (namespace, budget): (&Arc<Namespace>, &Arc<ReplyBudget>),
    broker: &Arc<Broker>,
    now: Instant,
) -> Result<Task, Fault> {
    let code = program.code.and_then(|code| {
        Some(match code {
            WireCode::Redis(code) => Code::Redis(Program::decode(&code, Some(broker))?),
            WireCode::FindCursor(cursor) => Code::FindCursor(cursor),
            WireCode::SaveCursor(after) => Code::SaveCursor(after),
            WireCode::Transact(request) => Code::Transact(request),
            WireCode::Writes(pb::CacheWrites { request, waited_ms }) => {
                Code::Writes(request, coherence::now().before(Millis(waited_ms)))
            }
            WireCode::Elements(request) => Code::Elements(request),
            WireCode::Import(request) => Code::Import(request),
            WireCode::Read(_) => Code::Read,
            WireCode::Watch(_) => Code::Watch,
            WireCode::Delete(_) => Code::Delete,
            WireCode::Flush(_) => Code::Flush,
        })
    });
    let code = code.ok_or_else(|| {
        let what = "the shard's leader lacks this command: finish the upgrade".to_owned();
        RouteError::Incompatible { what }
    })?;
    let named = names_keys(&code, namespace)
        .into_iter()
        .flat_map(Program::keys);
    let keys = check::keys(namespace, named.chain(&program.keys))?;
    Ok(Task {
        id: (program.sequence > 0).then_some(ProgramId {
            slot: SlotId(program.slot),
            sequence: program.sequence,
        }),
        is_repeat: program.is_repeat,
        keys: check::checked(&code, namespace, keys)?,
        fences: fence::decode_all(&program.fences)?,
        namespace: Arc::clone(namespace),
        code,
        deadline: now + CALL_TIMEOUT.min(Duration::from_millis(program.patience_ms)),
        forwarded: Some(Arc::clone(budget)),
        reply_credit: size(program.reply_credit),
    })
}

pub(super) fn encode_outcome(outcome: Outcome) -> pb::CacheProgramOutcome {
    let outcome = Some(match outcome {
        Ok(reply) => WireOutcome::Reply(reply.into()),
        Err(Failure::Unknown) => WireOutcome::Unknown(true),
        Err(Failure::NotDone) => WireOutcome::NotDone(true),
        Err(Failure::NeedsCredit(bytes)) => WireOutcome::NeedsCredit(bytes as u64),
        Err(Failure::Refused(fault)) => WireOutcome::Failure(convert::failure(fault)),
    });
    pb::CacheProgramOutcome { outcome }
}

pub(super) fn decode_outcome(outcome: pb::CacheProgramOutcome) -> Outcome {
    match outcome.outcome {
        Some(WireOutcome::Reply(reply)) => Ok(reply.into()),
        Some(WireOutcome::NotDone(_)) => Err(Failure::NotDone),
        Some(WireOutcome::NeedsCredit(bytes)) => Err(Failure::NeedsCredit(size(bytes))),
        Some(WireOutcome::Failure(failure)) => Err(forward::failed(failure).into()),
        Some(WireOutcome::Unknown(_)) | None => Err(Failure::Unknown),
    }
}
