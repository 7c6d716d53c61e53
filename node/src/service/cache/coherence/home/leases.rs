//! Renews agents' leases, and tells a new home how long those of earlier homes may last.
//!
//! Invariants: a lease is renewed only after a majority has confirmed the leader, by messages sent after the request
//! came. A keep-alive needs no majority, because its agent answers nothing by it.

use std::{collections::HashSet, sync::Arc, time::Duration};

use lockstep_model::{
    Machine, Millis, ShardId, ShardTime,
    cache::{
        home::{Home, HomeEvent},
        id::{AgentId, BootTime, CacheKey, NamespaceId, Term},
        lease::Renewal,
        message::ToHome,
        store::definition::MAX_BYTES,
    },
};
use openraft::{ServerState, async_runtime::WatchReceiver as _};
use tokio::time::{Instant, timeout_at};

use super::ShardHome;
use crate::{
    replica::capacity::ShortResource, replica::role::RoleWatch, service::cache::coherence::now,
};

/// How long the renewal of an open lease waits for the shard's usual traffic to confirm the leader. So all agents together
/// cause at most eight extra heartbeats a second.
const CONFIRM_DELAY: Duration = Duration::from_millis(125);

/// What a request does for a lease: see [`lockstep_model::cache::lease`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseKind {
    /// It waits for a majority, and lets the agent answer from its lines.
    Renewal,
    /// It is answered at once, and only keeps the lines.
    KeepAlive,
}

/// What an agent asks of the home of a shard.
#[derive(Clone, Debug)]
pub struct LeaseRequest {
    /// The shard.
    pub shard: ShardId,
    /// What it is for.
    pub kind: LeaseKind,
    /// The lease.
    pub renewal: Renewal,
    /// With a new lease: the keys whose writes the agent has acknowledged and not committed.
    pub claims: Vec<CacheKey>,
}

/// What became of a renewal, and what the agent is to know beside it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Renewed {
    /// The term of the home; none if there is none.
    pub term: Option<Term>,
    /// True if the agent has the lease.
    pub is_renewed: bool,
    /// The home's expiry clock.
    pub time: ShardTime,
    /// Why nothing is to be written that needs more room.
    pub no_room: Option<ShortResource>,
    /// Namespaces that have all the bytes here that they may have. One that evicts is full only while it cannot make room.
    pub full: HashSet<NamespaceId>,
    /// Namespaces that have a limit.
    pub limited: HashSet<NamespaceId>,
    /// Namespaces that were deleted.
    pub gone: Vec<NamespaceId>,
    /// Namespaces whose Redis does not answer.
    pub cut_off: Vec<NamespaceId>,
}

impl ShardHome {
    /// True if nothing is due before `role` changes: the replica follows, and its last home has ended.
    pub(super) fn is_dormant(&self, role: &RoleWatch) -> bool {
        let leads = role.borrow_watched().state == ServerState::Leader;
        !leads && self.term().is_none()
    }

    /// Shortens the wait of a new home. Votes that come after the election may shorten it further.
    pub(super) fn bound_earlier_leases(self: &Arc<Self>, term: Term) {
        let is_waiting = (self.home.lock().as_ref()).is_some_and(|home| home.is_waiting(now()));
        if is_waiting && let Some(confirmed) = self.replica.predecessors_confirmed() {
            let confirmed = BootTime(confirmed.millis().saturating_add(1));
            let asked = confirmed.max(*self.replaced.lock());
            if self.leads(term) {
                self.step(term, HomeEvent::EarlierLeasesAskedBy(asked));
            }
        }
    }

    /// A follower reads only under its agent's lease too. So once no agent has one of an earlier term, the read leases of
    /// those terms need not run out.
    pub(super) fn end_earlier_read_leases(&self, term: Term) {
        let raft = self.replica.term();
        let is_over = |home: &Home| home.term() == term && !home.is_waiting(now());
        let is_over = self.home.lock().as_ref().is_some_and(is_over);
        if is_over && self.leads(term) && self.replica.term() == raft {
            self.replica.read_leases.end_earlier_leases(raft);
        }
    }

    /// An agent that knows these namespaces wants a lease, or more of it. Waits for a while for what may hinder
    /// that.
    pub async fn renew(
        self: &Arc<Self>,
        agent: AgentId,
        request: &LeaseRequest,
        patience: Duration,
        known: &[NamespaceId],
    ) -> Renewed {
        let (term, is_renewed) = self.try_renew(agent, request, patience).await;
        let mut renewed = Renewed {
            term,
            is_renewed,
            time: self.replica.time.now(),
            no_room: self.replica.room().shortage(),
            full: self.full(known),
            cut_off: self.savers.cut_off(known),
            ..Renewed::default()
        };
        if let Machine::Data(shard) = &*self.replica.machine.read() {
            let (store, known) = (shard.cache(), known.iter().copied());
            let is_limited = |one| store.limit(one).is_some_and(|it| it.max_bytes < MAX_BYTES);
            renewed.limited = known.clone().filter(|one| is_limited(*one)).collect();
            renewed.gone = known.filter(|one| store.is_gone(*one)).collect();
        }
        renewed
    }

    async fn try_renew(
        self: &Arc<Self>,
        agent: AgentId,
        request: &LeaseRequest,
        patience: Duration,
    ) -> (Option<Term>, bool) {
        let mut deadline = Instant::now() + patience;
        // Only an agent without a lease lets the home wait, and its clients wait too.
        let delay = match patience.is_zero() {
            true => CONFIRM_DELAY,
            false => Duration::ZERO,
        };
        // Whether it may be granted, once the agent is admitted.
        let mut is_due = request.kind == LeaseKind::KeepAlive && self.replica.probably_leads();
        loop {
            let changed = self.changed.notified();
            let term = self.term();
            if let Some(term) = term {
                if term != request.renewal.term {
                    return (Some(term), false);
                }
                if !is_due && request.kind == LeaseKind::Renewal {
                    let slack = self.slack();
                    is_due = Box::pin(self.replica.confirm_for_lease(delay, slack)).await;
                    // An agent that had to ask again after its admission could be dismissed before its next request
                    // is confirmed, again and again.
                    if is_due && !patience.is_zero() {
                        deadline = Instant::now() + patience + slack;
                    }
                }
                if is_due && self.leads(term) && self.grant_lease(term, agent, request) {
                    return (Some(term), true);
                }
            }
            let is_hopeless = term.is_none() && self.led_term().is_none();
            let is_late = Instant::now() >= deadline;
            if is_hopeless || is_late || timeout_at(deadline, changed).await.is_err() {
                return (term, false);
            }
        }
    }

    /// True if the agent has the lease by this.
    fn grant_lease(self: &Arc<Self>, term: Term, agent: AgentId, request: &LeaseRequest) -> bool {
        let slack = u64::try_from(self.slack().as_millis()).unwrap_or_default();
        let event = HomeEvent::Receive {
            from: agent,
            lease: request.renewal.lease,
            message: ToHome::Renew(request.renewal, request.claims.clone()),
        };
        let effects = {
            let mut home = self.home.lock();
            let Some(home) = home.as_mut().filter(|home| home.term() == term) else {
                return false;
            };
            let now = now();
            home.set_patience(Millis(self.timing.patience.0 + slack));
            // The caller has the confirmation that this one request needs. The leader's own lease does not matter.
            home.step(now, HomeEvent::Confirmed(now.plus(Millis(1))));
            home.step(now, event)
        };
        self.end_earlier_read_leases(term);
        self.carry_out(term, effects)
    }
}
