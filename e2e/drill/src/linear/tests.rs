//! Histories that are allowed, and some that are not.

use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::SliceRandom as _};

use super::{Object as _, Obstacle, Span, linearize};
use crate::{
    caches::key::{Deed, Key},
    history::Moment,
};

fn span(begun: u64, ended: u64, deed: Deed) -> Span<Deed> {
    Span {
        begun: Moment(begun),
        ended: Moment(ended),
        deed,
    }
}

fn judge(spans: &[Span<Deed>]) -> Result<(), Obstacle<Key>> {
    linearize(Key::default(), spans)
}

#[test]
fn operations_at_one_time_may_have_any_order() {
    judge(&[]).unwrap();
    let put = span(0, 10, Deed::Put(1));
    judge(&[
        put.clone(),
        span(1, 2, Deed::Get(None)),
        span(3, 4, Deed::Get(Some(1))),
    ])
    .unwrap();
    let other = span(1, 9, Deed::Put(2));
    judge(&[put, other, span(10, 11, Deed::Get(Some(1)))]).unwrap();
}

#[test]
fn a_stale_read_is_found() {
    let old = [
        span(0, 1, Deed::Put(1)),
        span(2, 3, Deed::Put(2)),
        span(4, 5, Deed::Get(Some(1))),
    ];
    let stuck = Obstacle::Impossible {
        stuck: 2,
        placed: 2,
        state: Key(Some(2)),
    };
    assert_eq!(judge(&old), Err(stuck));
    // Two readers, of whom the later one sees less.
    let back = [
        span(0, 9, Deed::Put(1)),
        span(1, 2, Deed::Get(Some(1))),
        span(3, 4, Deed::Get(None)),
    ];
    assert!(judge(&back).is_err());
}

#[test]
fn a_lost_write_and_one_that_took_effect_twice_are_found() {
    let add = |begun, told| span(begun, begun + 1, Deed::Add(Some(told)));
    judge(&[add(0, 1), add(2, 2), add(4, 3)]).unwrap();
    assert!(judge(&[add(0, 1), add(2, 1)]).is_err(), "lost");
    assert!(judge(&[add(0, 1), add(2, 3)]).is_err(), "twice");
    // Both swaps found the same value.
    let swap = |to| Deed::Swap {
        from: 1,
        to,
        done: Some(true),
    };
    let swaps = [
        span(0, 1, Deed::Put(1)),
        span(2, 9, swap(2)),
        span(2, 9, swap(3)),
    ];
    assert!(judge(&swaps).is_err(), "two swaps");
}

#[test]
fn what_has_no_answer_happens_once_or_never() {
    let lost = span(0, u64::MAX, Deed::Add(None));
    let read = |begun, seen| span(begun, begun + 1, Deed::Get(seen));
    judge(&[
        lost.clone(),
        read(2, None),
        read(4, Some(1)),
        read(6, Some(1)),
    ])
    .unwrap();
    judge(&[lost.clone(), read(2, None)]).unwrap();
    assert!(judge(&[lost.clone(), read(2, Some(2))]).is_err());
    assert!(judge(&[lost, read(2, Some(1)), read(4, None)]).is_err());
}

/// A history as clients see it of an object that does one thing after the other.
fn honest(rng: &mut StdRng, clients: u64, count: u64) -> Vec<Span<Deed>> {
    let mut key = Key::default();
    let mut spans = Vec::new();
    for at in 0..count {
        let value = i64::try_from(at).unwrap();
        let present = key.0.unwrap_or(0);
        let deed = match rng.random_range(0..10) {
            0..5 => Deed::Get(key.0),
            5 => Deed::Put(value),
            6 => Deed::Swap {
                from: present,
                to: value,
                done: Some(key.0.is_some()),
            },
            7 => Deed::Delete(Some(key.0.is_some())),
            _ => Deed::Add(Some(present + 1)),
        };
        key = key.after(&deed).unwrap();
        // It takes effect at 100 x `at`; so many are under way around that.
        let effect = 100 * (at + clients);
        let begun = effect - rng.random_range(0..50 * clients);
        let ended = effect + rng.random_range(1..50 * clients);
        // Each unknown outcome doubles the search for an order that does not exist, so their number is bounded.
        let is_known = matches!(deed, Deed::Get(_)) || at % 500 != 250;
        spans.push(if is_known {
            span(begun, ended, deed)
        } else {
            span(begun, u64::MAX, deed.without_answer())
        });
    }
    spans.shuffle(rng);
    spans
}

/// As when a node dies under clients that cannot repeat their writes.
#[test]
fn many_writes_without_an_answer_are_judged() {
    let seed = rand::random();
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    let mut spans = honest(&mut rng, 8, 2_000);
    for nth in 0..24_i64 {
        let deed = [Deed::Add(None), Deed::Put(-100 * nth), Deed::Delete(None)];
        spans.push(span(50_000, u64::MAX, deed[nth as usize % 3]));
    }
    // The last of them has taken effect long after.
    spans.push(span(900_000, 900_001, Deed::Get(Some(-2_200))));
    judge(&spans).unwrap();
}

/// Tries every order.
fn has_order(key: Key, spans: &[Span<Deed>]) -> bool {
    let due = spans.iter().map(|span| span.ended).min();
    let Some(due) = due.filter(|due| *due < Moment::NEVER) else {
        return true;
    };
    (0..spans.len()).any(|at| {
        let mut rest = spans.to_vec();
        let first = rest.remove(at);
        first.begun <= due
            && key
                .after(&first.deed)
                .is_some_and(|key| has_order(key, &rest))
    })
}

#[test]
fn the_search_agrees_with_trying_every_order() {
    let seed = rand::random();
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    for _ in 0..20_000 {
        let mut draw = || {
            let (from, to, done) = (
                rng.random_range(1..4),
                rng.random_range(1..4),
                Some(rng.random()),
            );
            let deed = [
                Deed::Get((from > 1).then_some(to)),
                Deed::Put(to),
                Deed::Swap { from, to, done },
                Deed::Add(Some(to)),
                Deed::Delete(done),
            ][rng.random_range(0..5_usize)];
            let begun = rng.random_range(0..12);
            if matches!(deed, Deed::Get(_)) || rng.random() {
                span(begun, begun + rng.random_range(1..5), deed)
            } else {
                span(begun, u64::MAX, deed.without_answer())
            }
        };
        let spans: Vec<_> = (0..7).map(|_| draw()).collect();
        assert_eq!(
            judge(&spans).is_ok(),
            has_order(Key::default(), &spans),
            "{spans:?}"
        );
    }
}

#[test]
fn long_histories_of_many_clients_are_judged() {
    let seed = rand::random();
    println!("seed {seed}");
    let mut rng = StdRng::seed_from_u64(seed);
    for _ in 0..20 {
        let mut spans = honest(&mut rng, 16, 3_000);
        judge(&spans).unwrap();
        // One read of a value that never was.
        let reads = spans
            .iter_mut()
            .filter(|it| matches!(it.deed, Deed::Get(_)));
        let wrong = reads.last().unwrap();
        wrong.deed = Deed::Get(Some(-1));
        assert!(matches!(judge(&spans), Err(Obstacle::Impossible { .. })));
    }
}
