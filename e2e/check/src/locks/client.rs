//! A client: what it asks for, step by step, and what it believes to hold.
//!
//! It has one or more *threads*, each with one request under way at a time. All are one owner, so a lock that
//! two of them take is one hold, taken twice. Answers reach it at once: whatever a late answer could
//! change, its next request is as late. What it does of its own accord (giving back, closing) it does
//! at any later moment. When an acquisition is refused, the thread gives back all that it holds, and perhaps
//! tries again.
//!
//! Invariant: a thread believes in a hold from the answer that grants it until it gives it back, or until
//! the session ends at its home; by its own clock the client knows of that end no later.

use std::collections::BTreeMap;

use lockstep_model::{
    Command, FencingToken, LockCommand, LockName, LockRefusal, LockReply, MetaReply, Mode, Refusal,
    Reply, Serial, SessionCommand, SessionId, SessionRefusal, SessionReply, Value,
    locks::command::LockSpec,
    request::{AckedRanges, RequestId, SerialRange, Wait},
    session::EndReason,
};

use crate::locks::{bug::Bug, replica::owner};

/// What a client does next.
#[derive(Clone, Debug)]
pub enum Step {
    /// Takes locks.
    Acquire(Vec<LockSpec>, Wait),
    /// Gives one back.
    Release(LockName),
    /// Makes a shared hold exclusive.
    Upgrade(LockName),
    /// Makes an exclusive hold shared.
    Downgrade(LockName),
    /// Closes its session.
    Close,
}

/// A hold as its client knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Belief {
    /// The mode.
    pub mode: Mode,
    /// Under which token.
    pub token: FencingToken,
}

/// How a client is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Mood {
    /// Its session is not open yet.
    Waits,
    /// Its threads follow their steps.
    Goes,
    /// Its session is over.
    Gone,
}

/// A client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Client {
    /// How it is.
    pub mood: Mood,
    /// What it does at once.
    pub threads: Vec<Thread>,
    /// Its last request.
    serial: Serial,
}

/// One thread of a client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Thread {
    /// What it believes to hold.
    pub holds: BTreeMap<LockName, Belief>,
    /// The request under way.
    pub asked: Option<Asked>,
    /// True while it gives back all that it holds.
    backs_off: bool,
    /// How many steps it has done.
    step: usize,
    /// How many more times it starts from the first step after it was refused.
    tries: u8,
}

/// A request under way.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Asked {
    /// Its serial.
    pub serial: Serial,
    /// The lock by which its shard is found.
    pub name: LockName,
    /// Whether it asks for a lock: nothing else can be given up.
    acquires: bool,
    /// True once it was given up: then only the shard's word that it knows counts.
    pub abandoned: bool,
}

/// What a client tells a shard.
pub enum Request {
    /// To the shard of a lock.
    Lock(LockName, Command),
    /// To its home.
    Home(Command),
}

impl Client {
    /// One that begins when its session is open, with so many threads.
    #[must_use]
    pub fn new(threads: usize, tries: u8) -> Self {
        let thread = Thread {
            holds: BTreeMap::new(),
            asked: None,
            backs_off: false,
            step: 0,
            tries,
        };
        Self {
            mood: Mood::Waits,
            threads: vec![thread; threads],
            serial: Serial(0),
        }
    }

    /// Its session is open.
    pub fn opened(&mut self) {
        if self.mood == Mood::Waits {
            self.mood = Mood::Goes;
        }
    }

    /// Its session is over.
    pub fn gone(&mut self) {
        self.mood = Mood::Gone;
        for thread in &mut self.threads {
            thread.holds.clear();
            thread.asked = None;
        }
    }

    /// The thread whose request under way this is.
    #[must_use]
    pub fn who_asked(&self, serial: Serial) -> Option<usize> {
        let is_it = |thread: &Thread| {
            let asked = thread.asked.as_ref();
            asked.is_some_and(|asked| asked.serial == serial)
        };
        self.threads.iter().position(is_it)
    }

    /// True if its session is open and nothing of it is under way: then it holds what it believes, and nothing
    /// else.
    #[must_use]
    pub fn is_at_rest(&self) -> bool {
        self.mood == Mood::Goes && self.threads.iter().all(Thread::is_free)
    }

    /// A thread's next request, if it is free and has one to make.
    pub fn next(
        &mut self,
        session: SessionId,
        thread: usize,
        steps: &[Step],
        bug: Option<Bug>,
    ) -> Option<Request> {
        let own = self.threads.get(thread)?;
        if self.mood != Mood::Goes || !own.is_free() {
            return None;
        }
        let step = if own.backs_off {
            Step::Release(own.holds.keys().next()?.clone())
        } else {
            steps.get(own.step)?.clone()
        };
        if matches!(step, Step::Close) {
            self.gone();
            let reason = EndReason::Closed;
            let end = SessionCommand::End { session, reason };
            return Some(Request::Home(Command::Session(end)));
        }
        let request = self.request(session, bug);
        let (name, command) = self.threads.get_mut(thread)?.ask(request, step)?;
        self.serial = request.serial;
        Some(Request::Lock(name, command))
    }

    /// Acknowledges all answers that it has: those below its oldest request under way, and those after that.
    fn request(&self, session: SessionId, bug: Option<Bug>) -> RequestId {
        let serial = Serial(self.serial.0 + 1);
        let mut under_way: Vec<Serial> = self.threads.iter().filter_map(Thread::serial).collect();
        if bug == Some(Bug::AcksPending) {
            under_way.clear();
        }
        under_way.push(serial);
        under_way.sort_unstable();
        let between = under_way.iter().zip(under_way.iter().skip(1));
        let answered = between.map(|(before, after)| SerialRange {
            from: Serial(before.0 + 1),
            below: *after,
        });
        let answered = answered.filter(|range| range.from < range.below);
        RequestId {
            session,
            serial,
            acked_below: under_way.first().copied().unwrap_or(serial),
            acked: AckedRanges::new(answered).unwrap_or(AckedRanges::NONE),
        }
    }

    /// A thread gives up what it asked for; the command that says so. None if nothing is under way.
    pub fn abandon(&mut self, session: SessionId, thread: usize) -> Option<Request> {
        let asked = self.threads.get_mut(thread)?.asked.as_mut()?;
        if asked.abandoned || !asked.acquires {
            return None;
        }
        asked.abandoned = true;
        let serial = asked.serial;
        let refusal = SessionRefusal::Abandoned { serial: serial.0 };
        let undo = Command::Lock(LockCommand::UndoAcquire {
            session,
            serial,
            grants: Vec::new(),
            refusal: Refusal::Session(refusal).into(),
        });
        Some(Request::Lock(asked.name.clone(), undo))
    }

    /// The shard knows that a request was given up.
    pub fn is_abandoned(&mut self, serial: Serial) {
        let thread = self.who_asked(serial);
        if let Some(thread) = thread.and_then(|at| self.threads.get_mut(at)) {
            thread.asked = None;
            thread.back_off();
        }
    }

    /// Hears the answer to a request under way. True if it is told that it does not hold what it was
    /// granted.
    pub fn learn(&mut self, serial: Serial, reply: &Reply) -> bool {
        if let Reply::Refused(
            Refusal::Session(SessionRefusal::SessionEnded { .. })
            | Refusal::Session(SessionRefusal::NoSession { .. }),
        ) = reply
        {
            self.gone();
            return false;
        }
        let thread = self.who_asked(serial);
        let thread = thread.and_then(|at| self.threads.get_mut(at));
        thread.is_some_and(|thread| thread.learn(reply))
    }
}

impl Thread {
    /// True if no request of it is under way.
    #[must_use]
    pub const fn is_free(&self) -> bool {
        self.asked.is_none()
    }

    fn serial(&self) -> Option<Serial> {
        self.asked.as_ref().map(|asked| asked.serial)
    }

    /// True if it asks for its next step at once, because nothing changes by waiting.
    #[must_use]
    pub fn is_eager(&self, steps: &[Step]) -> bool {
        !self.backs_off
            && matches!(
                steps.get(self.step),
                Some(Step::Acquire(..) | Step::Upgrade(_))
            )
    }

    fn ask(&mut self, request: RequestId, step: Step) -> Option<(LockName, Command)> {
        let (name, command) = match step {
            Step::Acquire(locks, wait) => {
                let name = locks.first()?.name.clone();
                let acquire = LockCommand::Acquire {
                    request,
                    owner: owner(),
                    locks,
                    wait,
                    value: Value::EMPTY,
                };
                (name, acquire)
            }
            Step::Release(name) => {
                let token = self.holds.remove(&name)?.token;
                let release = LockCommand::Release {
                    request,
                    name: name.clone(),
                    token,
                };
                (name, release)
            }
            Step::Upgrade(name) => {
                let token = self.holds.get(&name)?.token;
                let upgrade = LockCommand::Upgrade {
                    request,
                    name: name.clone(),
                    token,
                    wait: Wait::Forever,
                };
                (name, upgrade)
            }
            Step::Downgrade(name) => {
                let belief = self.holds.get_mut(&name)?;
                belief.mode = Mode::Shared;
                let downgrade = LockCommand::Downgrade {
                    request,
                    name: name.clone(),
                    token: belief.token,
                };
                (name, downgrade)
            }
            // It is no thread's own.
            Step::Close => return None,
        };
        self.asked = Some(Asked {
            serial: request.serial,
            name: name.clone(),
            acquires: matches!(command, LockCommand::Acquire { .. }),
            abandoned: false,
        });
        Some((name, Command::Lock(command)))
    }

    fn learn(&mut self, reply: &Reply) -> bool {
        if self.asked.as_ref().is_some_and(|asked| asked.abandoned) {
            // Whatever came of it, the shard has yet to hear that it is given up.
            return false;
        }
        self.asked = None;
        match reply {
            Reply::Lock(LockReply::Granted(grants)) => {
                for grant in grants {
                    // A barrier is passed, and never held.
                    if !matches!(grant.mode, Mode::Meet { .. }) {
                        let belief = Belief {
                            mode: grant.mode,
                            token: grant.token,
                        };
                        self.holds.insert(grant.name.clone(), belief);
                    }
                }
                self.step += 1;
            }
            Reply::Lock(LockReply::Released { .. })
            | Reply::Lock(LockReply::Downgraded { .. } | LockReply::NextRun { .. }) => {
                if !self.backs_off {
                    self.step += 1;
                }
            }
            Reply::Refused(Refusal::Lock(LockRefusal::StaleToken { .. })) => return true,
            // The others are reasons why it cannot have it, or no answers to what it asks.
            Reply::Refused(_)
            | Reply::Done
            | Reply::Session(SessionReply::Opened { .. })
            | Reply::Session(SessionReply::Touched { .. })
            | Reply::Queue(_)
            | Reply::Cache(_)
            | Reply::Meta(MetaReply::Joined { .. } | MetaReply::Answered(_))
            | Reply::Session(SessionReply::Revoked { .. })
            | Reply::Meta(
                MetaReply::Changed { .. } | MetaReply::Queue { .. } | MetaReply::Namespace { .. },
            ) => {
                self.backs_off = true;
            }
        }
        if self.backs_off {
            self.back_off();
        }
        false
    }

    /// Gives back what it holds, and starts anew once that is done, if it tries again.
    fn back_off(&mut self) {
        self.backs_off = true;
        if self.holds.is_empty() && self.tries > 0 {
            self.tries -= 1;
            self.step = 0;
            self.backs_off = false;
        }
    }
}
