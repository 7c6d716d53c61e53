//! Sessions and locks.

use lockstep_model::{
    FencingToken, LockCommand, LockName, LockReply, Millis, Mode, Outcome, Owner, Priority, Reply,
    Serial, SessionCommand, SessionId, ShardId, Timestamp, TouchNumber, Value,
    calendar::Calendar,
    id::{MAX_LOCK_NAME_BYTES, MAX_OWNER_BYTES},
    locks::{
        command::{HoldRef, LockSpec},
        schedule::{CalendarPeriod, Schedule, Timing},
    },
    request::{AckedRanges, RequestId, SerialRange, Wait},
    session::{EndReason, Labels, MAX_LABEL_KEY_BYTES, MAX_LABEL_VALUE_BYTES, MAX_LABELS, Touch},
    value::MAX_VALUE_BYTES,
};

use crate::{
    table::{ONE_TREE, Table, USUAL},
    world::{World, scattered, text},
};

const COUNT: u64 = 2_000;
const SHORT: usize = 16;

fn session(nth: u64) -> SessionId {
    SessionId(scattered(nth))
}

fn name(number: u64, len: usize) -> LockName {
    LockName::new(&text(number, len)).unwrap()
}

fn open(world: &mut World, count: u64, labels: &Labels) {
    for nth in 0..count {
        world.apply(SessionCommand::Open {
            session: session(nth),
            ttl: Millis(10_000),
            priority: Priority(0),
            labels: labels.clone(),
        });
    }
}

fn labels(count: usize, key: usize, value: usize) -> Labels {
    let label = |nth| (text(nth, key), text(nth, value));
    (0..count as u64).map(label).collect()
}

/// It acknowledges all earlier answers.
fn request(of: u64, serial: u64) -> RequestId {
    RequestId {
        session: session(of),
        serial: Serial(serial + 1),
        acked_below: Serial(serial + 1),
        acked: AckedRanges::NONE,
    }
}

fn unacknowledged(of: u64, serial: u64) -> RequestId {
    RequestId {
        acked_below: Serial(0),
        ..request(of, serial)
    }
}

/// How locks are asked for. Lengths are in bytes.
#[derive(Clone, Copy)]
struct Acquire {
    name: usize,
    owner: usize,
    value: usize,
    mode: Mode,
    wait: Wait,
    /// So many locks in one request.
    locks: u64,
}

const PLAIN: Acquire = Acquire {
    name: SHORT,
    owner: SHORT,
    value: 0,
    mode: Mode::Exclusive,
    wait: Wait::Try,
    locks: 1,
};

impl Acquire {
    fn command(self, request: RequestId, lock: u64) -> LockCommand {
        let spec = |nth| LockSpec {
            name: name(lock.wrapping_add(nth), self.name),
            mode: self.mode,
        };
        let own = text(request.session.0 ^ request.serial.0, self.value.max(8));
        LockCommand::Acquire {
            request,
            owner: Owner::new(&text(request.serial.0, self.owner)).unwrap(),
            locks: (0..self.locks).map(spec).collect(),
            wait: self.wait,
            value: Value::new(&own.as_bytes()[..self.value]).unwrap(),
        }
    }

    fn hold(self, world: &mut World, request: RequestId, lock: u64) -> HoldRef {
        let outcome = world.apply(self.command(request, lock));
        let Outcome::Done(Reply::Lock(LockReply::Granted(grants))) = outcome else {
            panic!("{outcome:?}");
        };
        HoldRef {
            session: request.session,
            name: grants[0].name.clone(),
            token: grants[0].token,
        }
    }

    /// Ten sessions take locks, the nth with the name that `lock` gives.
    fn hold_all(self, world: &mut World, lock: fn(u64) -> u64) -> Vec<HoldRef> {
        open(world, 10, &Labels::new());
        let hold = |nth| self.hold(world, request(nth % 10, nth), lock(nth));
        (0..COUNT).map(hold).collect()
    }

    /// Each of as many sessions asks for one of so many locks.
    fn spread(self, world: &mut World, locks: u64) {
        open(world, COUNT, &Labels::new());
        for nth in 0..COUNT {
            world.apply(self.command(request(nth, nth), scattered(nth % locks)));
        }
    }
}

fn release(world: &mut World, request: RequestId, name: LockName, token: FencingToken) {
    world.apply(LockCommand::Release {
        request,
        name,
        token,
    });
}

fn touch(world: &mut World, shards: u32) {
    open(world, COUNT, &Labels::new());
    for (nth, shard) in (0..COUNT).flat_map(|nth| (2..2 + shards).map(move |it| (nth, it))) {
        let (session, shard) = (session(nth), ShardId(shard));
        world.apply(SessionCommand::TouchShard { session, shard });
    }
}

fn end(world: &mut World) {
    for session in (0..COUNT).map(session) {
        let reason = EndReason::Closed;
        world.apply(SessionCommand::End { session, reason });
    }
}

#[test]
fn sessions() {
    let mut table = Table::new();
    let largest = labels(MAX_LABELS, MAX_LABEL_KEY_BYTES, MAX_LABEL_VALUE_BYTES);
    for (shape, labels) in [
        ("sessions", Labels::new()),
        ("sessions, two labels", labels(2, 12, 20)),
        ("sessions, largest labels", largest),
    ] {
        table.check(shape, USUAL, |world| open(world, COUNT, &labels));
    }
    table.check("sessions in 15 shards", USUAL, |world| touch(world, 14));
    table.check("sessions, ending", USUAL, |world| {
        touch(world, 14);
        end(world);
    });
    table.check("sessions, ended", USUAL, |world| {
        PLAIN.spread(world, COUNT);
        end(world);
    });
    table.check("sessions, attached", USUAL, |world| {
        for nth in 0..COUNT {
            let (home, number) = (ShardId(2), TouchNumber(nth + 1));
            world.apply(SessionCommand::Attach {
                session: session(nth),
                priority: Priority(0),
                opened: Timestamp(0),
                touch: Touch { home, number },
            });
        }
    });
    table.check("sessions that held a lock", USUAL, |world| {
        open(world, COUNT, &Labels::new());
        for nth in 0..COUNT {
            let hold = PLAIN.hold(world, request(nth, 0), nth);
            release(world, request(nth, 1), hold.name, hold.token);
        }
    });
    table.finish();
}

#[test]
fn answers() {
    let mut table = Table::new();
    for (shape, name) in [("short", SHORT), ("longest", MAX_LOCK_NAME_BYTES)] {
        let acquire = Acquire { name, ..PLAIN };
        table.check(&format!("grants kept, {shape} names"), USUAL, |world| {
            open(world, 10, &Labels::new());
            for nth in 0..COUNT {
                let hold = acquire.hold(world, unacknowledged(nth % 10, 2 * nth), nth);
                let request = unacknowledged(nth % 10, 2 * nth + 1);
                release(world, request, hold.name, hold.token);
            }
        });
        table.check(&format!("refusals kept, {shape} names"), USUAL, |world| {
            open(world, 10, &Labels::new());
            for nth in 0..COUNT {
                world.try_apply(acquire.command(unacknowledged(nth % 10, nth), 0));
            }
        });
    }
    table.check("acknowledged ranges", ONE_TREE, |world| {
        open(world, 10, &Labels::new());
        for nth in 0..5 * COUNT {
            let (from, below) = (Serial(2 * nth + 1), Serial(2 * nth + 2));
            let mut request = unacknowledged(nth % 10, 2 * nth);
            request.acked = AckedRanges::new([SerialRange { from, below }]).unwrap();
            world.try_apply(PLAIN.command(request, 0));
        }
    });
    table.check("grants under the node's serials", USUAL, |world| {
        open(world, 100, &Labels::new());
        for nth in 0..COUNT {
            let request = unacknowledged(nth % 100, Serial::FIRST_EPHEMERAL.0 + nth);
            PLAIN.hold(world, request, scattered(nth));
        }
    });
    table.finish();
}

#[test]
fn holds() {
    let mut table = Table::new();
    let (name, owner, value) = (MAX_LOCK_NAME_BYTES, MAX_OWNER_BYTES, MAX_VALUE_BYTES);
    let with_mode = |mode| Acquire { mode, ..PLAIN };
    let semaphore = with_mode(Mode::Permits { count: 1, of: 500 });
    let mut election = with_mode(Mode::Lead);
    election.value = 30;
    for (shape, acquire) in [
        ("locks", PLAIN),
        ("locks, longest names", Acquire { name, ..PLAIN }),
        ("locks, longest owners", Acquire { owner, ..PLAIN }),
        ("locks, largest values", Acquire { value, ..PLAIN }),
        ("locks, 8 in a request", Acquire { locks: 8, ..PLAIN }),
        ("shared locks", with_mode(Mode::Shared)),
        ("semaphores", semaphore),
        ("elections", election),
    ] {
        table.check(shape, USUAL, |world| {
            acquire.hold_all(world, scattered);
        });
    }
    table.check("locks, in order", USUAL, |world| {
        PLAIN.hold_all(world, |nth| nth);
    });
    table.check("locks, half released", USUAL, |world| {
        let holds = (0..).zip(PLAIN.hold_all(world, scattered));
        for (nth, hold) in holds.filter(|(nth, _)| nth % 20 < 10) {
            release(world, request(nth % 10, COUNT + nth), hold.name, hold.token);
        }
    });
    table.check("locks, a session each", USUAL, |it| PLAIN.spread(it, COUNT));
    table.check("semaphores, 500 holders", USUAL, |it| {
        semaphore.spread(it, 4);
    });
    table.check("shared locks, 500 holders", USUAL, |world| {
        with_mode(Mode::Shared).hold_all(world, |nth| nth % 4);
    });
    table.finish();
}

/// A lock keeps its name once, and a shard each value of its holds.
#[test]
fn holds_with_shared_bytes() {
    let mut table = Table::new();
    let mut acquire = PLAIN;
    (acquire.name, acquire.mode) = (MAX_LOCK_NAME_BYTES, Mode::Shared);
    table.check("shared locks, 500 holders, longest names", USUAL, |world| {
        acquire.hold_all(world, |nth| nth % 4);
    });
    (acquire, acquire.locks, acquire.value) = (PLAIN, 8, MAX_VALUE_BYTES);
    table.check("locks, 8 with one largest value", USUAL, |world| {
        open(world, 1, &Labels::new());
        for nth in 0..COUNT / 8 {
            acquire.hold(world, request(0, nth), scattered(nth));
        }
    });
    table.check("locks, 8 with one value, 7 released", USUAL, |world| {
        open(world, 1, &Labels::new());
        for nth in 0..COUNT {
            let outcome = world.apply(acquire.command(request(0, 8 * nth), scattered(nth)));
            let Outcome::Done(Reply::Lock(LockReply::Granted(grants))) = outcome else {
                panic!("{outcome:?}");
            };
            for (serial, grant) in (8 * nth + 1..).zip(&grants[1..]) {
                release(world, request(0, serial), grant.name.clone(), grant.token);
            }
        }
    });
    acquire.locks = 1;
    table.check("shared locks, one value proclaimed", USUAL, |world| {
        acquire.mode = Mode::Shared;
        for (nth, hold) in (0..).zip(acquire.hold_all(world, |nth| nth % 4)) {
            world.apply(LockCommand::Proclaim {
                request: request(nth % 10, COUNT + nth),
                name: hold.name,
                token: hold.token,
                value: Value::new(text(0, MAX_VALUE_BYTES).as_bytes()).unwrap(),
            });
        }
    });
    table.finish();
}

#[test]
fn waiters() {
    let mut table = Table::new();
    let mut waiting = PLAIN;
    waiting.wait = Wait::AtMost(Millis(60_000));
    let (owner, value) = (MAX_OWNER_BYTES, MAX_VALUE_BYTES);
    let mode = Mode::Meet { parties: 1_000 };
    for (shape, acquire, locks) in [
        ("waiters, one for a lock", waiting, COUNT / 2),
        ("waiters, 500 for a lock", waiting, 4),
        ("waiters, longest owners", Acquire { owner, ..waiting }, 4),
        ("waiters, largest values", Acquire { value, ..waiting }, 4),
        (
            "waiters for 64 locks",
            Acquire {
                locks: 64,
                ..waiting
            },
            4,
        ),
        ("barriers", Acquire { mode, ..waiting }, 4),
    ] {
        table.check(shape, USUAL, |world| acquire.spread(world, locks));
    }
    table.check("waiters, 200 of a session", USUAL, |world| {
        open(world, 10, &Labels::new());
        for nth in 0..COUNT {
            world.apply(waiting.command(request(nth % 10, nth), nth % 7));
        }
    });
    table.check("waiters that gave up", USUAL, |world| {
        waiting.spread(world, COUNT / 2);
        world.now = world.now.plus(Millis(60_000));
        world.apply(lockstep_model::Command::Expire);
    });
    table.finish();
}

#[test]
fn records_and_limits() {
    let mut table = Table::new();
    for (shape, len) in [("short", SHORT), ("longest", MAX_LOCK_NAME_BYTES)] {
        table.check(&format!("resized, {shape} names"), ONE_TREE, |world| {
            for name in (0..COUNT).map(|nth| name(scattered(nth), len)) {
                world.apply(LockCommand::Resize { name, size: 5 });
            }
        });
    }
    let every = Timing::Every(Schedule {
        period: Millis(60_000),
        offset: Millis(0),
        catch_up: 0,
    });
    let by_calendar = Timing::Calendar(Box::new(CalendarPeriod {
        calendar: Calendar {
            cron: "0 2 * * MON-FRI".to_owned(),
            time_zone: "Europe/Berlin".to_owned(),
        },
        start: Timestamp(1),
        length: Millis(60_000),
        skipped: 0,
    }));
    for (shape, timing) in [("jobs", every), ("jobs with calendars", by_calendar)] {
        table.check(shape, USUAL, |world| {
            for (nth, hold) in (0..).zip(PLAIN.hold_all(world, scattered)) {
                let (HoldRef { name, token, .. }, schedule) = (hold.clone(), timing.clone());
                world.apply(LockCommand::BeginRun { hold, schedule });
                release(world, request(nth % 10, COUNT + nth), name, token);
            }
        });
    }
    table.check("locks with time limits", USUAL, |world| {
        for hold in PLAIN.hold_all(world, scattered) {
            let max_hold = Millis(60_000);
            world.apply(LockCommand::LimitHold { hold, max_hold });
        }
    });
    table.check("elections, largest values proclaimed", USUAL, |world| {
        for (nth, hold) in (0..).zip(PLAIN.hold_all(world, scattered)) {
            world.apply(LockCommand::Proclaim {
                request: request(nth % 10, COUNT + nth),
                name: hold.name,
                token: hold.token,
                value: Value::new(text(nth, MAX_VALUE_BYTES).as_bytes()).unwrap(),
            });
        }
    });
    table.finish();
}
