//! What can happen in a state, and what comes of it.

use std::sync::Arc;

use lockstep_model::cache::{
    home::HomeEvent,
    id::{AgentId, LeaseNumber, RequestNumber},
    lease::Link,
    line::{Line, LineEvent, Mesi},
    message::{LineToAgent, ToAgent, ToHome},
};

use super::{Agent, Message, World};
use crate::cache::{
    Coherence,
    action::Action,
    client::{self, Deed, Wait},
    mistake::Mistake,
    setting::{KEYS, Policy},
    store::Count,
};
use crate::piece::Piece;

impl World {
    /// Everything that may happen next, and more: what changes nothing is no step.
    pub fn actions(&self, model: &Coherence, actions: &mut Vec<Action>) {
        for at in 0..self.clients.len() {
            actions.extend([Action::Begin(at), Action::Repeat(at)]);
        }
        for message in self.next_letters(model) {
            actions.push(Action::Deliver(Arc::clone(message), false));
            if self.left.doubles > 0 {
                actions.push(Action::Deliver(Arc::clone(message), true));
            }
        }
        for proposal in &self.home.pending {
            actions.push(Action::Apply(Arc::clone(proposal), false));
            if self.left.doubles > 0 {
                actions.push(Action::Apply(Arc::clone(proposal), true));
            }
        }
        for (at, agent) in self.agents.iter().enumerate() {
            if self.may_renew(model, agent) {
                actions.push(Action::Renew(at));
            }
            actions.extend([
                Action::Join(at),
                Action::Cut(at),
                Action::Crash(at),
                Action::Flush(at),
            ]);
            if model.setting.evicts {
                actions.extend((0..KEYS).map(|key| Action::Evict(at, key)));
            }
        }
        actions.push(Action::Elect(false));
        if !self.home.pending.is_empty() || !self.home.transactions.is_empty() {
            actions.push(Action::Elect(true));
        }
        actions.extend((0..KEYS).map(Action::Expire));
        if model.setting.faults.transactions > 0 {
            actions.extend([Action::Reserve, Action::Commit(false), Action::Commit(true)]);
        }
        actions.push(Action::Pass);
    }

    /// One request for each lease and moment is on its way: copies of it would queue up without end.
    fn may_renew(&self, model: &Coherence, agent: &Agent) -> bool {
        let next = (agent.id, agent.link.lease(), agent.time(model, self.now));
        let is_next = |message: &Arc<Message>| match &**message {
            Message::ToHome {
                from: id,
                message: ToHome::Renew(renewal, _),
                ..
            }
            | Message::ToAgent {
                to: id,
                message: ToAgent::Renewed(renewal),
                ..
            } => (*id, renewal.lease, renewal.sent) == next,
            Message::ToHome { .. } | Message::ToAgent { .. } => false,
        };
        let has_line = (0..KEYS).any(|key| agent.mesi(model, self.now, key) != Mesi::Invalid);
        let wants = model.setting.renews_idle || has_line || agent.lines.iter().any(Line::is_busy);
        wants && !self.sent.iter().any(is_next)
    }

    /// What becomes of this state; none if it cannot happen.
    #[must_use]
    pub fn next(&self, model: &Coherence, action: &Action) -> Option<Self> {
        let mut next = self.clone();
        next.act(model, action)?;
        next.drop_deposed(model);
        next.drop_dead_letters(model);
        if model.setting.policy == Policy::BackLocal {
            let may_lose = match action {
                Action::Cut(_)
                | Action::Crash(_)
                | Action::Pass
                | Action::Join(_)
                | Action::Renew(_) => true,
                Action::Begin(_)
                | Action::Repeat(_)
                | Action::Deliver(..)
                | Action::Apply(..)
                | Action::Elect(_)
                | Action::Flush(_)
                | Action::Evict(..)
                | Action::Reserve
                | Action::Commit(_)
                | Action::Expire(_) => false,
            };
            next.judge_local(model, may_lose);
        }
        (next != *self).then_some(next)
    }

    fn act(&mut self, model: &Coherence, action: &Action) -> Option<()> {
        match action {
            Action::Begin(at) => self.begin(model, *at),
            Action::Repeat(at) => self.repeat(model, *at),
            Action::Deliver(message, may_come_again) => {
                if model.is_unheard(message) {
                    return None;
                }
                if *may_come_again {
                    spend(&mut self.left.doubles)?;
                } else {
                    self.sent
                        .change(|sent| sent.retain(|other| other != message));
                }
                self.deliver(model, message)
            }
            Action::Apply(proposal, is_unnoticed) => {
                if self.home.is_down {
                    return None;
                }
                if *is_unnoticed {
                    spend(&mut self.left.doubles)?;
                    self.commit(model, proposal);
                } else {
                    self.home.change(|site| site.pending.remove(proposal));
                    self.apply(model, proposal);
                }
                Some(())
            }
            Action::Renew(at) => self.renew(model, *at),
            Action::Join(at) => {
                let agent = self.agents.get(*at)?;
                let knows = agent.link.term() == self.home.home.term();
                (!knows && !self.home.is_down).then(|| self.join(model, *at))?
            }
            Action::Cut(at) => {
                spend(&mut self.left.cuts)?;
                self.link(model, *at, |link, _| link.close())
            }
            Action::Crash(at) => {
                spend(&mut self.left.crashes)?;
                self.crash(model, *at)
            }
            Action::Elect(comes_through) => {
                if !self.home.is_down {
                    spend(&mut self.left.elections)?;
                }
                self.elect(model, *comes_through);
                Some(())
            }
            Action::Flush(at) => self.flush(model, *at),
            Action::Evict(at, key) => self.evict(model, *at, *key),
            Action::Expire(key) => {
                spend(&mut self.left.expiries)?;
                let key = model.key(*key);
                let due = self.store.content(key);
                due.value.as_ref()?;
                let event = HomeEvent::Expire(key.clone(), due.version);
                self.tell_home(model, self.home.home.term(), event)
            }
            Action::Reserve => self.reserve(model),
            Action::Commit(is_lost) => self.commit_transaction(model, *is_lost),
            Action::Pass => {
                spend(&mut self.left.passes)?;
                self.pass(model)
            }
        }
    }

    /// A message arrives, wherever it goes.
    pub(super) fn deliver(&mut self, model: &Coherence, message: &Message) -> Option<()> {
        match message {
            Message::ToHome {
                term,
                from,
                lease,
                message,
            } => {
                let event = HomeEvent::Receive {
                    from: *from,
                    lease: *lease,
                    message: message.clone(),
                };
                self.tell_home(model, *term, event)
            }
            Message::ToAgent { .. } => self.hear(model, message),
        }
    }

    fn begin(&mut self, model: &Coherence, client: usize) -> Option<()> {
        let state = *self.clients.get(client)?;
        let deed = model.deed(client, state.done)?;
        if state.wait.is_some() {
            return None;
        }
        let committed = self.store.count(model.key(deed.key()));
        let shown = self.shown.get(deed.key()).copied()?;
        let at = model.setting.clients.get(client)?.node;
        self.ask(model, client, at, 0, committed.max(shown))
    }

    /// A client gives up waiting, or has lost whom it asked.
    fn repeat(&mut self, model: &Coherence, client: usize) -> Option<()> {
        let state = *self.clients.get(client)?;
        let wait = state.wait?;
        if self.agents.iter().any(|agent| agent.id == wait.agent) {
            spend(&mut self.left.repeats)?;
        }
        let at = usize::try_from(wait.agent.node.0).ok()? % self.agents.len();
        self.ask(model, client, at, wait.repeats + 1, wait.since)
    }

    fn ask(
        &mut self,
        model: &Coherence,
        client: usize,
        at: usize,
        repeats: u64,
        since: Count,
    ) -> Option<()> {
        let done = self.clients.get(client)?.done;
        let deed = model.deed(client, done)?;
        let writes = !matches!(deed, Deed::Read(_));
        let at = if writes && model.setting.policy == Policy::Through {
            model.leader(self.home.home.term())
        } else {
            at
        };
        self.make_room(model, at, deed.key())?;
        let agent = self.agents.get(at)?.id;
        self.clients.change(|clients| {
            clients.get_mut(client)?.wait = Some(Wait {
                agent,
                repeats,
                since,
            });
            Some(())
        })?;
        let call = client::call(client, done, repeats, deed);
        self.line(model, at, deed.key(), LineEvent::Call(call))
    }

    /// Where an agent has room for one line, another gives way, or the call comes later.
    fn make_room(&mut self, model: &Coherence, at: usize, key: usize) -> Option<()> {
        if !model.setting.evicts {
            return Some(());
        }
        for other in (0..KEYS).filter(|other| *other != key) {
            self.line(model, at, other, LineEvent::Evict)?;
            if !self.agents.get(at)?.lines.get(other)?.is_vacant() {
                return None;
            }
        }
        Some(())
    }

    fn evict(&mut self, model: &Coherence, at: usize, key: usize) -> Option<()> {
        let line = self.agents.get(at)?.lines.get(key)?;
        (!line.is_busy() && !line.is_vacant())
            .then(|| self.line(model, at, key, LineEvent::Evict))?
    }

    pub(super) fn flush(&mut self, model: &Coherence, at: usize) -> Option<()> {
        for key in 0..KEYS {
            if self.agents.get(at)?.lines.get(key)?.has_unsent() {
                self.line(model, at, key, LineEvent::Flush)?;
            }
        }
        Some(())
    }

    fn crash(&mut self, model: &Coherence, at: usize) -> Option<()> {
        let agent = self.agents.get_mut(at)?;
        let id = AgentId {
            incarnation: agent.id.incarnation + 1,
            ..agent.id
        };
        *agent = Piece::new(Agent {
            id,
            link: Link::new(LeaseNumber(0)),
            requests: RequestNumber(0),
            lines: vec![Line::default(); KEYS],
        });
        if model.leader(self.home.home.term()) == at {
            self.home.change(|site| site.is_down = true);
        }
        if let Some((site, _)) = &self.deposed
            && model.leader(site.home.term()) == at
        {
            self.deposed = None;
        }
        Some(())
    }

    /// Time passes. What was acknowledged at once is sent by then.
    pub(super) fn pass(&mut self, model: &Coherence) -> Option<()> {
        let mut lines = self.agents.iter().flat_map(|agent| &agent.lines);
        if lines.any(Line::has_unsent) {
            return None;
        }
        self.now += 1;
        let deposed = self.deposed.as_ref().map(|(site, _)| site.home.term());
        for term in deposed.into_iter().chain([self.home.home.term()]) {
            self.tell_home(model, term, HomeEvent::Tick);
        }
        if model.has(Mistake::GoesBack) {
            self.go_back(model);
        }
        Some(())
    }

    /// An agent asks the home before the present one for its lease.
    fn go_back(&mut self, model: &Coherence) {
        let Some((site, _)) = &self.deposed else {
            return;
        };
        let term = site.home.term();
        self.link(model, 0, |link, _| {
            *link = Link::new(link.lease().next());
            link.hear(term);
        });
        self.renew(model, 0);
    }
}

/// One less of what may still go wrong; none if there is none.
pub(super) fn spend(left: &mut u8) -> Option<()> {
    *left = left.checked_sub(1)?;
    Some(())
}

impl Coherence {
    /// True if this message never gets to who is deaf for it: an agent that renews its lease and answers no
    /// recall.
    #[must_use]
    pub fn is_unheard(&self, message: &Message) -> bool {
        let Message::ToAgent {
            to,
            message: ToAgent::Line(_, LineToAgent::Recall { .. }),
            ..
        } = message
        else {
            return false;
        };
        self.setting.deaf.is_some_and(|deaf| deaf.0 == to.node.0)
    }
}
