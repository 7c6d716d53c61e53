//! Taking locks.
//!
//! Invariants: an acquisition ends with all its locks granted or with none of them taken by it;
//! an owner has at most one hold of a lock, which it may take again, past every queue.

use super::{
    Holdings, Locks, Step,
    once::{Kind, fingerprint},
};
use crate::{
    locks::{
        change::ChangeKind,
        command::LockSpec,
        lock::{Hold, Lock, MAX_HOLDS, MAX_WAITERS, ReentryError, Waiter},
        mode::Mode,
        reply::{Grant, Kernel, LockRefusal, LockReply, Outcome, Refusal, Reply},
        wait::{Acquisition, Goal},
    },
    types::{
        id::{FencingToken, LockName, Owner, Serial, SessionId},
        request::{RequestId, Wait},
        value::Value,
    },
};

/// Where an acquisition stands before the lock it takes next.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Turn {
    /// It comes now, behind all who wait.
    Arriving,
    /// It was at the head of the queue, and has left it.
    Head,
}

/// What became of taking one lock.
enum Taking {
    Taken,
    Blocked,
    Refused(Refusal),
}

impl ReentryError {
    /// The refusal that says so.
    fn of(self, name: &LockName) -> Refusal {
        let name = name.to_string();
        match self {
            Self::NeedsUpgrade => Refusal::Lock(LockRefusal::UpgradeRequired { name }),
            Self::TooMany => Refusal::Lock(LockRefusal::TooManyHolds {
                name,
                limit: MAX_HOLDS,
            }),
            Self::Limited => Refusal::Lock(LockRefusal::LimitedReentry { name }),
            Self::OtherPermits => Refusal::Lock(LockRefusal::OtherPermits { name }),
            Self::Upgrading => Refusal::Lock(LockRefusal::UpgradePending { name }),
        }
    }
}

fn unavailable(name: &LockName) -> Refusal {
    let name = name.to_string();
    Refusal::Lock(LockRefusal::Unavailable { name })
}

/// True if who comes first has to wait for others.
const fn waits_alone(mode: Mode) -> bool {
    match mode {
        Mode::Shared | Mode::Exclusive | Mode::Permits { .. } | Mode::Lead => false,
        Mode::Meet { parties } => parties > 1,
    }
}

/// The refusal if a lock is in use as something else.
fn other_usage(lock: &Lock, name: &LockName, mode: Mode) -> Option<Refusal> {
    let present = lock.usage().filter(|present| *present != mode.usage())?;
    let name = name.to_string();
    Some(Refusal::Lock(LockRefusal::OtherUsage { name, present }))
}

impl Locks {
    pub(super) fn acquire(
        &mut self,
        kernel: &mut Kernel,
        request: RequestId,
        owner: Owner,
        specs: Vec<LockSpec>,
        wait: Wait,
        value: Value,
    ) -> Outcome {
        let fingerprint = fingerprint(Kind::Acquire, &[&owner, &specs, &wait, &value]);
        let RequestId {
            session, serial, ..
        } = request;
        // Whoever names no owner is one of its own: the next unnamed acquisition waits for it.
        let owner = owner.or_of(serial);
        self.once(kernel, request, fingerprint, wait, |locks, kernel| {
            // A grant under a node's serial may have to be noted: see `hand_over`.
            if let [spec] = specs.as_slice()
                && !serial.is_ephemeral()
                && let Some(grant) = locks.acquire_idle(kernel, session, &owner, spec, &value)
            {
                return Step::Done(Reply::Lock(LockReply::Granted(vec![grant])));
            }
            let Some(acquisition) = Acquisition::new(owner, specs, value) else {
                let what = "an acquisition takes 1 to 64 locks of distinct names, or one barrier"
                    .to_owned();
                return Step::refused(Refusal::Malformed { what });
            };
            if wait == Wait::Try
                && let Some(refusal) = locks.obstacle(session, &acquisition)
            {
                return Step::refused(refusal);
            }
            locks.advance(kernel, session, serial, acquisition, Turn::Arriving)
        })
    }

    /// Why not all locks can be taken at once.
    fn obstacle(&self, session: SessionId, acquisition: &Acquisition) -> Option<Refusal> {
        let none = Holdings::new();
        let holdings = self.holdings.get(&session).unwrap_or(&none);
        acquisition.in_order().find_map(|LockSpec { name, mode }| {
            let mode = &match self.resized(name, *mode) {
                Ok(mode) => mode,
                Err(refusal) => return Some(refusal),
            };
            let Some(lock) = self.table.get(name) else {
                return waits_alone(*mode).then(|| unavailable(name));
            };
            if let Some(refusal) = other_usage(lock, name, *mode) {
                return Some(refusal);
            }
            if let Mode::Meet { parties } = mode {
                return (!lock.is_met_by_one_more(*parties)).then(|| unavailable(name));
            }
            match holdings.get(&(name.clone(), acquisition.owner.clone())) {
                Some(token) if self.limits.is_limited(*token) => {
                    Some(ReentryError::Limited.of(name))
                }
                Some(token) => lock
                    .check_reentry(*token, *mode)
                    .err()
                    .map(|error| error.of(name)),
                None if lock.is_open_to(*mode) => None,
                None => Some(unavailable(name)),
            }
        })
    }

    /// Takes one lock after another, until all are taken, one is not free, or one is refused.
    pub(super) fn advance(
        &mut self,
        kernel: &mut Kernel,
        session: SessionId,
        serial: Serial,
        mut acquisition: Acquisition,
        mut turn: Turn,
    ) -> Step {
        while let Some(spec) = acquisition.next() {
            let name = &spec.name;
            let mode = match self.resized(name, spec.mode) {
                Ok(mode) => mode,
                Err(refusal) => {
                    self.give_back(kernel, session, &acquisition);
                    return Step::refused(refusal);
                }
            };
            let present = self.table.get(name);
            let refusal = present.and_then(|lock| other_usage(lock, name, mode));
            if let (None, Mode::Meet { parties }) = (&refusal, mode) {
                return self.meet(kernel, session, serial, acquisition, parties);
            }
            let taking = match refusal {
                Some(refusal) => Taking::Refused(refusal),
                None => self.take(kernel, session, &acquisition, name, mode, turn),
            };
            let refusal = match taking {
                Taking::Taken => {
                    acquisition.taken += 1;
                    turn = Turn::Arriving;
                    continue;
                }
                Taking::Refused(refusal) => refusal,
                Taking::Blocked => {
                    let waiter = Waiter {
                        session,
                        serial,
                        owner: acquisition.owner.clone(),
                        mode,
                        since: kernel.wall(),
                    };
                    let enqueue = |lock: &mut Lock| lock.enqueue(waiter);
                    let (lock, allocated) = (self.table.get_mut(name), &mut self.allocated);
                    match lock.and_then(|lock| lock.change(name, allocated, enqueue)) {
                        Some(arrival) => {
                            return Step::Wait(Goal::Acquire {
                                acquisition,
                                arrival,
                            });
                        }
                        None => {
                            let name = name.to_string();
                            Refusal::Lock(LockRefusal::TooManyWaiters {
                                name,
                                limit: MAX_WAITERS,
                            })
                        }
                    }
                }
            };
            self.give_back(kernel, session, &acquisition);
            return Step::refused(refusal);
        }
        Step::Done(self.hand_over(kernel, session, serial, &acquisition))
    }

    /// Takes one lock for an acquisition under way.
    fn take(
        &mut self,
        kernel: &Kernel,
        session: SessionId,
        acquisition: &Acquisition,
        name: &LockName,
        mode: Mode,
        turn: Turn,
    ) -> Taking {
        let Acquisition { owner, value, .. } = acquisition;
        let key = (self.shared_name(name), owner.clone());
        if let Some(&own) = self.holdings.get(&session).and_then(|it| it.get(&key)) {
            if self.limits.is_limited(own) {
                return Taking::Refused(ReentryError::Limited.of(name));
            }
            return match self.table.get_mut(name).map(|it| it.reenter(own, mode)) {
                Some(Ok(())) => Taking::Taken,
                Some(Err(error)) => Taking::Refused(error.of(name)),
                None => Taking::Blocked,
            };
        }
        let lock = self.table.get_or_default(name);
        let is_free = match turn {
            Turn::Arriving => lock.is_open_to(mode),
            Turn::Head => lock.held.admits(mode),
        };
        let token = self.last_token.next();
        let hold = Hold {
            session,
            owner: owner.clone(),
            since: kernel.wall(),
            granted: 0,
            pending: 1,
            permits: match mode {
                Mode::Permits { count, .. } => count,
                Mode::Shared | Mode::Exclusive | Mode::Meet { .. } | Mode::Lead => 1,
            },
            value: value.clone(),
        };
        let counts = (&mut self.allocated, &mut self.values);
        if !(is_free && lock.add_hold(name, counts, mode, token, hold)) {
            return Taking::Blocked;
        }
        self.last_token = token;
        self.add_holding(session, key, token);
        self.note(kernel, ChangeKind::Acquired, name, token);
        Taking::Taken
    }

    /// Makes what an acquisition has taken its client's: the end of a successful one.
    fn hand_over(
        &mut self,
        kernel: &mut Kernel,
        session: SessionId,
        serial: Serial,
        acquisition: &Acquisition,
    ) -> Reply {
        let mut grants = Vec::with_capacity(acquisition.locks.len());
        for LockSpec { name, mode } in &acquisition.locks {
            let Some((lock, token)) = self.own_hold(session, &acquisition.owner, name) else {
                continue;
            };
            let held = lock.held.get(token);
            let mode = held
                .and_then(|hold| lock.held.mode_of(hold))
                .unwrap_or(*mode);
            let Some(hold) = lock.held.get_mut(token) else {
                continue;
            };
            hold.pending = hold.pending.saturating_sub(1);
            hold.granted = hold.granted.saturating_add(1);
            grants.push(Grant {
                name: name.clone(),
                mode,
                token,
                holds: hold.granted,
            });
        }
        // An unnamed owner has nothing else: its name says what to undo.
        if serial.is_ephemeral() && acquisition.owner != Owner::default().or_of(serial) {
            let tokens = grants.iter().map(|grant| grant.token).collect();
            kernel.note_grant(session, serial, tokens);
        }
        Reply::Lock(LockReply::Granted(grants))
    }

    /// Undoes what an acquisition has taken.
    pub(super) fn give_back(
        &mut self,
        kernel: &Kernel,
        session: SessionId,
        acquisition: &Acquisition,
    ) {
        for LockSpec { name, .. } in acquisition.taken() {
            let Some((lock, token)) = self.own_hold(session, &acquisition.owner, name) else {
                continue;
            };
            if let Some(hold) = lock.held.get_mut(token) {
                hold.pending = hold.pending.saturating_sub(1);
            }
            self.drop_if_unused(kernel, name, token);
        }
    }

    /// An owner's hold of a lock.
    pub(super) fn own_hold(
        &mut self,
        session: SessionId,
        owner: &Owner,
        name: &LockName,
    ) -> Option<(&mut Lock, FencingToken)> {
        let holdings = self.holdings.get(&session)?;
        let token = holdings.get(&(name.clone(), owner.clone()))?;
        Some((self.table.get_mut(name)?, *token))
    }
}
