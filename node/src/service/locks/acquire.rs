//! Acquires one lock or several, in as many shards as they live in.
//!
//! Locks of one shard are one command. Several shards are asked in ascending order, and within a
//! shard locks are taken by name, so two such acquisitions never wait for each other in a cycle. If
//! a later shard refuses, the grants of earlier ones are undone.
//!
//! Invariant: the client sees all locks granted, or holds none. If a shard does not answer, earlier
//! grants are kept for a repetition with the same serial, until the client abandons that serial.
//! Then every shard undoes its part, as soon as it has a leader; the client remembers the serial
//! and asks until all have answered. For a request without a serial, the node that took it does
//! this.

use std::{
    collections::BTreeMap,
    pin::pin,
    time::{Duration, Instant},
};

use futures::future::join_all;
use lockstep_model::{
    Command, LockCommand, LockReply, Owner, Refusal, Reply, Serial, SessionId, SessionRefusal,
    ShardId, Value,
    locks::{
        command::{GiveBack, LockSpec},
        reply::Grant,
    },
    request::{RequestId, Wait},
};
use tokio::time::timeout_at;

use crate::{
    cluster::router::{RouteError, Router, unexpected},
    error::fault::Fault,
};

/// A checked acquisition.
#[derive(Clone, Debug)]
pub struct Acquisition {
    /// Who asks.
    pub request: RequestId,
    /// For re-entrance.
    pub owner: Owner,
    /// Which locks; each once.
    pub locks: Vec<LockSpec>,
    /// For how long.
    pub wait: Wait,
    /// What the holder says.
    pub value: Value,
}

/// Why an acquisition was not granted.
#[derive(Debug)]
pub struct Failed {
    /// What its client is told.
    pub fault: Fault,
    /// What still has to be undone, by shard: nothing if everything is undone, or if the same
    /// request may still succeed.
    pub left: Undo,
}

/// What has to be undone: the grants of each shard that may have granted something, or still may.
pub type Undo = BTreeMap<ShardId, Vec<GiveBack>>;

/// Acquires the locks, and returns the grants in the order of the request.
///
/// # Errors
/// If one is refused, or the outcome is unknown.
#[expect(
    clippy::result_large_err,
    reason = "it is moved once, to become the answer"
)]
pub async fn acquire(router: &Router, acquisition: Acquisition) -> Result<Vec<Grant>, Failed> {
    let [only] = acquisition.locks.as_slice() else {
        return Box::pin(shard_by_shard(router, acquisition)).await;
    };
    // Most acquisitions are of one lock, and need none of the lists that several shards do.
    let (shard, request) = (
        router.directory().shard_of_lock(&only.name),
        acquisition.request,
    );
    let command = Command::Lock(LockCommand::Acquire {
        request,
        owner: acquisition.owner,
        locks: acquisition.locks,
        wait: acquisition.wait,
        value: acquisition.value,
    });
    match granted(
        router
            .session_command(request.session, shard, command)
            .await,
    ) {
        Ok(grants) => Ok(grants),
        Err(failure) => Err(Box::pin(give_up(router, request, shard, Vec::new(), failure)).await),
    }
}

#[expect(
    clippy::result_large_err,
    reason = "it is moved once, to become the answer"
)]
async fn shard_by_shard(router: &Router, acquisition: Acquisition) -> Result<Vec<Grant>, Failed> {
    let mut by_shard: BTreeMap<ShardId, Vec<(usize, LockSpec)>> = BTreeMap::new();
    for (position, spec) in acquisition.locks.iter().cloned().enumerate() {
        let shard = router.directory().shard_of_lock(&spec.name);
        by_shard.entry(shard).or_default().push((position, spec));
    }
    let deadline = deadline(acquisition.wait);
    let mut held: Vec<(ShardId, usize, Grant)> = Vec::new();
    for (shard, locks) in by_shard {
        let (positions, locks): (Vec<_>, Vec<_>) = locks.into_iter().unzip();
        let command = Command::Lock(LockCommand::Acquire {
            request: acquisition.request,
            owner: acquisition.owner.clone(),
            locks,
            wait: acquisition.wait,
            value: acquisition.value.clone(),
        });
        let taken = take(
            router,
            shard,
            acquisition.request,
            command,
            deadline.filter(|_| !held.is_empty()),
        );
        match taken.await {
            Ok(grants) => {
                held.extend(
                    positions
                        .into_iter()
                        .zip(grants)
                        .map(|(at, grant)| (shard, at, grant)),
                );
            }
            Err(failure) => {
                return Err(give_up(router, acquisition.request, shard, held, failure).await);
            }
        }
    }
    held.sort_by_key(|(_, position, _)| *position);
    Ok(held.into_iter().map(|(_, _, grant)| grant).collect())
}

/// If necessary, undoes what the earlier shards have granted, as far as that is possible at once.
async fn give_up(
    router: &Router,
    request: RequestId,
    shard: ShardId,
    held: Vec<(ShardId, usize, Grant)>,
    failure: Failure,
) -> Failed {
    let Some(refusal) = failure.undoes(request) else {
        let is_kept = !held.is_empty();
        let mut fault = Fault::from(failure);
        if is_kept {
            fault.message.push_str(KEPT);
        }
        let left = Undo::new();
        return Failed { fault, left };
    };
    let all = undo_of(held.into_iter().map(|(shard, _, grant)| (shard, grant)));
    let (mut left, fault) = undo(router, request.session, request.serial, all, &refusal).await;
    if let Failure::Unanswered(_) = failure {
        // It may have granted the lock, or still may. Asking it now would have the client wait as long again.
        left.entry(shard).or_default();
    }
    let unfinished = fault.filter(|_| !request.serial.is_ephemeral());
    Failed {
        fault: unfinished.unwrap_or_else(|| failure.into()),
        left,
    }
}

/// Added to the error if one shard did not answer while others have granted their locks.
const KEPT: &str = "; what other shards have granted is kept for the same request: repeat it with its serial, or abandon it";

fn deadline(wait: Wait) -> Option<Instant> {
    match wait {
        Wait::Try | Wait::Forever => None,
        Wait::AtMost(limit) => Some(Instant::now() + Duration::from_millis(limit.0)),
    }
}

/// Why one shard did not grant.
enum Failure {
    /// It refused, and will refuse a repetition too.
    Refused(Refusal),
    /// It did not answer.
    Unanswered(Fault),
}

impl Failure {
    /// Why the earlier shards' grants have to be undone; `None` if they must stay. They may be
    /// undone only if no attempt at this request can succeed any more, because another attempt,
    /// perhaps already in progress at another node, is answered with those same grants. Grants that
    /// stay are found by the repeated request, or undone when the client abandons it.
    fn undoes(&self, request: RequestId) -> Option<Refusal> {
        match self {
            // Another attempt has succeeded, and its client has said so: they are in use.
            Self::Refused(Refusal::Session(SessionRefusal::SerialForgotten { .. })) => None,
            // This answer is not recorded, so the same request may succeed later.
            Self::Refused(Refusal::Session(SessionRefusal::TooManyInFlight { .. }))
                if !request.serial.is_ephemeral() =>
            {
                None
            }
            Self::Refused(refusal) => Some(refusal.clone()),
            Self::Unanswered(_) if request.serial.is_ephemeral() => {
                Some(Refusal::Session(SessionRefusal::Abandoned {
                    serial: request.serial.0,
                }))
            }
            Self::Unanswered(_) => None,
        }
    }
}

impl From<Failure> for Fault {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Refused(refusal) => refusal.into(),
            Failure::Unanswered(fault) => fault,
        }
    }
}

/// Acquires the locks of one shard. The command always carries the client's whole timeout, so that
/// a repeated request is identical. If earlier shards have used up part of it, the rest is enforced
/// here.
async fn take(
    router: &Router,
    shard: ShardId,
    request: RequestId,
    command: Command,
    deadline: Option<Instant>,
) -> Result<Vec<Grant>, Failure> {
    let mut reply = pin!(router.session_command(request.session, shard, command));
    let Some(deadline) = deadline else {
        return granted(reply.await);
    };
    if let Ok(reply) = timeout_at(deadline.into(), &mut reply).await {
        return granted(reply);
    }
    let end = Command::Lock(LockCommand::CancelWait {
        session: request.session,
        serial: request.serial,
        timed_out: true,
    });
    let (reply, _ended) = tokio::join!(reply, Box::pin(router.command(shard, end)));
    granted(reply)
}

fn granted(reply: Result<Reply, RouteError>) -> Result<Vec<Grant>, Failure> {
    match reply {
        Ok(Reply::Lock(LockReply::Granted(grants))) => Ok(grants),
        Ok(Reply::Refused(refusal)) => Err(Failure::Refused(refusal)),
        Ok(other) => Err(Failure::Unanswered(unexpected(&other).into())),
        Err(error) => Err(Failure::Unanswered(error.into())),
    }
}

/// The grants by shard, in the form in which they are released.
pub fn undo_of(granted: impl IntoIterator<Item = (ShardId, Grant)>) -> Undo {
    let mut undo = Undo::new();
    for (shard, Grant { name, token, .. }) in granted {
        let give_back = GiveBack { name, token };
        undo.entry(shard).or_default().push(give_back);
    }
    undo
}

/// Ends an acquisition in all these shards at once: each undoes its grants, and will grant nothing
/// more. Returns what is left because a shard did not answer, and why; try again with that.
pub async fn undo(
    router: &Router,
    session: SessionId,
    serial: Serial,
    all: Undo,
    refusal: &Refusal,
) -> (Undo, Option<Fault>) {
    let undone = all.into_iter().map(async |(shard, grants)| {
        let command = Command::Lock(LockCommand::UndoAcquire {
            session,
            serial,
            grants: grants.clone(),
            refusal: refusal.clone().into(),
        });
        let fault = match router.session_command(session, shard, command).await {
            Ok(
                Reply::Done
                | Reply::Refused(
                    Refusal::Session(SessionRefusal::NoSession { .. })
                    | Refusal::Session(SessionRefusal::SessionEnded { .. }),
                ),
            ) => return None,
            Ok(Reply::Refused(refusal)) => refusal.into(),
            Ok(other) => unexpected(&other).into(),
            Err(error) => Fault::from(error),
        };
        Some((shard, grants, fault))
    });
    let mut left = Undo::new();
    let mut first = None;
    for (shard, grants, fault) in join_all(undone).await.into_iter().flatten() {
        left.insert(shard, grants);
        first.get_or_insert(fault);
    }
    (left, first)
}

#[cfg(test)]
mod tests {
    use lockstep_model::{LockRefusal, request::AckedRanges};

    use super::*;

    fn request(serial: u64) -> RequestId {
        RequestId {
            session: SessionId(1),
            serial: Serial(serial),
            acked_below: Serial(0),
            acked: AckedRanges::NONE,
        }
    }

    /// An attempt that arrives after its client has acknowledged the grant of another attempt must
    /// not touch that grant.
    #[test]
    fn a_late_attempt_undoes_nothing() {
        let forgotten = Failure::Refused(Refusal::Session(SessionRefusal::SerialForgotten {
            serial: 1,
            acked_below: 2,
        }));
        assert_eq!(forgotten.undoes(request(1)), None);
    }

    #[test]
    fn what_a_repetition_may_still_get_is_not_undone() {
        let full = || {
            Failure::Refused(Refusal::Session(SessionRefusal::TooManyInFlight {
                limit: 1,
            }))
        };
        let unanswered =
            || Failure::Unanswered(RouteError::Overloaded { shard: ShardId(1) }.into());
        assert_eq!(full().undoes(request(1)), None);
        assert_eq!(unanswered().undoes(request(1)), None);
        let once = request(Serial::FIRST_EPHEMERAL.0 + 1);
        assert!(full().undoes(once).is_some());
        assert!(unanswered().undoes(once).is_some());
    }

    #[test]
    fn a_refusal_undoes_what_came_before() {
        let refusal = Refusal::Lock(LockRefusal::Unavailable {
            name: "l".to_owned(),
        });
        let failure = Failure::Refused(refusal.clone());
        assert_eq!(failure.undoes(request(1)), Some(refusal));
    }
}
