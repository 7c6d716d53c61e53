//! What programs do to collections in a view is what replicas make of its transaction.

use std::collections::BTreeMap;

use lockstep_model::{
    Machine, Millis,
    cache::{
        CacheStore,
        collection::Edit,
        id::{CacheKey, CacheValue, Kind, MAX_LONG_KEY_BYTES},
        operation::Ttl,
        view::{Found, Keyspace, Need, View, WriteError},
    },
};
use proptest::prelude::*;

use super::{
    naive::{KINDS, Naive, Random},
    shard::{NAMES, NAMESPACE, Shard, fill, key},
};
use crate::seed;

type Keys = BTreeMap<&'static [u8], (Naive, Option<Millis>)>;

fn read(view: &mut View) -> Keys {
    let held = |name| {
        let kind = view.kind(name).unwrap()?;
        let naive = Naive::of(&view.collection(name, kind).unwrap());
        Some((name, (naive, view.ttl(name).unwrap())))
    };
    NAMES.into_iter().filter_map(held).collect()
}

fn step(view: &mut View, keys: &mut Keys, random: &mut Random) {
    let (name, other) = (NAMES[random.below(4)], NAMES[random.below(4)]);
    match random.below(16) {
        0 => assert_eq!(view.delete(name), Ok(keys.remove(name).is_some())),
        1 | 2 => {
            let moved = keys.remove(name);
            assert_eq!(view.rename(name, other), Ok(moved.is_some()));
            keys.extend(moved.map(|it| (other, it)));
        }
        3 => {
            let copied = keys.get(name).cloned();
            assert_eq!(view.copy(name, other), Ok(copied.is_some()));
            keys.extend(copied.map(|it| (other, it)));
        }
        4 => {
            let ttl = Millis(1 + random.below(100) as u64);
            view.set_ttl(name, Ttl::After(ttl)).unwrap();
            keys.entry(name).and_modify(|it| it.1 = Some(ttl));
        }
        5 | 6 => {
            let (savepoint, saved) = (view.savepoint(), keys.clone());
            (0..3).for_each(|_| step(view, keys, random));
            if random.below(2) == 0 {
                view.rollback(savepoint);
                *keys = saved;
            }
        }
        _ => {
            let new = (Naive(KINDS[random.below(4)], Vec::new()), None);
            let (naive, _) = keys.entry(name).or_insert(new);
            let names = [random.name(5), random.name(5)];
            let edit = random.edit(naive, 60, &names);
            assert_eq!(view.edit(name, naive.0, edit), Ok(naive.apply(edit)));
            keys.retain(|_, (naive, _)| !naive.1.is_empty());
        }
    }
}

#[test]
fn random_programs_leave_in_the_memory_what_their_view_showed() {
    seed::check(100, &any::<u64>().no_shrink(), |seed| {
        let (mut random, mut shard, mut keys) = (Random(seed), Shard::new(), Keys::new());
        let declared = NAMES.map(key);
        for _ in 0..20 {
            let (mut view, programs) = (shard.view(&declared), 1 + random.below(3));
            for _ in 0..programs {
                view.begin(&declared);
                let saved = keys.clone();
                (0..random.below(8)).for_each(|_| step(&mut view, &mut keys, &mut random));
                if random.below(4) == 0 {
                    view.discard();
                    keys = saved;
                }
                assert_eq!(read(&mut view), keys);
            }
            let (growth, used) = (view.growth(), shard.used());
            let (before, point) = (shard.machine.snapshot(), shard.machine.point());
            shard.commit_twice(view);
            assert_eq!(point.snapshot(), before);
            assert!(programs > 1 || shard.used().saturating_sub(used) == growth);
            let used = shard.used();
            shard.machine = Machine::restore(&shard.machine.snapshot()).unwrap();
            assert_eq!(
                (&read(&mut shard.view(&declared)), shard.used()),
                (&keys, used)
            );
        }
        Ok(())
    });
}

#[test]
fn a_hash_that_saves_memory_is_one_value_until_it_outgrows_that() {
    let (mut shard, keys) = (Shard::new(), [key(b"a"), key(b"b")]);
    let put = |view: &mut View, name: &[u8], value: &[u8]| {
        view.edit(b"a", Kind::Hash, Edit::Put { name, value })
    };
    let mut view = shard.view(&keys);
    view.save_memory();
    assert_eq!(
        [put(&mut view, b"z", b"1"), put(&mut view, b"y", b"")],
        [Ok(1); 2]
    );
    assert_eq!(view.growth(), 12);
    let finished = view.finish(|_| 0);
    let pinned = CacheValue::new(b"\0\x01z\0\x011\0\x01y\0\0").unwrap();
    assert_eq!(finished.values, [pinned.clone().with_kind(Kind::Hash)]);
    assert_eq!(finished.collections, []);
    shard.apply(lockstep_model::CacheCommand::Transact(finished.transaction));

    let mut view = shard.view(&keys);
    put(&mut view, b"x", b"").unwrap();
    assert!(view.lacks_values());
    view.discard();
    view.load(&keys[0], pinned.clone());
    view.begin(&keys);
    assert_eq!((put(&mut view, b"z", b"2"), view.growth()), (Ok(0), 0));
    let finished = view.finish(|_| 0);
    assert_eq!((finished.values.len(), finished.collections), (1, vec![]));

    let mut view = shard.view(&keys);
    view.load(&keys[0], pinned);
    assert_eq!(put(&mut view, b"x", &[0; 70_000]), Ok(1));
    shard.commit(view);
    let hash = shard.view(&keys).collection(b"a", Kind::Hash).unwrap();
    let fields: Vec<_> = hash.iter().map(|it| (it.name[0], it.value.len())).collect();
    assert_eq!(fields, [(b'z', 1), (b'y', 0), (b'x', 70_000)]);
    assert_eq!(shard.memory().oldest_body(), None);
}

#[test]
fn a_new_hash_counts_the_same_in_memory_and_on_disk() {
    let stored = [false, true].map(|saves_memory| {
        let mut shard = Shard::new();
        shard.run(|view| {
            if saves_memory {
                view.save_memory();
            }
            fill(view, b"a", Kind::Hash, 6);
        });
        (shard.used(), shard.memory().oldest_body().is_some())
    });
    let bytes = 1 + 6 * (8 + 5 + 4);
    assert_eq!(stored, [(bytes, false), (bytes, true)]);
}

#[test]
fn what_a_program_needs_of_a_full_node_follows_from_its_growth_and_its_first_write() {
    let mut shard = Shard::new();
    shard.run(|view| {
        fill(view, b"a", Kind::List, 9);
        fill(view, b"b", Kind::List, 9);
        view.put(b"c", Kind::Bytes, b"old", Ttl::Never).unwrap();
    });
    let need = |program: &dyn Fn(&mut View)| {
        let mut view = shard.view(&NAMES.map(key));
        program(&mut view);
        view.memory_need()
    };
    let edit = |view: &mut View, key: &[u8], edit: Edit<'_>| {
        view.edit(key, Kind::List, edit).unwrap();
    };
    let pop = |view: &mut View| edit(view, b"a", Edit::RemoveRange { start: 0, end: 1 });
    let push = |view: &mut View, len: usize| {
        let name = &vec![0; len];
        edit(view, b"b", Edit::Insert { rank: 0, name });
    };
    let pop_and_push = |len| {
        need(&|view| {
            pop(view);
            push(view, len);
        })
    };
    assert_eq!(
        [7, 108].map(pop_and_push),
        [Need::Nothing, Need::Reserve(113)]
    );
    let push_and_pop = |view: &mut View| {
        push(view, 108);
        pop(view);
    };
    assert!(matches!(need(&push_and_pop), Need::Room(100..)));
    let overwrite = |view: &mut View| view.put(b"c", Kind::Bytes, b"new", Ttl::Never).unwrap();
    assert_eq!(need(&overwrite), Need::Reserve(0));
    let expire = |view: &mut View| view.set_ttl(b"c", Ttl::After(Millis(9))).unwrap();
    assert_eq!(need(&expire), Need::Reserve(4));
    let rename = |view: &mut View| assert_eq!(view.rename(b"a", b"d"), Ok(true));
    assert_eq!(need(&rename), Need::Reserve(79));
    let delete = |view: &mut View| assert_eq!(view.delete(b"c"), Ok(true));
    assert_eq!(need(&delete), Need::Nothing);
}

#[test]
fn an_edit_beyond_a_bound_changes_nothing_and_removals_need_no_room() {
    let (mut shard, max) = (Shard::new(), 9 << 20);
    let (large, len) = (vec![0; max + 1], max + 1);
    let push = |name| Edit::Insert { rank: 0, name };
    shard.run(|view| {
        let pushed = [len, max, max].map(|len| view.edit(b"a", Kind::List, push(&large[..len])));
        let too_large = WriteError::ValueTooLarge { len, max };
        assert_eq!(pushed, [Err(too_large), Ok(1), Err(WriteError::TooMuch)]);
        assert_eq!(view.collection(b"a", Kind::Set), Err(WriteError::WrongKind));
        assert!(view.needs_room());
    });
    shard.run(|view| {
        let refused = (0..30).find_map(|_| view.copy(b"a", b"b").err());
        assert_eq!(refused, Some(WriteError::CopyTooLarge));
        view.discard();
        let all = Edit::RemoveRange { start: 0, end: 9 };
        assert_eq!(
            (view.edit(b"a", Kind::List, all), view.needs_room()),
            (Ok(1), false)
        );
    });
    assert_eq!(shard.used(), 0);
}

struct Committed(CacheStore);

impl Keyspace for Committed {
    fn find(&self, key: &CacheKey) -> Found {
        self.0.found(key)
    }

    fn list(
        &self,
        prefix: &[u8],
        after: Option<&CacheKey>,
        limit: usize,
    ) -> Vec<(CacheKey, Found)> {
        self.0.list(NAMESPACE, prefix, after).take(limit).collect()
    }
}

#[test]
fn undeclared_keys_are_listed_and_used_but_committed_only_once_reserved() {
    let mut shard = Shard::new();
    let mut keys: Vec<_> = (0..5_000)
        .map(|nth| key(format!("k{nth:04}").as_bytes()))
        .collect();
    keys.push(key(&[b'k'; MAX_LONG_KEY_BYTES]));
    let mut view = shard.view(&keys);
    keys.iter()
        .for_each(|key| fill(&mut view, key.name(), Kind::Set, 1));
    shard.commit(view);
    let late = [keys.remove(7), key(b"kz")];
    keys.push(late[1].clone());
    for reserves in [false, true] {
        let mut view = shard.view(&[]);
        view.set_keyspace(Box::new(Committed(shard.memory().clone())));
        let drawn = view.random();
        assert_eq!(view.rename(b"k0007", b"kz"), Ok(true));
        assert!(view.undeclared().iter().eq(&late) && !view.contains(&late[0]));
        assert!(
            view.keys(b"k", None, usize::MAX)
                .iter()
                .map(|it| &it.0)
                .eq(&keys)
        );
        assert_eq!(
            view.keys(b"k0", Some(b"k0006"), 1),
            [(key(b"k0008"), Kind::Set)]
        );
        if reserves {
            let found = late
                .iter()
                .map(|key| (key.clone(), shard.memory().found(key)));
            view.extend(found, shard.base());
            view.begin(&late);
            assert_eq!(
                (view.random(), view.rename(b"k0007", b"kz")),
                (drawn, Ok(true))
            );
            assert!(view.undeclared().is_empty());
        }
        shard.commit(view);
        assert_eq!(shard.memory().get(&late[1]).has_value(), reserves);
    }
}
