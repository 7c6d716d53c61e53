//! Fast paths for a lock that nobody else holds or waits for: one search of the table, where the general paths take four
//! to acquire and eight to release.
//!
//! Invariant: state, reply and changes are exactly those of the general paths. Such a lock has
//! no queue to settle and no cycle to break. Where a fast path does not apply, it changes nothing.

use super::{
    Locks,
    change::ChangeKind,
    command::LockSpec,
    lock::{Hold, Lock},
    mode::Mode,
    reply::{Grant, Kernel},
};
use crate::types::{
    id::{FencingToken, LockName, Owner, SessionId},
    value::Value,
};

impl Locks {
    /// Grants an idle lock. Semaphores have records, and barriers wait, so both take the general path.
    pub(super) fn acquire_idle(
        &mut self,
        kernel: &Kernel,
        session: SessionId,
        owner: &Owner,
        spec: &LockSpec,
        value: &Value,
    ) -> Option<Grant> {
        let (name, mode) = (&spec.name, spec.mode);
        if !matches!(mode, Mode::Exclusive | Mode::Shared | Mode::Lead) {
            return None;
        }
        let token = self.last_token.next();
        let hold = Hold {
            session,
            owner: owner.clone(),
            since: kernel.wall(),
            granted: 1,
            pending: 0,
            permits: 1,
            value: value.clone(),
        };
        let change = self.change(kernel, ChangeKind::Acquired, name, token, &hold, mode);
        let lock = self.table.get_or_default(name);
        let counts = (&mut self.allocated, &mut self.values);
        if !(lock.is_idle() && lock.add_hold(name, counts, mode, token, hold)) {
            return None;
        }
        self.last_token = token;
        self.add_holding(session, (name.clone(), owner.clone()), token);
        self.publish(change);
        Some(Grant {
            name: name.clone(),
            mode,
            token,
            holds: 1,
        })
    }

    /// Releases a grant if that leaves its lock idle.
    pub(super) fn release_last(
        &mut self,
        kernel: &Kernel,
        session: SessionId,
        name: &LockName,
        token: FencingToken,
    ) -> bool {
        let is_last =
            |hold: &Hold| hold.session == session && (hold.granted, hold.pending) == (1, 0);
        let Some(owner) = self.remove_uncontended(kernel, name, token, is_last) else {
            return false;
        };
        self.remove_holding(session, &(name.clone(), owner));
        true
    }

    /// Removes a hold that meets a condition together with its lock, if that leaves the lock idle. Returns its owner, whose
    /// session still lists it.
    pub(super) fn remove_uncontended(
        &mut self,
        kernel: &Kernel,
        name: &LockName,
        token: FencingToken,
        condition: impl FnOnce(&Hold) -> bool,
    ) -> Option<Owner> {
        let becomes_idle = |lock: &Lock| {
            lock.held.count() == 1
                && lock.queued() == 0
                && lock.upgrader.is_none()
                && lock.held.get(token).is_some_and(condition)
        };
        let lock = self.table.remove_if(name, becomes_idle)?;
        self.limits.remove(token);
        let hold = lock.held.get(token)?;
        self.allocated.subtract(lock.memory(name) + hold.memory());
        self.values.remove(&hold.value);
        let mode = lock.held.mode_of(hold)?;
        let change = self.change(kernel, ChangeKind::Released, name, token, hold, mode);
        self.publish(change);
        Some(hold.owner.clone())
    }
}
