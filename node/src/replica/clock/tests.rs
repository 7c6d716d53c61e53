//! Life is never shortened by elections or pauses, and never endless.

use std::time::Duration;

use lockstep_model::{Millis, SessionId};

use super::{BootTime, KeepAlive, MAX_ENDING, SessionClock, Start};

const TTL: Millis = Millis(8_000);
const A: SessionId = SessionId(1);

fn started(left: Option<Millis>) -> (SessionClock, BootTime) {
    let clock = SessionClock::default();
    let now = BootTime::now();
    clock.start(
        1,
        [Start {
            session: A,
            ttl: TTL,
            left,
            revoked: false,
        }]
        .into_iter(),
        now,
    );
    (clock, now)
}

/// What came due: sessions that expired, and what others had left.
#[derive(Debug, Default, PartialEq, Eq)]
struct Due {
    expired: Vec<SessionId>,
    silent: Vec<(SessionId, Millis)>,
}

fn tick(clock: &SessionClock, now: BootTime) -> Due {
    let mut silent = Vec::new();
    let expired = clock.tick(now, |left| silent = left);
    Due { expired, silent }
}

/// Ticks every 200 ms for so long; what came due, with the time in milliseconds.
fn run(clock: &SessionClock, from: BootTime, millis: u64) -> Vec<(u64, Due)> {
    (1..=millis / 200)
        .map(|tick_at| {
            let at = tick_at * 200;
            (at, tick(clock, from + Duration::from_millis(at)))
        })
        .filter(|(_, due)| *due != Due::default())
        .collect()
}

fn keep_alive(clock: &SessionClock, now: BootTime) -> KeepAlive<()> {
    clock.keep_alive(A, now, || ())
}

const REVIVED: KeepAlive<()> = KeepAlive::Revived {
    ttl: TTL,
    proposed: (),
};

#[test]
fn a_silent_session_expires_after_its_ttl_and_is_written_down_before() {
    let (clock, now) = started(None);
    let due = run(&clock, now, 8_000);
    let (at, last) = due.last().unwrap();
    assert_eq!((*at, last.expired.as_slice()), (8_000, &[A][..]));
    let written: Vec<_> = due
        .iter()
        .flat_map(|(_, due)| due.silent.iter().map(|(_, left)| left.0))
        .collect();
    assert_eq!(written, [4_000, 3_000, 2_000, 1_000]);
    let now = now + Duration::from_secs(8);
    assert_eq!(keep_alive(&clock, now), KeepAlive::Gone);
    clock.not_expired(&[A]);
    assert_eq!(keep_alive(&clock, now), REVIVED);
    clock.revived(A, true);
    assert_eq!(keep_alive(&clock, now), KeepAlive::Alive(TTL));
}

/// One of so short a life was never written down.
#[test]
fn a_session_whose_expiry_may_still_be_committed_is_extended_by_the_log_alone() {
    let clock = SessionClock::default();
    let now = BootTime::now();
    let start = Start {
        session: A,
        ttl: Millis(1_000),
        left: None,
        revoked: false,
    };
    clock.start(1, [start].into_iter(), now);
    let ended = Due {
        expired: vec![A],
        silent: Vec::new(),
    };
    assert_eq!(run(&clock, now, 1_000), [(1_000, ended)]);
    clock.not_expired(&[A]);
    let now = now + Duration::from_secs(1);
    let kept = keep_alive(&clock, now);
    assert!(matches!(kept, KeepAlive::Revived { .. }), "{kept:?}");
}

/// What takes a checkpoint back is proposed where it was decided, and until the log has it every keep-alive
/// waits for it; what is written down afterwards is not forgotten when it has.
#[test]
fn revivals_and_checkpoints_keep_their_order() {
    let (clock, begin) = started(None);
    run(&clock, begin, 5_000);
    let now = begin + Duration::from_secs(5);
    assert_eq!(keep_alive(&clock, now), REVIVED);
    assert_eq!(keep_alive(&clock, now), REVIVED, "the first is under way");
    clock.revived(A, true);
    assert_eq!(keep_alive(&clock, now), REVIVED, "the second is under way");
    let later = run(&clock, now, 4_000);
    assert_eq!(later.last().unwrap().1.silent, [(A, Millis(4_000))]);
    clock.revived(A, true);
    clock.revived(A, true);
    let now = now + Duration::from_secs(4);
    assert_eq!(keep_alive(&clock, now), REVIVED, "written down since");
    clock.revived(A, false);
    assert_eq!(
        keep_alive(&clock, now),
        REVIVED,
        "nobody knows what it says"
    );
}

#[test]
fn a_new_leader_goes_on_from_what_was_written_down() {
    let (clock, now) = started(Some(Millis(1_000)));
    assert_eq!(run(&clock, now, 1_000).last().unwrap().1.expired, [A]);
}

/// Whatever the TTL, and however often the lead changes.
#[test]
fn a_dead_session_of_an_hour_ends_although_leaders_change() {
    let hour = Millis(3_600_000);
    for reign in [60, 600, 1_800] {
        let mut left = None;
        let mut passed = 0;
        let ended = loop {
            let clock = SessionClock::default();
            let begin = BootTime::now();
            let start = Start {
                session: A,
                ttl: hour,
                left,
                revoked: false,
            };
            clock.start(1, [start].into_iter(), begin);
            let due = run(&clock, begin, reign * 1_000);
            passed += reign;
            if due.iter().any(|(_, due)| due.expired == [A]) {
                break passed;
            }
            let last = due.iter().rev().find_map(|(_, due)| due.silent.last());
            left = last.map(|(_, left)| *left).or(left);
            assert!(passed < 4 * 3_600, "it lives on under leaders of {reign} s");
        };
        assert!(ended >= 3_600, "it ended early under leaders of {reign} s");
    }
}

#[test]
fn time_in_which_the_process_did_not_run_does_not_count() {
    let (clock, now) = started(None);
    let later = now + Duration::from_secs(60);
    assert_eq!(tick(&clock, later), Due::default());
    assert_eq!(run(&clock, later, 8_000).last().unwrap().0, 8_000);
}

/// When a silent session expires if the shard stalls at these times. Another session's keep-alives get through meanwhile,
/// or nothing does.
fn expiry_with_stalls(stalls: &[(u64, u64)], is_heard: bool) -> u64 {
    let (clock, begin) = started(None);
    let at = |millis| begin + Duration::from_millis(millis);
    let expires = |now: &u64| {
        let stall = stalls.iter().find(|(from, to)| from < now && now <= to);
        if let Some(&(from, to)) = stall {
            if is_heard {
                clock.keep_alive(SessionId(2), at(*now), || ());
            }
            if *now < to {
                return false;
            }
            clock.stalled(at(from), at(to));
        }
        tick(&clock, at(*now)).expired == [A]
    };
    (200..60_000).step_by(200).find(expires).unwrap()
}

#[test]
fn time_in_which_the_shard_stalled_is_given_back_once() {
    for is_heard in [false, true] {
        assert_eq!(expiry_with_stalls(&[(7_600, 8_200)], is_heard), 8_600);
        assert_eq!(expiry_with_stalls(&[(6_000, 9_000)], is_heard), 11_000);
    }
}

#[test]
fn a_dead_session_ends_although_the_shard_always_stalls() {
    let stalls: Vec<_> = (0..150).map(|nth| (nth * 400, nth * 400 + 400)).collect();
    assert_eq!(expiry_with_stalls(&stalls, true), 2 * TTL.0);
}

/// A revoked session lives until its deadline, under the next leader too.
#[test]
fn a_revoked_session_gets_no_more_time() {
    let (clock, now) = started(None);
    clock.revoke(A);
    assert_eq!(keep_alive(&clock, now), KeepAlive::Gone);
    let due = run(&clock, now, 8_000);
    let (at, last) = due.last().unwrap();
    assert_eq!((*at, last.expired.as_slice()), (8_000, &[A][..]));
    clock.not_expired(&[A]);
    assert_eq!(keep_alive(&clock, now), KeepAlive::Gone);
    let start = Start {
        session: A,
        ttl: TTL,
        left: None,
        revoked: true,
    };
    clock.start(1, [start].into_iter(), now);
    assert_eq!(keep_alive(&clock, now), KeepAlive::Gone);
}

#[test]
fn a_session_that_is_about_to_be_resumed_gets_its_whole_ttl() {
    let (clock, now) = started(None);
    run(&clock, now, 7_800);
    let now = now + Duration::from_millis(7_900);
    assert!(clock.postpone(A, now));
    assert_eq!(run(&clock, now, 8_000).last().unwrap().0, 8_000);
    let now = now + Duration::from_secs(8);
    assert!(!clock.postpone(A, now), "its expiry is under way");
    assert!(clock.is_ending(A));
    clock.not_expired(&[A]);
    assert!(!clock.is_ending(A) && clock.postpone(A, now));
}

/// A look costs what is due.
#[test]
fn sessions_of_which_nothing_is_due_are_not_looked_at() {
    let clock = SessionClock::default();
    let begin = BootTime::now();
    let start = |session| Start {
        session: SessionId(session),
        ttl: TTL,
        left: None,
        revoked: false,
    };
    clock.start(1, (1..=1_000).map(start), begin);
    for tenth in 1..600 {
        let now = begin + Duration::from_millis(100 * tenth);
        for session in 1..=1_000 {
            clock.keep_alive(SessionId(session), now, || ());
        }
        assert_eq!(tick(&clock, now), Due::default());
        let watch = clock.watch.lock();
        assert_eq!(watch.as_ref().unwrap().agenda.len(), 1_000);
    }
}

#[test]
fn who_does_not_lead_says_so() {
    let (clock, now) = started(None);
    assert!(clock.runs_in(1));
    clock.stop();
    assert!(!clock.runs_in(1));
    assert_eq!(keep_alive(&clock, now), KeepAlive::NotReady);
}

/// What waits for the log is bounded, however slow that is.
#[test]
fn more_sessions_expire_only_once_others_have_ended() {
    let clock = SessionClock::default();
    let begin = BootTime::now();
    let start = |session| Start {
        session: SessionId(session),
        ttl: Millis(1_000),
        left: None,
        revoked: false,
    };
    clock.start(1, (1..=MAX_ENDING as u64 + 1).map(start), begin);
    let due = run(&clock, begin, 3_000);
    let expired: Vec<SessionId> = due.into_iter().flat_map(|(_, due)| due.expired).collect();
    assert_eq!(expired.len(), MAX_ENDING);
    let now = begin + Duration::from_secs(3);
    assert_eq!(tick(&clock, now), Due::default());
    clock.ended(expired[0]);
    assert_eq!(tick(&clock, now).expired.len(), 1);
}
