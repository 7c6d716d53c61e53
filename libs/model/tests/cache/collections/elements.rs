//! One collection: edits, lookups, ranges, scans and its encoding.

use std::ops::{Bound, RangeBounds as _};

use lockstep_model::{
    cache::{
        collection::{Collection, Edit, Edits},
        id::Kind,
    },
    codec::{decode_versioned, encode_versioned},
};
use proptest::prelude::*;

use super::naive::{KINDS, Naive, Random, owned};
use crate::seed;

fn bound<T: Copy>(at: T, random: &mut Random) -> Bound<T> {
    [Bound::Included(at), Bound::Excluded(at), Bound::Unbounded][random.below(3)]
}

fn compare(real: &Collection, naive: &Naive, random: &mut Random) {
    assert!(Naive::of(real) == *naive, "{real:?} differs");
    let all: Vec<_> = real.iter().collect();
    let (start, count) = (random.below(all.len() + 2), random.below(200));
    let expected = all.iter().copied().skip(start).take(count);
    assert!(real.range(start..start + count).rev().eq(expected.rev()));
    assert_eq!(real.at(start), all.get(start).copied());
    if real.kind() != Kind::List {
        for (rank, element) in all.iter().enumerate().skip(start).take(count) {
            assert_eq!(real.rank(element.name), Some(rank));
            assert_eq!(real.get(element.name), Some(*element));
        }
        assert_eq!(real.scan(0, usize::MAX).1.len(), all.len());
    }
    if real.kind() == Kind::SortedSet {
        let scores = (bound(random.score(), random), bound(random.score(), random));
        let expected = all.iter().copied().filter(|it| scores.contains(&it.score));
        assert!(
            real.range(real.ranks_by_score(scores.0, scores.1))
                .eq(expected)
        );
    }
}

#[test]
fn random_edits_agree_with_a_vector_and_leave_clones_alone() {
    seed::check(3, &any::<u64>().no_shrink(), |seed| {
        let mut random = Random(seed);
        for kind in KINDS {
            let (mut real, mut naive) = (Collection::new(kind), Naive(kind, Vec::new()));
            let mut replica = real.clone();
            for growth in [[90; 12], [10; 12], [60; 12]].concat() {
                let (before, mut edits) = ((real.clone(), naive.clone()), Edits::default());
                for _ in 0..150 {
                    let names = [random.name(2_000), random.name(2_000)];
                    let edit = random.edit(&naive, growth, &names);
                    assert_eq!(real.apply(edit).unwrap_or(0), naive.apply(edit));
                    edits.push(edit);
                }
                compare(&before.0, &before.1, &mut random);
                for edit in edits.iter() {
                    replica.apply(edit);
                }
                if !replica.is_empty() {
                    replica = decode_versioned(&encode_versioned(&replica)).unwrap();
                }
                assert_eq!((&replica, replica.bytes()), (&real, real.bytes()));
            }
        }
        Ok(())
    });
}

/// A new collection is packed until it has too many elements or bytes, and a decoded one is a tree.
#[test]
fn a_packed_collection_agrees_with_a_vector_and_with_a_tree() {
    seed::check(100, &any::<u64>().no_shrink(), |seed| {
        let random = &mut Random(seed);
        for kind in KINDS {
            let (mut real, mut naive) = (Collection::new(kind), Naive(kind, Vec::new()));
            let (scale, growth) = (1 + random.below(4), [60, 95][random.below(2)]);
            let mut tree = real.clone();
            for _ in 0..60 {
                let names = [(); 2].map(|()| {
                    let nth = random.below(60);
                    format!("{nth},").repeat(scale * (nth % 7)).into_bytes()
                });
                let edit = random.edit(&naive, growth, &names);
                let count = real.apply(edit);
                assert_eq!(count, tree.apply(edit));
                assert_eq!(count.unwrap_or(0), naive.apply(edit));
                compare(&real, &naive, random);
                let encoded = encode_versioned(&real);
                assert_eq!(encoded, encode_versioned(&tree));
                assert_eq!(real, tree);
                assert_eq!(real.counted_bytes(), tree.counted_bytes());
                assert_eq!(real.scan(0, 1), tree.scan(0, 1));
                if kind == Kind::SortedSet {
                    let (min, max) = (bound(&names[0][..], random), bound(&names[1][..], random));
                    assert_eq!(real.ranks_by_name(min, max), tree.ranks_by_name(min, max));
                }
                if !real.is_empty() {
                    tree = decode_versioned(&encoded).unwrap();
                }
            }
        }
        Ok(())
    });
}

#[test]
fn members_with_one_score_are_found_by_name() {
    let names: Vec<_> = (0..3_000).map(|nth| nth.to_string().into_bytes()).collect();
    let mut set = Collection::new(Kind::SortedSet);
    for name in names.iter().step_by(2) {
        set.apply(Edit::Score { name, score: 1.0 });
    }
    seed::check(100, &any::<u64>().no_shrink(), |seed| {
        let random = &mut Random(seed);
        let [min, max] = [(); 2].map(|()| bound(&names[random.below(3_000)][..], random));
        let expected = set
            .iter()
            .filter(|it| (min, max).contains::<&[u8]>(&it.name));
        prop_assert!(set.range(set.ranks_by_name(min, max)).eq(expected));
        Ok(())
    });
}

#[test]
fn a_scan_returns_once_what_stays_while_the_rest_changes() {
    let name = |nth: u32| nth.to_be_bytes().to_vec();
    for kind in [Kind::Set, Kind::SortedSet] {
        let mut set = Collection::new(kind);
        let add = |set: &mut Collection, nth, score| {
            let name = &name(nth);
            set.apply(Edit::Add { name });
            set.apply(Edit::Score { name, score });
        };
        (0..2_000).for_each(|nth| add(&mut set, nth, 0.0));
        let (mut cursor, mut seen) = (0, Vec::new());
        for round in 0.. {
            let (next, page) = set.scan(cursor, 10);
            assert!(page.len() <= 10 && next < 1 << 46);
            seen.extend(page.into_iter().map(|it| owned(it).0));
            if next == 0 {
                break;
            }
            cursor = next;
            set.apply(Edit::Remove {
                name: &name(1_000 + round),
            });
            add(&mut set, 2_000 + round, 0.0);
            add(&mut set, round, 1.0);
        }
        seen.retain(|it| *it < name(1_000));
        seen.sort();
        assert!(seen.into_iter().eq((0..1_000).map(name)));
    }
}

#[test]
fn the_formats_are_pinned_and_damage_is_refused() {
    let (name, value, rank) = (&b"n"[..], &b"v"[..], 9);
    let mut edits = Edits::default();
    for edit in [
        Edit::Remove { name },
        Edit::RemoveRange { start: 1, end: 2 },
        Edit::RemoveEqual { name, count: -1 },
        Edit::Put { name, value },
        Edit::Add { name },
        Edit::Score { name, score: 2.0 },
        Edit::Insert { rank, name },
        Edit::Replace { rank, name },
    ] {
        edits.push(edit);
    }
    let pinned = "061e04016e07010208016e0101016e017602016e03016e400509016e0609016e";
    assert_eq!(hex::encode(encode_versioned(&edits)), pinned);
    let encoded = KINDS.map(|kind| {
        let mut collection = Collection::new(kind);
        assert_eq!(
            edits.iter().filter_map(|it| collection.apply(it)).count(),
            1
        );
        hex::encode(encode_versioned(&collection))
    });
    let pinned = [
        "06020101016e0176",
        "06030101016e",
        "06040101016e00000000000000c0",
        "06050101016e",
    ];
    assert_eq!(encoded, pinned);
    // Empty, a member twice in either order, a score that is NaN, and a string.
    for damaged in [
        "06030100",
        "06030102016e016e",
        "06030002016e016e",
        "06040101016effffffffffffffff",
        "06010101016e",
    ] {
        let decoded = decode_versioned::<Collection>(&hex::decode(damaged).unwrap());
        assert!(decoded.is_err(), "{damaged}");
    }
}
