//! Estimates the memory that locks take.
//!
//! A lock keeps its name once. Other names and values count at each use, although they may be shared for now.
//!
//! Invariant: the estimate follows from the replicated state alone, but is no part of it, and no command depends on it.

use std::collections::btree_map::Entry;

use super::{
    Holdings, Locks,
    command::LockSpec,
    lock::{Arrival, Held, Hold, Lock, Waiter},
    mode::Mode,
    record::LockRecord,
    wait::{Goal, WaitKey, WaitingRequest},
};
use crate::{
    collections::allocation::{Tally, entry, list, map, shared, small_text},
    types::{
        id::{FencingToken, LockName, Owner, Serial, SessionId, ShardTime, WaitEpoch},
        value::Value,
    },
};

type HoldingKey = (LockName, Owner);

fn of_value(value: &Value) -> u64 {
    match value.as_bytes().len() {
        0 => 0,
        len => shared(len),
    }
}

fn of_holdings(holdings: &Holdings) -> u64 {
    map::<HoldingKey, FencingToken>(holdings.len())
}

impl Hold {
    /// Of its owner and its value.
    pub(super) fn memory(&self) -> u64 {
        small_text(self.owner.as_str()) + of_value(&self.value)
    }
}

impl Lock {
    /// Of its name and its trees, without what its holds and waiters point to. An idle one is about to go, and counts
    /// nothing.
    pub(super) fn memory(&self, name: &LockName) -> u64 {
        let holds = match &self.held {
            Held::Free if self.queued() == 0 => return 0,
            Held::Free | Held::Exclusive(..) | Held::Led(..) => 0,
            Held::Shared(holds) | Held::Permits { holds, .. } => holds.len(),
        };
        small_text(name.as_str())
            + map::<FencingToken, Hold>(holds)
            + map::<Arrival, Waiter>(self.queued())
    }

    /// Makes a change to its holders or its queue, and counts it.
    pub(super) fn change<T>(
        &mut self,
        name: &LockName,
        allocated: &mut Tally,
        change: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let old = self.memory(name);
        let result = change(self);
        allocated.resize(old, self.memory(name));
        result
    }

    /// As [`Held::add`], and counts it.
    pub(super) fn add_hold(
        &mut self,
        name: &LockName,
        allocated: &mut Tally,
        mode: Mode,
        token: FencingToken,
        hold: Hold,
    ) -> bool {
        let bytes = hold.memory();
        let is_added = self.change(name, allocated, |it| it.held.add(mode, token, hold));
        allocated.add(if is_added { bytes } else { 0 });
        is_added
    }

    fn memory_of_holds(&self) -> u64 {
        match &self.held {
            Held::Free => 0,
            Held::Exclusive(_, hold) | Held::Led(_, hold) => hold.memory(),
            Held::Shared(holds) | Held::Permits { holds, .. } => {
                holds.values().map(Hold::memory).sum()
            }
        }
    }
}

impl WaitingRequest {
    /// Of what it asks for.
    pub(super) fn memory(&self) -> u64 {
        let acquisition = match &self.goal {
            Goal::Acquire { acquisition, .. } => acquisition,
            Goal::Upgrade { name, .. } => return small_text(name.as_str()),
        };
        let (specs, count) = (acquisition.locks.iter(), acquisition.locks.len());
        let names: u64 = specs.map(|spec| small_text(spec.name.as_str())).sum();
        let texts = small_text(acquisition.owner.as_str()) + of_value(&acquisition.value);
        list::<LockSpec>(count) + list::<u8>(count) + names + texts
    }
}

impl Locks {
    /// About how many bytes of memory it takes.
    pub(crate) fn memory(&self) -> u64 {
        map::<LockName, Lock>(self.table.len())
            + map::<SessionId, Holdings>(self.holdings.len())
            + map::<WaitKey, WaitingRequest>(self.waits.len())
            + map::<(ShardTime, SessionId, Serial), ()>(self.deadlines.len())
            + map::<WaitEpoch, WaitKey>(self.waiting.len())
            + map::<LockName, LockRecord>(self.records.len())
            + self.limits.memory()
            + self.allocated.0
    }

    /// Most of that memory, in parts that each belong to a name. A name may come more than once.
    pub(crate) fn memory_by_name(&self) -> impl Iterator<Item = (&LockName, u64)> {
        let locks = self.table.iter().map(|(name, lock)| {
            let holdings = lock.held.count() as u64 * entry::<HoldingKey, FencingToken>();
            let own = lock.memory(name) + lock.memory_of_holds();
            (name, entry::<LockName, Lock>() + holdings + own)
        });
        let waits = self.waits.values().filter_map(|wait| {
            let bytes = entry::<WaitKey, WaitingRequest>() + wait.memory();
            Some((wait.goal.lock()?, bytes))
        });
        let records = self.records.iter().map(|(name, _)| {
            let bytes = entry::<LockName, LockRecord>() + small_text(name.as_str());
            (name, bytes)
        });
        locks.chain(waits).chain(records)
    }

    /// Counts everything anew, after the state was replaced.
    pub(super) fn recount_memory(&mut self) {
        let locks = self.table.iter();
        let locks = locks.map(|(name, lock)| lock.memory(name) + lock.memory_of_holds());
        let holdings = self.holdings.values().map(of_holdings);
        let waits = self.waits.values().map(WaitingRequest::memory);
        let records = self.records.iter().map(|it| small_text(it.0.as_str()));
        self.allocated = Tally(locks.chain(holdings).chain(waits).chain(records).sum());
    }

    /// The copy of a name that its lock keeps, so that all holders share it.
    pub(super) fn shared_name(&self, name: &LockName) -> LockName {
        let is_allocated = small_text(name.as_str()) > 0;
        let stored = is_allocated.then(|| self.table.stored_key(name));
        stored.flatten().unwrap_or(name).clone()
    }

    /// Lists a hold with its session.
    pub(super) fn add_holding(&mut self, session: SessionId, key: HoldingKey, token: FencingToken) {
        let holdings = self.holdings.entry(session).or_default();
        let old = of_holdings(holdings);
        holdings.insert(key, token);
        self.allocated.resize(old, of_holdings(holdings));
    }

    pub(super) fn remove_holding(&mut self, session: SessionId, key: &HoldingKey) {
        let Entry::Occupied(mut holdings) = self.holdings.entry(session) else {
            return;
        };
        let old = of_holdings(holdings.get());
        holdings.get_mut().remove(key);
        self.allocated.resize(old, of_holdings(holdings.get()));
        if holdings.get().is_empty() {
            holdings.remove();
        }
    }

    pub(super) fn take_holdings(&mut self, session: SessionId) -> Holdings {
        let holdings = self.holdings.remove(&session).unwrap_or_default();
        self.allocated.subtract(of_holdings(&holdings));
        holdings
    }
}
