//! Clients that do several things at once: locks that are taken again, semaphores, barriers, requests that
//! are given up while nobody knows how far they have come.

use lockstep_model::Mode;

use super::{ONE, Plan, Scenario, TWO, locks, name, plan, release, sessions, take};
use crate::locks::{
    bug::Bug,
    client::Step,
    witness::Mark::{
        AbandonedBefore, CircleBroken, GrantRepeated, HeldAgain, Met, Reentered, RepeatedTooLate,
    },
};

const A: (&str, Mode) = ("a", Mode::Exclusive);
const B: (&str, Mode) = ("b", Mode::Exclusive);
const READ: (&str, Mode) = ("a", Mode::Shared);

/// So many permits of two.
const fn permits(count: u32) -> (&'static str, Mode) {
    ("s", Mode::Permits { count, of: 2 })
}

fn twice(elections: u8) -> Scenario {
    let weaker = [take([A]), Step::Downgrade(name("a")), release("a")];
    let owner = plan(ONE, weaker).beside([take([A]), release("a")]);
    let reader = plan(TWO, [take([READ]), release("a")]);
    Scenario {
        sessions: sessions([owner, reader]),
        locks: locks([("a", ONE)]),
        elections,
        shows: [Reentered, HeldAgain, GrantRepeated].into(),
        ..Scenario::quiet(
            "twice",
            "two threads of one owner take a lock, one converts it; beside them a reader",
        )
    }
}

fn beside(elections: u8) -> Scenario {
    let busy = plan(ONE, [take([A]), release("a")]).beside([take([B]), release("b")]);
    Scenario {
        sessions: sessions([busy, plan(TWO, [take([A]), release("a")])]),
        locks: locks([("a", ONE), ("b", ONE)]),
        elections,
        shows: [GrantRepeated, RepeatedTooLate].into(),
        ..Scenario::quiet(
            "beside",
            "one thread waits for a lock while another of its session goes on",
        )
    }
}

fn semaphore(elections: u8) -> Scenario {
    let one = plan(ONE, [take([permits(1)]), release("s")]);
    let all = Plan {
        cancels: true,
        ..plan(TWO, [take([permits(2)]), release("s")])
    };
    let mortal = Plan {
        expires: true,
        ..one.clone()
    };
    Scenario {
        sessions: sessions([one, all, mortal]),
        locks: locks([("s", ONE)]),
        elections,
        shows: [GrantRepeated].into(),
        ..Scenario::quiet(
            "semaphore",
            "two take one permit each of two, one takes both and may give up; one expires",
        )
    }
}

fn meeting(elections: u8) -> Scenario {
    let come = plan(ONE, [take([("m", Mode::Meet { parties: 2 })])]);
    let fickle = Plan {
        cancels: true,
        tries: 1,
        ..come.clone()
    };
    let mortal = Plan {
        expires: true,
        ..come.clone()
    };
    Scenario {
        sessions: sessions([come, fickle, mortal]),
        locks: locks([("m", ONE)]),
        elections,
        shows: [Met, GrantRepeated].into(),
        ..Scenario::quiet(
            "meeting",
            "two of three are to meet; one may leave and come again, one may expire",
        )
    }
}

fn given_up(elections: u8) -> Scenario {
    let hasty = Plan {
        abandons: true,
        tries: 1,
        ..plan(ONE, [take([A]), release("a")])
    };
    Scenario {
        sessions: sessions([hasty, plan(TWO, [take([A]), release("a")])]),
        locks: locks([("a", ONE)]),
        elections,
        shows: [AbandonedBefore, GrantRepeated].into(),
        ..Scenario::quiet(
            "given_up",
            "a client gives requests up wherever they are, and asks anew",
        )
    }
}

/// The first holder has nothing to do with the circle.
fn crowd() -> Scenario {
    let bystander = plan(ONE, [take([READ])]);
    let reader = plan(ONE, [take([READ]), take([B]), release("b"), release("a")]);
    let writer = plan(TWO, [take([B]), take([A]), release("a"), release("b")]);
    Scenario {
        sessions: sessions([bystander, reader, writer]),
        locks: locks([("a", ONE), ("b", TWO)]),
        chasers: 1,
        shows: [CircleBroken].into(),
        ..Scenario::quiet(
            "crowd",
            "a circle through one of two readers, while the other does nothing",
        )
    }
}

pub(super) fn all() -> Vec<Scenario> {
    vec![
        twice(1),
        beside(1),
        semaphore(1),
        meeting(1),
        given_up(1),
        crowd(),
    ]
}

pub(super) fn small() -> Vec<Scenario> {
    vec![
        twice(0),
        beside(0),
        semaphore(0),
        meeting(0),
        given_up(0),
        crowd(),
    ]
}

pub(super) fn planted() -> Vec<Scenario> {
    vec![
        twice(0).with(Bug::ConvertsHeldAgain),
        twice(0).with(Bug::ReleasesAllHolds),
        beside(0).with(Bug::AcksPending),
        semaphore(0).with(Bug::IgnoresPermits),
        meeting(0).with(Bug::OpensEarly),
        given_up(0).with(Bug::ForgetsAbandoned),
        given_up(0).with(Bug::UndoesAnew),
        crowd().with(Bug::NamesFirstHolder),
    ]
}
