//! The commands about locks.
//!
//! Invariant: requests that carry a [`RequestId`] take effect once; all other commands
//! change nothing the second time.

mod codec;

use std::ops::RangeInclusive;

use super::{deadlock::Edge, mode::Mode, reply::Refusal, schedule::Timing};
use crate::types::{
    id::{FencingToken, LockName, Millis, Owner, Serial, SessionId, Timestamp, WaitEpoch},
    properties::properties,
    request::{RequestId, Wait},
    value::Value,
};

/// Most locks in one acquisition: they are taken one after another, and each makes the whole wait
/// longer.
pub const MAX_LOCKS_PER_ACQUIRE: usize = 64;

/// The greatest token that a shard may be told to start above: up to it every JSON reader is exact.
/// It leaves room for 8,000 gaps, and for far more tokens than any shard will grant.
pub const LAST_START: u64 = 1 << 53;

/// The bounds of a hold's time limit. A shorter one could be over before its commit; the longest is a leap year.
pub const MAX_HOLD_RANGE: RangeInclusive<Millis> = Millis(100)..=Millis(366 * 86_400_000);

/// Numbers a shard's hold limits in the order in which they were set, from 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct LimitId(pub u64);

/// A change of the locks of a shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockCommand {
    /// Takes locks, all or nothing, in canonical (name) order.
    Acquire {
        /// Who asks.
        request: RequestId,
        /// For re-entrance; an empty owner stands for this acquisition alone.
        owner: Owner,
        /// 1..=[`MAX_LOCKS_PER_ACQUIRE`], distinct names. Replies keep this order.
        locks: Vec<LockSpec>,
        /// How long it may be blocked.
        wait: Wait,
        /// The value that the holder publishes from the moment of the grant.
        value: Value,
    },
    /// Changes the value of a hold.
    Proclaim {
        /// Who asks.
        request: RequestId,
        /// With the hold of which lock.
        name: LockName,
        /// The grant's token.
        token: FencingToken,
        /// The new value.
        value: Value,
    },
    /// Releases one hold.
    Release {
        /// Who asks.
        request: RequestId,
        /// Of what.
        name: LockName,
        /// The grant's token.
        token: FencingToken,
    },
    /// Shared to exclusive.
    Upgrade {
        /// Who asks.
        request: RequestId,
        /// Of what.
        name: LockName,
        /// The shared hold's token.
        token: FencingToken,
        /// How long it may be blocked.
        wait: Wait,
    },
    /// Exclusive to shared, without a gap.
    Downgrade {
        /// Who asks.
        request: RequestId,
        /// Of what.
        name: LockName,
        /// The exclusive hold's token.
        token: FencingToken,
    },
    /// Ends the wait of an acquisition or upgrade.
    CancelWait {
        /// The session.
        session: SessionId,
        /// The serial of the acquisition or upgrade.
        serial: Serial,
        /// True if its time is over, and false if its client does not want it any more. Every attempt at
        /// the request hears it, not only the one whose node noticed.
        timed_out: bool,
    },
    /// Fails one wait that is part of a cycle. Changes nothing if exactly this wait is over.
    AbortWait {
        /// The session.
        session: SessionId,
        /// The acquisition's or upgrade's serial.
        serial: Serial,
        /// The wait.
        epoch: WaitEpoch,
        /// The cycle: 1..=[`super::deadlock::MAX_CYCLE`] waits, including this one.
        cycle: Vec<Edge>,
    },
    /// Ends an acquisition here, however far it has come, because another shard has refused it or
    /// its client has abandoned it. Its grants are released, its wait ends, and if it has not
    /// arrived yet it will be refused. This becomes its recorded answer, so it is undone at most
    /// once, and never after its client has acknowledged the grant.
    UndoAcquire {
        /// Who asked for the locks.
        session: SessionId,
        /// The acquisition's serial.
        serial: Serial,
        /// The grants to a serial that a node assigned, for which the shard keeps no answer: at
        /// most [`MAX_LOCKS_PER_ACQUIRE`]. Stale ones are skipped.
        grants: Vec<GiveBack>,
        /// Why: the answer to a repetition of the acquisition.
        refusal: Refusal,
    },
    /// Makes an unused shard continue after the tokens of an earlier cluster: all its tokens will
    /// be greater. A shard in use refuses.
    RaiseTokens {
        /// Than this one.
        above: FencingToken,
    },
    /// Limits the time of a hold, unless it has a limit already.
    LimitHold {
        /// The hold.
        hold: HoldRef,
        /// Within [`MAX_HOLD_RANGE`].
        max_hold: Millis,
    },
    /// Ends a hold whose limit the leader has seen run out.
    ExpireHold {
        /// The limit.
        limit: LimitId,
    },
    /// Finds the next period of a job, and creates the job if it is new.
    BeginRun {
        /// The exclusive hold of the job's lock.
        hold: HoldRef,
        /// When the job is due.
        schedule: Timing,
    },
    /// Records that a period of a job is done.
    CompleteRun {
        /// The exclusive hold of the job's lock.
        hold: HoldRef,
        /// The start of the period.
        start: Timestamp,
    },
    /// Stores the size of a semaphore.
    Resize {
        /// The semaphore.
        name: LockName,
        /// 1..=[`super::mode::MAX_PERMITS`].
        size: u32,
    },
    /// Deletes a job's progress or a semaphore's size.
    DeleteRecord {
        /// The job or semaphore.
        name: LockName,
    },
    /// Makes room in a session that has as many requests as a shard remembers, by forgetting old answers: last
    /// those of grants that it still holds. Refused if all of them wait.
    ForgetAnswers {
        /// The session.
        session: SessionId,
    },
    /// As [`LockCommand::Release`], but if there is no room for its answer, that is forgotten at once.
    ReleaseWhenFull {
        /// Who asks.
        request: RequestId,
        /// Of what.
        name: LockName,
        /// The grant's token.
        token: FencingToken,
    },
}

/// Identifies a session's hold of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HoldRef {
    /// The holder.
    pub session: SessionId,
    /// The lock.
    pub name: LockName,
    /// The grant's token.
    pub token: FencingToken,
}

/// One grant to undo.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GiveBack {
    /// Of what.
    pub name: LockName,
    /// The grant's token.
    pub token: FencingToken,
}

/// One lock to take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LockSpec {
    /// The name of the lock.
    pub name: LockName,
    /// How.
    pub mode: Mode,
}

properties!(LockCommand, {
    // command                               grows  repeatable waits weight
    Acquire { request, owner, locks, wait, value } =>
        true, is_recorded(request), waiter(request, *wait), acquisition_weight(owner, locks, value);
    Proclaim { request, name, value, .. } =>
        true, is_recorded(request), None, name.as_str().len() + value.as_bytes().len();
    Release { request, name, .. }         => false, is_recorded(request), None, name.as_str().len();
    Upgrade { request, name, wait, .. } =>
        false, is_recorded(request), waiter(request, *wait), name.as_str().len();
    Downgrade { request, name, .. }       => false, is_recorded(request), None, name.as_str().len();
    CancelWait { .. }                     => false, true,      None, 0;
    AbortWait { cycle, .. } =>
        false, true, None, cycle.iter().map(|edge| edge.wait.name.as_str().len() + 64).sum();
    UndoAcquire { grants, .. } =>
        false, true, None, grants.iter().map(|grant| grant.name.as_str().len() + 8).sum();
    RaiseTokens { .. }                    => false, true,      None, 0;
    LimitHold { hold, .. }                => false, true,      None, hold.name.as_str().len();
    ExpireHold { .. }                     => false, true,      None, 0;
    BeginRun { hold, .. }                 => true,  true,      None, hold.name.as_str().len();
    CompleteRun { hold, .. }              => false, true,      None, hold.name.as_str().len();
    Resize { name, .. }                   => true,  true,      None, name.as_str().len();
    DeleteRecord { name }                 => false, true,      None, name.as_str().len();
    ForgetAnswers { .. }                  => false, true,      None, 0;
    ReleaseWhenFull { request, name, .. } => false, is_recorded(request), None, name.as_str().len();
});

/// True if the shard keeps the request's answer for a repetition.
const fn is_recorded(request: &RequestId) -> bool {
    !request.serial.is_ephemeral()
}

const fn waiter(request: &RequestId, wait: Wait) -> Option<(SessionId, Serial)> {
    match wait {
        Wait::Try => None,
        Wait::AtMost(_) | Wait::Forever => Some((request.session, request.serial)),
    }
}

fn acquisition_weight(owner: &Owner, locks: &[LockSpec], value: &Value) -> usize {
    let names = locks.iter().map(|lock| lock.name.as_str().len() + 8);
    owner.as_str().len() + names.sum::<usize>() + value.as_bytes().len()
}
