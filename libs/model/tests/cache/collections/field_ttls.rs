//! The TTLs of fields against a naive model: in programs, in the index, and through snapshots and backups.

use std::collections::BTreeMap;

use lockstep_model::{
    Machine, ShardTime, Timestamp,
    cache::{
        collection::{Collection, Edit},
        id::Kind::Hash,
        view::{Expired, Value, View},
    },
};
use proptest::prelude::*;

use super::{
    naive::Random,
    shard::{NAMES, Shard, fill, key},
    storage::{export, restore},
};
use crate::seed;

/// The fields of a hash, each with the end of its TTL.
type Fields = BTreeMap<Vec<u8>, Option<ShardTime>>;

fn fields_of(hash: &Collection) -> Fields {
    let names = hash.iter().map(|field| field.name);
    names
        .map(|name| (name.to_vec(), hash.field_expiry(name)))
        .collect()
}

fn stored(shard: &Shard, name: &[u8]) -> Fields {
    match shard.memory().found(&key(name)).value {
        Some(Value::Collection(hash)) => fields_of(&hash),
        None => Fields::new(),
        other => panic!("{other:?}"),
    }
}

/// Makes one change to a view and to its model.
fn change(random: &mut Random, view: &mut View, model: &mut [Fields; 4], names: usize) {
    let (nth, name) = (random.below(2), &random.below(names).to_be_bytes());
    let (key, fields) = (NAMES[nth], &mut model[nth]);
    let edit = match random.below(200) {
        0 if !fields.is_empty() => {
            let other = 2 + random.below(2);
            model[other] = model[nth].clone();
            view.copy(key, NAMES[other]).unwrap();
            return;
        }
        ..90 => {
            fields.insert(name.to_vec(), None);
            Edit::Put { name, value: b"v" }
        }
        90..100 => {
            fields.remove(name.as_slice());
            Edit::Remove { name }
        }
        choice => {
            let at = (choice > 110).then(|| ShardTime(view.now().0 + 1 + random.below(40) as u64));
            fields.entry(name.to_vec()).and_modify(|end| *end = at);
            Edit::Expire { name, at }
        }
    };
    view.edit(key, Hash, edit).unwrap();
}

/// Removes what has expired from the model, and says so as a view would.
fn expire(model: &mut [Fields; 4], now: ShardTime) -> Vec<(&'static [u8], Expired)> {
    let mut expired = Vec::new();
    for (name, fields) in NAMES.into_iter().zip(model) {
        let len = fields.len();
        fields.retain(|_, end| end.is_none_or(|end| end > now));
        match fields.len() {
            left if left == len => {}
            0 => expired.push((name, Expired::AllFields)),
            _ => expired.push((name, Expired::SomeFields)),
        }
    }
    expired
}

#[test]
fn fields_expire_in_views_and_on_replicas_as_in_the_model() {
    seed::check(20, &any::<u64>().no_shrink(), |seed| {
        let (mut random, mut shard) = (Random(seed), Shard::new());
        let (mut model, names) = (<[Fields; 4]>::default(), [2, 40, 1_500][random.below(3)]);
        for _ in 0..30 {
            shard.now.0 += [0, 1, 1, 30][random.below(4)];
            let expired = expire(&mut model, shard.now);
            let expired: Vec<_> = expired.into_iter().map(|it| (key(it.0), it.1)).collect();
            let mut due: Vec<_> = shard.memory().with_expired_fields(shard.now).collect();
            due.sort_by_key(|it| NAMES.iter().position(|name| *name == it.name()));
            assert_eq!(due, expired.iter().map(|it| &it.0).collect::<Vec<_>>());

            let mut view = shard.view(&NAMES.map(key));
            view.record_changes();
            assert_eq!(view.take_expired(), expired);
            let before = model.clone();
            for _ in 0..random.below(names * 2) {
                change(&mut random, &mut view, &mut model, names);
            }
            if random.below(5) == 0 {
                view.discard();
                model = before;
            }
            let seen = NAMES.map(|name| fields_of(&view.collection(name, Hash).unwrap()));
            assert_eq!(seen, model);
            shard.commit_twice(view);
            if random.below(5) == 0 {
                shard.machine = Machine::restore(&shard.machine.snapshot()).unwrap();
            }
            assert_eq!(NAMES.map(|name| stored(&shard, name)), model);
        }
        Ok(())
    });
}

#[test]
fn a_hash_with_a_ttl_on_a_field_is_never_stored_flat() {
    let mut shard = Shard::new();
    let (name, at) = (&0_usize.to_be_bytes(), Some(ShardTime(5)));
    shard.run(|view| {
        view.save_memory();
        fill(view, b"a", Hash, 1);
        view.edit(b"a", Hash, Edit::Expire { name, at }).unwrap();
    });
    assert_eq!(stored(&shard, b"a"), Fields::from([(name.to_vec(), at)]));
}

#[test]
fn a_backup_has_all_fields_before_their_ttls_and_ages_them() {
    const COUNT: usize = 20_000;
    let mut shard = Shard::new();
    shard.run(|view| {
        fill(view, b"a", Hash, COUNT);
        for nth in 1..COUNT {
            let (name, at) = (&nth.to_be_bytes(), Some(ShardTime(nth as u64)));
            view.edit(b"a", Hash, Edit::Expire { name, at }).unwrap();
        }
    });
    let mut pieces = export(&mut shard);
    assert_eq!(stored(&restore(&pieces), b"a"), stored(&shard, b"a"));
    let half = stored(&restore(&pieces[..1]), b"a");
    assert!(half.len() < COUNT && half.values().all(Option::is_none));

    for piece in &mut pieces {
        piece.age(Timestamp(100), |_| None);
    }
    let aged = stored(&restore(&pieces), b"a");
    let ends = [0_usize, 50, 150].map(|nth| aged[nth.to_be_bytes().as_slice()]);
    assert_eq!(ends, [None, Some(ShardTime(0)), Some(ShardTime(50))]);
}
