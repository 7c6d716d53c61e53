//! What the leader's node does around a home.

use std::{collections::BTreeSet, sync::Arc};

use lockstep_model::{
    Millis,
    cache::{
        home::{Granted, Home, HomeEffect, HomeEvent, Proposal},
        id::{AgentId, BootTime, CacheKey, ReservationId, Term},
        message::{LineToAgent, LineToHome, ToAgent, ToHome},
        view::Finished,
    },
};

use super::{Mark, Message, World, Wrong};
use crate::{
    cache::{Coherence, mistake::Mistake},
    piece::Piece,
};

/// A leader of the keys' shard.
#[derive(Clone, Debug, Hash)]
pub struct Site {
    /// Its home.
    pub home: Home,
    /// What it has proposed, and what is not applied yet.
    pub pending: BTreeSet<Arc<Proposal>>,
    /// The transaction that waits for its keys.
    pub reserving: Option<ReservationId>,
    /// Transactions that are proposed, in the order of the log.
    pub transactions: Vec<(ReservationId, Finished)>,
    /// Until when it is sure to be the leader.
    pub confirmed: BootTime,
    /// How often time had passed when a majority last confirmed it, or a leader before it, for a renewal.
    pub contact: u64,
    /// True if its node has died.
    pub is_down: bool,
}

impl Site {
    /// The leader of a term begins.
    #[must_use]
    pub fn new(
        model: &Coherence,
        term: Term,
        now: BootTime,
        mut admitted: BTreeSet<AgentId>,
    ) -> Self {
        let mut timing = model.setting.timing();
        if model.has(Mistake::WaitsOneLease) {
            timing.leader_lease = Millis(0);
        }
        if model.has(Mistake::ForgetsAgents) {
            admitted.clear();
        }
        Self {
            home: Home::new(term, timing, now, admitted),
            pending: BTreeSet::new(),
            reserving: None,
            transactions: Vec::new(),
            confirmed: BootTime(0),
            contact: 0,
            is_down: false,
        }
    }

    /// What its clock says.
    #[must_use]
    pub fn time(&self, model: &Coherence, now: u64) -> BootTime {
        model.home_time(self.home.term(), now)
    }
}

impl World {
    /// Something happens to the home of a term.
    pub(super) fn tell_home(
        &mut self,
        model: &Coherence,
        term: Term,
        event: HomeEvent,
    ) -> Option<()> {
        let now = model.home_time(term, self.now);
        let is_present = self.home.home.term() == term;
        let site = if is_present {
            &mut self.home
        } else {
            let (site, _) = self.deposed.as_mut()?;
            (site.home.term() == term).then_some(site)?
        };
        if site.is_down {
            return None;
        }
        if let HomeEvent::Receive {
            message: ToHome::Renew(renewal, _),
            ..
        } = &event
            && model.setting.confirms_renewals
        {
            let is_unconfirmed = renewal.sent > model.setting.pace.slow(site.contact);
            if is_present {
                let passed = self.now;
                site.change(|site| site.contact = passed);
            } else if is_unconfirmed && !model.has(Mistake::RenewsUnconfirmed) {
                return Some(());
            }
        }
        let is_confirmed = is_present || model.has(Mistake::LeasePerPair);
        let effects = site.change(|site| {
            if is_confirmed {
                site.confirmed = now.plus(model.setting.timing().leader_lease);
                site.home.step(now, HomeEvent::Confirmed(site.confirmed));
            }
            site.home.step(now, event)
        });
        for effect in effects {
            self.carry_out(model, term, effect);
        }
        Some(())
    }

    /// Does what a home wants done.
    fn carry_out(&mut self, model: &Coherence, term: Term, effect: HomeEffect) {
        match effect {
            HomeEffect::Renew(agent, renewal) if model.setting.slow_leases => {
                let message = Message::ToAgent {
                    term,
                    to: agent,
                    lease: renewal.lease,
                    message: ToAgent::Renewed(renewal),
                };
                self.send(model, message);
            }
            HomeEffect::Renew(agent, renewal) => self.renewed(model, agent, renewal),
            HomeEffect::Send(to, lease, key, message) => {
                let yielded = match message {
                    LineToAgent::Recall { grant, may_read } => Some(LineToHome::Yield {
                        grant,
                        keeps_reading: may_read,
                    }),
                    LineToAgent::Grant { .. }
                    | LineToAgent::Written { .. }
                    | LineToAgent::Refuse { .. } => None,
                };
                let sent = Message::ToAgent {
                    term,
                    to,
                    lease,
                    message: ToAgent::Line(key.clone(), message),
                };
                self.send(model, sent);
                if let Some(yielded) = yielded
                    && model.has(Mistake::GrantsEarly)
                {
                    let event = HomeEvent::Receive {
                        from: to,
                        lease,
                        message: ToHome::Line(key, yielded),
                    };
                    self.tell_home(model, term, event);
                }
            }
            HomeEffect::Grant(key, granted) => self.grant(model, term, key, granted),
            HomeEffect::Propose(proposal) => self.propose(model, term, proposal),
            HomeEffect::Reserved(id, base) => self.run_transaction(model, id, base),
        }
    }

    /// Sends what was granted, with what the key holds in the home's own replica.
    fn grant(&mut self, model: &Coherence, term: Term, key: CacheKey, granted: Granted) {
        let present = &self.store;
        let store = match &self.deposed {
            Some((site, store)) if site.home.term() == term => store,
            Some(_) | None => present,
        };
        let mut content = store.content(&key);
        if model.has(Mistake::DropsAnswers) {
            content.answers.forget();
        }
        let is_known = granted.known == Some(content.version);
        let Granted {
            agent,
            lease,
            request,
            grant,
            mode,
            ..
        } = granted;
        let message = LineToAgent::Grant {
            request,
            grant,
            mode,
            content: (!is_known).then_some(content),
        };
        self.send(
            model,
            Message::ToAgent {
                term,
                to: agent,
                lease,
                message: ToAgent::Line(key.clone(), message),
            },
        );
        if model.has(Mistake::SkipsConfirm) {
            let message = ToHome::Line(key, LineToHome::Confirm { grant });
            let event = HomeEvent::Receive {
                from: agent,
                lease,
                message,
            };
            self.tell_home(model, term, event);
        }
    }

    /// What a deposed leader proposes is never committed.
    fn propose(&mut self, model: &Coherence, term: Term, proposal: Proposal) {
        if self.home.home.term() != term {
            return;
        }
        let written = match &proposal {
            Proposal::Write(key, _) => Some(key.clone()),
            Proposal::Expire(..)
            | Proposal::Release(..)
            | Proposal::Admit(_)
            | Proposal::Dismiss(_) => None,
        };
        self.home
            .change(|site| site.pending.insert(Arc::new(proposal)));
        if let Some(key) = written
            && model.has(Mistake::AnswersEarly)
        {
            self.tell_home(model, term, HomeEvent::Applied(key));
        }
    }

    /// A proposal is committed, and applied.
    pub(super) fn commit(&mut self, model: &Coherence, proposal: &Proposal) {
        let mut proposal = proposal.clone();
        let mut expires = None;
        if let Proposal::Expire(key, due, _) = &mut proposal {
            expires = Some((key.clone(), *due));
            if model.has(Mistake::ExpiresAny) {
                *due = self.store.content(key).version;
            }
        }
        let before = expires.map(|(key, due)| (self.store.content(&key), key, due));
        if self.store.change(|store| store.apply(&proposal)).is_err() {
            self.wrongs.insert(Wrong::Refused);
        }
        if let Some((before, key, due)) = before
            && before.value.is_some()
            && self.store.content(&key).value.is_none()
        {
            self.marks.insert(Mark::Expired);
            if before.version != due {
                self.wrongs.insert(Wrong::NotDue);
            }
        }
        if matches!(proposal, Proposal::Dismiss(_)) {
            self.marks.insert(Mark::Dismissed);
        }
    }

    /// The present home's proposal is applied, and it hears of that.
    pub(super) fn apply(&mut self, model: &Coherence, proposal: &Arc<Proposal>) {
        self.commit(model, proposal);
        let event = match &**proposal {
            Proposal::Write(key, _) | Proposal::Expire(key, ..) | Proposal::Release(key, _) => {
                HomeEvent::Applied(key.clone())
            }
            Proposal::Admit(agent) => HomeEvent::Admitted(*agent),
            Proposal::Dismiss(agent) => HomeEvent::Dismissed(*agent),
        };
        let term = self.home.home.term();
        if !model.has(Mistake::AnswersEarly) || !matches!(event, HomeEvent::Applied(_)) {
            self.tell_home(model, term, event);
        }
    }

    /// All that is proposed is applied.
    pub(super) fn apply_all(&mut self, model: &Coherence) {
        while let Some(proposal) = self.home.pending.first().cloned() {
            self.home.change(|site| site.pending.remove(&proposal));
            self.apply(model, &proposal);
        }
    }

    /// Another node leads. What its predecessor proposed came through before, or never does.
    pub(super) fn elect(&mut self, model: &Coherence, comes_through: bool) {
        let seen = self.store.clone();
        let term = self.home.home.term().next();
        let pending = self.home.pending.clone();
        let begins_too_soon = model.has(Mistake::BeginsTooSoon);
        if comes_through && !begins_too_soon {
            for proposal in &pending {
                self.commit(model, proposal);
            }
            for (_, finished) in self.home.transactions.clone() {
                self.transact(model, finished);
            }
        }
        let now = model.home_time(term, self.now);
        let mut site = Site::new(model, term, now, self.store.agents().clone());
        if model.setting.confirms_renewals {
            site.contact = self.home.contact;
            let asked = model.home_time(term, site.contact);
            site.home.step(now, HomeEvent::EarlierLeasesAskedBy(asked));
        }
        if comes_through && begins_too_soon {
            site.pending = pending;
        }
        let mut before = std::mem::replace(&mut self.home, Piece::new(site));
        before.change(|site| {
            site.pending.clear();
            site.transactions.clear();
            site.reserving = None;
        });
        self.deposed = (!before.is_down).then_some((before, seen));
        self.tell_home(model, term, HomeEvent::Tick);
    }

    /// A deposed home that nobody listens to any more, and that renews nothing, is no part of the state.
    pub(super) fn drop_deposed(&mut self, model: &Coherence) {
        let Some((site, _)) = &self.deposed else {
            return;
        };
        let term = site.home.term();
        let is_over = site.time(model, self.now) >= site.confirmed;
        let is_heard = self.agents.iter().any(|agent| {
            agent.link.term() == term && agent.link.is_open(agent.time(model, self.now))
        });
        if is_over && !is_heard {
            self.deposed = None;
        }
    }
}
