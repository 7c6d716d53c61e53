//! A namespace with a Redis behind it: whatever is lost, late or repeated, every key has what was last acknowledged.

use std::collections::BTreeMap;

use lockstep_model::{
    LogIndex, Millis, Serial, ShardTime,
    body::Body,
    cache::{
        content::{Answers, KeptAnswer, Told},
        flush::{Flush, KEPT_AFTER},
        id::{BootTime, CacheKey, Change, ClientId, GrantNumber, NamespaceId, Term, Version},
        operation::Ttl,
        store::{
            CacheCommand, CacheReply, CacheStore, Definition, Place, REPEAT_LIFE, Usage,
            command::{Load, RowWrite, ValueWrite},
            redis::{Password, Redis, Text},
        },
    },
    codec::{Decode, Encode, Reader},
};
use proptest::{collection::vec, prelude::*, test_runner::TestCaseResult};

use crate::seed;

const NAMESPACE: NamespaceId = NamespaceId(1);
const KEYS: usize = 3;

#[derive(Clone, Debug)]
enum Step {
    Pass {
        span: u64,
    },
    Write {
        key: usize,
        deletes: bool,
    },
    /// A value is too old.
    Expire {
        key: usize,
    },
    /// The home writes the next changes to Redis. If the connection is lost, they may arrive later, or never.
    Flush {
        most: usize,
        is_lost: bool,
    },
    /// What was lost arrives.
    Arrive,
    /// The home finds out what Redis has kept for long enough.
    Look,
    /// Answers that nobody asks for again are forgotten.
    Forget,
    /// What nobody uses is left to Redis.
    Release,
    /// Somebody wants a key.
    Load {
        key: usize,
    },
    /// Another node leads, with what was replicated.
    Elect,
    /// A deposed leader puts up its fence, and then learns that it is deposed.
    Disturb,
    /// Redis comes back with what it had on its disk, so long ago.
    Crash {
        back: u64,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let span = prop_oneof![3 => 0..2_000_u64, 1 => 0..70_000_u64];
    prop_oneof![
        4 => span.prop_map(|span| Step::Pass { span }),
        6 => (0..KEYS, any::<bool>()).prop_map(|(key, deletes)| Step::Write { key, deletes }),
        1 => (0..KEYS).prop_map(|key| Step::Expire { key }),
        6 => (1..4_usize, prop::bool::weighted(0.3))
            .prop_map(|(most, is_lost)| Step::Flush { most, is_lost }),
        3 => Just(Step::Arrive),
        3 => Just(Step::Look),
        2 => Just(Step::Forget),
        3 => Just(Step::Release),
        2 => (0..KEYS).prop_map(|key| Step::Load { key }),
        1 => Just(Step::Elect),
        1 => Just(Step::Disturb),
        1 => (0..KEPT_AFTER.0).prop_map(|back| Step::Crash { back }),
    ]
}

/// What Redis has. A value is known by its length.
#[derive(Clone, Debug, Default)]
struct Data {
    values: BTreeMap<CacheKey, u32>,
    /// Whose fence stands.
    fence: u64,
}

/// Writes under way, and whose they are.
type Batch = (u64, Vec<(CacheKey, Option<u32>)>);

struct World {
    now: u64,
    entries: u64,
    grants: u64,
    memory: CacheStore,
    /// What was acknowledged.
    told: BTreeMap<CacheKey, u32>,
    redis: Data,
    /// What it had since when.
    history: Vec<(u64, Data)>,
    connections: u64,
    /// The home's.
    connection: u64,
    flush: Flush,
    late: Vec<Batch>,
}

fn key(nth: usize) -> CacheKey {
    CacheKey::new(NAMESPACE, format!("key-{nth}").as_bytes()).unwrap()
}

impl World {
    fn new() -> Self {
        let mut world = Self {
            now: 1,
            entries: 0,
            grants: 0,
            memory: CacheStore::new(),
            told: BTreeMap::new(),
            redis: Data::default(),
            history: vec![(0, Data::default())],
            connections: 0,
            connection: 0,
            flush: Flush::default(),
            late: Vec::new(),
        };
        let text = |text: &str| Text::new(text.to_owned()).unwrap();
        let redis = Redis {
            url: text("redis://redis"),
            password: Password::default(),
            authorities: Text::default(),
            identity: Password::default(),
            prefix: text("a:"),
        };
        world.apply(CacheCommand::Set {
            namespace: NAMESPACE,
            revision: 1,
            definition: Definition {
                redis: Some(redis),
                ..Definition::default()
            },
        });
        world.connect();
        world
    }

    fn apply(&mut self, command: CacheCommand) -> CacheReply {
        self.entries += 1;
        let place = Place {
            index: LogIndex(self.entries),
            ordinal: 0,
            at: ShardTime(self.now),
        };
        self.memory.execute(place, command).unwrap()
    }

    fn next_version(&mut self, sequence: u64) -> Version {
        self.grants += 1;
        Version {
            term: Term(1),
            grant: GrantNumber(self.grants),
            sequence,
        }
    }

    /// Redis takes something, or not.
    fn change(&mut self, change: impl FnOnce(&mut Data)) {
        change(&mut self.redis);
        self.history.push((self.now, self.redis.clone()));
    }

    /// The home has a new connection, and all begins anew.
    fn connect(&mut self) {
        self.connections += 1;
        self.connection = self.connections;
        self.flush = Flush::default();
        let fence = self.connection;
        self.change(|redis| redis.fence = fence);
    }

    /// True if the fence still stood.
    fn arrive(&mut self, (owner, batch): Batch) -> bool {
        if self.redis.fence != owner {
            return false;
        }
        self.change(|redis| {
            for (key, value) in batch {
                match value {
                    Some(value) => redis.values.insert(key, value),
                    None => redis.values.remove(&key),
                };
            }
        });
        true
    }

    fn flush(&mut self, most: usize, is_lost: bool) {
        let unsaved = self.memory.unsaved_after(NAMESPACE, self.flush.written());
        let unsaved: Vec<_> = unsaved.take(most).collect();
        let Some(last) = unsaved.last().map(|last| last.change) else {
            return;
        };
        let batch = unsaved.into_iter();
        let batch = batch.map(|one| (one.key, one.body.map(|body| body.length)));
        let batch: Batch = (self.connection, batch.collect());
        if is_lost {
            self.late.push(batch);
            self.connect();
        } else if self.arrive(batch) {
            self.flush.wrote(BootTime(self.now), last);
        } else {
            self.connect();
        }
    }

    fn look(&mut self) {
        if self.redis.fence != self.connection {
            self.connect();
        } else if let Some(to) = self.flush.kept(BootTime(self.now)) {
            let namespace = NAMESPACE;
            self.apply(CacheCommand::Saved { namespace, to });
        }
    }

    fn load(&mut self, key: &CacheKey) {
        let Some(length) = self.redis.values.get(key).copied() else {
            return;
        };
        if !self.memory.is_elsewhere(key) {
            return;
        }
        let load = Load {
            version: self.next_version(0),
            body: Body {
                length,
                checksum: 0,
            },
            left: None,
            at: ShardTime(self.now),
        };
        let key = key.clone();
        self.apply(CacheCommand::Load { key, load });
    }

    fn write(&mut self, key: CacheKey, deletes: bool) {
        // Whoever writes has the key.
        self.load(&key);
        let base = self.memory.get(&key).version;
        let version = self.next_version(1);
        let length = u32::try_from(self.grants).unwrap();
        let mut answers = Answers::default();
        answers.keep(KeptAnswer {
            client: ClientId(1),
            serial: Serial(self.grants),
            version,
            told: Told::Written,
        });
        let body = Body {
            length,
            checksum: 0,
        };
        let value = match deletes {
            true => ValueWrite::Remove,
            false => ValueWrite::Put(body),
        };
        let write = RowWrite {
            base,
            version,
            value,
            ttl: Ttl::Usual,
            answers,
        };
        match deletes {
            true => self.told.remove(&key),
            false => self.told.insert(key.clone(), length),
        };
        self.apply(CacheCommand::Write { key, write });
    }

    fn step(&mut self, step: Step) {
        match step {
            Step::Pass { span } => self.now += span,
            Step::Write { key: nth, deletes } => self.write(key(nth), deletes),
            Step::Expire { key: nth } => {
                let key = key(nth);
                self.load(&key);
                let version = self.memory.get(&key).version;
                let then = self.next_version(1);
                self.told.remove(&key);
                self.apply(CacheCommand::Expire { key, version, then });
            }
            Step::Flush { most, is_lost } => self.flush(most, is_lost),
            Step::Arrive => {
                if let Some(batch) = self.late.pop() {
                    self.arrive(batch);
                }
            }
            Step::Look => self.look(),
            Step::Forget => {
                self.apply(CacheCommand::Forget);
            }
            Step::Release => {
                let rows = self.memory.releasable_after(NAMESPACE, None, KEYS);
                let rows = rows.filter(|(.., may_go)| *may_go);
                let rows: Vec<_> = rows.map(|(key, version, _)| (key, version)).collect();
                for (key, version) in rows {
                    self.apply(CacheCommand::Release { key, version });
                }
            }
            Step::Load { key: nth } => self.load(&key(nth)),
            Step::Elect => {
                let mut bytes = Vec::new();
                self.memory.encode_into(&mut bytes);
                self.memory = CacheStore::decode_from(&mut Reader::new(&bytes)).unwrap();
                self.connect();
            }
            Step::Disturb => {
                self.connections += 1;
                let stranger = self.connections;
                self.change(|redis| redis.fence = stranger);
            }
            Step::Crash { back } => {
                let then = self.now.saturating_sub(back);
                self.history.retain(|(since, _)| *since <= then);
                self.redis = self.history.last().unwrap().1.clone();
                // No connection outlasts a server.
                self.late.clear();
                self.connect();
            }
        }
    }

    /// What clients read.
    fn seen(&self, key: &CacheKey) -> Option<u32> {
        match self.memory.is_elsewhere(key) {
            true => self.redis.values.get(key).copied(),
            false => self.memory.get(key).body.map(|body| body.length),
        }
    }
}

fn run(steps: Vec<Step>) -> TestCaseResult {
    let mut world = World::new();
    for step in steps {
        let shown = format!("{step:?}");
        world.step(step);
        for key in (0..KEYS).map(key) {
            let told = world.told.get(&key).copied();
            prop_assert_eq!(world.seen(&key), told, "{:?} after {}", key, shown);
        }
    }
    // Once nothing is in its way, all comes to Redis, and nothing is left to do.
    world.look();
    world.flush(KEYS, false);
    world.now += KEPT_AFTER.0;
    world.look();
    prop_assert_eq!(&world.redis.values, &world.told);
    prop_assert_eq!(world.memory.unsaved_usage(NAMESPACE), Usage::default());
    Ok(())
}

/// Connections are lost, leaders deposed, and Redis falls back to what it had on its disk: nothing that was acknowledged
/// is forgotten, and nothing older comes over something newer.
#[test]
fn a_redis_behind_a_namespace_loses_and_revives_nothing() {
    seed::check(2_000, &vec(step(), 1..80), run);
}

/// The Redis that a restored cluster meets need not be of the same moment as its backup.
#[test]
fn a_restored_cluster_writes_to_redis_what_it_has() {
    let mut world = World::new();
    world.write(key(0), false);
    world.flush(KEYS, false);
    world.now += KEPT_AFTER.0;
    world.look();
    assert_eq!(world.memory.unsaved_usage(NAMESPACE).keys, 0);
    let restored = world.memory.successor();
    assert_eq!(restored.unsaved_usage(NAMESPACE).keys, 1);
}

/// One command forgets so many things: a replica that comes from a snapshot must have the same ones due.
#[test]
fn a_replica_from_a_snapshot_sweeps_as_the_others_do() {
    let mut world = World::new();
    world.write(key(0), true);
    world.now += REPEAT_LIFE.0;
    world.apply(CacheCommand::Forget);
    let (namespace, to) = (NAMESPACE, Change(u64::MAX));
    world.apply(CacheCommand::Remove { namespace });
    // The home was about to say so when the namespace was deleted.
    world.apply(CacheCommand::Saved { namespace, to });
    let due = world.memory.next_due();
    world.step(Step::Elect);
    assert_eq!(world.memory.next_due(), due);
}

/// A leader that was stopped for long would bring back what Redis had then.
#[test]
fn what_was_read_long_ago_is_not_loaded() {
    let mut world = World::new();
    world.now += 31_000;
    let load = Load {
        version: world.next_version(0),
        body: Body {
            length: 1,
            checksum: 0,
        },
        left: Some(Millis(1)),
        at: ShardTime(1),
    };
    world.apply(CacheCommand::Load { key: key(0), load });
    assert!(world.memory.is_elsewhere(&key(0)));
}

/// Redis counts the TTL itself, and another program may have renewed the key there.
#[test]
fn a_value_that_lapses_is_no_new_change_for_redis() {
    let mut world = World::new();
    world.redis.values.insert(key(0), 7);
    world.load(&key(0));
    world.write(key(1), false);
    let written = world.memory.last_change();
    assert_eq!(world.memory.successor().unsaved_usage(NAMESPACE).keys, 1);
    for key in [key(0), key(1)] {
        let (version, then) = (world.memory.get(&key).version, world.next_version(1));
        world.apply(CacheCommand::Lapse { key, version, then });
    }
    assert!(world.memory.is_elsewhere(&key(0)));
    let unsaved = world.memory.unsaved_after(NAMESPACE, Change(0));
    let unsaved: Vec<_> = unsaved.map(|it| (it.change, it.key, it.body)).collect();
    assert_eq!(unsaved, [(written, key(1), None)]);
    let usage = world.memory.unsaved_usage(NAMESPACE);
    world.step(Step::Elect);
    assert_eq!(world.memory.unsaved_usage(NAMESPACE), usage);
}

#[test]
fn a_definition_is_read_back_with_and_without_a_client_certificate() {
    let world = World::new();
    let mut redis = world.memory.backed().next().unwrap().1.clone();
    redis.identity = Password::new(Text::new("key".to_owned()).unwrap());
    let bare = Redis {
        identity: Password::default(),
        ..redis.clone()
    };
    for redis in [bare, redis.without_secrets(), redis] {
        let definition = Definition {
            redis: Some(redis),
            ..Definition::default()
        };
        let mut bytes = Vec::new();
        definition.encode_into(&mut bytes);
        assert_eq!(
            Definition::decode_from(&mut Reader::new(&bytes)),
            Ok(definition)
        );
    }
}
