//! One key at an agent: a cache line, with its MESI state.
//!
//! Invariants: a line is used only under the lease that it was granted under, while that is alive, and for calls
//! that came while it was open; who writes is answered when the write is committed (but see [`Acknowledge::Local`]),
//! and nobody is shown a value before; and a line with a write under way is not given up.
//!
//! | state | what the line is | what may be done |
//! |---|---|---|
//! | I | [`State::Free`] | nothing; the copy may still be right, which the home can tell by its version |
//! | | [`State::Asked`] | nothing: the callers wait for the grant |
//! | S | [`State::Shared`] | read |
//! | E | [`State::Owned`] | read, and write without asking |
//! | M | [`State::Owned`] with writes | the same; answers wait for the commit |
//!
//! Whoever uses it keeps lines in any map, and hands each event of a key to [`Line::step`]. Reads that
//! need nothing else take the short way, [`Line::hit`].

mod expiry;
mod lent;
mod packed;
mod refused;
mod task;
mod view;
mod writes;

pub use expiry::{HomeClock, deadline, time_left};
pub use packed::PackedLine;
pub use view::Mesi;

use super::{
    content::{Content, Told},
    id::{BootTime, CallId, GrantNumber, LeaseNumber, RequestNumber, Version},
    lease::Link,
    message::{LineToAgent, LineToHome, Mode},
    operation::{Call, CallReply, Outcome},
    quota::{Allowance, Fit},
};
use lent::Lent;
use task::Task;
use writes::Writes;

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Acknowledge {
    /// When a majority has it.
    #[default]
    Durable,
    /// At once, while the lease is open. It is committed after the next [`LineEvent::Flush`], and lost if the agent dies before. If
    /// the agent only loses its lease, it claims the key with the next one and writes again. If the home has ended
    /// the lease before that, others may have read what was before, and what they have written stays.
    Local,
}

/// What a line's step goes by, beside the line.
#[derive(Debug)]
pub struct Access<'a> {
    /// The time, read after the event came.
    pub now: BootTime,
    /// The agent's lease from the key's home.
    pub link: &'a Link,
    /// The policy of the key's namespace.
    pub acknowledge: Acknowledge,
    /// The last request for a line of this home; a step that asks counts on.
    pub requests: &'a mut RequestNumber,
    /// By how much the line may grow; none in a namespace without a limit.
    pub allowance: Option<Allowance>,
}

/// What happens to a line.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LineEvent {
    /// Somebody calls.
    Call(Call),
    /// The home says something, under the present lease.
    Receive(LineToAgent),
    /// The same, and the value that is granted or written has a TTL: see [`deadline`].
    ReceiveExpiring(LineToAgent, BootTime),
    /// The lease is open, or is over: to be told to each line that [`Line::is_busy`].
    LeaseChanged,
    /// What was acknowledged before it was committed is sent now.
    Flush,
    /// Its room is needed. A line that is busy stays; one that is lent wants its copies back first.
    Evict,
}

/// What the agent does.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LineEffect {
    /// Answers a caller.
    Answer(Call, CallReply),
    /// Tells the home.
    Send(LineToHome),
    /// Counts a write that was acknowledged and is dropped: the lease ended before its commit, and others wrote since.
    Lost,
}

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Line {
    state: State,
    /// The latest that was seen or written.
    content: Option<Content>,
    /// When its value expires, or a little earlier.
    expires: Option<BootTime>,
    /// What waits until the line can be used, in order.
    calls: Vec<Task>,
    /// Set where writes were lost with the lease: the versions that the key has if nobody else has written since.
    own: Option<[Version; 2]>,
    /// Set while near caches may have copies.
    lent: Option<Lent>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
enum State {
    #[default]
    Free,
    Asked {
        lease: LeaseNumber,
        request: RequestNumber,
    },
    Shared {
        lease: LeaseNumber,
        grant: GrantNumber,
    },
    Owned {
        lease: LeaseNumber,
        grant: GrantNumber,
        /// None if all is committed, and nobody wants the line.
        writes: Option<Box<Writes>>,
    },
}

impl Line {
    /// What the key holds, if the line may be read now and nothing is under way. It may be shown to whoever
    /// asked before `now` was read.
    #[must_use]
    pub fn hit(&self, now: BootTime, link: &Link) -> Option<&Content> {
        match self.state {
            State::Shared { lease, .. }
            | State::Owned {
                lease,
                writes: None,
                ..
            } if lease == link.lease() && link.is_open(now) && !self.is_expired(now) => {
                self.content.as_ref()
            }
            State::Free | State::Asked { .. } | State::Shared { .. } | State::Owned { .. } => None,
        }
    }

    /// The grant that it is used under.
    #[must_use]
    pub const fn grant(&self) -> Option<GrantNumber> {
        match self.state {
            State::Free | State::Asked { .. } => None,
            State::Shared { grant, .. } | State::Owned { grant, .. } => Some(grant),
        }
    }

    /// True if it cannot be evicted: it waits for its home, or somebody waits for it.
    #[must_use]
    pub const fn is_busy(&self) -> bool {
        match self.state {
            State::Asked { .. }
            | State::Owned {
                writes: Some(_), ..
            } => true,
            State::Free | State::Shared { .. } | State::Owned { writes: None, .. } => {
                !self.calls.is_empty()
            }
        }
    }

    /// True if nothing is left of it.
    #[must_use]
    pub fn is_vacant(&self) -> bool {
        *self == Self::default()
    }

    /// Nobody waits for a call any more. True if it was not carried out, and will not be.
    pub fn give_up(&mut self, call: CallId) -> bool {
        let place = self.calls.iter().position(|task| task.call.id == call);
        // What was acknowledged builds on all calls before it.
        let place = place.filter(|place| !self.calls.iter().skip(*place).any(|it| it.is_answered));
        let task = place.map(|place| self.calls.remove(place));
        task.is_some_and(|task| !task.call.is_repeat && task.tried.is_none())
    }

    /// Gives a call its place. The next step carries out all that were enqueued, and sends them as one write.
    pub fn enqueue(&mut self, now: BootTime, call: Call) {
        self.calls.push(Task {
            since: now.before(call.age),
            call,
            tried: None,
            is_answered: false,
        });
    }

    /// Something happens. What it leads to, in order.
    pub fn step(&mut self, access: &mut Access<'_>, event: LineEvent) -> Vec<LineEffect> {
        let mut effects = Vec::new();
        if !self.is_leased(access.now, access.link) {
            self.lose();
        }
        self.count_down(access.now);
        match event {
            LineEvent::Call(call) => self.enqueue(access.now, call),
            LineEvent::Receive(message) => self.receive(access, message, None, &mut effects),
            LineEvent::ReceiveExpiring(message, expires) => {
                self.receive(access, message, Some(expires), &mut effects);
            }
            LineEvent::LeaseChanged => {}
            LineEvent::Flush => self.flush(&mut effects),
            LineEvent::Evict => self.evict(&mut effects),
        }
        self.work(access, &mut effects);
        effects
    }

    /// True if what it was granted, or asks for, stands under the present lease, and that is alive.
    fn is_leased(&self, now: BootTime, link: &Link) -> bool {
        match self.state {
            State::Free => true,
            State::Asked { lease, .. }
            | State::Shared { lease, .. }
            | State::Owned { lease, .. } => lease == link.lease() && link.is_alive(now),
        }
    }

    /// The lease is over, and with it all that was granted. What was not committed is done again, first.
    fn lose(&mut self) {
        if let State::Owned {
            writes: Some(writes),
            ..
        } = std::mem::take(&mut self.state)
        {
            self.own = writes.own_versions();
            let mut calls = writes.lose();
            calls.append(&mut self.calls);
            self.calls = calls;
        }
    }

    fn receive(
        &mut self,
        access: &Access<'_>,
        message: LineToAgent,
        expires: Option<BootTime>,
        effects: &mut Vec<LineEffect>,
    ) {
        match message {
            LineToAgent::Grant {
                request,
                grant,
                mode,
                content,
            } => {
                let is_new = self.grant().is_none();
                let reply = if self.take(access, request, grant, mode, content, effects) {
                    if is_new {
                        self.expires = expires;
                    }
                    LineToHome::Confirm { grant }
                } else {
                    LineToHome::Yield {
                        grant,
                        keeps_reading: false,
                    }
                };
                effects.push(LineEffect::Send(reply));
            }
            LineToAgent::Refuse { request, grant } => self.refused(request, grant, effects),
            LineToAgent::Recall { grant, may_read } => self.recall(grant, may_read, effects),
            LineToAgent::Written { grant, version } => {
                if let State::Owned {
                    grant: present,
                    writes: Some(writes),
                    ..
                } = &mut self.state
                    && *present == grant
                    && writes.committed(version, effects)
                {
                    if !writes.changes_ttl() {
                        self.expires = expires;
                    }
                    self.go_on(effects);
                }
            }
        }
    }

    /// True if the grant is the line's now.
    fn take(
        &mut self,
        access: &Access<'_>,
        request: RequestNumber,
        grant: GrantNumber,
        mode: Mode,
        content: Option<Content>,
        effects: &mut Vec<LineEffect>,
    ) -> bool {
        let lease = access.link.lease();
        match self.state {
            State::Asked { request: asked, .. } if asked == request => {}
            // It comes once more.
            State::Free | State::Asked { .. } | State::Shared { .. } | State::Owned { .. } => {
                return self.grant() == Some(grant);
            }
        }
        if content.is_some() {
            self.content = content;
        }
        if self.is_written_by_others()
            && let Some(content) = &self.content
        {
            let is_overwritten = |task: &mut Task| task.is_overwritten(access.now, content);
            for Task { call, .. } in self.calls.extract_if(.., is_overwritten) {
                if content.answers.find(call.client, call.serial).is_none() {
                    effects.push(LineEffect::Lost);
                }
            }
        }
        // Versions only grow: a later one than the key has now was not committed, and never will be.
        let present = self.version();
        for task in &mut self.calls {
            task.tried = task.tried.filter(|tried| Some(*tried) <= present);
        }
        self.state = match mode {
            Mode::Shared => State::Shared { lease, grant },
            Mode::Exclusive => State::Owned {
                lease,
                grant,
                writes: None,
            },
        };
        true
    }

    /// True if the lease was lost with writes, and somebody has written since. What ended with its age, or was
    /// asked for again in vain, has another version too.
    fn is_written_by_others(&mut self) -> bool {
        let (Some(own), Some(content)) = (self.own.take(), &self.content) else {
            return false;
        };
        let last = content.answers.kept().last();
        let is_written = match last.filter(|last| last.version == content.version) {
            Some(last) => matches!(last.told, Told::Written | Told::Number(_)),
            None => content.value.is_some(),
        };
        is_written && !own.contains(&content.version)
    }

    fn recall(&mut self, grant: GrantNumber, may_read: bool, effects: &mut Vec<LineEffect>) {
        if self.is_lent() && !may_read && self.grant() == Some(grant) {
            self.lent = Some(Lent::Recalled);
            return;
        }
        match &mut self.state {
            State::Owned {
                grant: present,
                writes,
                ..
            } if *present == grant => {
                writes.get_or_insert_default().recall(may_read);
                self.go_on(effects);
            }
            State::Shared { grant: present, .. } if *present == grant => {
                if !may_read {
                    self.state = State::Free;
                }
                effects.push(LineEffect::Send(LineToHome::Yield {
                    grant,
                    keeps_reading: may_read,
                }));
            }
            State::Free | State::Asked { .. } | State::Shared { .. } | State::Owned { .. } => {
                effects.push(LineEffect::Send(LineToHome::Yield {
                    grant,
                    keeps_reading: false,
                }));
            }
        }
    }

    fn flush(&mut self, effects: &mut Vec<LineEffect>) {
        if let State::Owned {
            writes: Some(writes),
            ..
        } = &mut self.state
        {
            writes.flush();
            self.go_on(effects);
        }
    }

    /// An owned line: sends what is to be sent next, or gives the line up, if that is wanted.
    fn go_on(&mut self, effects: &mut Vec<LineEffect>) {
        let State::Owned {
            lease,
            grant,
            writes,
        } = &mut self.state
        else {
            return;
        };
        let (lease, grant) = (*lease, *grant);
        let Some(pending) = writes else {
            return;
        };
        if let Some(write) = pending.send() {
            effects.push(LineEffect::Send(LineToHome::Write { grant, write }));
        }
        if !pending.is_empty() {
            return;
        }
        let recalled = pending.recalled();
        *writes = None;
        if let Some(keeps_reading) = recalled {
            self.state = if keeps_reading {
                State::Shared { lease, grant }
            } else {
                State::Free
            };
            effects.push(LineEffect::Send(LineToHome::Yield {
                grant,
                keeps_reading,
            }));
        }
    }

    fn evict(&mut self, effects: &mut Vec<LineEffect>) {
        self.lent = self.lent.map(|lent| lent.max(Lent::Evicting));
        if self.is_busy() || self.is_lent() {
            return;
        }
        if let Some(grant) = self.grant() {
            effects.push(LineEffect::Send(LineToHome::Yield {
                grant,
                keeps_reading: false,
            }));
        }
        *self = Self::default();
    }

    /// Carries out what can be carried out, and asks for the line if more is needed.
    fn work(&mut self, access: &mut Access<'_>, effects: &mut Vec<LineEffect>) {
        let unconfirmed = self.take_unconfirmed(access.now, access.link);
        let calls = std::mem::take(&mut self.calls);
        let mut calls = calls.into_iter();
        for task in calls.by_ref() {
            if let Some(task) = self.carry_out(access, task, effects) {
                self.calls.push(task);
                break;
            }
            // What is written again after a lost lease has used some of its time, and may be sent in this step.
            self.count_down(access.now);
        }
        self.calls.extend(calls);
        self.go_on(effects);
        // Asking gives the line up.
        if !self.calls.is_empty() && !self.is_lent() {
            self.ask(access, effects);
        }
        self.calls.extend(unconfirmed);
    }

    /// Takes out the calls that came after the lease was open: they wait for a renewal that reaches to them. What was
    /// acknowledged is written again without one, and so are the calls that it builds on.
    fn take_unconfirmed(&mut self, now: BootTime, link: &Link) -> Vec<Task> {
        if link.is_open(now) || !link.is_alive(now) {
            return Vec::new();
        }
        let acknowledged = self.calls.iter().rposition(|task| task.is_answered);
        let repeated = acknowledged.map_or(0, |last| last + 1);
        let others = self.calls.iter().skip(repeated);
        let confirmed = others.take_while(|it| link.is_open(it.arrival())).count();
        self.calls.split_off(repeated + confirmed)
    }

    /// Gives the task back if the line does not allow it.
    fn carry_out(
        &mut self,
        access: &mut Access<'_>,
        mut task: Task,
        effects: &mut Vec<LineEffect>,
    ) -> Option<Task> {
        if self.is_expired(task.arrival()) {
            // The home decides, once it has all that was written.
            self.flush(effects);
            return Some(task);
        }
        let Some(content) = &mut self.content else {
            return Some(task);
        };
        let (grant, writes) = match &mut self.state {
            State::Free | State::Asked { .. } => return Some(task),
            State::Shared { .. } => {
                return match task.evaluate(access.now, content) {
                    Outcome::Answered(reply) => {
                        task.answer(reply, effects);
                        None
                    }
                    Outcome::Changes(_) => Some(task),
                };
            }
            State::Owned { grant, writes, .. } => (*grant, writes),
        };
        if writes.as_ref().is_some_and(|it| it.recalled().is_some()) {
            return Some(task);
        }
        let (reply, is_write) = match task.evaluate(access.now, content) {
            Outcome::Answered(reply) => (reply, false),
            Outcome::Changes(_) if self.lent.is_some() => return Some(task),
            Outcome::Changes(change) => {
                // What was acknowledged has to be written again, whatever the limit.
                let allowance = access.allowance.as_mut().filter(|_| !task.is_answered);
                match allowance.map(|it| it.charge(content.value.as_ref(), &change.store)) {
                    None | Some(Fit::Yes) => {}
                    Some(Fit::NotYet) => return Some(task),
                    Some(Fit::No) => {
                        task.answer(CallReply::NoRoom, effects);
                        return None;
                    }
                }
                let writes = writes.get_or_insert_default();
                let grant = (access.link.term(), grant);
                let answer = writes.write(content, grant, &task.call, &change);
                self.expires = expiry::after(&change, task.ttl_start(access.now), self.expires);
                (answer.reply(), true)
            }
        };
        let is_durable =
            access.acknowledge == Acknowledge::Durable || !access.link.is_open(access.now);
        match writes {
            Some(writes) if is_write || is_durable => {
                if !is_durable {
                    task.clone().answer(reply.clone(), effects);
                    task.is_answered = true;
                }
                writes.finish_later(task, reply);
                if is_durable {
                    writes.flush();
                }
            }
            // A write from before a change of policy is not claimed if the lease ends, so others may get ahead of it.
            Some(writes) if writes.ends_unanswered() => writes.finish_later(task, reply),
            Some(_) | None => task.answer(reply, effects),
        }
        None
    }

    fn ask(&mut self, access: &mut Access<'_>, effects: &mut Vec<LineEffect>) {
        match &self.state {
            State::Free | State::Shared { .. } => {}
            State::Owned { writes: None, .. } if self.waits_for_expiry() => {}
            State::Asked { .. } | State::Owned { .. } => return,
        }
        if !access.link.is_alive(access.now) {
            return;
        }
        let reads = self.calls.iter().all(|it| it.call.operation.only_reads());
        *access.requests = access.requests.next();
        let request = *access.requests;
        self.state = State::Asked {
            lease: access.link.lease(),
            request,
        };
        effects.push(LineEffect::Send(LineToHome::Ask {
            request,
            mode: if reads { Mode::Shared } else { Mode::Exclusive },
            known: self.content.as_ref().map(|content| content.version),
        }));
    }
}
