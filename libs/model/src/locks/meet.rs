//! Barriers: locks at which a number of parties meet.
//!
//! Invariant: fewer parties wait at a barrier than it takes to pass. When the last one arrives, all
//! pass at once, under one token, greater than that of the previous round. A party that leaves
//! before (by timeout, cancellation or the end of its session) has not arrived, and disturbs nobody
//! else.

use super::{Locks, Step};
use crate::{
    locks::{
        lock::{Lock, MAX_WAITERS, Waiter},
        mode::Mode,
        reply::{Grant, Kernel, LockRefusal, LockReply, Refusal, Reply},
        wait::{Acquisition, Goal},
    },
    types::id::{FencingToken, LockName, Serial, SessionId},
};

impl Lock {
    /// True if one more party completes the barrier.
    pub(super) fn is_met_by_one_more(&self, parties: u32) -> bool {
        self.queued().saturating_add(1) >= parties as usize
    }
}

impl Locks {
    /// Arrives at a barrier.
    pub(super) fn meet(
        &mut self,
        kernel: &mut Kernel,
        session: SessionId,
        serial: Serial,
        acquisition: Acquisition,
        parties: u32,
    ) -> Step {
        let Some(spec) = acquisition.next() else {
            return Step::Done(Reply::Lock(LockReply::Granted(Vec::new())));
        };
        let name = spec.name.clone();
        let mode = Mode::Meet { parties };
        let lock = self.table.get_or_default(&name);
        if lock.is_met_by_one_more(parties) {
            return Step::Done(self.pass(kernel, &name, mode));
        }
        let waiter = Waiter {
            session,
            serial,
            owner: acquisition.owner.clone(),
            mode,
            since: kernel.wall(),
        };
        match lock.change(&name, &mut self.allocated, |it| it.enqueue(waiter)) {
            Some(arrival) => Step::Wait(Goal::Acquire {
                acquisition,
                arrival,
            }),
            None => Step::refused(Refusal::Lock(LockRefusal::TooManyWaiters {
                name: name.to_string(),
                limit: MAX_WAITERS,
            })),
        }
    }

    /// Lets all waiting parties pass, and returns the answer for the last one.
    fn pass(&mut self, kernel: &mut Kernel, name: &LockName, mode: Mode) -> Reply {
        let token: FencingToken = self.last_token.next();
        self.last_token = token;
        let passed = Reply::Lock(LockReply::Granted(vec![Grant {
            name: name.clone(),
            mode,
            token,
            holds: 0,
        }]));
        while let Some(lock) = self.table.get_mut(name)
            && let Some(waiter) = lock.change(name, &mut self.allocated, Lock::pop)
        {
            let Waiter {
                session, serial, ..
            } = waiter;
            if self.take_wait(session, serial).is_some() {
                kernel.complete(session, serial, passed.clone());
            }
        }
        self.changed.push_back(name.clone());
        passed
    }
}
