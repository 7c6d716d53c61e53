//! Near caches under one agent, in random histories: a copy that can be read is the latest, and nobody waits for
//! a child longer than its lease.
//!
//! The line, the link and the lender are real. The home takes the key back at the first moment that it may, and the
//! children's clocks are as slow as they may be.

use std::collections::{BTreeMap, VecDeque};

use lockstep_model::{
    Millis, Serial, ShardId,
    cache::{
        content::Content,
        id::{
            BootTime, CacheKey, CallId, ChildId, ClientId, GrantNumber, LeaseNumber, LoanNumber,
            NamespaceId, RequestNumber, Version,
        },
        lease::{DRIFT, Link, Timing},
        lender::{CHILD_LEASE, Lender, News},
        line::{Access, Acknowledge, Line, LineEffect, LineEvent, PackedLine},
        message::{LineToAgent, LineToHome, Mode},
        operation::{Call, Operation, Ttl},
    },
};
use proptest::{collection::vec, prelude::*, test_runner::TestCaseResult};

use crate::seed;

const SHARD: ShardId = ShardId(1);
const TIMING: Timing = Timing {
    agent_lease: Millis(700),
    leader_lease: Millis(100),
    patience: Millis(500),
};

#[derive(Clone, Copy, Debug)]
enum Step {
    Wait(u64),
    Read,
    Write,
    Evict,
    /// Another agent wants the key, or its time to live is over. True if reading may go on.
    Recall(bool),
    RenewAgent,
    /// A lost connection, or a new home.
    LoseLease,
    Stop,
    Child(usize, Act),
}

#[derive(Clone, Copy, Debug)]
enum Act {
    Borrow,
    Renew,
    /// Applies so many pieces of news.
    Hear(usize),
    Evict,
    /// Its oldest return reaches the agent.
    Return,
    /// Its stream ends at the agent, and it does not notice.
    Vanish,
}

fn step() -> impl Strategy<Value = Step> {
    let act = prop_oneof![
        30 => Just(Act::Borrow),
        30 => Just(Act::Renew),
        40 => (1..5_usize).prop_map(Act::Hear),
        5 => Just(Act::Evict),
        15 => Just(Act::Return),
        1 => Just(Act::Vanish),
    ];
    prop_oneof![
        40 => (1..300_u64).prop_map(Step::Wait),
        30 => Just(Step::Read),
        10 => Just(Step::Write),
        5 => Just(Step::Evict),
        10 => any::<bool>().prop_map(Step::Recall),
        30 => Just(Step::RenewAgent),
        5 => Just(Step::LoseLease),
        1 => Just(Step::Stop),
        200 => (0..2_usize, act).prop_map(|(at, act)| Step::Child(at, act)),
    ]
}

#[derive(Default)]
struct Child {
    id: ChildId,
    news: VecDeque<News>,
    returns: VecDeque<LoanNumber>,
    copy: Option<(LoanNumber, Version)>,
    until: BootTime,
}

/// What the home believes of the agent.
#[derive(Default)]
struct Home {
    lease: LeaseNumber,
    until: BootTime,
    grant: GrantNumber,
    is_held: bool,
    version: Version,
}

struct World {
    now: BootTime,
    key: CacheKey,
    line: Line,
    link: Link,
    lender: Lender,
    requests: RequestNumber,
    home: Home,
    children: [Child; 2],
    /// Since when the line wants its copies back.
    waits: Option<BootTime>,
}

impl World {
    fn new() -> Self {
        let mut lender = Lender::default();
        Self {
            now: BootTime(1),
            key: CacheKey::new(NamespaceId(1), b"key").unwrap(),
            line: Line::default(),
            link: Link::new(LeaseNumber(1)),
            requests: RequestNumber(0),
            home: Home::default(),
            children: [(); 2].map(|()| Child {
                id: lender.adopt().unwrap(),
                ..Child::default()
            }),
            lender,
            waits: None,
        }
    }

    fn child_time(&self) -> BootTime {
        BootTime(self.now.0 * 100 / (100 + DRIFT))
    }

    fn step(&mut self, serial: u64, step: Step) {
        let call = |operation| {
            LineEvent::Call(Call {
                id: CallId(serial),
                client: ClientId(1),
                serial: Serial(serial),
                is_repeat: false,
                age: Millis(0),
                patience: Millis(10_000),
                operation,
            })
        };
        match step {
            Step::Wait(span) => self.now = self.now.plus(Millis(span)),
            Step::Read => self.event(call(Operation::Get)),
            Step::Write => self.event(call(Operation::Add {
                by: 1,
                ttl: Ttl::Never,
            })),
            Step::Evict => self.event(LineEvent::Evict),
            Step::Recall(may_read) if self.link.lease() == self.home.lease => {
                let grant = self.home.grant;
                self.event(LineEvent::Receive(LineToAgent::Recall { grant, may_read }));
                let is_owed = self.home.is_held && !may_read;
                assert!(!is_owed || self.line.wants_back(), "a recall is ignored");
            }
            Step::Recall(_) => {}
            Step::RenewAgent => self.renew_agent(),
            Step::LoseLease => self.link.close(),
            Step::Stop => self.home.is_held &= self.lender.close(self.now).is_err(),
            Step::Child(at, act) => self.act(at, act),
        }
        self.event(LineEvent::LeaseChanged);
        for (to, news) in self.lender.news() {
            let child = self.children.iter_mut().find(|child| child.id == to);
            child.unwrap().news.push_back(news);
        }
    }

    fn renew_agent(&mut self) {
        let renewal = self.link.renew(self.now, TIMING);
        if self
            .lender
            .clear_for(self.now, SHARD, renewal.lease)
            .is_ok()
        {
            self.home.is_held &= renewal.lease == self.home.lease;
            self.home.lease = renewal.lease;
            self.home.until = self.now.plus(TIMING.agent_lease);
            self.link.renewed(self.now, renewal, TIMING);
        }
    }

    fn act(&mut self, at: usize, act: Act) {
        let (now, sent, key) = (self.now, self.child_time(), (SHARD, &self.key));
        let (child, lender) = (&mut self.children[at], &mut self.lender);
        match act {
            Act::Borrow => lender.lend(now, child.id, key, &mut self.line, &self.link),
            Act::Renew => {
                let links = BTreeMap::from([(SHARD, self.link.clone())]);
                lender.renew(now, child.id, sent, &links);
            }
            Act::Hear(count) => {
                for news in child.news.drain(..count.min(child.news.len())) {
                    match news {
                        News::Lent(_, number, _, version) => child.copy = Some((number, version)),
                        News::Recalled(_, number) => {
                            child.copy = None;
                            child.returns.push_back(number);
                        }
                        News::Leased(until) => child.until = until,
                    }
                }
            }
            Act::Evict => child.returns.extend(child.copy.take().map(|copy| copy.0)),
            Act::Return => {
                if let Some(number) = child.returns.pop_front() {
                    lender.returned(child.id, key, number);
                }
            }
            Act::Vanish => _ = lender.forget(now, child.id),
        }
    }

    fn event(&mut self, event: LineEvent) {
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
        self.waits = self
            .line
            .wants_back()
            .then_some(self.waits.unwrap_or(self.now));
        for effect in effects {
            if let LineEffect::Send(message) = effect
                && let Some(answer) = self.home.receive(message)
            {
                self.event(LineEvent::Receive(answer));
            }
        }
    }

    fn judge(&self) -> TestCaseResult {
        if let Some(packed) = PackedLine::pack(&self.key, &self.line) {
            let (now, line, link) = (self.now, &self.line, &self.link);
            prop_assert_eq!(packed.unpack(), (self.key.clone(), line.clone()));
            prop_assert_eq!(packed.mesi(now, link), line.mesi(now, link));
            let hit = line.hit(now, link).map(|it| (it.value.clone(), it.version));
            prop_assert_eq!(packed.hit(now, link), hit);
        }
        for child in &self.children {
            if let Some((_, version)) = child.copy.filter(|_| self.child_time() < child.until) {
                prop_assert!(
                    self.now < self.home.until,
                    "a child's lease outlives its parent's"
                );
                prop_assert!(self.home.is_held, "the line was given up before its copy");
                prop_assert_eq!(version, self.home.version, "a stale copy");
            }
        }
        let waited = self.now.since(self.waits.unwrap_or(self.now));
        prop_assert!(
            waited < Timing::surely(CHILD_LEASE),
            "a writer waits too long"
        );
        Ok(())
    }
}

impl Home {
    fn receive(&mut self, message: LineToHome) -> Option<LineToAgent> {
        match message {
            LineToHome::Ask { request, .. } => {
                // Another agent comes first, and writes.
                self.version.grant = self.grant.next();
                self.grant = self.version.grant.next();
                self.is_held = true;
                Some(LineToAgent::Grant {
                    request,
                    grant: self.grant,
                    mode: Mode::Exclusive,
                    content: Some(Content {
                        version: self.version,
                        ..Content::default()
                    }),
                })
            }
            LineToHome::Confirm { .. } => None,
            LineToHome::Yield {
                grant,
                keeps_reading,
            } => {
                self.is_held &= keeps_reading || grant != self.grant;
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

#[test]
fn a_copy_that_can_be_read_is_the_latest() {
    seed::check(4_000, &vec(step(), 1..300), |steps| {
        let mut world = World::new();
        (1..).zip(steps).try_for_each(|(serial, step)| {
            world.step(serial, step);
            world.judge()
        })
    });
}
