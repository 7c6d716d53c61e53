//! Converts between the messages about locks and the model's types.
//!
//! Invariant: times are constants, so that tests can compare whole results.

use lockstep_model::{
    FencingToken, LockCommand, LockName, LockRefusal, LockReply, Mode, Owner, Refusal, Reply,
    SessionRefusal, Value,
    locks::{
        change::{Change, ChangeKind},
        command::LockSpec,
        query::LockView,
    },
    request::{RequestId, Wait},
    session::EndReason,
};
use lockstep_proto::lock::v1::{
    self as pb, operation::Operation as Work, operation_result::Result as Done,
};
use tonic::Code;

use super::OUTSIDER;
use crate::fake::history::CHANGED_AT_MS;

pub(super) const HELD_SINCE_MS: u64 = 1_700_000_000_000;
const WAITING_SINCE_MS: u64 = 1_700_000_001_000;

/// The command of an operation; none if it has none, or is out of bounds.
pub(super) fn command(request: RequestId, work: &Work) -> Option<LockCommand> {
    let name = |text: &str| LockName::new(text).ok();
    Some(match work {
        Work::Acquire(it) => LockCommand::Acquire {
            request,
            owner: Owner::named(&it.owner).ok()?,
            locks: it.locks.iter().map(spec).collect::<Option<_>>()?,
            wait: wait(it.wait),
            value: Value::new(&it.value).ok()?,
        },
        Work::Release(it) => LockCommand::Release {
            request,
            name: name(&it.name)?,
            token: FencingToken(it.token),
        },
        Work::Upgrade(it) => LockCommand::Upgrade {
            request,
            name: name(&it.name)?,
            token: FencingToken(it.token),
            wait: wait(it.wait),
        },
        Work::Downgrade(it) => LockCommand::Downgrade {
            request,
            name: name(&it.name)?,
            token: FencingToken(it.token),
        },
        Work::Proclaim(it) => LockCommand::Proclaim {
            request,
            name: name(&it.name)?,
            token: FencingToken(it.token),
            value: Value::new(&it.value).ok()?,
        },
        Work::Renew(_) => return None,
    })
}

fn spec(spec: &pb::LockSpec) -> Option<LockSpec> {
    let mode = match spec.mode() {
        pb::LockMode::Shared => Mode::Shared,
        pb::LockMode::Exclusive => Mode::Exclusive,
        pb::LockMode::Lead => Mode::Lead,
        pb::LockMode::Semaphore => Mode::Permits {
            count: spec.permits.max(1),
            of: spec.size,
        },
        pb::LockMode::Barrier => Mode::Meet { parties: spec.size },
        pb::LockMode::Unspecified => return None,
    };
    let name = LockName::new(&spec.name).ok()?;
    Some(LockSpec { name, mode })
}

/// The model's time stands still: a node's timer ends a wait that has a timeout.
fn wait(wait: Option<pb::Wait>) -> Wait {
    match wait.and_then(|wait| wait.wait) {
        Some(pb::wait::Wait::NoWait(_)) => Wait::Try,
        Some(pb::wait::Wait::TimeoutMs(_)) | None => Wait::Forever,
    }
}

/// A mode, its permits and its size.
fn mode(mode: Mode) -> (i32, u32, u32) {
    match mode {
        Mode::Shared => (pb::LockMode::Shared.into(), 0, 0),
        Mode::Exclusive => (pb::LockMode::Exclusive.into(), 0, 0),
        Mode::Lead => (pb::LockMode::Lead.into(), 0, 0),
        Mode::Permits { count, of } => (pb::LockMode::Semaphore.into(), count, of),
        Mode::Meet { parties } => (pb::LockMode::Barrier.into(), 0, parties),
    }
}

fn owner(owner: &Owner) -> String {
    owner.as_str().replace(OUTSIDER, "")
}

pub(super) fn result(reply: Reply) -> Done {
    match reply {
        Reply::Lock(LockReply::Granted(grants)) => {
            let grants = grants.iter().map(|grant| pb::Grant {
                name: grant.name.to_string(),
                mode: mode(grant.mode).0,
                token: grant.token.0,
                holds: grant.holds,
            });
            Done::Granted(pb::Grants {
                grants: grants.collect(),
            })
        }
        Reply::Lock(LockReply::Released { holds }) => Done::Released(pb::Released { holds }),
        Reply::Lock(LockReply::Downgraded { token }) => {
            Done::Downgraded(pb::Downgraded { token: token.0 })
        }
        Reply::Done => Done::Proclaimed(pb::Proclaimed {}),
        Reply::Refused(Refusal::Lock(why)) => refused(&why),
        Reply::Refused(Refusal::Session(SessionRefusal::Abandoned { .. })) => {
            refusal(Code::Cancelled, "CANCELLED")
        }
        Reply::Refused(Refusal::Session(SessionRefusal::SessionEnded { reason, .. })) => {
            match reason {
                EndReason::Closed => refusal(Code::NotFound, "SESSION_CLOSED"),
                EndReason::Expired => refusal(Code::NotFound, "SESSION_EXPIRED"),
            }
        }
        // Such as a serial that was used twice: no correct client gets here.
        other @ (Reply::Refused(_)
        | Reply::Lock(LockReply::NextRun { .. })
        | Reply::Session(_)
        | Reply::Meta(_)
        | Reply::Queue(_)
        | Reply::Cache(_)) => refusal(Code::Internal, &format!("{other:?}")),
    }
}

fn refused(why: &LockRefusal) -> Done {
    let failed = |reason| refusal(Code::FailedPrecondition, reason);
    match why {
        LockRefusal::WaitTimedOut { .. } => refusal(Code::DeadlineExceeded, "WAIT_TIMEOUT"),
        LockRefusal::WaitCancelled { .. } => refusal(Code::Cancelled, "CANCELLED"),
        LockRefusal::NoSuchWait => refusal(Code::NotFound, "NO_SUCH_WAIT"),
        LockRefusal::TooManyWaiters { .. } => refusal(Code::ResourceExhausted, "TOO_MANY_WAITERS"),
        LockRefusal::TooManyHolds { .. } => refusal(Code::ResourceExhausted, "TOO_MANY_HOLDS"),
        LockRefusal::UpgradeDeadlock { .. } => refusal(Code::Aborted, "UPGRADE_DEADLOCK"),
        LockRefusal::Deadlock { .. } => refusal(Code::Aborted, "DEADLOCK"),
        LockRefusal::Unavailable { .. } => failed("LOCK_UNAVAILABLE"),
        LockRefusal::OtherUsage { .. }
        | LockRefusal::OtherRecord { .. }
        | LockRefusal::TooFewPermits { .. } => failed("OTHER_USAGE"),
        LockRefusal::OtherPermits { .. } => failed("OTHER_PERMITS"),
        LockRefusal::UpgradeRequired { .. } => failed("UPGRADE_REQUIRED"),
        LockRefusal::StaleToken { .. } => failed("STALE_TOKEN"),
        LockRefusal::WrongMode { .. } => failed("WRONG_MODE"),
        LockRefusal::HeldAgain { .. } | LockRefusal::LimitedReentry { .. } => failed("HELD_AGAIN"),
        LockRefusal::UpgradePending { .. } => failed("UPGRADE_PENDING"),
        LockRefusal::NotEmpty { .. } => failed("NOT_EMPTY"),
        LockRefusal::TooManyRecords { .. } => {
            refusal(Code::ResourceExhausted, "TOO_MANY_LOCK_RECORDS")
        }
        LockRefusal::RunNotBegun { .. } => refusal(Code::InvalidArgument, "INVALID_ARGUMENT"),
    }
}

/// An error in a stream.
pub(in crate::fake) fn refusal(code: Code, reason: &str) -> Done {
    let facts: &[(&str, &str)] = match reason {
        "DEADLOCK" => &[("lock", "a"), ("cycle", "one waits for the other")],
        _ => &[],
    };
    let facts = facts
        .iter()
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    Done::Error(pb::OperationError {
        code: code.into(),
        reason: reason.to_owned(),
        message: format!("the fake says {reason}"),
        metadata: facts.collect(),
        retry_after_ms: 0,
    })
}

pub(super) fn lock(shard: u32, view: LockView) -> pb::LockInfo {
    let holders = view.holders.into_iter().map(|holder| {
        let (mode, permits, size) = mode(holder.mode);
        pb::Holder {
            session_id: holder.session.0,
            owner: owner(&holder.owner),
            mode,
            token: holder.token.0,
            holds: holder.holds,
            since_ms: HELD_SINCE_MS,
            value: holder.value.as_bytes().to_vec(),
            permits,
            size,
        }
    });
    let waiters = (1..).zip(view.waiters).map(|(position, waiter)| {
        let (mode, permits, size) = mode(waiter.mode);
        pb::Waiter {
            session_id: waiter.session.0,
            owner: owner(&waiter.owner),
            mode,
            upgrade: waiter.upgrade,
            since_ms: WAITING_SINCE_MS,
            position,
            permits,
            size,
        }
    });
    pb::LockInfo {
        name: view.name.to_string(),
        shard,
        holders: holders.collect(),
        holder_count: view.holder_count,
        waiters: waiters.collect(),
        waiter_count: view.waiter_count,
    }
}

pub(super) fn change(change: &Change) -> pb::Change {
    let (mode, permits, size) = mode(change.mode);
    let kind = match change.kind {
        ChangeKind::Present => pb::ChangeKind::Present,
        ChangeKind::Acquired => pb::ChangeKind::Acquired,
        ChangeKind::Converted => pb::ChangeKind::Converted,
        ChangeKind::Proclaimed => pb::ChangeKind::Proclaimed,
        ChangeKind::Released => pb::ChangeKind::Released,
    };
    pb::Change {
        revision: change.revision.0,
        at_ms: CHANGED_AT_MS,
        name: change.name.to_string(),
        kind: kind.into(),
        session_id: change.session.0,
        owner: owner(&change.owner),
        mode,
        token: change.token.0,
        value: change.value.as_bytes().to_vec(),
        permits,
        size,
    }
}
