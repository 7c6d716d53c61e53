//! Breaking circles of waits.
//!
//! Invariant: when a command is done, no circle lies within this shard. A circle closes where a wait
//! begins, or where a party that waits elsewhere too is granted what others stand in line for: it is
//! enough to look from there. A wait that is aborted is exactly the one that was meant.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::Locks;
use crate::{
    locks::{
        deadlock::{
            self, Blocked, Deadlock, Edge, Holds, MAX_CYCLE, MAX_HOLDERS, MAX_PARTIES,
            MAX_REMEMBERED, Waits, first_named, words,
        },
        lock::{Hold, Lock},
        mode::Usage,
        reply::{Kernel, LockRefusal, Refusal, Reply},
        wait::{Goal, WaitingRequest},
    },
    types::id::{LockName, Owner, Party, Serial, SessionId, ShardTime, WaitEpoch},
};

impl Locks {
    /// Breaks all circles that a new wait has closed.
    pub(super) fn break_cycles_of_wait(
        &mut self,
        kernel: &mut Kernel,
        session: SessionId,
        serial: Serial,
    ) {
        if let Some(party) = self.party_of(session, serial) {
            self.break_cycles(kernel, &party);
        }
    }

    /// Breaks all circles that a grant has closed.
    pub(super) fn break_cycles_of_grant(
        &mut self,
        kernel: &mut Kernel,
        session: SessionId,
        owner: &Owner,
    ) {
        if self.waits_of(session).next().is_some() {
            let owner = owner.clone();
            self.break_cycles(kernel, &Party { session, owner });
        }
    }

    fn break_cycles(&mut self, kernel: &mut Kernel, party: &Party) {
        if !self.is_waited_for(party) {
            return;
        }
        // Each turn ends a wait.
        while let Some(cycle) = self.local_cycle(kernel, party) {
            let Some(Waits { party, serial, .. }) = deadlock::victim(&cycle) else {
                return;
            };
            let (victim, serial) = (party.session, *serial);
            self.abort(kernel, victim, serial, cycle);
        }
    }

    pub(super) fn abort_wait(
        &mut self,
        kernel: &mut Kernel,
        session: SessionId,
        serial: Serial,
        epoch: WaitEpoch,
        cycle: Vec<Edge>,
    ) -> Reply {
        if self.waiting.get(&epoch) != Some(&(session, serial)) {
            return Reply::Refused(Refusal::Lock(LockRefusal::NoSuchWait));
        }
        self.abort(kernel, session, serial, cycle);
        Reply::Done
    }

    fn abort(&mut self, kernel: &mut Kernel, session: SessionId, serial: Serial, cycle: Vec<Edge>) {
        let Some(victim) = self.party_of(session, serial) else {
            return;
        };
        let Some(name) = self.withdraw(kernel, session, serial) else {
            return;
        };
        let refusal = Refusal::Lock(LockRefusal::Deadlock {
            name: name.to_string(),
            cycle: words(&cycle),
        });
        kernel.complete(session, serial, Reply::Refused(refusal));
        self.deadlock_count = self.deadlock_count.saturating_add(1);
        if self.deadlocks.len() >= MAX_REMEMBERED {
            self.deadlocks.pop_front();
        }
        self.deadlocks.push_back(Deadlock {
            at: kernel.wall(),
            victim,
            name,
            cycle,
        });
    }

    /// The shortest circle through a party, all of whose waits are in this shard, of at most [`MAX_CYCLE`].
    ///
    /// Breadth first along the holders that wait here too: the others cannot be in it. The holders of each
    /// lock are gone through once, whatever their number.
    fn local_cycle(&self, kernel: &Kernel, party: &Party) -> Option<Vec<Edge>> {
        // By which edge each party was come to.
        let mut came_by: BTreeMap<Party, Edge> = BTreeMap::new();
        let mut seen: BTreeSet<&LockName> = BTreeSet::new();
        let mut next = VecDeque::from([party.clone()]);
        while let Some(waiter) = next.pop_front() {
            for (wait, name, lock) in self.waits_for_locks(kernel, &waiter) {
                if waiter != *party
                    && let Some(holder) = self.hold_of(party, name, lock)
                {
                    return path(came_by, party, Edge { wait, holder });
                }
                if !seen.insert(name) {
                    continue;
                }
                for holder in holders(lock) {
                    let is_new = holder.party != *party && !came_by.contains_key(&holder.party);
                    let waits = self.waits_of(holder.party.session).next().is_some();
                    if is_new && waits && came_by.len() < MAX_PARTIES {
                        next.push_back(holder.party.clone());
                        let wait = wait.clone();
                        came_by.insert(holder.party.clone(), Edge { wait, holder });
                    }
                }
            }
        }
        None
    }

    /// The hold for which those wait who wait for the lock, if it is this party's.
    fn hold_of(&self, party: &Party, name: &LockName, lock: &Lock) -> Option<Holds> {
        let holdings = self.holdings.get(&party.session)?;
        let token = *holdings.get(&(name.clone(), party.owner.clone()))?;
        let party = party.clone();
        all_keep_out(lock).then_some(Holds { party, token })
    }

    /// True if somebody waits for what a party holds here: else no circle can go through it.
    fn is_waited_for(&self, party: &Party) -> bool {
        let Some(holdings) = self.holdings.get(&party.session) else {
            return false;
        };
        let own = holdings.keys().filter(|(_, owner)| *owner == party.owner);
        let mut locks = own.filter_map(|(name, _)| self.table.get(name));
        locks.any(|lock| lock.queued() > 0 || lock.upgrader.is_some())
    }

    /// What a party waits for here, and for whom; of a lock with many holders those whose `turn` it is.
    pub(super) fn blocked(&self, kernel: &Kernel, party: &Party, turn: u32) -> Vec<Blocked> {
        let waits = self.waits_for_locks(kernel, party);
        let blocked = waits.map(|(wait, name, lock)| {
            let holders = named(name, lock, turn).filter(|holder| holder.party != *party);
            Blocked {
                wait,
                holders: holders.collect(),
            }
        });
        blocked.collect()
    }

    /// The waits of a party here, and their locks.
    fn waits_for_locks<'a, 'p>(
        &'a self,
        kernel: &'p Kernel,
        party: &'p Party,
    ) -> impl Iterator<Item = (Waits, &'a LockName, &'a Lock)> {
        self.waits_of(party.session)
            .filter(|(_, wait)| self.owner_of(wait) == Some(&party.owner))
            .filter_map(|((_, serial), wait)| {
                let name = wait.goal.lock()?;
                let lock = self.table.get(name)?;
                let (priority, opened) = kernel.rank(party.session)?;
                let wait = Waits {
                    party: party.clone(),
                    priority,
                    opened,
                    shard: kernel.id(),
                    serial: *serial,
                    epoch: wait.epoch,
                    name: name.clone(),
                };
                Some((wait, name, lock))
            })
    }

    /// True if this wait and this hold of the same lock are there.
    pub(super) fn stands(&self, edge: &Edge) -> bool {
        let Edge { wait, holder } = edge;
        let is_there = self.waiting.get(&wait.epoch) == Some(&(wait.party.session, wait.serial));
        let held = self.table.get(&wait.name).and_then(|lock| {
            lock.held
                .get(holder.token)
                .filter(|hold| hold.party() == holder.party)
        });
        let waits_there = self
            .wait(wait.party.session, wait.serial)
            .is_some_and(|waiting| waiting.goal.lock() == Some(&wait.name));
        is_there && waits_there && held.is_some()
    }

    /// The holders of the locks in which waits have begun after `after` and until `until`, and the
    /// last of these waits: where a walk begins. At most `limit` waits are looked at, and of a lock with many
    /// holders those whose `turn` it is.
    pub(crate) fn suspects(
        &self,
        after: WaitEpoch,
        until: ShardTime,
        limit: usize,
        turn: u32,
    ) -> (Vec<Party>, WaitEpoch) {
        let mut last = after;
        let mut names = BTreeSet::new();
        for (epoch, (session, serial)) in self.waiting.range(after.next()..).take(limit) {
            let Some(wait) = self.wait(*session, *serial) else {
                continue;
            };
            if wait.began > until {
                break;
            }
            last = *epoch;
            names.extend(wait.goal.lock());
        }
        let locks = names.into_iter();
        let locks = locks.filter_map(|name| Some((name, self.table.get(name)?)));
        let parties = locks.flat_map(|(name, lock)| named(name, lock, turn));
        (parties.map(|holder| holder.party).collect(), last)
    }

    /// True if somebody waits for something that can be part of a circle.
    pub(crate) fn has_waits(&self) -> bool {
        !self.waiting.is_empty()
    }

    fn wait(&self, session: SessionId, serial: Serial) -> Option<&WaitingRequest> {
        self.waits.get(&(session, serial))
    }

    fn party_of(&self, session: SessionId, serial: Serial) -> Option<Party> {
        let owner = self.owner_of(self.wait(session, serial)?)?.clone();
        Some(Party { session, owner })
    }

    /// Whose wait it is.
    fn owner_of<'a>(&'a self, wait: &'a WaitingRequest) -> Option<&'a Owner> {
        match &wait.goal {
            Goal::Acquire { acquisition, .. } => Some(&acquisition.owner),
            Goal::Upgrade { name, token } => {
                let hold: &Hold = self.table.get(name)?.held.get(*token)?;
                Some(&hold.owner)
            }
        }
    }
}

/// The circle that an edge closes, from the party at which it was begun.
fn path(mut came_by: BTreeMap<Party, Edge>, begin: &Party, last: Edge) -> Option<Vec<Edge>> {
    let mut cycle = vec![last];
    while let Some(Edge { wait, .. }) = cycle.last()
        && wait.party != *begin
    {
        let before = came_by.remove(&wait.party)?;
        cycle.push(before);
    }
    cycle.reverse();
    (cycle.len() <= MAX_CYCLE).then_some(cycle)
}

/// At most [`MAX_HOLDERS`] of those for whom all wait who wait for the lock.
fn named<'a>(name: &LockName, lock: &'a Lock, turn: u32) -> impl Iterator<Item = Holds> + 'a {
    let first = first_named(name, turn, lock.held.count());
    let from_first = holders(lock).skip(first);
    from_first
        .chain(holders(lock).take(first))
        .take(MAX_HOLDERS)
}

/// Those for whom all wait who wait for the lock.
fn holders(lock: &Lock) -> impl Iterator<Item = Holds> + '_ {
    let all_keep_out = all_keep_out(lock);
    lock.held
        .iter()
        .filter(move |_| all_keep_out)
        .map(|(token, hold)| Holds {
            party: hold.party(),
            token,
        })
}

/// True if a waiter waits for every holder of the lock: any holder of a semaphore may let one in.
fn all_keep_out(lock: &Lock) -> bool {
    matches!(lock.held.usage(), Some(Usage::Lock | Usage::Election))
}
