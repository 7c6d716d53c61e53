//! The lock service of a shard: who holds which locks, who waits, and how deadlocks are broken.
//!
//! Invariants: a hold is known to its lock and to its session; a waiting request is known to the
//! one lock in which it waits and, if it has a deadline, to the deadlines. A lock that nobody holds
//! or waits for is not stored. After each command nobody waits for what could be granted. Every
//! request that became pending is completed exactly once.
//!
//! **Fencing tokens** come from one counter for the whole shard, which every new grant raises. So
//! the tokens of each lock keep growing, across failover (the counter is replicated), restart (it
//! is in the snapshot) and re-creation of the lock, although nothing is stored for free locks. A
//! lock never changes its shard.

mod acquire;
mod break_cycles;
pub mod change;
pub mod command;
mod conversion;
pub mod deadlock;
mod footprint;
mod forget;
pub mod hold_limit;
mod job;
pub mod lock;
mod meet;
pub mod mode;
mod note;
mod once;
mod proclaim;
pub mod query;
pub mod record;
mod record_table;
mod release;
pub mod reply;
mod resize;
mod restore;
pub mod schedule;
mod settle;
mod succeed;
mod uncontended;
mod view;
mod wait;
mod withdraw;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

pub use command::LAST_START;
pub use succeed::TOKEN_GAP;

use self::{
    change::Change,
    command::LockCommand,
    deadlock::Deadlock,
    footprint::SharedValues,
    hold_limit::HoldLimits,
    lock::Lock,
    record::LockRecord,
    reply::{Kernel, Outcome, Refusal, Reply},
    wait::{Goal, WaitKey, WaitingRequest},
};
use crate::{
    collections::{allocation::Tally, cow_map::CowMap, rows::Rows},
    types::id::{
        FencingToken, LockName, Owner, Revision, Serial, SessionId, ShardTime, Timestamp, WaitEpoch,
    },
};

/// Room for so many changed locks is kept between batches. The end of a session can have needed far more.
const KEPT_CHANGED: usize = 1_024;

/// What a session holds in a shard, by lock and owner.
type Holdings = BTreeMap<(LockName, Owner), FencingToken>;

/// The locks of a shard.
#[derive(Clone, Debug)]
pub(crate) struct Locks {
    last_token: FencingToken,
    table: Rows<LockName, Lock>,
    /// What each session holds here, so that its end need not search the table. Only those that hold
    /// something; derived from `table`.
    holdings: BTreeMap<SessionId, Holdings>,
    waits: CowMap<WaitKey, WaitingRequest>,
    /// The waits that have a deadline.
    deadlines: BTreeSet<(ShardTime, SessionId, Serial)>,
    last_wait: WaitEpoch,
    /// All waits, in the order in which they began.
    waiting: BTreeMap<WaitEpoch, WaitKey>,
    limits: HoldLimits,
    records: CowMap<LockName, LockRecord>,
    /// Revision of the last holder change.
    revision: Revision,
    /// Deadlocks broken here.
    deadlock_count: u64,
    /// The latest of them.
    deadlocks: VecDeque<Deadlock>,
    /// Locks whose holders or queue the current command has changed; empty between commands.
    changed: VecDeque<LockName>,
    /// The holder changes of the current batch; empty between batches.
    changes: VecDeque<Change>,
    /// What the entries of these maps point to: see [`footprint`].
    allocated: Tally,
    /// Derived from `table`.
    values: SharedValues,
}

/// The numbers of locks, holders and waiters.
pub(crate) struct LockCounts {
    pub(crate) locks: usize,
    pub(crate) holders: usize,
    pub(crate) waiters: usize,
    pub(crate) deadlocks: u64,
}

/// How far an operation came.
enum Step {
    /// It is answered.
    Done(Reply),
    /// It waits.
    Wait(Goal),
}

impl Step {
    fn refused(refusal: impl Into<Refusal>) -> Self {
        Self::Done(Reply::Refused(refusal.into()))
    }
}

impl Locks {
    /// No locks.
    pub(crate) const fn new() -> Self {
        Self {
            last_token: FencingToken(0),
            table: Rows::new(),
            holdings: BTreeMap::new(),
            waits: CowMap::new(),
            deadlines: BTreeSet::new(),
            last_wait: WaitEpoch(0),
            waiting: BTreeMap::new(),
            limits: HoldLimits::new(),
            records: CowMap::new(),
            revision: Revision(0),
            deadlock_count: 0,
            deadlocks: VecDeque::new(),
            changed: VecDeque::new(),
            changes: VecDeque::new(),
            allocated: Tally(0),
            values: SharedValues::new(),
        }
    }

    /// Carries out a command, and grants what it has freed. `now` is the cluster's time, for jobs.
    pub(crate) fn apply(
        &mut self,
        kernel: &mut Kernel,
        command: LockCommand,
        now: Timestamp,
    ) -> Outcome {
        let outcome = self.execute(kernel, command, now);
        self.settle(kernel);
        outcome
    }

    fn execute(&mut self, kernel: &mut Kernel, command: LockCommand, now: Timestamp) -> Outcome {
        let reply = |result: Result<Reply, Refusal>| result.unwrap_or_else(Reply::Refused);
        let reply = match command {
            LockCommand::Acquire {
                request,
                owner,
                locks,
                wait,
                value,
            } => return self.acquire(kernel, request, owner, locks, wait, value),
            LockCommand::Proclaim {
                request,
                name,
                token,
                value,
            } => return self.proclaim(kernel, request, name, token, value),
            LockCommand::Release {
                request,
                name,
                token,
            } => return self.release(kernel, request, name, token),
            LockCommand::Upgrade {
                request,
                name,
                token,
                wait,
            } => return self.upgrade(kernel, request, name, token, wait),
            LockCommand::Downgrade {
                request,
                name,
                token,
            } => return self.downgrade(kernel, request, name, token),
            LockCommand::CancelWait {
                session,
                serial,
                timed_out,
            } => self.cancel_wait(kernel, session, serial, timed_out),
            LockCommand::AbortWait {
                session,
                serial,
                epoch,
                cycle,
            } => self.abort_wait(kernel, session, serial, epoch, cycle),
            LockCommand::UndoAcquire {
                session,
                serial,
                grants,
                refusal,
            } => self.undo_acquire(kernel, session, serial, &grants, refusal),
            LockCommand::RaiseTokens { above } => self.raise_tokens(kernel, above),
            LockCommand::LimitHold { hold, max_hold } => reply(self.limit_hold(hold, max_hold)),
            LockCommand::ExpireHold { limit } => self.expire_hold(kernel, limit),
            LockCommand::BeginRun { hold, schedule } => reply(self.begin_run(&hold, schedule, now)),
            LockCommand::CompleteRun { hold, start } => reply(self.complete_run(&hold, start)),
            LockCommand::Resize { name, size } => reply(self.resize(kernel, &name, size)),
            LockCommand::DeleteRecord { name } => reply(self.delete_record(&name)),
            LockCommand::ForgetAnswers { session } => self.forget_answers(kernel, session),
            LockCommand::ReleaseWhenFull {
                request,
                name,
                token,
            } => return self.release_when_full(kernel, request, name, token),
        };
        Outcome::Done(reply)
    }

    /// A session is about to end here: drops its waits, which the kernel answers, and releases its
    /// holds. [`Locks::settle`] grants what became free once the session has ended.
    pub(crate) fn session_ended(&mut self, kernel: &mut Kernel, session: SessionId) {
        let waits: Vec<WaitKey> = self.waits_of(session).map(|(key, _)| *key).collect();
        for (session, serial) in waits {
            self.withdraw(kernel, session, serial);
        }
        for ((name, _), token) in self.take_holdings(session) {
            let removed = self.remove_uncontended(kernel, &name, token, |_| true);
            if removed.is_none() {
                self.remove_hold(kernel, &name, token);
            } else if self.changed.is_empty() {
                // Nobody can take this lock before its turn to be settled, so there would be nothing to do.
                continue;
            }
            self.changed.push_back(name);
        }
    }

    /// How many holds a session has.
    pub(crate) fn hold_count(&self, session: SessionId) -> usize {
        self.holdings.get(&session).map_or(0, BTreeMap::len)
    }

    /// How many requests of a session wait.
    pub(crate) fn wait_count(&self, session: SessionId) -> usize {
        self.waits_of(session).count()
    }

    /// Ends the waits that have timed out by the shard's time.
    pub(crate) fn expire(&mut self, kernel: &mut Kernel) {
        self.expire_waits(kernel);
        self.settle(kernel);
    }

    /// The earliest deadline among the waits.
    pub(crate) fn next_deadline(&self) -> Option<ShardTime> {
        self.deadlines.first().map(|(deadline, ..)| *deadline)
    }

    /// Takes the holder changes of the current batch, for watches.
    pub(crate) fn take_changes(&mut self) -> Vec<Change> {
        self.changed.shrink_to(KEPT_CHANGED);
        std::mem::take(&mut self.changes).into()
    }

    /// How many requests wait: as many as the kernel has pending.
    pub(crate) fn pending_count(&self) -> usize {
        self.waits.len()
    }

    /// Looks at no lock.
    pub(crate) fn counts(&self) -> LockCounts {
        LockCounts {
            locks: self.table.len(),
            holders: self.holdings.values().map(BTreeMap::len).sum(),
            waiters: self.waits.len(),
            deadlocks: self.deadlock_count,
        }
    }

    /// See [`crate::Machine::merge_layers`].
    pub(crate) fn merge_layers(&mut self) {
        self.table.merge();
        self.waits.merge();
        self.limits.merge();
        self.records.merge();
    }

    /// A copy of the persistent state as it is now, in constant time; the next change of a lock
    /// copies that one lock.
    pub(crate) fn point(&mut self) -> Self {
        Self {
            last_token: self.last_token,
            table: self.table.freeze(),
            waits: self.waits.freeze(),
            last_wait: self.last_wait,
            limits: self.limits.point(),
            records: self.records.freeze(),
            revision: self.revision,
            deadlock_count: self.deadlock_count,
            deadlocks: self.deadlocks.clone(),
            ..Self::new()
        }
    }
}
