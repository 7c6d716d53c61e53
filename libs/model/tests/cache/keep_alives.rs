//! An agent whose renewals come after their end, and which keeps its lines by keep-alives.

use lockstep_model::{
    Millis, Serial,
    cache::{
        content::Content,
        id::{
            BootTime, CacheValue, CallId, ClientId, GrantNumber, LeaseNumber, RequestNumber, Term,
            Version,
        },
        lease::{Link, Renewal, Timing},
        line::{Access, Acknowledge, Line, LineEffect, LineEvent},
        message::{LineToAgent, LineToHome, Mode},
        operation::{Call, Condition, Operation, Ttl},
    },
};

const TIMING: Timing = Timing {
    agent_lease: Millis(2_000),
    leader_lease: Millis(750),
    patience: Millis(500),
};
const GRANT: GrantNumber = GrantNumber(1);

/// An agent with one line of a `back-local` namespace.
struct Owner {
    line: Line,
    link: Link,
    requests: RequestNumber,
}

impl Owner {
    /// It owns the line. Its lease is open until 2,000, and alive until 3,500.
    fn new() -> Self {
        let mut owner = Self {
            line: Line::default(),
            link: Link::new(LeaseNumber(0)),
            requests: RequestNumber(0),
        };
        owner.link.hear(Term(1));
        let first = owner.request(0);
        assert!(owner.link.renewed(BootTime(0), first, TIMING));
        owner.step(0, call(1, Operation::Get));
        let granted = owner.step(0, grant(1));
        assert_eq!(answered(&granted), [1]);
        owner.keep_alive(1_500);
        owner
    }

    fn request(&mut self, now: u64) -> Renewal {
        self.link.renew(BootTime(now), TIMING)
    }

    fn keep_alive(&mut self, now: u64) -> bool {
        let request = self.request(now);
        self.link.kept_alive(BootTime(now), request, TIMING)
    }

    fn step(&mut self, now: u64, event: LineEvent) -> Vec<LineEffect> {
        let mut access = Access {
            now: BootTime(now),
            link: &self.link,
            acknowledge: Acknowledge::Local,
            requests: &mut self.requests,
            allowance: None,
        };
        self.line.step(&mut access, event)
    }
}

fn call(id: u64, operation: Operation) -> LineEvent {
    LineEvent::Call(Call {
        id: CallId(id),
        client: ClientId(1),
        serial: Serial(id),
        is_repeat: false,
        age: Millis(0),
        patience: Millis(10_000),
        operation,
    })
}

fn put() -> Operation {
    Operation::Put {
        value: CacheValue::new(b"value").unwrap(),
        ttl: Ttl::Unchanged,
        condition: Condition::Always,
    }
}

fn grant(request: u64) -> LineEvent {
    LineEvent::Receive(LineToAgent::Grant {
        request: RequestNumber(request),
        grant: GRANT,
        mode: Mode::Exclusive,
        content: Some(Content::default()),
    })
}

fn answered(effects: &[LineEffect]) -> Vec<u64> {
    let answers = effects.iter().filter_map(|effect| match effect {
        LineEffect::Answer(call, _) => Some(call.id.0),
        LineEffect::Send(_) | LineEffect::Lost => None,
    });
    answers.collect()
}

/// The version of the write that is sent last.
fn sent(effects: &[LineEffect]) -> Version {
    let Some(LineEffect::Send(LineToHome::Write { write, .. })) = effects.last() else {
        panic!("{effects:?}");
    };
    write.version
}

/// A later home may have served writes from 2,000 on.
#[test]
fn a_keep_alive_keeps_the_line_and_answers_nothing() {
    let mut owner = Owner::new();
    assert!(owner.line.hit(BootTime(1_999), &owner.link).is_some());
    assert!(owner.line.hit(BootTime(2_000), &owner.link).is_none());
    assert_eq!(owner.step(2_000, call(2, Operation::Get)), []);
    assert!(!owner.keep_alive(2_100));
    assert_eq!(owner.step(2_100, LineEvent::LeaseChanged), []);
    assert_eq!(owner.line.grant(), Some(GRANT));
}

#[test]
fn a_renewal_that_comes_after_its_end_serves_only_the_calls_that_came_before_that() {
    let mut owner = Owner::new();
    let until_3_600 = owner.request(1_600);
    owner.keep_alive(3_000);
    assert_eq!(owner.step(3_599, call(2, Operation::Get)), []);
    assert_eq!(owner.step(3_600, call(3, Operation::Get)), []);
    assert!(owner.link.renewed(BootTime(4_000), until_3_600, TIMING));
    assert_eq!(answered(&owner.step(4_000, LineEvent::LeaseChanged)), [2]);
    assert!(owner.line.hit(BootTime(4_000), &owner.link).is_none());
}

#[test]
fn a_renewal_does_not_revive_a_lease_that_was_not_kept_alive() {
    let mut owner = Owner::new();
    let late = owner.request(3_400);
    assert_eq!(owner.step(3_400, call(2, Operation::Get)), []);
    assert!(!owner.link.renewed(BootTime(3_500), late, TIMING));
    assert_eq!(owner.step(3_500, LineEvent::LeaseChanged), []);
    assert_eq!(owner.line.grant(), None);
}

/// A later home would not know of a write that was acknowledged after its wait.
#[test]
fn a_write_is_acknowledged_before_its_commit_only_while_the_lease_is_open() {
    let mut owner = Owner::new();
    let until_3_600 = owner.request(1_600);
    owner.keep_alive(3_000);
    assert_eq!(owner.step(3_000, call(2, put())), []);
    assert!(owner.link.renewed(BootTime(4_000), until_3_600, TIMING));
    let effects = owner.step(4_000, LineEvent::LeaseChanged);
    assert!(answered(&effects).is_empty());
    let written = LineToAgent::Written {
        grant: GRANT,
        version: sent(&effects),
    };
    let effects = owner.step(4_100, LineEvent::Receive(written));
    assert_eq!(answered(&effects), [2]);
}

/// Its claim of the key lasts only for one lease.
#[test]
fn an_acknowledged_write_is_written_again_without_a_renewal() {
    let mut owner = Owner::new();
    assert_eq!(answered(&owner.step(1_500, call(2, put()))), [2]);
    owner.link.hear(Term(2));
    assert!(owner.keep_alive(1_600));
    let asked = owner.step(1_600, call(3, Operation::Get));
    assert!(
        matches!(asked[..], [LineEffect::Send(LineToHome::Ask { .. })]),
        "{asked:?}"
    );
    let effects = owner.step(1_700, grant(2));
    assert_eq!(sent(&effects).term, Term(2));
    assert!(answered(&effects).is_empty());
}
