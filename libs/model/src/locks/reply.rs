//! The answers and refusals of the lock service.
//!
//! Invariant: a refusal changes nothing but the de-duplication record.

use super::mode::{Mode, Usage};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields, tagged},
    collections::allocation::{block, list, small_text},
    session::{SessionRefusal, kernel},
    types::id::{FencingToken, LockName, Millis, ShardId, Timestamp},
};

/// The sessions, with the answers that they keep.
pub(crate) type Kernel = kernel::Kernel<Reply>;
/// The outcome of a command about locks.
pub(crate) type Outcome = kernel::Outcome<Reply>;

/// What a command about locks comes to.
#[derive(Clone, Debug)]
pub(crate) enum Reply {
    Done,
    Refused(Refusal),
    Lock(LockReply),
}

/// Those variants of [`crate::Refusal`] that a command about locks can meet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The command is outside its bounds.
    Malformed {
        /// What is wrong.
        what: String,
    },
    /// The shard has no locks.
    WrongShard,
    /// Its session, or its serial.
    Session(SessionRefusal),
    /// The locks.
    Lock(LockRefusal),
}

impl kernel::Stored for Reply {
    fn memory(&self) -> u64 {
        match self {
            Self::Lock(LockReply::Granted(grants)) => {
                let names = grants.iter().map(|it| small_text(it.name.as_str()));
                list::<Grant>(grants.len()) + names.sum::<u64>()
            }
            Self::Refused(Refusal::Malformed { what }) => block(what.len()),
            Self::Refused(Refusal::Lock(refusal)) => refusal.memory(),
            Self::Done
            | Self::Refused(Refusal::WrongShard | Refusal::Session(_))
            | Self::Lock(
                LockReply::Released { .. }
                | LockReply::Downgraded { .. }
                | LockReply::NextRun { .. },
            ) => 0,
        }
    }
}

impl From<SessionRefusal> for Reply {
    fn from(refusal: SessionRefusal) -> Self {
        Self::Refused(Refusal::Session(refusal))
    }
}

impl From<LockRefusal> for Refusal {
    fn from(refusal: LockRefusal) -> Self {
        Self::Lock(refusal)
    }
}

/// The answer to a command about locks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LockReply {
    /// The locks were granted, in the order of the request.
    Granted(Vec<Grant>),
    /// One hold was released.
    Released {
        /// How many the owner has left.
        holds: u32,
    },
    /// The hold is shared now.
    Downgraded {
        /// Its token.
        token: FencingToken,
    },
    /// The next period of a job.
    NextRun {
        /// When it starts.
        start: Timestamp,
        /// How long until then; zero if it is due.
        wait: Millis,
        /// Earlier periods that are too old to be caught up on.
        skipped: u64,
    },
}

/// One granted lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The name of the lock.
    pub name: LockName,
    /// The mode.
    pub mode: Mode,
    /// The fencing token.
    pub token: FencingToken,
    /// How often the owner holds it now.
    pub holds: u32,
}

/// Why a lock was not taken, kept or changed. Each says what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LockRefusal {
    /// The lock is not free and the request would not wait.
    #[error("lock {name:?} is not free: wait for it, or try again later")]
    Unavailable {
        /// The first that was not free.
        name: String,
    },
    /// The wait timed out.
    #[error("lock {name:?} did not become free in time")]
    WaitTimedOut {
        /// The one it was waiting for.
        name: String,
    },
    /// The client cancelled the wait.
    #[error("the wait for lock {name:?} was cancelled")]
    WaitCancelled {
        /// The one it was waiting for.
        name: String,
    },
    /// There is no such wait (granted already, or over).
    #[error("no such wait: it was granted, or has ended")]
    NoSuchWait,
    /// The queue of the lock is full.
    #[error("lock {name:?} has {limit} waiters: try again later")]
    TooManyWaiters {
        /// The name of the lock.
        name: String,
        /// The bound.
        limit: usize,
    },
    /// A second upgrade of the lock would wait for the first, and the first for it.
    #[error(
        "another holder of lock {name:?} is already waiting to upgrade, and each would wait for the other: release, then acquire exclusively"
    )]
    UpgradeDeadlock {
        /// The name of the lock.
        name: String,
    },
    /// The wait was failed to break a deadlock.
    #[error(
        "the wait for lock {name:?} was aborted to break a deadlock: {cycle}; release what you hold, then try again"
    )]
    Deadlock {
        /// The one it was waiting for.
        name: String,
        /// A description of the cycle.
        cycle: String,
    },
    /// The lock is in use as something else.
    #[error("{name:?} is in use as {present}: choose another name, or wait until it is free")]
    OtherUsage {
        /// The name of the lock.
        name: String,
        /// As what.
        present: Usage,
    },
    /// The owner holds a different number of permits.
    #[error(
        "this owner already holds a different number of permits of {name:?}: release them first, or use another owner"
    )]
    OtherPermits {
        /// The semaphore.
        name: String,
    },
    /// The owner holds it shared and asked for it exclusively.
    #[error("this owner holds lock {name:?} shared: use upgrade")]
    UpgradeRequired {
        /// The name of the lock.
        name: String,
    },
    /// This session has no current grant with this token.
    #[error(
        "this session does not hold lock {name:?} under token {token}: it was released or lost; nothing changed"
    )]
    StaleToken {
        /// The name of the lock.
        name: String,
        /// What was shown.
        token: FencingToken,
    },
    /// Upgrade of a hold that is exclusive, or downgrade of one that is shared.
    #[error("lock {name:?} is held in mode {mode:?}: this operation needs the other mode")]
    WrongMode {
        /// The name of the lock.
        name: String,
        /// The present mode.
        mode: Mode,
    },
    /// Upgrade or downgrade of a lock that its owner holds more than once: the other holds would
    /// not learn of it.
    #[error(
        "this owner holds lock {name:?} {holds} times: release the other holds before you upgrade or downgrade"
    )]
    HeldAgain {
        /// The name of the lock.
        name: String,
        /// How many holds there are, including those of pending acquisitions.
        holds: u32,
    },
    /// The owner is already waiting to upgrade its hold.
    #[error("this owner is already waiting to upgrade lock {name:?}: retry once that is answered")]
    UpgradePending {
        /// The name of the lock.
        name: String,
    },
    /// One owner holds the lock too often.
    #[error("this owner holds lock {name:?} {limit} times: release some first")]
    TooManyHolds {
        /// The name of the lock.
        name: String,
        /// The bound.
        limit: u32,
    },
    /// The shard should continue after another cluster's tokens, but is in use.
    #[error(
        "shard {shard} is in use: it has sessions, or has granted locks; restore into a new, unused cluster"
    )]
    NotEmpty {
        /// The shard.
        shard: ShardId,
    },
    /// A hold would be both limited and re-entrant.
    #[error(
        "an owner cannot hold lock {name:?} twice if either hold has a time limit: take it once"
    )]
    LimitedReentry {
        /// The name of the lock.
        name: String,
    },
    /// More permits were asked for than a resized semaphore has.
    #[error("semaphore {name:?} was resized to {size} permits: ask for fewer, or resize it again")]
    TooFewPermits {
        /// The semaphore.
        name: String,
        /// Its size.
        size: u32,
    },
    /// A job was to be resized, or a semaphore to be run.
    #[error("{name:?} cannot be both a job and a resized semaphore: choose another name")]
    OtherRecord {
        /// The name.
        name: String,
        /// As what it was used.
        present: Usage,
    },
    /// The shard has no room for another record.
    #[error(
        "the shard has {limit} records of jobs and resized semaphores: delete some with `lockstepctl lock forget`"
    )]
    TooManyRecords {
        /// The bound.
        limit: usize,
    },
    /// A period was to be completed that nobody was told to run.
    #[error("this period of job {name:?} has not begun: complete the one that BeginRun named")]
    RunNotBegun {
        /// The job.
        name: String,
    },
}

impl LockRefusal {
    /// Of its texts.
    const fn memory(&self) -> u64 {
        match self {
            Self::NoSuchWait | Self::NotEmpty { .. } | Self::TooManyRecords { .. } => 0,
            Self::Deadlock { name, cycle } => block(name.len()) + block(cycle.len()),
            Self::Unavailable { name }
            | Self::WaitTimedOut { name }
            | Self::WaitCancelled { name }
            | Self::TooManyWaiters { name, .. }
            | Self::UpgradeDeadlock { name }
            | Self::OtherUsage { name, .. }
            | Self::OtherPermits { name }
            | Self::UpgradeRequired { name }
            | Self::StaleToken { name, .. }
            | Self::WrongMode { name, .. }
            | Self::HeldAgain { name, .. }
            | Self::UpgradePending { name }
            | Self::TooManyHolds { name, .. }
            | Self::LimitedReentry { name }
            | Self::TooFewPermits { name, .. }
            | Self::OtherRecord { name, .. }
            | Self::RunNotBegun { name } => block(name.len()),
        }
    }
}

// Logs and snapshots have these with the tags of `crate::Reply` and `crate::Refusal`.
tagged!(Reply, "reply", {
    1 => Done,
    2 => Refused(refusal),
    4 => Lock(reply),
});

tagged!(Refusal, "refusal", {
    1 => Malformed { what },
    2 => WrongShard,
    3 => Session(refusal),
    4 => Lock(refusal),
});

tagged!(LockReply, "lock reply", {
    1 => Granted(inner),
    2 => Released { holds },
    3 => Downgraded { token },
    4 => NextRun { start, wait, skipped },
});

fields!(Grant {
    name,
    mode,
    token,
    holds
});

tagged!(LockRefusal, "lock refusal", {
    1 => Unavailable { name },
    2 => WaitTimedOut { name },
    3 => WaitCancelled { name },
    4 => NoSuchWait,
    5 => TooManyWaiters { name, limit },
    6 => UpgradeDeadlock { name },
    7 => Deadlock { name, cycle },
    8 => OtherUsage { name, present },
    9 => OtherPermits { name },
    10 => UpgradeRequired { name },
    11 => StaleToken { name, token },
    12 => WrongMode { name, mode },
    13 => HeldAgain { name, holds },
    14 => UpgradePending { name },
    15 => TooManyHolds { name, limit },
    16 => NotEmpty { shard },
    17 => LimitedReentry { name },
    18 => TooFewPermits { name, size },
    19 => OtherRecord { name, present },
    20 => TooManyRecords { limit },
    21 => RunNotBegun { name },
});
