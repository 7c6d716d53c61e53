//! The home of a shard's keys: who has which line, and one operation a key at a time.
//!
//! Invariants: a line is granted for writing only when nobody else can read it any more, and for reading
//! only when nobody can write it; a key's next operation begins when the one before is confirmed and what
//! was proposed for it is committed; and nothing is granted while an agent may use what an earlier home
//! granted.
//!
//! The home's state is the leader's alone and is lost with it. What keys hold is replicated state: see
//! [`super::store`].

mod agents;
mod entry;

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use super::{
    content::Write,
    id::{
        AgentId, BootTime, CacheKey, GrantNumber, LeaseNumber, NamespaceId, RequestNumber,
        ReservationId, Term, Version,
    },
    lease::{Renewal, Timing},
    message::{LineToAgent, Mode, ToHome},
};
use crate::types::id::Millis;
use agents::Agents;
use entry::{DirectoryEntry, Holder, Request};

/// Idle keys that one step looks at: a few milliseconds' work, during which the home serves nobody.
const SWEPT_AT_ONCE: usize = 8_192;

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Home {
    agents: Agents,
    /// Keys with something under way.
    busy: BTreeMap<CacheKey, DirectoryEntry>,
    /// The holders of all other keys. Nearly all keys are here, at a fraction of an entry's memory.
    idle: BTreeMap<CacheKey, Vec<(AgentId, Holder)>>,
    /// While idle keys are cleared of holders whose lease is over: where that goes on.
    sweep: Option<Bound<CacheKey>>,
    last_grant: GrantNumber,
    /// How many keys each reservation still waits for.
    reserving: BTreeMap<ReservationId, usize>,
    /// The keys that nobody used when they were reserved, ascending. They get an entry only if somebody asks for them.
    uncontended: BTreeMap<ReservationId, Vec<CacheKey>>,
    /// See [`Self::pause_grants`].
    paused: BTreeSet<NamespaceId>,
}

/// What happens to a home.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HomeEvent {
    /// An agent says something under a lease from this home.
    Receive {
        /// The sender.
        from: AgentId,
        /// The lease.
        lease: LeaseNumber,
        /// The message.
        message: ToHome,
    },
    /// A majority confirmed that this is the leader, until then.
    Confirmed(BootTime),
    /// Every lease of an earlier home was asked for by then. Without this, a new home assumes the worst.
    EarlierLeasesAskedBy(BootTime),
    /// What was proposed for a key is applied.
    Applied(CacheKey),
    /// The agent is in the replicated list of agents.
    Admitted(AgentId),
    /// It is there no more.
    Dismissed(AgentId),
    /// A key's time to live is over. This version's, not a later one's.
    Expire(CacheKey, Version),
    /// The Redis behind a key has this version too: it need not be kept in the memory while nobody uses it.
    Release(CacheKey, Version),
    /// A transaction wants keys. It takes its place behind the requests of all of them at once, so no two wait for
    /// each other. Reservations that follow one another share a key: their node orders their transactions.
    Reserve(ReservationId, Vec<CacheKey>),
    /// The transaction of these keys is applied, or never will be. Also ends a reservation that still waits.
    Unreserve(ReservationId, Vec<CacheKey>),
    /// Ends [`Home::pause_grants`].
    ResumeGrants(NamespaceId),
    /// Time has passed: at least every [`super::lease::RENEWAL`].
    Tick,
}

/// What the home's node does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HomeEffect {
    /// Renews an agent's lease.
    Renew(AgentId, Renewal),
    /// Tells an agent something about a line.
    Send(AgentId, LeaseNumber, CacheKey, LineToAgent),
    /// Sends an agent a [`LineToAgent::Grant`] with what the key holds now; it does not change until this is
    /// confirmed.
    Grant(CacheKey, Granted),
    /// Proposes a change of the replicated state, again and again until it is applied.
    Propose(Proposal),
    /// No agent has any of the reservation's keys, and all that agents wrote of them is applied. Its writes get versions
    /// of this term and grant.
    Reserved(ReservationId, Version),
}

/// A line is somebody's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Granted {
    /// The agent.
    pub agent: AgentId,
    /// Under which lease.
    pub lease: LeaseNumber,
    /// What it asked for.
    pub request: RequestNumber,
    /// The number of the grant.
    pub grant: GrantNumber,
    /// What it may do.
    pub mode: Mode,
    /// The version that it has: the content is left out if this is the present one.
    pub known: Option<Version>,
}

/// A change of the replicated state.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Proposal {
    /// A key's owner has written.
    Write(CacheKey, Write),
    /// A key has no value any more, unless it was written after this version and got more time; its version is
    /// the second then.
    Expire(CacheKey, Version, Version),
    /// Nobody uses a key, and its value is to be had elsewhere; unless it was written after this version.
    Release(CacheKey, Version),
    /// An agent may get leases from now on.
    Admit(AgentId),
    /// An agent has no lease, and gets none unless it is admitted again.
    Dismiss(AgentId),
}

/// Who holds a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HolderView {
    /// The agent.
    pub agent: AgentId,
    /// Under which grant.
    pub grant: GrantNumber,
    /// What it may do.
    pub mode: Mode,
}

impl Home {
    /// The home that begins now, in a new term, once all entries of earlier terms are applied. `admitted` are
    /// the agents that the replicated state names: any of them may have a lease from an earlier home.
    #[must_use]
    pub fn new(term: Term, timing: Timing, now: BootTime, admitted: BTreeSet<AgentId>) -> Self {
        Self {
            agents: Agents::new(term, timing, now, admitted),
            busy: BTreeMap::new(),
            idle: BTreeMap::new(),
            sweep: None,
            last_grant: GrantNumber(0),
            reserving: BTreeMap::new(),
            uncontended: BTreeMap::new(),
            paused: BTreeSet::new(),
        }
    }

    /// In which term it leads.
    #[must_use]
    pub const fn term(&self) -> Term {
        self.agents.term()
    }

    /// Sets [`Timing::patience`]: on a slow cluster, a willing agent needs longer to answer a recall.
    pub const fn set_patience(&mut self, patience: Millis) {
        self.agents.set_patience(patience);
    }

    /// Lets agents wait for the lines of a namespace, while reservations and expiries pass them. False if they do already.
    pub fn pause_grants(&mut self, namespace: NamespaceId) -> bool {
        self.paused.insert(namespace)
    }

    /// True while it listens to an agent under this lease. Once it does not, it never will again.
    #[must_use]
    pub fn is_leased(&self, now: BootTime, agent: AgentId, lease: LeaseNumber) -> bool {
        self.agents.is_leased(now, agent, lease)
    }

    /// True while somebody may use what an earlier home granted. Nothing is granted then.
    #[must_use]
    pub fn is_waiting(&self, now: BootTime) -> bool {
        self.agents.is_waiting(now)
    }

    /// True if somebody has a line, or wants it.
    #[must_use]
    pub fn is_used(&self, key: &CacheKey) -> bool {
        let mut reserved = self.uncontended.values();
        self.has_entry(key) || reserved.any(|keys| keys.binary_search(key).is_ok())
    }

    /// False if no agent can have acknowledged a write of the key that is not applied, whatever its write policy.
    #[must_use]
    pub fn may_be_dirty(&self, now: BootTime, key: &CacheKey) -> bool {
        self.is_waiting(now)
            || self
                .busy
                .get(key)
                .is_some_and(DirectoryEntry::expects_write)
            || self.holders(now, key).any(|it| it.mode == Mode::Exclusive)
    }

    fn has_entry(&self, key: &CacheKey) -> bool {
        self.busy.contains_key(key) || self.idle.contains_key(key)
    }

    /// Who holds a line, under a lease that lasts.
    pub fn holders(&self, now: BootTime, key: &CacheKey) -> impl Iterator<Item = HolderView> {
        let busy = self
            .busy
            .get(key)
            .into_iter()
            .flat_map(DirectoryEntry::holders);
        let idle = self.idle.get(key).into_iter().flatten();
        let holders = busy.chain(idle.map(|(agent, holder)| (agent, holder)));
        holders.filter_map(move |(agent, holder)| {
            let view = HolderView {
                agent: *agent,
                grant: holder.grant,
                mode: holder.mode,
            };
            self.agents
                .is_leased(now, *agent, holder.lease)
                .then_some(view)
        })
    }

    /// Keys with something under way, and for how long an agent has owed an answer about one.
    #[must_use]
    pub fn longest_recall(&self, now: BootTime) -> Option<Millis> {
        let entries = self.busy.values();
        let since = entries.filter_map(|entry| entry.oldest_recall(now, &self.agents));
        since.min().map(|since| now.since(since))
    }

    /// Something happens. What it leads to, in order.
    pub fn step(&mut self, now: BootTime, event: HomeEvent) -> Vec<HomeEffect> {
        let mut effects = Vec::new();
        match event {
            HomeEvent::Receive {
                from,
                lease,
                message,
            } => match message {
                ToHome::Renew(renewal, claims) => {
                    self.renew(now, from, renewal, &claims, &mut effects);
                }
                ToHome::Line(key, message) => {
                    if self.agents.is_leased(now, from, lease) {
                        let entry = self.wake(&key);
                        entry.receive(&key, (from, lease), message, &mut effects);
                        self.go_on(now, &key, &mut effects);
                    }
                }
            },
            HomeEvent::Confirmed(until) => self.agents.confirmed(until),
            HomeEvent::EarlierLeasesAskedBy(asked) => self.agents.bound_earlier(asked),
            HomeEvent::Applied(key) => {
                if let Some(entry) = self.busy.get_mut(&key) {
                    entry.applied(&key, &mut effects);
                }
                self.go_on(now, &key, &mut effects);
            }
            HomeEvent::Admitted(agent) => self.agents.admitted(now, agent),
            HomeEvent::Dismissed(agent) => {
                self.agents.dismissed(agent);
                self.forget(now, agent);
            }
            HomeEvent::Expire(key, version) => {
                let entry = self.wake(&key);
                entry.want(Request::Expire(version));
                self.go_on(now, &key, &mut effects);
            }
            HomeEvent::Release(key, version) => {
                // While leases of an earlier home last, nobody knows who uses it.
                if !self.is_used(&key) && !self.agents.is_waiting(now) {
                    let entry = self.wake(&key);
                    entry.want(Request::Release(version));
                    self.go_on(now, &key, &mut effects);
                }
            }
            HomeEvent::Reserve(id, keys) => self.reserve(now, id, keys, &mut effects),
            HomeEvent::Unreserve(id, keys) => self.unreserve(now, id, &keys, &mut effects),
            HomeEvent::ResumeGrants(namespace) => {
                self.paused.remove(&namespace);
                self.resume(now, &mut effects);
            }
            HomeEvent::Tick => {
                self.agents.tick(now, &mut effects);
                self.sweep(now);
                self.resume(now, &mut effects);
            }
        }
        effects
    }

    fn reserve(
        &mut self,
        now: BootTime,
        id: ReservationId,
        mut keys: Vec<CacheKey>,
        effects: &mut Vec<HomeEffect>,
    ) {
        let is_waiting = self.agents.is_waiting(now);
        let contended = keys.extract_if(.., |key| is_waiting || self.has_entry(key));
        let contended: Vec<_> = contended.collect();
        if !keys.is_empty() {
            keys.sort_unstable();
            self.uncontended.insert(id, keys);
        }
        // One more, so that it is not complete before its last key has been asked for.
        self.reserving.insert(id, 1);
        for key in &contended {
            if self.wake(key).reserve(id) {
                *self.reserving.entry(id).or_default() += 1;
            }
            self.go_on(now, key, effects);
        }
        self.reserved_one(id, effects);
    }

    fn unreserve(
        &mut self,
        now: BootTime,
        id: ReservationId,
        keys: &[CacheKey],
        effects: &mut Vec<HomeEffect>,
    ) {
        self.reserving.remove(&id);
        self.uncontended.remove(&id);
        for key in keys {
            if let Some(entry) = self.busy.get_mut(key) {
                entry.unreserve(id);
                self.go_on(now, key, effects);
            }
        }
    }

    /// A reservation has one more of its keys.
    fn reserved_one(&mut self, id: ReservationId, effects: &mut Vec<HomeEffect>) {
        let Some(missing) = self.reserving.get_mut(&id) else {
            return;
        };
        *missing -= 1;
        if *missing == 0 {
            self.reserving.remove(&id);
            self.last_grant = self.last_grant.next();
            let base = Version {
                term: self.term(),
                grant: self.last_grant,
                sequence: 0,
            };
            effects.push(HomeEffect::Reserved(id, base));
        }
    }

    fn renew(
        &mut self,
        now: BootTime,
        agent: AgentId,
        renewal: Renewal,
        claims: &[CacheKey],
        effects: &mut Vec<HomeEffect>,
    ) {
        let is_overdue = self.owes(now, agent);
        if self.agents.renew(now, agent, renewal, is_overdue, effects) {
            // What it held under its last lease is free.
            self.forget(now, agent);
            let claim = Request::Claim {
                agent,
                lease: renewal.lease,
                until: self.agents.lease_end(now),
            };
            for key in claims {
                self.wake(key).claim(claim);
            }
            self.resume(now, effects);
        }
    }

    /// An agent holds nothing any more. Nobody may ever ask for its keys again, so their entries are swept.
    fn forget(&mut self, now: BootTime, agent: AgentId) {
        for entry in self.busy.values_mut() {
            entry.forget(agent);
        }
        self.sweep = Some(Bound::Unbounded);
        self.sweep(now);
    }

    /// Clears the next [`SWEPT_AT_ONCE`] idle keys of holders whose lease is over.
    fn sweep(&mut self, now: BootTime) {
        let Some(from) = self.sweep.take() else {
            return;
        };
        let mut keys = self.idle.range_mut((from, Bound::Unbounded));
        let mut unused = Vec::new();
        for (key, holders) in keys.by_ref().take(SWEPT_AT_ONCE) {
            holders.retain(|(agent, holder)| self.agents.is_leased(now, *agent, holder.lease));
            unused.extend(holders.is_empty().then(|| key.clone()));
        }
        self.sweep = keys.next().map(|(key, _)| Bound::Included(key.clone()));
        for key in unused {
            self.idle.remove(&key);
        }
    }

    /// The entry of a key. [`Self::go_on`] has to follow: it moves the key back if nothing is under way.
    fn wake(&mut self, key: &CacheKey) -> &mut DirectoryEntry {
        let held = || {
            let reserved = self.uncontended.iter();
            let reserved = reserved.filter(|(_, keys)| keys.binary_search(key).is_ok());
            let holders = self.idle.remove(key).unwrap_or_default();
            DirectoryEntry::held_by(holders, reserved.map(|(id, _)| *id).collect())
        };
        self.busy.entry(key.clone()).or_insert_with(held)
    }

    /// True if an agent has owed the answer to a recall for too long.
    fn owes(&self, now: BootTime, agent: AgentId) -> bool {
        let mut entries = self.busy.values();
        entries.any(|entry| {
            let recalled = entry.recalled(now, agent, &self.agents);
            recalled.is_some_and(|recalled| now.since(recalled) >= self.agents.patience())
        })
    }

    /// Looks at all keys with something under way: somebody's lease is over.
    fn resume(&mut self, now: BootTime, effects: &mut Vec<HomeEffect>) {
        let keys: Vec<_> = self.busy.keys().cloned().collect();
        for key in keys {
            self.go_on(now, &key, effects);
        }
    }

    /// Takes a key's operations as far as they go.
    fn go_on(&mut self, now: BootTime, key: &CacheKey, effects: &mut Vec<HomeEffect>) {
        let may_grant = !self.paused.contains(&key.namespace());
        while !self.agents.is_waiting(now)
            && let Some(entry) = self.busy.get_mut(key)
            && let Some(id) = entry.go_on(
                now,
                key,
                &self.agents,
                may_grant,
                &mut self.last_grant,
                effects,
            )
        {
            self.reserved_one(id, effects);
        }
        let Some(entry) = self.busy.get(key).filter(|entry| !entry.is_busy()) else {
            return;
        };
        let mut holders = Vec::with_capacity(entry.holders().count());
        holders.extend(entry.holders().map(|(agent, holder)| (*agent, *holder)));
        self.busy.remove(key);
        if !holders.is_empty() {
            self.idle.insert(key.clone(), holders);
        }
    }
}
