//! Telling those who watch.
//!
//! Invariant: a hold is removed here or by the fast path, and every way in which holds change is noted once.

use super::{Locks, reply::Kernel};
use crate::{
    locks::{
        change::{Change, ChangeKind, MAX_CHANGES},
        lock::{Hold, Lock},
        mode::Mode,
    },
    types::id::{FencingToken, LockName, Revision},
};

impl Locks {
    /// The number of the last change.
    pub(crate) const fn revision(&self) -> Revision {
        self.revision
    }

    /// The present holds of a lock, as changes of the present revision.
    pub(crate) fn present(&self, kernel: &Kernel, name: &LockName) -> Vec<Change> {
        let lock = self.table.get(name);
        lock.into_iter()
            .flat_map(|lock| self.holds_of(kernel, name, lock))
            .collect()
    }

    /// As [`Locks::present`], of locks whose names begin so, by name, after one: of whole locks, until there
    /// are `enough` holds or no more locks.
    pub(crate) fn present_with_prefix(
        &self,
        kernel: &Kernel,
        prefix: &str,
        after: Option<&LockName>,
        enough: usize,
    ) -> Vec<Change> {
        let mut present = Vec::new();
        for (name, lock) in self.with_prefix(prefix, after) {
            if present.len() >= enough {
                break;
            }
            present.extend(self.holds_of(kernel, name, lock));
        }
        present
    }

    fn holds_of<'a>(
        &'a self,
        kernel: &'a Kernel,
        name: &'a LockName,
        lock: &'a Lock,
    ) -> impl Iterator<Item = Change> + 'a {
        lock.held.iter().filter_map(|(token, hold)| {
            let mode = lock.held.mode_of(hold)?;
            Some(self.change(kernel, ChangeKind::Present, name, token, hold, mode))
        })
    }

    /// Notes a change of a hold that is there.
    pub(super) fn note(
        &mut self,
        kernel: &Kernel,
        kind: ChangeKind,
        name: &LockName,
        token: FencingToken,
    ) {
        let Some(lock) = self.table.get(name) else {
            return;
        };
        let Some((hold, mode)) = lock
            .held
            .get(token)
            .and_then(|hold| Some((hold, lock.held.mode_of(hold)?)))
        else {
            return;
        };
        let change = self.change(kernel, kind, name, token, hold, mode);
        self.publish(change);
    }

    /// Takes a hold from its lock; not from its session.
    pub(super) fn remove_hold(
        &mut self,
        kernel: &Kernel,
        name: &LockName,
        token: FencingToken,
    ) -> Option<Hold> {
        let lock = self.table.get_mut(name)?;
        let mode = lock.held.mode_of(lock.held.get(token)?)?;
        let hold = lock.change(name, &mut self.allocated, |it| it.held.remove(token))?;
        self.allocated.subtract(hold.memory());
        self.values.remove(&hold.value);
        self.limits.remove(token);
        let change = self.change(kernel, ChangeKind::Released, name, token, &hold, mode);
        self.publish(change);
        Some(hold)
    }

    pub(super) fn change(
        &self,
        kernel: &Kernel,
        kind: ChangeKind,
        name: &LockName,
        token: FencingToken,
        hold: &Hold,
        mode: Mode,
    ) -> Change {
        Change {
            revision: self.revision,
            at: kernel.wall(),
            name: name.clone(),
            kind,
            session: hold.session,
            owner: hold.owner.clone(),
            mode,
            token,
            value: hold.value.clone(),
        }
    }

    pub(super) fn publish(&mut self, change: Change) {
        self.revision = self.revision.next();
        let revision = self.revision;
        if self.changes.len() == MAX_CHANGES {
            self.changes.pop_front();
        }
        self.changes.push_back(Change { revision, ..change });
    }
}
