//! What a node does around its lines.

use lockstep_model::cache::{
    id::{AgentId, BootTime, RequestNumber},
    lease::{Link, Renewal},
    line::{Access, Acknowledge, Line, LineEffect, LineEvent, Mesi},
    message::{LineToAgent, LineToHome, ToAgent, ToHome},
};

use super::{Message, World};
use crate::cache::{
    Coherence,
    mistake::Mistake,
    setting::{KEYS, Policy},
};

/// A node's cache controller.
#[derive(Clone, Debug, Hash)]
pub struct Agent {
    /// Who it is.
    pub id: AgentId,
    /// Its lease.
    pub link: Link,
    /// Its last request.
    pub requests: RequestNumber,
    /// One for each key.
    pub lines: Vec<Line>,
}

impl Agent {
    /// The number of its node.
    #[must_use]
    pub fn at(&self) -> usize {
        usize::try_from(self.id.node.0 - 1).unwrap_or(usize::MAX)
    }

    /// What its clock says.
    #[must_use]
    pub fn time(&self, model: &Coherence, now: u64) -> BootTime {
        let is_beside_home = model.leader(self.link.term()) == self.at();
        if model.has(Mistake::NoLeaseAtHome) && is_beside_home {
            return BootTime(0);
        }
        model.setting.pace.slow(now)
    }

    /// When it takes a read to be.
    #[must_use]
    pub fn read_time(&self, model: &Coherence, now: u64) -> BootTime {
        let is_late = model.has(Mistake::ShownLate);
        self.time(model, now.saturating_sub(u64::from(is_late)))
    }

    /// What it may do with a key.
    #[must_use]
    pub fn mesi(&self, model: &Coherence, now: u64, key: usize) -> Mesi {
        let line = self.lines.get(key);
        line.map_or(Mesi::Invalid, |line| {
            line.mesi(self.read_time(model, now), &self.link)
        })
    }

    /// True if it has written what is not committed.
    #[must_use]
    pub fn writes(&self, model: &Coherence, now: u64, key: usize) -> bool {
        self.mesi(model, now, key) == Mesi::Modified
    }
}

/// A readable copy of a modified line, which takes its write for committed.
fn as_if_committed(line: &Line, access: &mut Access<'_>) -> Option<Line> {
    if line.mesi(access.now, access.link) != Mesi::Modified {
        return None;
    }
    let written = LineToAgent::Written {
        grant: line.grant()?,
        version: line.version()?,
    };
    let mut copy = line.clone();
    copy.step(access, LineEvent::Receive(written));
    copy.hit(access.now, access.link).is_some().then_some(copy)
}

impl World {
    /// Something happens to a line.
    pub(super) fn line(
        &mut self,
        model: &Coherence,
        at: usize,
        key: usize,
        event: LineEvent,
    ) -> Option<()> {
        let now = self.now;
        let reads = matches!(&event, LineEvent::Call(call) if call.operation.only_reads());
        let acknowledge = if model.setting.policy == Policy::BackLocal {
            Acknowledge::Local
        } else {
            Acknowledge::Durable
        };
        let agent = self.agents.get_mut(at)?;
        let effects = agent.change(|agent| {
            let now = agent.time(model, now);
            let Agent {
                link,
                requests,
                lines,
                ..
            } = agent;
            let mut access = Access {
                now,
                link,
                acknowledge,
                requests,
                allowance: None,
            };
            let line = lines.get_mut(key)?;
            if reads
                && model.has(Mistake::ReadsPending)
                && let Some(mut copy) = as_if_committed(line, &mut access)
            {
                return Some(copy.step(&mut access, event));
            }
            Some(line.step(&mut access, event))
        })?;
        let (from, term, lease) = (agent.id, agent.link.term(), agent.link.lease());
        for effect in effects {
            match effect {
                LineEffect::Answer(call, reply) => self.answered(model, &call, &reply),
                LineEffect::Lost => {}
                LineEffect::Send(message) => self.send(
                    model,
                    Message::ToHome {
                        term,
                        from,
                        lease,
                        message: ToHome::Line(model.key(key).clone(), message),
                    },
                ),
            }
        }
        Some(())
    }

    /// Tells all lines that wait for something: the lease has changed.
    fn lease_changed(&mut self, model: &Coherence, at: usize) {
        for key in 0..KEYS {
            let agent = self.agents.get(at);
            if agent
                .and_then(|it| it.lines.get(key))
                .is_some_and(Line::is_busy)
            {
                self.line(model, at, key, LineEvent::LeaseChanged);
            }
        }
    }

    /// Changes an agent's lease, and tells the lines if it is another.
    pub(super) fn link<R>(
        &mut self,
        model: &Coherence,
        at: usize,
        change: impl FnOnce(&mut Link, BootTime) -> R,
    ) -> Option<R> {
        let now = self.now;
        let agent = self.agents.get_mut(at)?;
        let lease = agent.link.lease();
        let result = agent.change(|agent| {
            let now = agent.time(model, now);
            change(&mut agent.link, now)
        });
        if agent.link.lease() != lease {
            self.lease_changed(model, at);
        }
        Some(result)
    }

    /// An agent asks the home that it knows for its lease.
    pub(super) fn renew(&mut self, model: &Coherence, at: usize) -> Option<()> {
        let renewal = self.link(model, at, |link, now| {
            link.renew(now, model.setting.timing())
        })?;
        let agent = self.agents.get(at)?;
        let is_new = !agent.link.is_open(agent.time(model, self.now));
        let dirty = agent.lines.iter().enumerate();
        let claims = dirty
            .filter(|(_, line)| is_new && line.has_acknowledged())
            .filter(|_| !model.has(Mistake::ClaimsNothing))
            .map(|(key, _)| model.key(key).clone());
        let message = Message::ToHome {
            term: renewal.term,
            from: agent.id,
            lease: renewal.lease,
            message: ToHome::Renew(renewal, claims.collect()),
        };
        if model.setting.slow_leases {
            self.send(model, message);
        } else {
            self.deliver(model, &message);
        }
        Some(())
    }

    /// An agent hears of the present home, and asks it for a lease.
    pub(super) fn join(&mut self, model: &Coherence, at: usize) -> Option<()> {
        let term = self.home.home.term();
        self.link(model, at, |link, _| link.hear(term))?;
        self.renew(model, at)
    }

    /// An agent's lease is renewed.
    pub(super) fn renewed(&mut self, model: &Coherence, to: AgentId, mut renewal: Renewal) {
        let Some(at) = self.agents.iter().position(|agent| agent.id == to) else {
            return;
        };
        let is_open = self.link(model, at, |link, now| {
            if model.has(Mistake::CountsFromAnswer) {
                renewal.sent = now;
            }
            link.renewed(now, renewal, model.setting.timing())
        });
        if is_open == Some(true) {
            self.lease_changed(model, at);
        }
    }

    /// An agent gets a message. It listens only to what stands under its present lease.
    pub(super) fn hear(&mut self, model: &Coherence, message: &Message) -> Option<()> {
        let Message::ToAgent {
            term,
            to,
            lease,
            message,
        } = message
        else {
            return None;
        };
        let at = self.agents.iter().position(|agent| agent.id == *to)?;
        let agent = self.agents.get(at)?;
        if (agent.link.term(), agent.link.lease()) != (*term, *lease) {
            return None;
        }
        let (key, message) = match message {
            ToAgent::Renewed(renewal) => {
                self.renewed(model, *to, *renewal);
                return Some(());
            }
            ToAgent::Line(key, message) => (key, message),
        };
        let number = model.number(key)?;
        if let LineToAgent::Recall { grant, may_read } = message
            && model.has(Mistake::YieldsEarly)
            && agent.writes(model, self.now, number)
        {
            let early = LineToHome::Yield {
                grant: *grant,
                keeps_reading: *may_read,
            };
            self.send(
                model,
                Message::ToHome {
                    term: *term,
                    from: *to,
                    lease: *lease,
                    message: ToHome::Line(key.clone(), early),
                },
            );
        }
        self.line(model, at, number, LineEvent::Receive(message.clone()))
    }
}
