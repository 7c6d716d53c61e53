//! A home's side of the agents' leases.
//!
//! Invariants: a lease that is over stays so; only agents that the replicated state names get one, so that
//! the next home knows whom to wait for; and none is given or renewed once the leader is not confirmed any
//! more.

use std::collections::{BTreeMap, BTreeSet};

use super::{HomeEffect, Proposal};
use crate::{
    cache::{
        id::{AgentId, BootTime, LeaseNumber, Term},
        lease::{Renewal, Timing},
    },
    types::id::Millis,
};

/// How long an agent without a lease stays admitted: time enough to ask for one. The next home would wait for it, also after
/// an orderly handover, whereas one that comes back only waits for a commit.
const DISMISSED_AFTER: Millis = Millis(500);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Agents {
    term: Term,
    timing: Timing,
    /// The leader is sure to be the leader until then.
    confirmed: BootTime,
    known: BTreeMap<AgentId, Agent>,
    /// What earlier homes granted: how long it may last, and who may have it.
    earlier: Option<(BootTime, BTreeSet<AgentId>)>,
}

/// What a home knows of an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Agent {
    /// It is to be admitted, or dismissed.
    Proposed,
    /// It is admitted, and had no lease from this home since then.
    Admitted(BootTime),
    /// It has a lease, or had it.
    Leased {
        lease: LeaseNumber,
        /// Surely over by then.
        until: BootTime,
    },
}

impl Agents {
    pub(super) fn new(
        term: Term,
        timing: Timing,
        now: BootTime,
        admitted: BTreeSet<AgentId>,
    ) -> Self {
        // A deposed home may renew until its leader's lease is over. The voters' reports shorten this, if they come.
        let longest = Millis(timing.agent_lease.0 + timing.leader_lease.0);
        let until = now.plus(Timing::surely(longest));
        Self {
            term,
            timing,
            confirmed: BootTime(0),
            known: admitted
                .iter()
                .map(|agent| (*agent, Agent::Admitted(now)))
                .collect(),
            earlier: (!admitted.is_empty()).then_some((until, admitted)),
        }
    }

    pub(super) const fn term(&self) -> Term {
        self.term
    }

    pub(super) fn confirmed(&mut self, until: BootTime) {
        self.confirmed = self.confirmed.max(until);
    }

    /// When a lease is surely over that was asked for at this time, or earlier.
    pub(super) const fn lease_end(&self, asked: BootTime) -> BootTime {
        asked.plus(Timing::surely(self.timing.agent_lease))
    }

    /// Every lease of an earlier home was asked for by then.
    pub(super) fn bound_earlier(&mut self, asked: BootTime) {
        let end = self.lease_end(asked);
        if let Some((until, _)) = &mut self.earlier {
            *until = end.min(*until);
        }
    }

    /// True while somebody may use what an earlier home granted.
    pub(super) fn is_waiting(&self, now: BootTime) -> bool {
        let earlier = self.earlier.as_ref();
        earlier.is_some_and(|(until, silent)| now < *until && !silent.is_empty())
    }

    pub(super) fn is_leased(&self, now: BootTime, agent: AgentId, lease: LeaseNumber) -> bool {
        match self.known.get(&agent) {
            Some(Agent::Leased {
                lease: present,
                until,
                ..
            }) => *present == lease && now < *until,
            Some(Agent::Proposed | Agent::Admitted(_)) | None => false,
        }
    }

    pub(super) const fn patience(&self) -> Millis {
        self.timing.patience
    }

    pub(super) const fn set_patience(&mut self, patience: Millis) {
        self.timing.patience = patience;
    }

    pub(super) fn admitted(&mut self, now: BootTime, agent: AgentId) {
        if let Some(Agent::Proposed) = self.known.get(&agent) {
            self.known.insert(agent, Agent::Admitted(now));
        }
    }

    pub(super) fn dismissed(&mut self, agent: AgentId) {
        self.known.remove(&agent);
        // It has no lease, from whatever home.
        if let Some((_, silent)) = &mut self.earlier {
            silent.remove(&agent);
        }
    }

    /// An agent wants a lease, or more of it. True if it is a new one: its last one is over.
    pub(super) fn renew(
        &mut self,
        now: BootTime,
        agent: AgentId,
        renewal: Renewal,
        is_overdue: bool,
        effects: &mut Vec<HomeEffect>,
    ) -> bool {
        if renewal.term != self.term || now >= self.confirmed {
            return false;
        }
        let is_new = match self.known.get(&agent) {
            None => {
                self.known.insert(agent, Agent::Proposed);
                effects.push(HomeEffect::Propose(Proposal::Admit(agent)));
                return false;
            }
            Some(Agent::Proposed) => return false,
            Some(Agent::Admitted(_)) => true,
            Some(Agent::Leased { lease, until }) => {
                if renewal.lease < *lease
                    || (renewal.lease == *lease && (now >= *until || is_overdue))
                {
                    return false;
                }
                renewal.lease > *lease
            }
        };
        let leased = Agent::Leased {
            lease: renewal.lease,
            until: self.lease_end(now),
        };
        self.known.insert(agent, leased);
        if let Some((_, silent)) = &mut self.earlier {
            silent.remove(&agent);
        }
        effects.push(HomeEffect::Renew(agent, renewal));
        is_new
    }

    /// Dismisses agents that have no lease, from this home or an earlier one.
    pub(super) fn tick(&mut self, now: BootTime, effects: &mut Vec<HomeEffect>) {
        if self.is_waiting(now) {
            return;
        }
        self.earlier = None;
        for (agent, known) in &mut self.known {
            let (Agent::Admitted(since) | Agent::Leased { until: since, .. }) = *known else {
                continue;
            };
            if now >= since.plus(DISMISSED_AFTER) {
                *known = Agent::Proposed;
                effects.push(HomeEffect::Propose(Proposal::Dismiss(*agent)));
            }
        }
    }
}
