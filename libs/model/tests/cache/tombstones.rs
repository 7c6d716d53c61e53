//! What deleted keys leave behind, and when that goes.

use lockstep_model::{
    Batch, CacheAnswer, CacheCommand, CacheQuery, LogIndex, Machine, Millis, Serial, ShardId,
    ShardTime, Timestamp,
    body::Body,
    cache::{
        CacheStore,
        content::{Answers, KeptAnswer, Told},
        id::{CacheKey, ClientId, GrantNumber, Kind, NamespaceId, Term, Version},
        operation::Ttl,
        store::{
            Definition, REPEAT_LIFE, WritePolicy,
            command::{MAX_FORGOTTEN, RowWrite, ValueWrite},
            receipt::SlotId,
            tombstones::MAX_DELETION_BYTES,
            transact::{KeyStep, KeyWrite, Transaction},
        },
    },
};

const NAMESPACE: NamespaceId = NamespaceId(1);
const PUT: ValueWrite = ValueWrite::Put(Body {
    length: 8,
    checksum: 0,
});

struct Shard {
    machine: Machine,
    index: u64,
    now: u64,
}

impl Shard {
    fn new() -> Self {
        Self::with(Definition::default())
    }

    fn with(definition: Definition) -> Self {
        let mut shard = Self {
            machine: Machine::new_data(ShardId(1)),
            index: 0,
            now: 0,
        };
        shard.apply(CacheCommand::Set {
            namespace: NAMESPACE,
            revision: 1,
            definition,
        });
        shard
    }

    fn apply(&mut self, command: CacheCommand) {
        self.index += 1;
        let batch = Batch {
            at: ShardTime(self.now),
            wall: Timestamp(0),
            commands: vec![command.into()],
        };
        let _ = self.machine.apply(LogIndex(self.index), batch);
    }

    fn restart(&mut self) {
        let before = self.memory().memory_of(NAMESPACE);
        self.machine = Machine::restore(&self.machine.point().snapshot()).unwrap();
        assert_eq!(self.memory().memory_of(NAMESPACE), before);
    }

    fn memory(&self) -> &CacheStore {
        let Machine::Data(shard) = &self.machine else {
            panic!("no data shard")
        };
        shard.cache()
    }

    const fn next_version(&self) -> Version {
        Version {
            term: Term(1),
            grant: GrantNumber(self.index),
            sequence: 1,
        }
    }

    fn transact(&mut self, keys: &[CacheKey], value: ValueWrite) -> Version {
        self.transact_until(keys, value, None)
    }

    fn transact_until(
        &mut self,
        keys: &[CacheKey],
        value: ValueWrite,
        expires: Option<ShardTime>,
    ) -> Version {
        let version = self.next_version();
        let steps = keys.iter().map(|key| {
            let found = self.memory().found(key);
            let write = KeyWrite {
                version,
                value,
                kind: Kind::Bytes,
                expires,
            };
            let step = KeyStep {
                expected: found.value.map(|_| found.version),
                write: Some(write),
            };
            (key.clone(), step)
        });
        self.apply(CacheCommand::Transact(Transaction(steps.collect())));
        version
    }

    /// Writes as a native client does, and returns the answer that its retry has to find.
    fn write(&mut self, key: &CacheKey, value: ValueWrite) -> Answers {
        self.write_told(key, value, Told::Written)
    }

    fn write_told(&mut self, key: &CacheKey, value: ValueWrite, told: Told) -> Answers {
        let (version, mut answers) = (self.next_version(), Answers::default());
        answers.keep(KeptAnswer {
            client: ClientId(u64::MAX),
            serial: Serial(self.index),
            version,
            told,
        });
        let write = RowWrite {
            base: self.memory().get(key).version,
            version,
            value,
            ttl: Ttl::Unchanged,
            answers: answers.clone(),
        };
        let key = key.clone();
        self.apply(CacheCommand::Write { key, write });
        answers
    }

    /// Goes through the namespace as a leader does.
    fn archive(&mut self) {
        let mut after = None;
        loop {
            let (keys, next) = self.memory().keys_to_archive(NAMESPACE, after.as_ref());
            self.apply(CacheCommand::ArchiveAnswers { keys });
            after = next;
            if after.is_none() {
                return;
            }
        }
    }

    fn has_row(&self, key: &CacheKey) -> bool {
        self.memory().row(NAMESPACE, key.name()).is_some()
    }
}

fn keys(count: usize, len: usize) -> Vec<CacheKey> {
    let key = |nth| CacheKey::new(NAMESPACE, format!("{nth:0len$}").as_bytes()).unwrap();
    (0..count).map(key).collect()
}

#[test]
fn the_oldest_deletions_go_early_and_leave_their_version_but_answers_stay() {
    for (count, len) in [(20_000, 16), (2_000, 1_000)] {
        let (mut shard, keys) = (Shard::new(), keys(count + 1, len));
        let (native, keys) = keys.split_first().unwrap();
        shard.transact(std::slice::from_ref(native), PUT);
        let answers = shard.write(native, ValueWrite::Remove);
        let mut versions = Vec::new();
        for page in keys.chunks(1_000) {
            shard.now += 1;
            shard.transact(page, PUT);
            versions.push(shard.transact(page, ValueWrite::Remove));
        }
        shard.restart();
        assert_eq!(shard.memory().forgotten_deletion(NAMESPACE), Version::NONE);
        for _ in 0..count.div_ceil(MAX_FORGOTTEN) {
            shard.apply(CacheCommand::ForgetDeletions);
        }
        shard.restart();
        let gone = count - MAX_DELETION_BYTES as usize / (96 + len);
        let rows: Vec<_> = keys.iter().map(|key| shard.has_row(key)).collect();
        assert_eq!(rows, [vec![false; gone], vec![true; count - gone]].concat());
        let forgotten = shard.memory().forgotten_deletion(NAMESPACE);
        assert_eq!(forgotten, versions[(gone - 1) / 1_000]);
        assert_eq!(shard.memory().get(native).answers, answers);
    }
}

/// The effect of a stored `Forget` depends on this order.
#[test]
fn tombstones_and_answers_that_are_due_together_go_in_the_order_of_their_keys() {
    let (mut shard, keys) = (Shard::new(), keys(MAX_FORGOTTEN + 3, 16));
    for (nth, key) in keys.iter().enumerate().rev() {
        match nth % 3 {
            0 => drop(shard.write(key, PUT)),
            1 => drop(shard.write(key, ValueWrite::Remove)),
            _ => {
                shard.transact(std::slice::from_ref(key), ValueWrite::Remove);
            }
        }
    }
    shard.now += REPEAT_LIFE.0;
    shard.apply(CacheCommand::Forget);
    let remembers = |key: &&CacheKey| {
        let row = shard.memory().row(NAMESPACE, key.name());
        row.is_some_and(|row| !row.has_value() || !row.answers().is_empty())
    };
    assert!(keys.iter().filter(remembers).eq(&keys[MAX_FORGOTTEN..]));
}

#[test]
fn a_namespace_has_an_estimate_of_its_memory_until_it_is_removed_and_swept() {
    let (mut shard, keys) = (Shard::new(), keys(1_000, 16));
    shard.transact(&keys, PUT);
    let estimates = |shard: &Shard| shard.memory().memory_by_namespace().collect::<Vec<_>>();
    let bytes = shard.memory().memory_of(NAMESPACE);
    assert_eq!(
        (estimates(&shard), bytes / 1_000),
        (vec![(NAMESPACE, bytes)], 103)
    );
    shard.transact(&keys[..500], ValueWrite::Remove);
    shard.write(&keys[500], PUT);
    shard.restart();
    let namespace = NAMESPACE;
    shard.apply(CacheCommand::Remove { namespace });
    shard.apply(CacheCommand::Forget);
    assert_eq!(estimates(&shard), []);
}

#[test]
fn the_estimate_counts_a_long_name_once_while_its_write_is_remembered() {
    let (mut shard, keys) = (Shard::new(), keys(2, 1_000));
    shard.write(&keys[0], PUT);
    let first = shard.memory().memory_of(NAMESPACE);
    shard.write(&keys[1], PUT);
    assert!((1_000..1_500).contains(&(shard.memory().memory_of(NAMESPACE) - first)));
}

#[test]
fn archived_answers_take_little_memory_and_last_as_long_as_their_rows_would() {
    let (mut shard, keys) = (Shard::new(), keys(10_000, 16));
    shard.transact(&keys, PUT);
    let live = shard.memory().memory_of(NAMESPACE);
    let delete = |key| shard.write(key, ValueWrite::Remove);
    let answers: Vec<_> = keys.iter().map(delete).collect();
    assert!(shard.memory().worth_archiving().eq([NAMESPACE]));
    shard.archive();
    assert!(!keys.iter().any(|key| shard.has_row(key)));
    assert_eq!(shard.memory().worth_archiving().count(), 0);
    assert!(shard.memory().memory_of(NAMESPACE) < live * 2 / 5);
    let last = answers.last().unwrap().kept()[0].version;
    assert_eq!(shard.memory().forgotten_deletion(NAMESPACE), last);

    shard.restart();
    shard.now += REPEAT_LIFE.0;
    shard.apply(CacheCommand::Forget);
    let found = keys.iter().map(|key| shard.memory().get(key).answers);
    assert!(found.eq(answers));
    shard.now += REPEAT_LIFE.0 / 3;
    shard.apply(CacheCommand::Forget);
    let empty = Shard::new().memory().memory_of(NAMESPACE);
    assert_eq!(shard.memory().memory_of(NAMESPACE), empty);
    assert_eq!(shard.memory().next_due(), None);
}

#[test]
fn a_key_that_is_written_again_has_its_archived_answers_first() {
    let (mut shard, keys) = (Shard::new(), keys(1, 16));
    let (key, mut expected) = (&keys[0], Answers::default());
    for _ in 0..3 {
        shard.now += 10_000;
        for value in [PUT, ValueWrite::Remove] {
            expected.merge(&shard.write(key, value));
            assert_eq!(shard.memory().get(key).answers, expected);
        }
        shard.archive();
        assert!(!shard.has_row(key));
    }
    let namespace = NAMESPACE;
    shard.apply(CacheCommand::Remove { namespace });
    assert_eq!(shard.memory().memory_by_namespace().count(), 0);
    assert_eq!(shard.memory().next_due(), None);
}

#[test]
fn values_marks_of_loads_and_deletions_under_back_local_keep_their_rows() {
    let (mut shard, keys) = (Shard::new(), keys(3, 16));
    shard.write(&keys[0], PUT);
    shard.write_told(&keys[1], ValueWrite::Keep, Told::Loading);
    shard.apply(CacheCommand::ArchiveAnswers { keys: keys.clone() });
    shard.apply(CacheCommand::Set {
        namespace: NAMESPACE,
        revision: 2,
        definition: Definition {
            write_policy: WritePolicy::BackLocal(Millis(100)),
            ..Definition::default()
        },
    });
    shard.write(&keys[2], ValueWrite::Remove);
    shard.apply(CacheCommand::ArchiveAnswers { keys: keys.clone() });
    assert!(keys.iter().all(|key| shard.has_row(key)));
    assert!(shard.memory().get(&keys[0]).body.is_some());
}

#[test]
fn a_value_that_expires_or_is_evicted_leaves_a_tombstone_or_its_version() {
    for (one_shard, expires, stays) in [(true, 1, true), (true, 2, false), (false, 1, false)] {
        let mut shard = Shard::with(Definition {
            one_shard,
            ..Definition::default()
        });
        let keys = keys(1, 8);
        let version = shard.transact_until(&keys, PUT, Some(ShardTime(expires)));
        let (key, then) = (keys[0].clone(), shard.next_version());
        shard.now = 1;
        shard.apply(CacheCommand::ExpireTraced { key, version, then });
        shard.restart();
        let left = |it: &Shard| {
            (
                it.has_row(&keys[0]),
                it.memory().forgotten_deletion(NAMESPACE),
            )
        };
        assert_eq!(
            left(&shard),
            (stays, if stays { Version::NONE } else { version })
        );
        shard.now += REPEAT_LIFE.0;
        shard.apply(CacheCommand::ForgetTraced);
        assert_eq!(left(&shard), (false, if stays { then } else { version }));
    }
}

#[test]
fn a_flush_begins_once_and_lasts_until_no_value_is_left() {
    let (mut shard, keys, namespace) = (Shard::new(), keys(2, 8), NAMESPACE);
    let begin = CacheCommand::BeginFlush {
        namespace,
        slot: SlotId(7),
        sequence: 1,
    };
    shard.transact(&keys, PUT);
    shard.apply(begin.clone());
    for key in keys {
        shard.apply(CacheCommand::EndFlush { namespace });
        shard.restart();
        let count = shard.memory().query(&CacheQuery::Count { namespace });
        assert_eq!(count, CacheAnswer::Flushing);
        shard.transact(&[key], ValueWrite::Remove);
    }
    shard.apply(CacheCommand::EndFlush { namespace });
    shard.apply(begin);
    assert!(!shard.memory().is_flushing(namespace));
}
