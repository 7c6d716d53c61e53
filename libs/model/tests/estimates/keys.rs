//! Namespaces, and keys whose values are in the log.

use lockstep_model::{
    CacheCommand, Millis, Serial,
    cache::{
        content::{Answers, KeptAnswer, MAX_ANSWERS, Told},
        id::{CacheKey, ClientId, Kind, MAX_KEY_BYTES, NamespaceId, Version},
        lru::Lru,
        operation::Ttl,
        store::{
            Definition, Eviction,
            command::{RowWrite, ValueWrite},
            commit::Commit,
            receipt::{Receipt, SlotId},
            redis::{Password, Redis, Text},
            transact::{KeyStep, KeyWrite, Transaction},
        },
    },
};

use crate::{
    table::{Table, USUAL},
    world::{World, body, scattered, text},
};

pub(crate) const NAMESPACE: NamespaceId = NamespaceId(1);
const COUNT: u64 = 4_000;

pub(crate) fn key(number: u64, len: usize) -> CacheKey {
    CacheKey::new(NAMESPACE, text(number, len).as_bytes()).unwrap()
}

/// A transaction that writes one key.
pub(crate) fn step(world: &mut World, key: CacheKey, value: ValueWrite, kind: Kind) -> Transaction {
    let row = world.cache().row(key.namespace(), key.name());
    let expected = row.filter(|it| it.has_value()).map(|it| it.version);
    let write = Some(KeyWrite {
        version: world.next_version(),
        value,
        kind,
        expires: None,
    });
    Transaction([(key, KeyStep { expected, write })].into())
}

/// How keys are written. Lengths are in bytes.
#[derive(Clone, Copy)]
struct Keys {
    name: usize,
    value: u32,
    ttl: Ttl,
    /// So many answers are kept for retries.
    answers: usize,
    order: fn(u64) -> u64,
}

const PLAIN: Keys = Keys {
    name: 16,
    value: 16,
    ttl: Ttl::Never,
    answers: 0,
    order: scattered,
};

impl Keys {
    fn all(self) -> impl Iterator<Item = CacheKey> {
        (0..COUNT).map(move |nth| key((self.order)(nth), self.name))
    }

    fn write(self, world: &mut World, key: CacheKey, value: ValueWrite) {
        let row = world.cache().row(key.namespace(), key.name());
        let base = row.map_or(Version::NONE, |it| it.version);
        let (version, mut answers) = (world.next_version(), Answers::default());
        for nth in 0..self.answers as u64 {
            answers.keep(KeptAnswer {
                client: ClientId(scattered(nth)),
                serial: Serial(100_000),
                version,
                told: Told::Written,
            });
        }
        let write = RowWrite {
            base,
            version,
            value,
            ttl: self.ttl,
            answers,
        };
        world.apply(CacheCommand::Write { key, write });
    }

    fn fill(self, world: &mut World, definition: Definition) {
        world.define(NAMESPACE, definition);
        for key in self.all() {
            self.write(world, key, ValueWrite::Put(body(self.value)));
        }
    }
}

fn backed(certificate_bytes: usize) -> Definition {
    let redis = Some(Redis {
        url: Text::new("rediss://redis.example".to_owned()).unwrap(),
        password: Password::default(),
        authorities: Text::new(text(0, certificate_bytes)).unwrap(),
        identity: Password::default(),
        prefix: Text::default(),
    });
    Definition {
        redis,
        ..Definition::default()
    }
}

#[test]
fn values() {
    let mut table = Table::new();
    let mut check = |shape: &str, keys: Keys| {
        table.check(shape, USUAL, |it| keys.fill(it, Definition::default()));
    };
    for value in [0, 8, 16, 32, 48, 64, 65, 100_000] {
        check(&format!("keys, values of {value}"), Keys { value, ..PLAIN });
    }
    for name in [8, 40, 100, 128, 129, 300, MAX_KEY_BYTES] {
        check(&format!("keys, names of {name}"), Keys { name, ..PLAIN });
    }
    for answers in [1, 2, MAX_ANSWERS, 2 * MAX_ANSWERS] {
        let shape = format!("keys, {answers} answers");
        check(&shape, Keys { answers, ..PLAIN });
    }
    for name in [100, MAX_KEY_BYTES] {
        let mut keys = PLAIN;
        (keys.name, keys.answers) = (name, 1);
        check(&format!("keys, an answer, names of {name}"), keys);
    }
    let (order, ttl) = (|nth| nth, Ttl::After(Millis(3_600_000)));
    check("keys, in order", Keys { order, ..PLAIN });
    check("keys, TTLs", Keys { ttl, ..PLAIN });
    table.check("keys that Redis lacks", USUAL, |it| {
        PLAIN.fill(it, backed(8));
    });
    table.check("hashes on disk", USUAL, |world| {
        world.define(NAMESPACE, Definition::default());
        for key in PLAIN.all() {
            let step = step(world, key, ValueWrite::Put(body(60)), Kind::Hash);
            world.apply(CacheCommand::Transact(step));
        }
    });
    table.finish();
}

#[test]
fn evicting() {
    let mut table = Table::new();
    for name in [16, 40, MAX_KEY_BYTES] {
        table.check(&format!("evicting, names of {name}"), USUAL, |world| {
            let definition = Definition {
                eviction: Eviction::Lru,
                ..Definition::default()
            };
            let (keys, mut order) = (Keys { name, ..PLAIN }, Lru::new(NAMESPACE));
            keys.fill(world, definition);
            keys.all().for_each(|key| order.used(world.cache(), &key));
            world.order = Some(order);
        });
    }
    table.finish();
}

#[test]
fn deletions() {
    let mut table = Table::new();
    let delete = |world: &mut World, keys: Keys| {
        keys.fill(world, Definition::default());
        world.forget();
        for key in keys.all() {
            keys.write(world, key, ValueWrite::Remove);
        }
    };
    for (name, answers) in [(16, 1), (MAX_KEY_BYTES, 1), (16, 2)] {
        let shape = format!("tombstones, names of {name}, {answers} answers");
        let mut keys = PLAIN;
        (keys.name, keys.answers) = (name, answers);
        table.check(&shape, USUAL, |world| delete(world, keys));
    }
    table.check("tombstones without answers", USUAL, |world| {
        PLAIN.fill(world, Definition::default());
        for key in PLAIN.all() {
            let step = step(world, key, ValueWrite::Remove, Kind::Bytes);
            world.apply(CacheCommand::Transact(step));
        }
    });
    table.check("archived answers", USUAL, |world| {
        delete(
            world,
            Keys {
                answers: 1,
                ..PLAIN
            },
        );
        let keys = PLAIN.all().collect();
        world.apply(CacheCommand::ArchiveAnswers { keys });
    });
    table.check("keys, half deleted", USUAL, |world| {
        PLAIN.fill(world, Definition::default());
        for key in PLAIN.all().step_by(2) {
            PLAIN.write(world, key, ValueWrite::Remove);
        }
    });
    table.finish();
}

#[test]
fn stored_replies() {
    let mut table = Table::new();
    let store = |world: &mut World, len: usize| {
        for slot in (0..COUNT).map(|nth| SlotId(scattered(nth))) {
            world.apply(CacheCommand::Commit(Box::new(Commit {
                receipts: [(slot, Receipt::new(1, &vec![0; len]))].into(),
                ..Commit::default()
            })));
        }
    };
    for len in [5, 1_024] {
        table.check(&format!("replies of {len}"), USUAL, |it| store(it, len));
    }
    table.check("slots without replies", USUAL, |world| {
        store(world, 5);
        world.forget();
    });
    table.finish();
}

#[test]
fn namespaces() {
    let mut table = Table::new();
    let ids = || (1..=1_000).map(NamespaceId);
    for (shape, definition) in [
        ("namespaces, empty", Definition::default()),
        ("namespaces with a Redis", backed(2_000)),
    ] {
        table.check(shape, USUAL, |world| {
            ids().for_each(|id| world.define(id, definition.clone()));
        });
    }
    table.check("namespaces, a key each", USUAL, |world| {
        for id in ids() {
            world.define(id, Definition::default());
            let key = CacheKey::new(id, b"key").unwrap();
            PLAIN.write(world, key, ValueWrite::Put(body(16)));
        }
    });
    table.finish();
}
