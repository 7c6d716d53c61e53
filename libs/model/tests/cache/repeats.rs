//! Operations that are repeated at another agent while the first attempt is still under way.

use lockstep_model::{
    Millis, Serial,
    cache::{
        content::{Answers, Content, KeptAnswer, MAX_ANSWERS, Told},
        id::{
            BootTime, CacheValue, CallId, ClientId, GrantNumber, LeaseNumber, RequestNumber, Term,
            Version,
        },
        lease::{Link, Timing},
        line::{Access, Acknowledge, Line, LineEffect, LineEvent},
        message::{LineToAgent, LineToHome, Mode},
        operation::{Call, CallReply, Condition, Operation, REPEATED_AFTER, Store, Ttl},
        store::saving::LOAD_LIFE,
    },
};

const TIMING: Timing = Timing {
    agent_lease: Millis(60_000),
    leader_lease: Millis(100),
    patience: Millis(50),
};

/// How long clients wait.
const PATIENCE: Millis = Millis(10_000);

/// An agent with one line, which it owns.
pub(crate) struct Owner {
    line: Line,
    link: Link,
    requests: RequestNumber,
    acknowledge: Acknowledge,
    now: BootTime,
}

impl Owner {
    pub(crate) fn new() -> Self {
        let mut link = Link::new(LeaseNumber(0));
        link.hear(Term(1));
        let renewal = link.renew(BootTime(0), TIMING);
        assert!(link.renewed(BootTime(0), renewal, TIMING));
        Self {
            line: Line::default(),
            link,
            requests: RequestNumber(0),
            acknowledge: Acknowledge::Durable,
            now: BootTime(0),
        }
    }

    fn step(&mut self, event: LineEvent) -> Vec<LineEffect> {
        let mut access = Access {
            now: self.now,
            link: &self.link,
            acknowledge: self.acknowledge,
            requests: &mut self.requests,
            allowance: None,
        };
        self.line.step(&mut access, event)
    }

    /// Something happens by which the agent asks for the line, and at a time it gets it. What it does then.
    fn granted(&mut self, event: LineEvent, at: BootTime, content: &Content) -> Vec<LineEffect> {
        let asks = self.step(event);
        let [LineEffect::Send(LineToHome::Ask { request, .. })] = asks[..] else {
            panic!("{asks:?}");
        };
        self.now = at;
        self.step(LineEvent::Receive(LineToAgent::Grant {
            request,
            grant: GrantNumber(1),
            mode: Mode::Exclusive,
            content: Some(content.clone()),
        }))
    }

    /// It loses its lease, and has another one at once.
    fn lose_lease(&mut self) {
        self.link.close();
        let renewal = self.link.renew(self.now, TIMING);
        assert!(self.link.renewed(self.now, renewal, TIMING));
    }

    /// Calls, and plays the home until there is an answer.
    pub(crate) fn call(&mut self, call: Call) -> CallReply {
        let mut effects = self.step(LineEvent::Call(call));
        loop {
            let next = match effects.pop().expect("nothing happens") {
                LineEffect::Answer(_, reply) => return reply,
                LineEffect::Send(LineToHome::Ask { request, .. }) => LineToAgent::Grant {
                    request,
                    grant: GrantNumber(1),
                    mode: Mode::Exclusive,
                    content: Some(Content::default()),
                },
                LineEffect::Send(LineToHome::Write { grant, write }) => LineToAgent::Written {
                    grant,
                    version: write.version,
                },
                LineEffect::Send(LineToHome::Confirm { .. } | LineToHome::Yield { .. })
                | LineEffect::Lost => continue,
            };
            effects = self.step(LineEvent::Receive(next));
        }
    }
}

pub(crate) fn call(client: u64, is_repeat: bool, operation: Operation) -> Call {
    Call {
        id: CallId(0),
        client: ClientId(client),
        serial: Serial(1),
        is_repeat,
        age: Millis(0),
        patience: PATIENCE,
        operation,
    }
}

pub(crate) fn put(value: &[u8], condition: Condition) -> Operation {
    Operation::Put {
        value: CacheValue::new(value).unwrap(),
        ttl: Ttl::Unchanged,
        condition,
    }
}

/// A client that was told that nothing changed can rely on that, although its first attempt comes later.
#[test]
fn what_was_refused_to_a_repeat_does_not_happen_later() {
    let mut owner = Owner::new();
    let replace = put(b"new", Condition::Present);
    let refused = owner.call(call(1, true, replace.clone()));
    assert!(matches!(refused, CallReply::Unchanged { .. }));
    owner.call(call(2, false, put(b"other", Condition::Always)));
    let late = owner.call(call(1, false, replace));
    assert_eq!(late, refused);
    let CallReply::Value { value, .. } = owner.call(call(3, false, Operation::Get)) else {
        panic!("no value");
    };
    assert_eq!(value, CacheValue::new(b"other").ok());
}

/// The same for a number that there was not.
#[test]
fn what_could_not_be_added_to_is_not_added_to_later() {
    let mut owner = Owner::new();
    let add = Operation::Add {
        by: 1,
        ttl: Ttl::Unchanged,
    };
    owner.call(call(2, false, put(b"text", Condition::Always)));
    let refused = owner.call(call(1, true, add.clone()));
    assert!(matches!(refused, CallReply::NotANumber { .. }));
    let mut other = call(2, false, put(b"7", Condition::Always));
    other.serial = Serial(2);
    owner.call(other);
    assert_eq!(owner.call(call(1, false, add)), refused);
}

fn answer(client: u64, serial: u64) -> KeptAnswer {
    KeptAnswer {
        client: ClientId(client),
        serial: Serial(serial),
        version: Version::NONE,
        told: Told::Written,
    }
}

/// A key that so many have written that an answer is forgotten: that to the second operation of client 1.
fn busy() -> Content {
    let mut answers = Answers::default();
    answers.keep(answer(1, 2));
    for client in 0..MAX_ANSWERS as u64 {
        answers.keep(answer(100 + client, 1));
    }
    Content {
        answers,
        ..Content::default()
    }
}

/// A client numbers its operations upwards: what it sends again was not done, unless a later one is forgotten.
#[test]
fn only_what_may_have_been_done_is_unknown() {
    let mut owner = Owner::new();
    let increase = Operation::Add {
        by: 1,
        ttl: Ttl::Unchanged,
    };
    owner.granted(
        LineEvent::Call(call(9, false, Operation::Get)),
        BootTime(0),
        &busy(),
    );
    for (client, serial, is_unknown) in [(1, 1, true), (1, 2, true), (1, 3, false), (2, 1, false)] {
        let mut again = call(client, true, increase.clone());
        again.serial = Serial(serial);
        let reply = owner.call(again);
        assert_eq!(reply == CallReply::UnknownOutcome, is_unknown, "{reply:?}");
    }
}

/// Of more clients than are noted it is known only that they did nothing later than the last that is not.
#[test]
fn nothing_is_sure_that_was_crowded_out() {
    let mut answers = Answers::default();
    for client in 0..1_000 {
        answers.keep(answer(client, 5));
    }
    assert!(answers.may_lack(ClientId(0), Serial(5)));
    assert!(answers.may_lack(ClientId(2_000), Serial(5)));
    assert!(!answers.may_lack(ClientId(0), Serial(6)));
}

fn is_write(effect: &LineEffect) -> bool {
    matches!(effect, LineEffect::Send(LineToHome::Write { .. }))
}

/// The client has asked another agent meanwhile, and the answer that it got there is forgotten.
#[test]
fn what_has_waited_for_long_is_not_done_twice() {
    for (waits, is_done) in [(REPEATED_AFTER.0 - 1, true), (REPEATED_AFTER.0, false)] {
        let mut owner = Owner::new();
        let write = call(1, false, put(b"new", Condition::Always));
        let effects = owner.granted(LineEvent::Call(write), BootTime(waits), &busy());
        let is_refused = |it: &LineEffect| matches!(it, LineEffect::Answer(_, CallReply::NotDone));
        assert_eq!(effects.iter().any(is_write), is_done, "{effects:?}");
        assert_eq!(effects.iter().any(is_refused), !is_done, "{effects:?}");
    }
}

/// A node that was stopped finds it in its socket, or has had it in hand: the client has written something newer by then.
#[test]
fn what_was_given_up_changes_nothing() {
    for (age, waits, is_done) in [
        (PATIENCE.0 - 1, 0, true),
        (PATIENCE.0, 0, false),
        (0, PATIENCE.0 - 1, true),
        (0, PATIENCE.0, false),
        (PATIENCE.0 / 2, PATIENCE.0 / 2, false),
    ] {
        for is_repeat in [false, true] {
            let mut owner = Owner::new();
            owner.now = BootTime(PATIENCE.0);
            let write = Call {
                age: Millis(age),
                ..call(1, is_repeat, put(b"old", Condition::Always))
            };
            let at = owner.now.plus(Millis(waits));
            let effects = owner.granted(LineEvent::Call(write), at, &Content::default());
            assert_eq!(
                effects.iter().any(is_write),
                is_done,
                "{age} {waits}: {effects:?}"
            );
        }
    }
}

/// It was sent when the lease was lost. Answers are forgotten after a minute: then nothing tells whether it was done.
#[test]
fn what_was_given_up_is_not_done_again() {
    let mut owner = Owner::new();
    let write = call(1, false, put(b"old", Condition::Always));
    let effects = owner.granted(LineEvent::Call(write), BootTime(0), &Content::default());
    assert!(effects.iter().any(is_write), "{effects:?}");
    owner.lose_lease();
    let newer = Content {
        value: CacheValue::new(b"new").ok(),
        version: Version {
            term: Term(9),
            ..Version::NONE
        },
        answers: Answers::default(),
    };
    let effects = owner.granted(LineEvent::LeaseChanged, BootTime(PATIENCE.0), &newer);
    assert!(!effects.iter().any(is_write), "{effects:?}");
}

/// Its client was told that it is written, and others have written since. Sums are none of the others' business.
#[test]
fn what_was_acknowledged_does_not_come_over_what_is_newer() {
    let add = Operation::Add {
        by: 1,
        ttl: Ttl::Unchanged,
    };
    for (operation, is_done) in [(put(b"1", Condition::Always), false), (add, true)] {
        let mut owner = Owner::new();
        owner.acknowledge = Acknowledge::Local;
        let write = call(1, false, operation);
        owner.granted(LineEvent::Call(write), BootTime(0), &Content::default());
        owner.lose_lease();
        let version = Version {
            term: Term(9),
            ..Version::NONE
        };
        let mut answers = Answers::default();
        answers.keep(KeptAnswer {
            version,
            ..answer(2, 1)
        });
        let newer = Content {
            value: CacheValue::new(b"2").ok(),
            version,
            answers,
        };
        let effects = owner.granted(LineEvent::LeaseChanged, BootTime(0), &newer);
        assert_eq!(effects.contains(&LineEffect::Lost), !is_done);
        let effects = owner.step(LineEvent::Flush);
        assert_eq!(effects.iter().any(is_write), is_done, "{effects:?}");
    }
}

/// An owner that loses its lease writes again what it has acknowledged, whether it was sent or not, however long it
/// takes until there is another home.
#[test]
fn what_was_acknowledged_outlives_the_home() {
    for is_sent in [false, true] {
        let mut owner = Owner::new();
        owner.acknowledge = Acknowledge::Local;
        for client in 1..=2 {
            let write = call(client, false, put(b"new", Condition::Always));
            let effects = match client {
                1 => owner.granted(LineEvent::Call(write), BootTime(0), &busy()),
                _ => owner.step(LineEvent::Call(write)),
            };
            let is_answer =
                |it: &LineEffect| matches!(it, LineEffect::Answer(_, CallReply::Written { .. }));
            assert!(effects.iter().any(is_answer), "{effects:?}");
        }
        if is_sent {
            assert!(owner.step(LineEvent::Flush).iter().any(is_write));
        }
        owner.lose_lease();
        let late = BootTime(10 * REPEATED_AFTER.0);
        owner.granted(LineEvent::LeaseChanged, late, &busy());
        let effects = owner.step(LineEvent::Flush);
        let [LineEffect::Send(LineToHome::Write { write, .. })] = &effects[..] else {
            panic!("{effects:?}");
        };
        let clients = write.answers.kept().iter().map(|answer| answer.client);
        assert!(clients.eq([ClientId(1), ClientId(2)]), "{write:?}");
    }
}

/// A client builds on a version that it was told, and that is lost with the lease like what it wrote then.
#[test]
fn what_was_acknowledged_on_a_lost_version_is_written_again() {
    let mut owner = Owner::new();
    owner.acknowledge = Acknowledge::Local;
    let first = call(1, false, put(b"first", Condition::Always));
    let effects = owner.granted(LineEvent::Call(first), BootTime(0), &Content::default());
    let version = effects.iter().find_map(|effect| match effect {
        LineEffect::Answer(_, CallReply::Written { version }) => Some(*version),
        LineEffect::Answer(..) | LineEffect::Send(_) | LineEffect::Lost => None,
    });
    let second = put(b"second", Condition::Version(version.unwrap()));
    owner.step(LineEvent::Call(call(2, false, second)));
    owner.lose_lease();
    // The next grant has another number.
    let present = Content {
        version: Version {
            term: Term(1),
            grant: GrantNumber(1),
            sequence: 7,
        },
        ..Content::default()
    };
    owner.granted(LineEvent::LeaseChanged, BootTime(0), &present);
    let effects = owner.step(LineEvent::Flush);
    let [LineEffect::Send(LineToHome::Write { write, .. })] = &effects[..] else {
        panic!("{effects:?}");
    };
    assert_eq!(write.store, Store::Put(CacheValue::new(b"second").unwrap()));
}

/// A key that was left to Redis comes back with another version. If others have written it, that was longer ago.
#[test]
fn what_was_acknowledged_comes_over_what_redis_had() {
    for (passes, is_done) in [(LOAD_LIFE.0 - 1, true), (LOAD_LIFE.0, false)] {
        let mut owner = Owner::new();
        owner.acknowledge = Acknowledge::Local;
        let write = call(1, false, put(b"new", Condition::Always));
        owner.granted(LineEvent::Call(write), BootTime(0), &Content::default());
        owner.lose_lease();
        let loaded = Content {
            value: CacheValue::new(b"old").ok(),
            version: Version {
                term: Term(9),
                ..Version::NONE
            },
            answers: Answers::default(),
        };
        owner.granted(LineEvent::LeaseChanged, BootTime(passes), &loaded);
        let effects = owner.step(LineEvent::Flush);
        assert_eq!(effects.iter().any(is_write), is_done, "{effects:?}");
    }
}

/// What its writers were told is most of what a small value takes: who bounds the bytes of lines has to know.
#[test]
fn answers_take_room_and_no_more_than_they_may() {
    let mut owner = Owner::new();
    for client in 0..3 * MAX_ANSWERS as u64 {
        owner.call(call(client, false, put(b"new", Condition::Always)));
    }
    let (bytes, answers) = (owner.line.bytes(), MAX_ANSWERS * size_of::<KeptAnswer>());
    assert!((answers..2 * answers).contains(&bytes), "{bytes}");
}

/// An owner whose policy has changed to `Local` during the durable write of call 1.
fn local_behind_a_durable_write() -> Owner {
    let mut owner = Owner::new();
    let write = Call {
        id: CallId(1),
        ..call(1, false, put(b"durable", Condition::Always))
    };
    owner.granted(LineEvent::Call(write), BootTime(0), &Content::default());
    owner.acknowledge = Acknowledge::Local;
    owner
}

#[test]
fn a_local_read_shows_only_writes_that_would_be_claimed() {
    let mut owner = local_behind_a_durable_write();
    let read = || LineEvent::Call(call(2, false, Operation::Get));
    assert_eq!(owner.step(read()), []);
    owner.call(call(3, false, put(b"local", Condition::Always)));
    assert!(owner.line.has_acknowledged());
    assert!(matches!(owner.step(read())[..], [LineEffect::Answer(..)]));
}

#[test]
fn a_write_that_an_acknowledged_one_builds_on_outlasts_its_caller() {
    let mut owner = local_behind_a_durable_write();
    owner.call(call(2, false, put(b"local", Condition::Always)));
    owner.lose_lease();
    owner.step(LineEvent::LeaseChanged);
    let before = owner.line.clone();
    assert!(!owner.line.give_up(CallId(1)));
    assert_eq!(owner.line, before);
}
