//! Answering questions about locks.
//!
//! Invariant: an answer is bounded, whatever was asked for: lists are pages ([`crate::types::page`]), and of a
//! lock the first [`MAX_LISTED_HOLDERS`] holders and [`MAX_LISTED_WAITERS`] waiters are listed.

use std::{collections::BTreeSet, ops::Bound};

use super::{
    Locks,
    lock::Lock,
    mode::Mode,
    query::{
        HolderView, LockAnswer, LockQuery, LockView, MAX_LISTED_HOLDERS, MAX_LISTED_WAITERS,
        WaiterView,
    },
    reply::Kernel,
    wait::{Goal, WaitKey},
};
use crate::types::{
    id::{FencingToken, LockName, SessionId},
    page::Page,
};

impl Locks {
    /// Answers a question from the present state.
    pub(crate) fn query(&self, kernel: &Kernel, query: &LockQuery) -> LockAnswer {
        match query {
            LockQuery::Lock { name } => LockAnswer::Lock(match self.table.get(name) {
                Some(lock) => self.view_lock(name, lock),
                None => self.view_lock(name, &Lock::default()),
            }),
            LockQuery::Locks {
                prefix,
                after,
                limit,
            } => LockAnswer::Locks(self.view_locks(prefix, after.as_ref(), *limit)),
            LockQuery::Validate {
                name,
                token,
                session,
            } => LockAnswer::Valid(self.is_valid(name, *token, *session)),
            LockQuery::Waits { parties, turn } => {
                let waits = parties.iter();
                let waits = waits.flat_map(|party| self.blocked(kernel, party, *turn));
                LockAnswer::Waits(waits.collect())
            }
            LockQuery::Stand { edges } => {
                LockAnswer::Stand(edges.iter().all(|edge| self.stands(edge)))
            }
            LockQuery::Deadlocks => LockAnswer::Deadlocks {
                count: self.deadlock_count,
                last: self.deadlocks.iter().cloned().collect(),
            },
            LockQuery::Records {
                prefix,
                after,
                limit,
            } => LockAnswer::Records(self.list_records(prefix, after.as_ref(), *limit)),
            LockQuery::Revision => LockAnswer::Revision(self.revision()),
            LockQuery::OfSession { session, limit } => {
                LockAnswer::Locks(self.view_locks_of(*session, *limit))
            }
        }
    }

    /// See [`crate::Shard::waits_after`].
    pub(crate) fn waits_after(
        &self,
        after: Option<WaitKey>,
        limit: usize,
    ) -> Vec<(WaitKey, Vec<LockName>)> {
        let first = after.map_or(Bound::Unbounded, Bound::Excluded);
        let waits = self.waits.range_from(first.as_ref()).take(limit);
        let names = |goal: &Goal| match goal {
            Goal::Acquire { acquisition, .. } => {
                let locks = acquisition.locks.iter();
                locks.map(|spec| spec.name.clone()).collect()
            }
            Goal::Upgrade { name, .. } => vec![name.clone()],
        };
        waits.map(|(key, wait)| (*key, names(&wait.goal))).collect()
    }

    /// See [`crate::Shard::contended_locks`].
    pub(crate) fn contended(
        &self,
        after: Option<WaitKey>,
    ) -> impl Iterator<Item = (WaitKey, &LockName, usize)> {
        let first = after.map_or(Bound::Unbounded, Bound::Excluded);
        let waits = self.waits.range_from(first.as_ref());
        waits.filter_map(|(key, wait)| {
            let name = wait.goal.lock()?;
            let lock = self.table.get(name)?;
            let waiters = lock.queued() + usize::from(lock.upgrader.is_some());
            Some((*key, name, waiters))
        })
    }

    fn is_valid(&self, name: &LockName, token: FencingToken, session: Option<SessionId>) -> bool {
        let hold = self.table.get(name).and_then(|lock| lock.held.get(token));
        hold.is_some_and(|hold| session.is_none_or(|session| session == hold.session))
    }

    fn view_locks(&self, prefix: &str, after: Option<&LockName>, limit: u32) -> Page<LockView> {
        let locks = self.with_prefix(prefix, after);
        let locks = locks.map(|(name, lock)| self.view_lock(name, lock));
        Page::of(locks, limit)
    }

    fn view_locks_of(&self, session: SessionId, limit: u32) -> Page<LockView> {
        let held = self.holdings.get(&session).into_iter().flatten();
        let held = held.map(|((name, _), _)| name);
        let waits = self.waits_of(session);
        let waited_for = waits.filter_map(|(_, wait)| wait.goal.lock());
        let names: BTreeSet<&LockName> = held.chain(waited_for).collect();
        let locks = names.into_iter();
        let locks = locks.filter_map(|name| Some(self.view_lock(name, self.table.get(name)?)));
        Page::of(locks, limit)
    }

    /// The locks whose names begin so, by name, after one.
    pub(super) fn with_prefix(
        &self,
        prefix: &str,
        after: Option<&LockName>,
    ) -> impl Iterator<Item = (&LockName, &Lock)> {
        let first = match after {
            Some(after) if after.as_str() >= prefix => Some(Bound::Excluded(after.clone())),
            Some(_) | None => match LockName::new(prefix) {
                Ok(prefix) => Some(Bound::Included(prefix)),
                Err(_) if prefix.is_empty() => Some(Bound::Unbounded),
                // No lock can have such a name.
                Err(_) => None,
            },
        };
        let locks = first.map(|first| self.table.range_from(first.as_ref()));
        let locks = locks.into_iter().flatten();
        locks.take_while(move |(name, _)| name.as_str().starts_with(prefix))
    }

    fn view_lock(&self, name: &LockName, lock: &Lock) -> LockView {
        let holders = lock.held.iter().filter_map(|(token, hold)| {
            Some(HolderView {
                session: hold.session,
                owner: hold.owner.clone(),
                mode: lock.held.mode_of(hold)?,
                token,
                holds: hold.count(),
                since: hold.since,
                value: hold.value.clone(),
            })
        });
        let upgrader = lock.upgrader.iter().map(|upgrader| WaiterView {
            session: upgrader.session,
            owner: lock
                .held
                .get(upgrader.token)
                .map(|hold| hold.owner.clone())
                .unwrap_or_default(),
            mode: Mode::Exclusive,
            upgrade: true,
            since: upgrader.since,
        });
        let queue = lock.queue().map(|waiter| WaiterView {
            session: waiter.session,
            owner: waiter.owner.clone(),
            mode: waiter.mode,
            upgrade: false,
            since: waiter.since,
        });
        let waiter_count = lock.queued() + usize::from(lock.upgrader.is_some());
        LockView {
            name: name.clone(),
            holders: holders.take(MAX_LISTED_HOLDERS).collect(),
            holder_count: u32::try_from(lock.held.count()).unwrap_or(u32::MAX),
            waiters: upgrader.chain(queue).take(MAX_LISTED_WAITERS).collect(),
            waiter_count: u32::try_from(waiter_count).unwrap_or(u32::MAX),
        }
    }
}
