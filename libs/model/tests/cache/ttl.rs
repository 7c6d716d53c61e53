//! A line's value is not used, or lent, past its deadline.

use std::collections::BTreeMap;

use lockstep_model::{
    Millis, Serial, ShardId, ShardTime,
    cache::{
        content::{Content, Write},
        id::{
            BootTime, CacheKey, CacheValue, CallId, ClientId, GrantNumber, LeaseNumber,
            NamespaceId, RequestNumber, Term,
        },
        lease::{Link, Timing},
        lender::{Lender, News},
        line::{Access, Acknowledge, HomeClock, Line, LineEffect, LineEvent, PackedLine},
        message::{LineToAgent, LineToHome, Mode},
        operation::{Call, Condition, Operation, Ttl},
    },
};

const TIMING: Timing = Timing {
    agent_lease: Millis(60_000),
    leader_lease: Millis(100),
    patience: Millis(50),
};
const END: u64 = 1_000;
const GRANT: GrantNumber = GrantNumber(1);

struct Owner {
    line: Line,
    link: Link,
    requests: RequestNumber,
    calls: u64,
    acknowledge: Acknowledge,
}

impl Owner {
    /// It owns a number that expires at [`END`], and acknowledges writes at once.
    fn new() -> Self {
        let mut link = Link::new(LeaseNumber(0));
        link.hear(Term(1));
        let renewal = link.renew(BootTime(0), TIMING);
        assert!(link.renewed(BootTime(0), renewal, TIMING));
        let mut owner = Self {
            line: Line::default(),
            link,
            requests: RequestNumber(0),
            calls: 0,
            acknowledge: Acknowledge::Local,
        };
        owner.call(0, Operation::Get);
        let grant = LineToAgent::Grant {
            request: owner.requests,
            grant: GRANT,
            mode: Mode::Exclusive,
            content: Some(Content {
                value: Some(one()),
                ..Content::default()
            }),
        };
        owner.step(0, LineEvent::ReceiveExpiring(grant, BootTime(END)));
        owner
    }

    fn step(&mut self, now: u64, event: LineEvent) -> Vec<LineEffect> {
        let mut access = Access {
            now: BootTime(now),
            link: &self.link,
            acknowledge: self.acknowledge,
            requests: &mut self.requests,
            allowance: None,
        };
        self.line.step(&mut access, event)
    }

    fn call(&mut self, now: u64, operation: Operation) -> Vec<LineEffect> {
        self.calls += 1;
        let call = Call {
            id: CallId(self.calls),
            client: ClientId(1),
            serial: Serial(self.calls),
            is_repeat: false,
            age: Millis(0),
            patience: Millis(10_000),
            operation,
        };
        self.step(now, LineEvent::Call(call))
    }

    /// Whether the line answers a read, open and packed.
    fn hits(&self, now: u64) -> [bool; 2] {
        let packed = PackedLine::pack(&key(), &self.line).unwrap();
        assert_eq!(packed.unpack().1, self.line);
        let now = BootTime(now);
        [
            self.line.hit(now, &self.link).is_some(),
            packed.hit(now, &self.link).is_some(),
        ]
    }
}

fn key() -> CacheKey {
    CacheKey::new(NamespaceId(1), b"key").unwrap()
}

fn one() -> CacheValue {
    CacheValue::new(b"1").unwrap()
}

fn only_asks(effects: &[LineEffect]) -> bool {
    matches!(effects, [LineEffect::Send(LineToHome::Ask { .. })])
}

fn only_write(effects: &[LineEffect]) -> Write {
    match effects {
        [LineEffect::Send(LineToHome::Write { write, .. })] => write.clone(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_operation_goes_to_the_home_from_the_deadline_on() {
    assert_eq!(Owner::new().hits(END - 1), [true; 2]);
    assert_eq!(Owner::new().hits(END), [false; 2]);
    let (ttl, condition) = (Ttl::Unchanged, Condition::Absent);
    for operation in [
        Operation::Get,
        Operation::Put {
            value: one(),
            ttl,
            condition,
        },
        Operation::Delete {
            condition: Condition::Always,
        },
        Operation::Add { by: 1, ttl },
        Operation::Touch { ttl: Ttl::Never },
    ] {
        let before = Owner::new().call(END - 1, operation.clone());
        assert!(matches!(before[..], [LineEffect::Answer(..)]), "{before:?}");
        let after = Owner::new().call(END, operation);
        assert!(only_asks(&after), "{after:?}");
    }
}

#[test]
fn a_ttl_runs_while_its_write_waits_to_be_sent() {
    let mut owner = Owner::new();
    let ttl = Ttl::After(Millis(2 * END));
    owner.call(100, Operation::Touch { ttl });
    let ttl = Ttl::IfNew(Millis(9 * END));
    owner.call(END, Operation::Add { by: 1, ttl });
    let write = only_write(&owner.step(END + 100, LineEvent::Flush));
    assert_eq!(write.ttl, Ttl::After(Millis(END)));
}

#[test]
fn what_is_written_again_and_sent_at_once_gets_no_more_time() {
    let mut owner = Owner::new();
    let ttl = Ttl::After(Millis(END));
    owner.call(0, Operation::Touch { ttl });
    owner.link.hear(Term(2));
    let renewal = owner.link.renew(BootTime(300), TIMING);
    assert!(owner.link.renewed(BootTime(300), renewal, TIMING));
    // As after a scan, or when the node stops.
    owner.acknowledge = Acknowledge::Durable;
    assert!(only_asks(&owner.step(300, LineEvent::LeaseChanged)));
    let grant = LineToAgent::Grant {
        request: owner.requests,
        grant: GRANT,
        mode: Mode::Exclusive,
        content: Some(Content {
            value: Some(one()),
            ..Content::default()
        }),
    };
    let effects = owner.step(400, LineEvent::Receive(grant));
    assert_eq!(only_write(&effects[1..]).ttl, Ttl::After(Millis(END - 400)));
}

#[test]
fn the_estimate_of_a_homes_clock_ignores_slow_answers_and_follows_a_slow_clock() {
    let reading = |time, heard| HomeClock {
        time: ShardTime(time),
        heard: BootTime(heard),
    };
    let first = reading(5_000, 0);
    let delayed = first.or_newer(reading(5_500, 800));
    assert_eq!(delayed.at(BootTime(1_000)), ShardTime(6_000));
    // It loses 1 ms in 2 s.
    let slow = (1..=1_000).map(|nth| reading(5_000 + nth * 1_999, nth * 2_000));
    let followed = slow.fold(first, HomeClock::or_newer);
    assert_eq!(followed.at(BootTime(2_000_000)), ShardTime(2_004_000));
}

#[test]
fn a_late_call_has_earlier_writes_committed_and_then_asks() {
    let mut owner = Owner::new();
    let ttl = Ttl::Unchanged;
    owner.call(1, Operation::Add { by: 1, ttl });
    let version = only_write(&owner.call(END, Operation::Get)).version;
    let written = LineToAgent::Written {
        grant: GRANT,
        version,
    };
    let effects = owner.step(END + 1, LineEvent::ReceiveExpiring(written, BootTime(0)));
    assert!(only_asks(&effects), "{effects:?}");
}

#[test]
fn a_copy_is_recalled_before_its_holders_lease_would_outlast_the_value() {
    let mut owner = Owner::new();
    let (shard, key) = (ShardId(1), key());
    let links = BTreeMap::from([(shard, owner.link.clone())]);
    let mut lender = Lender::default();
    let child = lender.adopt().unwrap();
    let mut renew_and_lend = |lender: &mut Lender, now| {
        let now = BootTime(now);
        lender.renew(now, child, now, &links);
        lender.lend(now, child, (shard, &key), &mut owner.line, &owner.link);
        lender.news().map(|(_, news)| news).collect::<Vec<_>>()
    };
    let news = renew_and_lend(&mut lender, END - 500);
    assert!(
        matches!(news[..], [News::Leased(_), News::Lent(..)]),
        "{news:?}"
    );
    let news = renew_and_lend(&mut lender, END - 400);
    let [News::Recalled(_, number), News::Leased(_)] = news[..] else {
        panic!("{news:?}");
    };
    lender.returned(child, (shard, &key), number);
    let news = renew_and_lend(&mut lender, END - 300);
    assert!(matches!(news[..], [News::Leased(_)]), "{news:?}");
}
