//! Ends waits without a grant.
//!
//! Invariant: a withdrawn request keeps nothing of what it had taken, but an upgrader keeps its
//! shared hold. Nothing is granted to a request that the same command withdraws.

use super::Locks;
use crate::{
    locks::{
        reply::{Kernel, LockRefusal, Refusal, Reply},
        wait::Goal,
    },
    types::id::{LockName, Serial, SessionId},
};

impl Locks {
    pub(super) fn cancel_wait(
        &mut self,
        kernel: &mut Kernel,
        session: SessionId,
        serial: Serial,
        timed_out: bool,
    ) -> Reply {
        let Some(name) = self.withdraw(kernel, session, serial) else {
            return Reply::Refused(Refusal::Lock(LockRefusal::NoSuchWait));
        };
        let name = name.to_string();
        let refusal = match timed_out {
            true => LockRefusal::WaitTimedOut { name },
            false => LockRefusal::WaitCancelled { name },
        };
        kernel.complete(session, serial, Reply::Refused(Refusal::Lock(refusal)));
        Reply::Done
    }

    pub(super) fn expire_waits(&mut self, kernel: &mut Kernel) {
        while let Some(&(deadline, session, serial)) = self.deadlines.first()
            && deadline <= kernel.now()
        {
            self.deadlines.pop_first();
            if let Some(name) = self.withdraw(kernel, session, serial) {
                let refusal = Refusal::Lock(LockRefusal::WaitTimedOut {
                    name: name.to_string(),
                });
                kernel.complete(session, serial, Reply::Refused(refusal));
            }
        }
    }

    /// Removes a waiting request from its queue, and releases what it had taken. Returns the lock
    /// that it waited for.
    pub(super) fn withdraw(
        &mut self,
        kernel: &Kernel,
        session: SessionId,
        serial: Serial,
    ) -> Option<LockName> {
        let wait = self.take_wait(session, serial)?;
        let name = match wait.goal {
            Goal::Acquire {
                acquisition,
                arrival,
            } => {
                let name = acquisition.next()?.name.clone();
                if let Some(lock) = self.table.get_mut(&name) {
                    lock.change(&name, &mut self.allocated, |it| it.dequeue(arrival));
                }
                self.give_back(kernel, session, &acquisition);
                name
            }
            Goal::Upgrade { name, .. } => {
                if let Some(lock) = self.table.get_mut(&name) {
                    lock.upgrader = None;
                }
                name
            }
        };
        self.changed.push_back(name.clone());
        Some(name)
    }
}
