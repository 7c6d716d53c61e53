//! One key at a home, an agent and its child, and the stream between the last two.
//!
//! Invariant: the stream keeps its order and delays without bound; the child's clock is as slow as it may be.

use std::collections::{BTreeMap, VecDeque};

use lockstep_model::{
    Millis, Serial, ShardId,
    cache::{
        content::Content,
        id::{
            BootTime, CacheKey, CallId, ChildId, ClientId, LeaseNumber, LoanNumber, NamespaceId,
            RequestNumber, Version,
        },
        lease::{DRIFT, Link, Timing},
        lender::{CHILD_LEASE, Lender, News},
        line::{Access, Acknowledge, Line, LineEffect, LineEvent},
        message::{LineToAgent, LineToHome, Mode},
        operation::{Call, Operation, Ttl},
    },
};

use super::{Mistake, NearCache};

const SHARD: ShardId = ShardId(1);
/// Time passes by half of a child's lease.
const STEP: Millis = Millis(Timing::surely(CHILD_LEASE).0 / 2);
const TIMING: Timing = Timing {
    agent_lease: Millis(3 * STEP.0),
    leader_lease: STEP,
    patience: STEP,
};

/// Something that happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Half of a child's lease goes by.
    TimePasses,
    /// The agent renews its lease, or begins the next.
    AgentRenews,
    /// The agent loses its connection, or hears of a new home.
    AgentLosesLease,
    /// A client of the agent writes.
    AgentWrites,
    /// The agent needs the line's room.
    AgentEvicts,
    /// Another agent wants to write, or the value expires.
    HomeRecalls,
    /// The child reads at the agent, and asks for a copy.
    ChildBorrows,
    /// The child asks for more of its lease.
    ChildRenews,
    /// The agent's oldest message reaches the child.
    ChildHears,
    /// The child's oldest return reaches the agent.
    CopyReturns,
}

impl Action {
    pub(super) const ALL: [Self; 10] = [
        Self::TimePasses,
        Self::AgentRenews,
        Self::AgentLosesLease,
        Self::AgentWrites,
        Self::AgentEvicts,
        Self::HomeRecalls,
        Self::ChildBorrows,
        Self::ChildRenews,
        Self::ChildHears,
        Self::CopyReturns,
    ];
}

/// How often each thing may still happen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Budget {
    passes: u8,
    upsets: u8,
    borrows: u8,
    agent_renewals: u8,
    child_renewals: u8,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Child {
    id: ChildId,
    news: VecDeque<News>,
    returns: VecDeque<LoanNumber>,
    copy: Option<Version>,
    until: BootTime,
}

/// What the home believes of the agent, and what is committed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Home {
    lease: LeaseNumber,
    until: BootTime,
    is_held: bool,
    version: Version,
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct World {
    mistake: Option<Mistake>,
    budget: Budget,
    now: BootTime,
    key: CacheKey,
    line: Line,
    link: Link,
    lender: Lender,
    requests: RequestNumber,
    home: Home,
    child: Child,
}

impl Budget {
    fn after(mut self, action: Action) -> Option<Self> {
        let left = match action {
            Action::TimePasses => &mut self.passes,
            Action::AgentRenews => &mut self.agent_renewals,
            Action::AgentLosesLease
            | Action::AgentWrites
            | Action::AgentEvicts
            | Action::HomeRecalls => &mut self.upsets,
            Action::ChildBorrows => &mut self.borrows,
            Action::ChildRenews => &mut self.child_renewals,
            Action::ChildHears | Action::CopyReturns => return Some(self),
        };
        *left = left.checked_sub(1)?;
        Some(self)
    }
}

impl World {
    /// The agent has a lease, and the child none.
    pub(super) fn new(setting: &NearCache) -> Option<Self> {
        let mut lender = Lender::default();
        let mut world = Self {
            mistake: setting.mistake,
            budget: Budget {
                passes: 4,
                upsets: setting.upsets,
                borrows: 2,
                agent_renewals: 1,
                child_renewals: 2,
            },
            now: BootTime(0),
            key: CacheKey::new(NamespaceId(1), b"key").ok()?,
            line: Line::default(),
            link: Link::new(LeaseNumber(1)),
            requests: RequestNumber(0),
            home: Home::default(),
            child: Child {
                id: lender.adopt()?,
                ..Child::default()
            },
            lender,
        };
        world.renew_agent();
        Some(world)
    }

    /// The version that a read at the child finds.
    pub(super) fn readable(&self) -> Option<Version> {
        self.child
            .copy
            .filter(|_| self.child_time() < self.child.until)
    }

    /// True while the home lets nobody else write.
    pub(super) fn is_honoured(&self) -> bool {
        self.home.is_held && self.now < self.home.until
    }

    pub(super) const fn committed(&self) -> Version {
        self.home.version
    }

    const fn child_time(&self) -> BootTime {
        BootTime(self.now.0 * 100 / (100 + DRIFT))
    }

    /// None if the action is not possible.
    pub(super) fn next(&self, action: Action) -> Option<Self> {
        let mut next = Self {
            budget: self.budget.after(action)?,
            ..self.clone()
        };
        next.act(action)?;
        // The agent's timers.
        next.step(LineEvent::LeaseChanged);
        for (child, news) in next.lender.news() {
            if let News::Recalled(key, number) = &news
                && self.mistake == Some(Mistake::TrustsRecall)
            {
                next.lender.returned(child, (SHARD, key), *number);
            }
            next.child.news.push_back(news);
        }
        Some(next)
    }

    fn act(&mut self, action: Action) -> Option<()> {
        let (now, child) = (self.now, self.child.id);
        match action {
            Action::TimePasses => self.now = now.plus(STEP),
            Action::AgentRenews => self.renew_agent(),
            Action::AgentLosesLease => self.link.close(),
            Action::AgentWrites => self.call(Operation::Add {
                by: 1,
                ttl: Ttl::Never,
            }),
            Action::AgentEvicts => self.step(LineEvent::Evict),
            Action::HomeRecalls => {
                let (grant, may_read) = (self.line.grant()?, false);
                self.step(LineEvent::Receive(LineToAgent::Recall { grant, may_read }));
            }
            Action::ChildBorrows => {
                self.call(Operation::Get);
                self.lender
                    .lend(now, child, (SHARD, &self.key), &mut self.line, &self.link);
            }
            Action::ChildRenews => {
                let mut link = self.link.clone();
                if self.mistake == Some(Mistake::ChildOutlivesParent) {
                    let hoped_for = link.renew(now, TIMING);
                    link.renewed(now, hoped_for, TIMING);
                }
                let links = BTreeMap::from([(SHARD, link)]);
                self.lender.renew(now, child, self.child_time(), &links);
            }
            Action::ChildHears => match self.child.news.pop_front()? {
                News::Lent(.., version) => self.child.copy = Some(version),
                News::Recalled(_, number) => {
                    self.child.copy = None;
                    self.child.returns.push_back(number);
                }
                News::Leased(until) => self.child.until = until,
            },
            Action::CopyReturns => {
                let number = self.child.returns.pop_front()?;
                self.lender.returned(child, (SHARD, &self.key), number);
            }
        }
        Some(())
    }

    fn renew_agent(&mut self) {
        let renewal = self.link.renew(self.now, TIMING);
        let cleared = self.lender.clear_for(self.now, SHARD, renewal.lease);
        if cleared.is_ok() || self.mistake == Some(Mistake::LeavesCopiesOut) {
            self.home.is_held &= renewal.lease == self.home.lease;
            self.home.lease = renewal.lease;
            self.home.until = self.now.plus(TIMING.agent_lease);
            self.link.renewed(self.now, renewal, TIMING);
        }
    }

    fn call(&mut self, operation: Operation) {
        self.step(LineEvent::Call(Call {
            id: CallId(0),
            // Another one for each write.
            client: ClientId(self.budget.upsets.into()),
            serial: Serial(1),
            is_repeat: false,
            // Calls that differ only in their age would be different states.
            age: Millis(self.now.0),
            patience: Millis(u64::MAX),
            operation,
        }));
    }

    fn step(&mut self, event: LineEvent) {
        let mut access = Access {
            now: self.now,
            link: &self.link,
            acknowledge: Acknowledge::Durable,
            requests: &mut self.requests,
            allowance: None,
        };
        let mut effects = self.line.step(&mut access, event);
        if self.line.wants_back() {
            let key = (SHARD, &self.key);
            let more = self.lender.reclaim(key, &mut self.line, &mut access);
            effects.extend(more.unwrap_or_default());
        }
        for effect in effects {
            if let LineEffect::Send(message) = effect
                && let Some(answer) = self.home.receive(message)
            {
                self.step(LineEvent::Receive(answer));
            }
        }
    }
}

impl Home {
    fn receive(&mut self, message: LineToHome) -> Option<LineToAgent> {
        match message {
            LineToHome::Ask { request, .. } => {
                // Somebody else has written meanwhile.
                let grant = self.version.grant.next();
                self.version = Version {
                    grant,
                    ..Version::NONE
                };
                self.is_held = true;
                Some(LineToAgent::Grant {
                    request,
                    grant,
                    mode: Mode::Exclusive,
                    content: Some(Content {
                        version: self.version,
                        ..Content::default()
                    }),
                })
            }
            LineToHome::Confirm { .. } => None,
            LineToHome::Yield { grant, .. } => {
                self.is_held &= grant != self.version.grant;
                None
            }
            LineToHome::Write { grant, write } => {
                let version = write.version;
                self.version = version;
                Some(LineToAgent::Written { grant, version })
            }
        }
    }
}
