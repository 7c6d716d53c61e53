//! Periodic jobs, and the records that they share with resized semaphores.

use lockstep_model::{
    ClockCommand, Command, FencingToken, LockCommand, LockRefusal, LockReply, Machine, Millis,
    Refusal, Reply, SessionId, ShardTime, Timestamp,
    calendar::Calendar,
    locks::{
        command::{HoldRef, LimitId},
        schedule::{CalendarPeriod, Schedule, Timing},
    },
};

use crate::world::{A, B, S, World, X, name, open};

/// Periods start at 250, 1,250, 2,250 and so on.
const SCHEDULE: Schedule = Schedule {
    period: Millis(1_000),
    offset: Millis(250),
    catch_up: 2,
};

/// Sets the cluster's time, which is far from what the leader's wall clock shows.
fn set_time(world: &mut World, unix_ms: u64) {
    let ShardTime(counted) = world.at;
    let origin = Timestamp(unix_ms - counted);
    world.apply(Command::Clock(ClockCommand::SetOrigin { origin }));
}

fn take(world: &mut World, session: SessionId) -> HoldRef {
    HoldRef {
        session,
        name: name("job"),
        token: world.take(session, "job", X),
    }
}

/// Applies a command by way of its encoding, and replaces the shard by its snapshot.
fn apply(world: &mut World, command: LockCommand) -> Reply {
    let command = Command::decode(&Command::Lock(command).encode()).unwrap();
    let reply = world.reply(command);
    let snapshot = Machine::Data(world.shard.clone()).snapshot();
    let Ok(Machine::Data(restored)) = Machine::restore(&snapshot) else {
        panic!("the snapshot does not open");
    };
    world.shard = restored;
    reply
}

fn begin(world: &mut World, hold: &HoldRef, timing: impl Into<Timing>) -> Reply {
    let (hold, schedule) = (hold.clone(), timing.into());
    apply(world, LockCommand::BeginRun { hold, schedule })
}

fn complete(world: &mut World, hold: &HoldRef, start: u64) -> Reply {
    let (hold, start) = (hold.clone(), Timestamp(start));
    apply(world, LockCommand::CompleteRun { hold, start })
}

const fn next(start: u64, wait: u64, skipped: u64) -> Reply {
    Reply::Lock(LockReply::NextRun {
        start: Timestamp(start),
        wait: Millis(wait),
        skipped,
    })
}

#[test]
fn periods_are_due_in_order_and_never_again() {
    let world = &mut World::new();
    let hold = take(world, A);
    for (now, expected, completed) in [
        (10_249, next(9_250, 0, 0), None),
        // The first period is caught up on too.
        (10_250, next(9_250, 0, 0), Some(9_250)),
        (10_250, next(10_250, 0, 0), Some(10_250)),
        // Neither a late repetition nor a clock that goes back undoes a completion.
        (11_249, next(11_250, 1, 0), Some(9_250)),
        (5_250, next(11_250, 6_000, 0), None),
        (20_300, next(18_250, 0, 7), Some(18_250)),
        (20_300, next(19_250, 0, 0), None),
    ] {
        set_time(world, now);
        assert_eq!(begin(world, &hold, SCHEDULE), expected, "at {now}");
        if let Some(start) = completed {
            assert_eq!(complete(world, &hold, start), Reply::Done);
        }
    }
    let slower = Schedule {
        period: Millis(7_000),
        ..SCHEDULE
    };
    assert_eq!(begin(world, &hold, slower), next(21_250, 950, 0));
    // The completed period lasts from 18,250 to 19,250.
    set_time(world, 19_000);
    for (period, offset, start) in [
        (1_000, 300, 19_300),
        (1_000, 200, 19_200),
        (100, 50, 19_250),
    ] {
        let changed = Schedule {
            period: Millis(period),
            offset: Millis(offset),
            ..SCHEDULE
        };
        assert_eq!(begin(world, &hold, changed), next(start, start - 19_000, 0));
    }
    set_time(world, 20_300);

    world.shard = world.shard.successor(FencingToken(100));
    world.apply(open(B));
    let hold = take(world, B);
    assert_eq!(begin(world, &hold, SCHEDULE), next(19_250, 0, 0));
}

#[test]
fn a_job_that_starts_with_the_next_period_misses_none_from_then_on() {
    let world = &mut World::new();
    let hold = take(world, A);
    let slower = Schedule {
        period: Millis(9_000),
        ..SCHEDULE
    };
    set_time(world, 10_000);
    let from_next = Timing::FromNext;
    assert_eq!(
        begin(world, &hold, from_next(slower)),
        next(18_250, 8_250, 0)
    );
    // Until then its timing can be corrected.
    assert_eq!(
        begin(world, &hold, from_next(SCHEDULE)),
        next(10_250, 250, 0)
    );
    assert!(matches!(complete(world, &hold, 9_250), Reply::Refused(_)));
    set_time(world, 11_300);
    assert_eq!(begin(world, &hold, from_next(SCHEDULE)), next(10_250, 0, 0));
}

#[test]
fn a_period_of_a_calendar_is_neither_early_nor_repeated() {
    let world = &mut World::new();
    let hold = take(world, A);
    let period = |start| {
        Timing::Calendar(Box::new(CalendarPeriod {
            calendar: Calendar {
                cron: "not evaluated".to_owned(),
                time_zone: "nor this".to_owned(),
            },
            start: Timestamp(start),
            length: Millis(3_000),
            skipped: 4,
        }))
    };
    set_time(world, 10_000);
    assert_eq!(begin(world, &hold, period(11_000)), next(11_000, 1_000, 4));
    assert!(matches!(complete(world, &hold, 11_000), Reply::Refused(_)));
    set_time(world, 20_000);
    assert_eq!(begin(world, &hold, period(11_000)), next(11_000, 0, 4));
    assert_eq!(complete(world, &hold, 11_000), Reply::Done);
    assert_eq!(begin(world, &hold, period(11_000)), next(14_000, 1, 0));
    // Periods of one length go on where it has ended.
    let patient = Schedule {
        catch_up: 9,
        ..SCHEDULE
    };
    assert_eq!(begin(world, &hold, patient), next(14_250, 0, 0));
}

#[test]
fn only_the_exclusive_holder_completes_and_only_what_has_begun() {
    let world = &mut World::new();
    let refused = |refusal| Reply::Refused(Refusal::Lock(refusal));
    let job = || "job".to_owned();
    set_time(world, 10_250);
    let hung = take(world, A);
    begin(world, &hung, SCHEDULE);
    assert_eq!(
        complete(world, &hung, 11_250),
        refused(LockRefusal::RunNotBegun { name: job() })
    );
    let stale = refused(LockRefusal::StaleToken {
        name: job(),
        token: hung.token,
    });
    let mut other = HoldRef {
        session: B,
        ..hung.clone()
    };
    assert_eq!(complete(world, &other, 10_250), stale);
    apply(
        world,
        LockCommand::LimitHold {
            hold: hung.clone(),
            max_hold: Millis(100),
        },
    );
    apply(world, LockCommand::ExpireHold { limit: LimitId(1) });
    assert_eq!(complete(world, &hung, 10_250), stale);
    other.token = world.take(B, "job", S);
    assert_eq!(
        complete(world, &other, 10_250),
        refused(LockRefusal::WrongMode {
            name: job(),
            mode: S
        })
    );
    world.release(B, "job", other.token);
    let hold = take(world, B);
    assert_eq!(begin(world, &hold, SCHEDULE), next(10_250, 0, 0));
}

#[test]
fn records_are_bounded() {
    let (world, limit) = (&mut World::new(), 131_072);
    for number in (0..limit).chain([0]) {
        let name = name(&number.to_string());
        assert_eq!(
            world.reply(LockCommand::Resize { name, size: 1 }.into()),
            Reply::Done
        );
    }
    set_time(world, 10_250);
    let hold = take(world, A);
    assert_eq!(
        begin(world, &hold, SCHEDULE),
        Reply::Refused(LockRefusal::TooManyRecords { limit }.into())
    );
    apply(world, LockCommand::DeleteRecord { name: name("0") });
    assert_eq!(begin(world, &hold, SCHEDULE), next(10_250, 0, 0));
}
