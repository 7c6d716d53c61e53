//! Changes of many elements: replicas do them in bulk, and a leader takes their results from its view.

use lockstep_model::{
    Machine,
    cache::{
        collection::{Collection, Edit},
        id::Kind,
        view::View,
    },
};
use proptest::prelude::*;

use super::{
    naive::{KINDS, Naive, Random},
    shard::{NAMES, Shard, fill, key},
};
use crate::seed;

fn run(shard: &mut Shard, program: impl FnOnce(&mut View)) -> [usize; 2] {
    let mut view = shard.view(&NAMES.map(key));
    program(&mut view);
    shard.commit_twice(view)
}

fn held(shard: &Shard, kind: Kind) -> Collection {
    let mut view = shard.view(&NAMES.map(key));
    view.collection(b"a", kind).unwrap()
}

/// Its index, or its order by hash, has exactly its elements.
fn assert_is_searchable(collection: &Collection) {
    if collection.kind() != Kind::List {
        assert_eq!(collection.scan(0, usize::MAX).1.len(), collection.len());
        for (rank, element) in collection.iter().enumerate() {
            assert_eq!(collection.rank(element.name), Some(rank));
        }
    }
}

#[test]
fn a_few_bytes_that_change_much_are_heavy_except_for_the_leader() {
    const COUNT: usize = Machine::HEAVY_WORK + 1;
    let is_heavy = |work: [usize; 2]| work.map(|it| it >= Machine::HEAVY_WORK);
    for kind in [Kind::List, Kind::SortedSet] {
        let shard = &mut Shard::new();
        let stored = run(shard, |view| fill(view, b"a", kind, COUNT));
        let copied = run(shard, |view| assert_eq!(view.copy(b"a", b"b"), Ok(true)));
        let trim = |end| Edit::RemoveRange { start: 1, end };
        let trimmed = run(shard, |view| {
            assert_eq!(view.edit(b"b", kind, trim(COUNT)), Ok(COUNT - 1));
        });
        assert_eq!([stored, copied, trimmed].map(is_heavy), [[true, false]; 3]);
        let popped = run(shard, |view| {
            assert_eq!(view.edit(b"a", kind, trim(2)), Ok(1));
        });
        assert_eq!(is_heavy(popped), [false, false]);
    }
}

#[test]
fn a_new_collection_is_the_same_built_in_bulk_and_edit_by_edit() {
    for kind in KINDS {
        // Around the size from which names are found by their hash, and several levels of branches.
        for (count, repeats) in [(512, false), (513, false), (512, true), (3_000, false)] {
            let shard = &mut Shard::new();
            run(shard, |view| {
                fill(view, b"a", kind, count);
                let (name, value) = (&0_usize.to_be_bytes(), b"other");
                let again = match kind {
                    Kind::Hash | Kind::Stream => Edit::Put { name, value },
                    Kind::SortedSet => Edit::Score { name, score: 1e9 },
                    Kind::Set => Edit::Remove { name },
                    Kind::List | Kind::Bytes => Edit::Insert { rank: 0, name },
                };
                if repeats {
                    view.edit(b"a", kind, again).unwrap();
                }
            });
            assert_is_searchable(&held(shard, kind));
        }
    }
}

#[test]
fn bulk_removals_agree_with_a_vector_and_leave_clones_alone() {
    seed::check(10, &any::<u64>().no_shrink(), |seed| {
        let random = &mut Random(seed);
        for kind in [Kind::List, Kind::SortedSet] {
            let mut real = Collection::new(kind);
            let names = if kind == Kind::List { 7 } else { 100_000 };
            for rank in 0..2_000 {
                let (name, score) = (&random.name(names), random.score());
                real.apply(Edit::Insert { rank, name });
                real.apply(Edit::Score { name, score });
            }
            let mut naive = Naive::of(&real);
            for _ in 0..12 {
                let (before, len) = ((real.clone(), naive.clone()), real.len());
                let (name, start) = (&random.name(7), random.below(len + 1));
                let count = [0, 1, -1, 40, -40][random.below(5)];
                let end = start + random.below(len / 2 + 2);
                let edit = match kind == Kind::List {
                    true => Edit::RemoveEqual { name, count },
                    false => Edit::RemoveRange { start, end },
                };
                assert_eq!(real.apply(edit).unwrap_or(0), naive.apply(edit));
                assert!(Naive::of(&real) == naive && Naive::of(&before.0) == before.1);
                assert_is_searchable(&real);
            }
        }
        Ok(())
    });
}
