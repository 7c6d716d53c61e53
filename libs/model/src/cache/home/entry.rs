//! One key in the home's directory: its holders, and the operation in hand.
//!
//! Invariants: one operation at a time, claims first and then in the order in which they were asked for, unless grants are
//! paused; a holder whose lease is over holds nothing; and nobody is granted the line while a write of it is proposed, or
//! while it is reserved.

use std::collections::{BTreeMap, VecDeque};

use super::{Granted, HomeEffect, Proposal, agents::Agents};
use crate::cache::{
    content::Write,
    id::{
        AgentId, BootTime, CacheKey, GrantNumber, LeaseNumber, RequestNumber, ReservationId, Term,
        Version,
    },
    message::{LineToAgent, LineToHome, Mode},
};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct DirectoryEntry {
    holders: BTreeMap<AgentId, Holder>,
    requests: VecDeque<Request>,
    /// What the next request waits for.
    work: Option<Work>,
    /// Who wrote what is proposed and not applied yet.
    writing: Option<Writer>,
    /// The transactions that have it.
    reserved: Vec<ReservationId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Holder {
    pub(super) lease: LeaseNumber,
    pub(super) request: RequestNumber,
    pub(super) grant: GrantNumber,
    pub(super) mode: Mode,
    /// When it was asked to give something up that it still has.
    recalled: Option<BootTime>,
    /// The latest of its writes that is applied.
    written: Option<Version>,
}

/// What is wanted of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Request {
    /// An agent wants the line.
    Ask {
        agent: AgentId,
        lease: LeaseNumber,
        request: RequestNumber,
        mode: Mode,
        known: Option<Version>,
    },
    /// An agent has acknowledged writes that are not committed. This keeps the place for its next `Ask`, but not for ever.
    Claim {
        agent: AgentId,
        lease: LeaseNumber,
        until: BootTime,
    },
    /// This version is too old.
    Expire(Version),
    /// This version is to be had elsewhere, and nobody uses it.
    Release(Version),
    /// A transaction wants the key.
    Reserve(ReservationId),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Work {
    /// The agent is yet to confirm the grant.
    Confirm(AgentId, GrantNumber),
    /// It is proposed that the value goes.
    Remove,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Writer {
    agent: AgentId,
    lease: LeaseNumber,
    grant: GrantNumber,
    version: Version,
}

impl Request {
    /// Which request it is, if it is this agent's.
    fn asked_by(&self, agent: AgentId) -> Option<(LeaseNumber, RequestNumber)> {
        match *self {
            Self::Ask {
                agent: by,
                lease,
                request,
                ..
            } => (by == agent).then_some((lease, request)),
            Self::Claim { .. } | Self::Expire(_) | Self::Release(_) | Self::Reserve(_) => None,
        }
    }

    /// True for a claim of this agent under this lease.
    fn is_claim_of(&self, by: (AgentId, LeaseNumber)) -> bool {
        matches!(*self, Self::Claim { agent, lease, .. } if (agent, lease) == by)
    }
}

impl DirectoryEntry {
    pub(super) fn held_by(holders: Vec<(AgentId, Holder)>, reserved: Vec<ReservationId>) -> Self {
        Self {
            holders: holders.into_iter().collect(),
            reserved,
            ..Self::default()
        }
    }

    pub(super) fn holders(&self) -> impl Iterator<Item = (&AgentId, &Holder)> {
        self.holders.iter()
    }

    pub(super) fn is_busy(&self) -> bool {
        self.work.is_some()
            || self.writing.is_some()
            || !self.requests.is_empty()
            || !self.reserved.is_empty()
    }

    /// True if an agent's write is proposed, or an agent that has lost the line may be about to repeat one.
    pub(super) fn expects_write(&self) -> bool {
        self.writing.is_some()
            || self.requests.iter().any(|request| match request {
                Request::Ask { mode, .. } => *mode == Mode::Exclusive,
                Request::Claim { .. } => true,
                Request::Expire(_) | Request::Release(_) | Request::Reserve(_) => false,
            })
    }

    /// Since when an agent with a lease owes an answer.
    pub(super) fn recalled(
        &self,
        now: BootTime,
        agent: AgentId,
        agents: &Agents,
    ) -> Option<BootTime> {
        let holder = self.holders.get(&agent)?;
        let is_leased = agents.is_leased(now, agent, holder.lease);
        holder.recalled.filter(|_| is_leased)
    }

    /// Since when the first of them does.
    pub(super) fn oldest_recall(&self, now: BootTime, agents: &Agents) -> Option<BootTime> {
        let holders = self.holders.keys();
        holders
            .filter_map(|agent| self.recalled(now, *agent, agents))
            .min()
    }

    /// The agent is gone, or its lease is.
    pub(super) fn forget(&mut self, agent: AgentId) {
        self.holders.remove(&agent);
    }

    pub(super) fn want(&mut self, request: Request) {
        if !self.requests.contains(&request) {
            self.requests.push_back(request);
        }
    }

    /// Puts a claim before all that waits.
    pub(super) fn claim(&mut self, claim: Request) {
        if !self.requests.contains(&claim) {
            self.requests.push_front(claim);
        }
    }

    /// False if the reservation has asked for the key already.
    pub(super) fn reserve(&mut self, id: ReservationId) -> bool {
        let is_new = !self.reserved.contains(&id) && !self.requests.contains(&Request::Reserve(id));
        if is_new {
            self.requests.push_back(Request::Reserve(id));
        }
        is_new
    }

    pub(super) fn unreserve(&mut self, id: ReservationId) {
        self.reserved.retain(|other| *other != id);
        self.requests.retain(|it| *it != Request::Reserve(id));
    }

    /// An agent with a lease says something.
    pub(super) fn receive(
        &mut self,
        key: &CacheKey,
        (agent, lease): (AgentId, LeaseNumber),
        message: LineToHome,
        effects: &mut Vec<HomeEffect>,
    ) {
        match message {
            LineToHome::Ask {
                request,
                mode,
                known,
            } => {
                let held = self.holders.get(&agent).map(|it| (it.lease, it.request));
                let asked = self.requests.iter().find_map(|it| it.asked_by(agent));
                // Only the latest counts; it may come more than once.
                if held.max(asked) >= Some((lease, request)) {
                    return;
                }
                self.holders.remove(&agent);
                self.requests.retain(|it| it.asked_by(agent).is_none());
                let ask = Request::Ask {
                    agent,
                    lease,
                    request,
                    mode,
                    known,
                };
                let mut waiting = self.requests.iter_mut();
                match waiting.find(|it| it.is_claim_of((agent, lease))) {
                    Some(claim) => *claim = ask,
                    None => self.want(ask),
                }
            }
            LineToHome::Confirm { grant } => self.confirm(agent, grant),
            LineToHome::Yield {
                grant,
                keeps_reading,
            } => {
                self.confirm(agent, grant);
                if let Some(holder) = self.held(agent, grant) {
                    holder.recalled = None;
                    holder.mode = Mode::Shared;
                    if !keeps_reading {
                        self.holders.remove(&agent);
                    }
                }
            }
            LineToHome::Write { grant, write } => {
                self.confirm(agent, grant);
                self.write(key, (agent, lease, grant), write, effects);
            }
        }
    }

    fn held(&mut self, agent: AgentId, grant: GrantNumber) -> Option<&mut Holder> {
        let holder = self.holders.get_mut(&agent)?;
        (holder.grant == grant).then_some(holder)
    }

    fn confirm(&mut self, agent: AgentId, grant: GrantNumber) {
        if self.work == Some(Work::Confirm(agent, grant)) {
            self.work = None;
        }
    }

    fn write(
        &mut self,
        key: &CacheKey,
        (agent, lease, grant): (AgentId, LeaseNumber, GrantNumber),
        write: Write,
        effects: &mut Vec<HomeEffect>,
    ) {
        let version = write.version;
        let is_writing = self.writing.is_some();
        let Some(holder) = self.held(agent, grant) else {
            return;
        };
        if holder.written >= Some(version) {
            let written = LineToAgent::Written { grant, version };
            effects.push(HomeEffect::Send(agent, lease, key.clone(), written));
        } else if holder.mode == Mode::Exclusive && !is_writing {
            self.writing = Some(Writer {
                agent,
                lease,
                grant,
                version,
            });
            let write = Proposal::Write(key.clone(), write);
            effects.push(HomeEffect::Propose(write));
        }
    }

    /// What was proposed is applied.
    pub(super) fn applied(&mut self, key: &CacheKey, effects: &mut Vec<HomeEffect>) {
        if self.work == Some(Work::Remove) {
            self.work = None;
        }
        let Some(writer) = self.writing.take() else {
            return;
        };
        let Writer {
            agent,
            lease,
            grant,
            version,
        } = writer;
        if let Some(holder) = self.held(agent, grant) {
            holder.written = Some(version);
            let written = LineToAgent::Written { grant, version };
            effects.push(HomeEffect::Send(agent, lease, key.clone(), written));
        }
    }

    /// Takes the next request up, if that is possible now. If it is a reservation, the one behind may follow.
    pub(super) fn go_on(
        &mut self,
        now: BootTime,
        key: &CacheKey,
        agents: &Agents,
        may_grant: bool,
        last_grant: &mut GrantNumber,
        effects: &mut Vec<HomeEffect>,
    ) -> Option<ReservationId> {
        let is_leased = |agent: &AgentId, lease| agents.is_leased(now, *agent, lease);
        self.holders
            .retain(|agent, holder| is_leased(agent, holder.lease));
        if let Some(Work::Confirm(agent, grant)) = self.work
            && self.held(agent, grant).is_none()
        {
            self.work = None;
        }
        self.requests.retain(|request| match request {
            Request::Ask { agent, lease, .. } => is_leased(agent, *lease),
            Request::Claim {
                agent,
                lease,
                until,
            } => is_leased(agent, *lease) && now < *until,
            Request::Expire(_) | Request::Release(_) | Request::Reserve(_) => true,
        });
        let mut waiting = self.requests.iter().copied().enumerate();
        let (at, request) =
            waiting.find(|(_, it)| may_grant || !matches!(it, Request::Ask { .. }))?;
        let is_reserved = !self.reserved.is_empty() && !matches!(request, Request::Reserve(_));
        if self.work.is_some() || is_reserved {
            return None;
        }
        if !self.clear(now, key, request, effects) || self.writing.is_some() {
            return None;
        }
        self.requests.remove(at);
        if let Request::Reserve(id) = request {
            self.reserved.push(id);
            return Some(id);
        }
        *last_grant = last_grant.next();
        effects.extend(self.begin(key, request, agents.term(), *last_grant));
        None
    }

    /// Nobody is in the way of a request any more.
    fn begin(
        &mut self,
        key: &CacheKey,
        request: Request,
        term: Term,
        grant: GrantNumber,
    ) -> Option<HomeEffect> {
        Some(match request {
            Request::Ask {
                agent,
                lease,
                request,
                mode,
                known,
            } => {
                let is_alone = self.holders.is_empty();
                let mode = if is_alone { Mode::Exclusive } else { mode };
                self.work = Some(Work::Confirm(agent, grant));
                let holder = Holder {
                    lease,
                    request,
                    grant,
                    mode,
                    recalled: None,
                    written: None,
                };
                self.holders.insert(agent, holder);
                let granted = Granted {
                    agent,
                    lease,
                    request,
                    grant,
                    mode,
                    known,
                };
                HomeEffect::Grant(key.clone(), granted)
            }
            Request::Expire(version) => {
                self.work = Some(Work::Remove);
                let then = Version {
                    term,
                    grant,
                    sequence: 1,
                };
                HomeEffect::Propose(Proposal::Expire(key.clone(), version, then))
            }
            Request::Release(version) => {
                self.work = Some(Work::Remove);
                HomeEffect::Propose(Proposal::Release(key.clone(), version))
            }
            Request::Claim { .. } | Request::Reserve(_) => return None,
        })
    }

    /// Recalls the line from all who are in the way. True if nobody is. A claim only waits.
    fn clear(
        &mut self,
        now: BootTime,
        key: &CacheKey,
        request: Request,
        effects: &mut Vec<HomeEffect>,
    ) -> bool {
        let may_read = match request {
            Request::Ask { mode, .. } => mode == Mode::Shared,
            Request::Claim { .. } => return false,
            Request::Expire(_) | Request::Release(_) | Request::Reserve(_) => false,
        };
        let mut is_clear = true;
        for (agent, holder) in &mut self.holders {
            if may_read && holder.mode == Mode::Shared {
                continue;
            }
            is_clear = false;
            if holder.recalled.is_none() {
                holder.recalled = Some(now);
                let grant = holder.grant;
                let recall = LineToAgent::Recall { grant, may_read };
                effects.push(HomeEffect::Send(*agent, holder.lease, key.clone(), recall));
            }
        }
        is_clear
    }
}
