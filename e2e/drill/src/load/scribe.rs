//! Does what a client does through the SDK, and records it.
//!
//! Invariant: what is done through a scribe is in the record, with the answer that the client saw.

use std::{sync::OnceLock, time::Duration};

use lockstep_client::{
    AcquireError, Client, CloseError, DowngradeError, FencingToken, LockGuard, PermitGuard,
    ReleaseError, UpgradeError,
};
use tokio::time::timeout;

use super::{Arena, ArenaLock, PATIENCE};
use crate::history::{
    Acquired, Action, ClientId, EndedSession, Mode, Moment, Operation, PARTIES, PERMITS,
    RecorderFull, Released, Session, SessionEnd, Token, Wait,
};

/// How long a reader waits for the others to leave: longer than they take without a fault.
const UPGRADE: Duration = Duration::from_millis(500);

/// Records what one client does in one session.
pub(crate) struct Scribe<'a> {
    arena: &'a Arena,
    client: ClientId,
    session: &'a lockstep_client::Session,
    /// The thread of control within the session, if it has several.
    owner: Option<String>,
}

/// What an acquisition came to.
pub(crate) enum Taken {
    /// Guards of all the locks.
    Held(Vec<LockGuard>),
    /// None of them.
    Not(Acquired),
}

impl<'a> Scribe<'a> {
    pub(crate) const fn new(
        arena: &'a Arena,
        client: ClientId,
        session: &'a lockstep_client::Session,
    ) -> Self {
        Self {
            arena,
            client,
            session,
            owner: None,
        }
    }

    /// Of one of several threads that use the session.
    pub(crate) fn of_thread(self, thread: usize) -> Self {
        let owner = Some(format!("thread-{thread}"));
        Self { owner, ..self }
    }

    fn session_id(&self) -> Session {
        Session(self.session.id().0)
    }

    fn record(
        &self,
        lock: &ArenaLock,
        invoked: Moment,
        returned: Moment,
        action: Action,
    ) -> Result<(), RecorderFull> {
        self.arena.recorder.record(Operation {
            client: self.client,
            session: self.session_id(),
            lock: lock.id,
            invoked,
            returned,
            action,
        })
    }

    /// Takes locks, all or none. `seen` is set by whoever sees it wait meanwhile.
    pub(crate) async fn acquire(
        &self,
        locks: &[&ArenaLock],
        mode: Mode,
        wait: Wait,
        seen: &OnceLock<Moment>,
    ) -> Result<Taken, RecorderFull> {
        let named = locks
            .iter()
            .map(|lock| (lock.name.as_str(), sdk_mode(mode)));
        let request = self.session.lock_many(named).wait(sdk_wait(wait));
        let request = match &self.owner {
            Some(owner) => request.owner(owner),
            None => request,
        };
        let invoked = self.arena.recorder.now();
        let answer = timeout(PATIENCE, request.acquire()).await;
        let returned = self.arena.recorder.now();
        let (guards, failed) = match answer {
            Ok(Ok(guards)) => (guards, None),
            Ok(Err(error)) => (vec![], Some(acquired(&error))),
            Err(_elapsed) => (vec![], Some(Acquired::Unanswered)),
        };
        for (nth, lock) in locks.iter().enumerate() {
            let granted = guards.get(nth).map(|guard| {
                self.arena.grants.note(lock.shard, invoked, returned);
                Acquired::Granted(token(guard))
            });
            let action = Action::Acquire {
                mode,
                wait,
                seen_waiting: seen.get().copied(),
                outcome: granted.or(failed).unwrap_or(Acquired::Unknown),
            };
            self.record(lock, invoked, returned, action)?;
        }
        Ok(failed.map_or(Taken::Held(guards), Taken::Not))
    }

    /// Asks for a lock, and gives up after so long, wherever that finds the request. Nothing of it may stay: it
    /// is of an owner of its own, so that this thread too would have to wait for what did.
    pub(crate) async fn give_up(
        &self,
        lock: &ArenaLock,
        mode: Mode,
        patience: Duration,
    ) -> Result<Result<LockGuard, Acquired>, RecorderFull> {
        let owner = format!("{}-hasty", self.owner.as_deref().unwrap_or_default());
        let request = self.session.lock(&lock.name).mode(sdk_mode(mode));
        let invoked = self.arena.recorder.now();
        let answer = timeout(patience, request.owner(owner).acquire()).await;
        let returned = self.arena.recorder.now();
        let taken = answer.map_or(Err(Acquired::GivenUp), |answer| {
            answer.map_err(|error| acquired(&error))
        });
        let outcome = match &taken {
            Ok(guard) => Acquired::Granted(token(guard)),
            Err(outcome) => *outcome,
        };
        let action = Action::Acquire {
            mode,
            wait: Wait::Forever,
            seen_waiting: None,
            outcome,
        };
        self.record(lock, invoked, returned, action)?;
        Ok(taken)
    }

    /// Uses what the lock guards, unless its holder knows that it has lost it.
    pub(crate) fn access(
        &self,
        lock: &ArenaLock,
        mode: Mode,
        guard: &LockGuard,
    ) -> Result<(), RecorderFull> {
        self.access_under(lock, mode, guard.is_held(), token(guard))
    }

    /// As [`Self::access`], under a token that the client was sure of just now, or not.
    pub(crate) fn access_under(
        &self,
        lock: &ArenaLock,
        mode: Mode,
        is_held: bool,
        token: Token,
    ) -> Result<(), RecorderFull> {
        let invoked = self.arena.recorder.now();
        if !is_held {
            return Ok(());
        }
        let accepted = self.arena.resource.access(lock.id, mode, token);
        let returned = self.arena.recorder.now();
        self.record(lock, invoked, returned, Action::Access { token, accepted })
    }

    /// Takes a permit of a semaphore, or says why not.
    pub(crate) async fn permit(
        &self,
        semaphore: &ArenaLock,
        wait: Wait,
    ) -> Result<Result<PermitGuard, Acquired>, RecorderFull> {
        let request = self.session.semaphore(&semaphore.name, PERMITS);
        let request = request.wait(sdk_wait(wait));
        let invoked = self.arena.recorder.now();
        let answer = timeout(PATIENCE, request.acquire()).await;
        let returned = self.arena.recorder.now();
        let taken = answer.map_or(Err(Acquired::Unanswered), |answer| {
            answer.map_err(|error| acquired(&error))
        });
        let outcome = match &taken {
            Ok(permit) => Acquired::Granted(Token(permit.token().0)),
            Err(outcome) => *outcome,
        };
        let action = Action::Acquire {
            mode: Mode::Permit,
            wait,
            seen_waiting: None,
            outcome,
        };
        self.record(semaphore, invoked, returned, action)?;
        Ok(taken)
    }

    /// Comes to a barrier, and waits there for so long at most.
    pub(crate) async fn meet(
        &self,
        barrier: &ArenaLock,
        limit: Duration,
    ) -> Result<Acquired, RecorderFull> {
        let request = self.session.barrier(&barrier.name, PARTIES).timeout(limit);
        let invoked = self.arena.recorder.now();
        let answer = timeout(PATIENCE, request.wait()).await;
        let returned = self.arena.recorder.now();
        let outcome = match answer {
            Ok(Ok(generation)) => Acquired::Granted(Token(generation.0)),
            Ok(Err(error)) => acquired(&error),
            Err(_elapsed) => Acquired::Unanswered,
        };
        self.record(barrier, invoked, returned, Action::Meet { outcome })?;
        Ok(outcome)
    }

    /// Gives a permit back.
    pub(crate) async fn give_back(
        &self,
        semaphore: &ArenaLock,
        permit: PermitGuard,
    ) -> Result<Released, RecorderFull> {
        let token = Token(permit.token().0);
        let invoked = self.arena.recorder.now();
        let answer = timeout(PATIENCE, permit.release()).await;
        let returned = self.arena.recorder.now();
        let outcome = match answer {
            Ok(Ok(_holds)) => Released::Done,
            Ok(Err(error)) => released(&error),
            Err(_elapsed) => Released::Unanswered,
        };
        let action = Action::Release { token, outcome };
        self.record(semaphore, invoked, returned, action)?;
        Ok(outcome)
    }

    /// Records that a guard is about to be dropped, which releases its lock with no outcome to see.
    pub(crate) fn note_drop(
        &self,
        lock: &ArenaLock,
        guard: &LockGuard,
    ) -> Result<(), RecorderFull> {
        let (now, token, outcome) = (self.arena.recorder.now(), token(guard), Released::Unknown);
        self.record(lock, now, now, Action::Release { token, outcome })
    }

    /// Takes a lock once more and gives that back. A grant shows that the token was valid. Says what went
    /// wrong, if something did.
    pub(crate) async fn take_again(
        &self,
        lock: &ArenaLock,
        mode: Mode,
        guard: &LockGuard,
    ) -> Result<Option<Acquired>, RecorderFull> {
        let Some(owner) = &self.owner else {
            return Ok(None);
        };
        let request = self.session.lock(&lock.name).mode(sdk_mode(mode));
        let invoked = self.arena.recorder.now();
        let again = timeout(PATIENCE, request.owner(owner).try_().acquire()).await;
        let returned = self.arena.recorder.now();
        let again = match again {
            Ok(Ok(again)) => again,
            Ok(Err(error)) => return Ok(Some(acquired(&error))),
            Err(_elapsed) => return Ok(Some(Acquired::Unanswered)),
        };
        let (token, valid) = (token(guard), again.token() == guard.token());
        self.record(lock, invoked, returned, Action::Validate { token, valid })?;
        match timeout(PATIENCE, again.release()).await {
            Ok(Ok(_holds)) => Ok(None),
            Ok(Err(ReleaseError::SessionLost(_))) => Ok(Some(Acquired::SessionGone)),
            Ok(Err(_)) | Err(_) => Ok(Some(Acquired::Unknown)),
        }
    }

    /// Makes a shared hold exclusive: one hold ends, and another begins. Says why it is not known whether it did.
    pub(crate) async fn upgrade(
        &self,
        lock: &ArenaLock,
        guard: &mut LockGuard,
    ) -> Result<Option<Acquired>, RecorderFull> {
        let (old, limit) = (token(guard), UPGRADE);
        let invoked = self.arena.recorder.now();
        let wait = lockstep_client::Wait::AtMost(limit);
        let answer = timeout(PATIENCE, guard.upgrade(wait)).await;
        let returned = self.arena.recorder.now();
        let (released, outcome) = match answer {
            Ok(Ok(new)) => (Released::Done, Acquired::Granted(Token(new.0))),
            Ok(Err(UpgradeError::SessionLost(_))) => (Released::SessionGone, Acquired::SessionGone),
            Ok(Err(UpgradeError::NoAnswer { .. })) => (Released::Unknown, Acquired::Unknown),
            Err(_elapsed) => (Released::Unanswered, Acquired::Unanswered),
            // It stays shared.
            Ok(Err(_)) => return Ok(Some(Acquired::Unavailable)),
        };
        let release = Action::Release {
            token: old,
            outcome: released,
        };
        self.record(lock, invoked, returned, release)?;
        let action = Action::Acquire {
            mode: Mode::Exclusive,
            wait: Wait::AtMost(limit),
            seen_waiting: None,
            outcome,
        };
        self.record(lock, invoked, returned, action)?;
        Ok(Some(outcome).filter(|outcome| !matches!(outcome, Acquired::Granted(_))))
    }

    /// Makes an exclusive hold shared. Says why it is not known whether it is.
    pub(crate) async fn downgrade(
        &self,
        lock: &ArenaLock,
        guard: &mut LockGuard,
    ) -> Result<Option<Acquired>, RecorderFull> {
        let token = token(guard);
        let invoked = self.arena.recorder.now();
        let answer = timeout(PATIENCE, guard.downgrade()).await;
        let returned = self.arena.recorder.now();
        let failed = match answer {
            Ok(Ok(_same)) => None,
            Ok(Err(DowngradeError::SessionLost(_))) => Some(Acquired::SessionGone),
            Ok(Err(_)) | Err(_) => Some(Acquired::Unknown),
        };
        let done = failed.is_none();
        self.record(lock, invoked, returned, Action::Downgrade { token, done })?;
        Ok(failed)
    }

    /// Asks the cluster whether a token is valid. If nobody answers, that says nothing.
    pub(crate) async fn validate(
        &self,
        client: &Client,
        lock: &ArenaLock,
        token: Token,
    ) -> Result<Option<bool>, RecorderFull> {
        let invoked = self.arena.recorder.now();
        let answer = client.validate(&lock.name, FencingToken(token.0)).await;
        let returned = self.arena.recorder.now();
        let Ok(valid) = answer else { return Ok(None) };
        self.record(lock, invoked, returned, Action::Validate { token, valid })?;
        Ok(Some(valid))
    }

    /// Gives a hold back.
    pub(crate) async fn release(
        &self,
        lock: &ArenaLock,
        guard: LockGuard,
    ) -> Result<Released, RecorderFull> {
        let token = token(&guard);
        let invoked = self.arena.recorder.now();
        let answer = timeout(PATIENCE, guard.release()).await;
        let returned = self.arena.recorder.now();
        let outcome = match answer {
            Ok(Ok(_holds)) => Released::Done,
            Ok(Err(error)) => released(&error),
            Err(_elapsed) => Released::Unanswered,
        };
        self.record(lock, invoked, returned, Action::Release { token, outcome })?;
        Ok(outcome)
    }

    /// Closes the session, which may be known to be lost.
    pub(crate) async fn close(&self, known_lost: bool) {
        let at = self.arena.recorder.now();
        let closed = timeout(PATIENCE, self.session.close()).await;
        let found_lost = matches!(closed, Ok(Err(CloseError::SessionLost(_))));
        let end = if known_lost || found_lost {
            SessionEnd::Lost
        } else {
            SessionEnd::Closed
        };
        self.arena.recorder.session_ended(EndedSession {
            client: self.client,
            session: self.session_id(),
            at,
            end,
        });
    }
}

/// The token of a guard, as the history has it.
pub(crate) fn token(guard: &LockGuard) -> Token {
    Token(guard.token().0)
}

const fn sdk_mode(mode: Mode) -> lockstep_client::Mode {
    match mode {
        Mode::Shared => lockstep_client::Mode::Shared,
        // Permits are asked for otherwise.
        Mode::Exclusive | Mode::Permit => lockstep_client::Mode::Exclusive,
    }
}

const fn sdk_wait(wait: Wait) -> lockstep_client::Wait {
    match wait {
        Wait::Try => lockstep_client::Wait::Try,
        Wait::AtMost(limit) => lockstep_client::Wait::AtMost(limit),
        Wait::Forever => lockstep_client::Wait::Forever,
    }
}

const fn acquired(error: &AcquireError) -> Acquired {
    match error {
        AcquireError::SessionLost(_) => Acquired::SessionGone,
        AcquireError::Unavailable { .. } => Acquired::Unavailable,
        AcquireError::WaitTimeout { .. } => Acquired::TimedOut,
        AcquireError::NoAnswer { .. } => Acquired::Unknown,
        AcquireError::InvalidName(_)
        | AcquireError::InvalidArgument { .. }
        | AcquireError::Deadlock { .. }
        | AcquireError::OtherUsage { .. }
        | AcquireError::OtherPermits { .. }
        | AcquireError::UpgradePending { .. }
        | AcquireError::UpgradeRequired { .. }
        | AcquireError::TooManyWaiters { .. }
        | AcquireError::TooManyHolds { .. }
        | AcquireError::Cancelled { .. }
        | AcquireError::Other(_) => Acquired::Refused,
    }
}

const fn released(error: &ReleaseError) -> Released {
    match error {
        ReleaseError::SessionLost(_) => Released::SessionGone,
        ReleaseError::StaleToken { .. } => Released::Stale,
        ReleaseError::NoAnswer { .. } => Released::Unknown,
        ReleaseError::Other(_) => Released::Refused,
    }
}
