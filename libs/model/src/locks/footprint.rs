//! Estimates the memory that locks take.
//!
//! A lock keeps its name once, and a shard each value of its holds. Other names, and the values of waiting requests, count at
//! each use, although they may be shared for now.
//!
//! Invariant: the estimate follows from the replicated state alone, but is no part of it, and no command depends on it.

use std::collections::{BTreeMap, btree_map::Entry};

use super::{
    Holdings, Locks,
    command::LockSpec,
    lock::{Arrival, Held, Hold, Lock, Waiter},
    mode::Mode,
    record::LockRecord,
    wait::{Goal, WaitKey, WaitingRequest},
};
use crate::{
    collections::allocation::{Tally, entry, free_if_empty, list, map, shared, small_text},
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

/// The values of a shard's holds, each with the number of holds that share it. Locks that are acquired together have one
/// value, but only equal bytes show that after a snapshot. So equal values are always shared.
#[derive(Clone, Debug)]
pub(super) struct SharedValues {
    holds: BTreeMap<Value, u64>,
    allocated: Tally,
}

impl SharedValues {
    pub(super) const fn new() -> Self {
        Self {
            holds: BTreeMap::new(),
            allocated: Tally(0),
        }
    }

    /// Counts one more hold of a value, and returns the copy that it is to keep.
    pub(super) fn add(&mut self, value: &Value) -> Value {
        if *value == Value::EMPTY {
            return Value::EMPTY;
        }
        let entry = self.holds.entry(value.clone());
        let shared = entry.key().clone();
        let holds = entry.or_default();
        self.allocated
            .add(if *holds == 0 { of_value(value) } else { 0 });
        *holds += 1;
        shared
    }

    pub(super) fn remove(&mut self, value: &Value) {
        if *value == Value::EMPTY {
            return;
        }
        let holds = self.holds.get_mut(value);
        debug_assert!(holds.is_some(), "each hold's value is counted");
        match holds {
            Some(holds) if *holds > 1 => *holds -= 1,
            Some(_) | None => {
                self.holds.remove(value);
                self.allocated.subtract(of_value(value));
                free_if_empty(&mut self.holds);
            }
        }
    }

    /// One hold's part of a value.
    fn part_of(&self, value: &Value) -> u64 {
        let holds = self.holds.get(value);
        holds.map_or(0, |holds| of_value(value) / holds)
    }

    fn memory(&self) -> u64 {
        map::<Value, u64>(self.holds.len()) + self.allocated.0
    }
}

impl Hold {
    /// Of its owner. Its value counts among the [`SharedValues`].
    pub(super) fn memory(&self) -> u64 {
        small_text(self.owner.as_str())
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
        (allocated, values): (&mut Tally, &mut SharedValues),
        mode: Mode,
        token: FencingToken,
        hold: Hold,
    ) -> bool {
        let (bytes, has_value) = (hold.memory(), hold.value != Value::EMPTY);
        let is_added = self.change(name, allocated, |it| it.held.add(mode, token, hold));
        allocated.add(if is_added { bytes } else { 0 });
        if is_added
            && has_value
            && let Some(hold) = self.held.get_mut(token)
        {
            hold.value = values.add(&hold.value);
        }
        is_added
    }

    /// Unlike [`Held::iter`], it allocates nothing.
    fn holds(&self) -> impl Iterator<Item = &Hold> {
        let (one, many) = match &self.held {
            Held::Free => (None, None),
            Held::Exclusive(_, hold) | Held::Led(_, hold) => (Some(hold), None),
            Held::Shared(holds) | Held::Permits { holds, .. } => (None, Some(holds.values())),
        };
        one.into_iter().chain(many.into_iter().flatten())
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
            + self.values.memory()
            + self.allocated.0
    }

    /// Most of that memory, in parts that each belong to a name. A name may come more than once.
    pub(crate) fn memory_by_name(&self) -> impl Iterator<Item = (&LockName, u64)> {
        let locks = self.table.iter().map(|(name, lock)| {
            let holdings = lock.held.count() as u64 * entry::<HoldingKey, FencingToken>();
            let of_hold = |hold: &Hold| hold.memory() + self.values.part_of(&hold.value);
            let own = lock.memory(name) + lock.holds().map(of_hold).sum::<u64>();
            (name, entry::<LockName, Lock>() + holdings + own)
        });
        let waits = self.waits.values().filter_map(|wait| {
            let bytes = entry::<WaitKey, WaitingRequest>() + wait.memory();
            Some((wait.goal.lock()?, bytes))
        });
        let records = self.records.iter().map(|(name, record)| {
            let bytes = entry::<LockName, LockRecord>() + small_text(name.as_str());
            (name, bytes + record.memory())
        });
        locks.chain(waits).chain(records)
    }

    /// Counts everything anew, after the state was replaced.
    pub(super) fn recount_memory(&mut self) {
        self.values = SharedValues::new();
        let locks = self.table.iter().map(|(name, lock)| {
            // The snapshot's decoder has shared them already.
            let holds = lock
                .holds()
                .inspect(|hold| drop(self.values.add(&hold.value)));
            lock.memory(name) + holds.map(Hold::memory).sum::<u64>()
        });
        let holdings = self.holdings.values().map(of_holdings);
        let waits = self.waits.values().map(WaitingRequest::memory);
        let records = self.records.iter();
        let records = records.map(|(name, record)| small_text(name.as_str()) + record.memory());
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
