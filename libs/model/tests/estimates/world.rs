//! A shard that gets its commands as a replica does: decoded from the log, so that no two of them share memory.

use lockstep_model::{
    Batch, CacheCommand, CacheReply, Command, LogIndex, Machine, Outcome, Reply, ShardId,
    ShardTime, Timestamp,
    body::{Body, BodyRef, BodySource},
    cache::{
        CacheStore,
        content::Answers,
        id::{CacheKey, GrantNumber, NamespaceId, Term, Version},
        lru::Lru,
        operation::Ttl,
        store::{
            ALWAYS_INLINE_BYTES, Definition, REPEAT_LIFE,
            command::{RowWrite, ValueWrite},
            history::MAX_HISTORY,
        },
    },
    command::MAX_COMMANDS_PER_BATCH,
    shard::Shard,
};
use xxhash_rust::xxh3::xxh3_64;

/// A shard to measure, with the time and the log index of its commands.
pub(crate) struct World {
    machine: Machine,
    /// What the leader keeps beside the shard, if a namespace evicts.
    pub(crate) order: Option<Lru>,
    pub(crate) now: ShardTime,
    index: u64,
    writes: u64,
}

/// The values that a replica never drops.
pub(crate) struct SmallBodies;

impl BodySource for SmallBodies {
    fn bytes(&self, body: BodyRef) -> Option<&[u8]> {
        [0; ALWAYS_INLINE_BYTES].get(..body.length as usize)
    }
}

pub(crate) fn data(machine: &Machine) -> &Shard {
    let Machine::Data(shard) = machine else {
        panic!("no data shard");
    };
    shard
}

/// Looks random, and is the same in every run.
pub(crate) fn scattered(nth: u64) -> u64 {
    xxh3_64(&nth.to_le_bytes())
}

/// A text of so many bytes, at least eight, that sorts as the number's last eight digits do.
pub(crate) fn text(number: u64, len: usize) -> String {
    format!("{}{:08}", "n".repeat(len - 8), number % 100_000_000)
}

pub(crate) const fn body(length: u32) -> Body {
    let checksum = 0;
    Body { length, checksum }
}

impl World {
    /// Its numbers are those of a shard that has run for a day: rows hold them as varints.
    pub(crate) fn new() -> Self {
        Self {
            machine: Machine::new_data(ShardId(1)),
            order: None,
            now: ShardTime(86_400_000),
            index: 10_000_000,
            writes: 0,
        }
    }

    pub(crate) fn cache(&self) -> &CacheStore {
        data(&self.machine).cache()
    }

    fn batch(&self, commands: Vec<Command>) -> Batch {
        let (at, wall) = (self.now, Timestamp(1_800_000_000_000));
        Batch { at, wall, commands }
    }

    fn apply_batch(&mut self, batch: Batch) -> Vec<Outcome> {
        self.index += 1;
        let index = LogIndex(self.index);
        let applied = self.machine.apply_with_bodies(index, batch, &SmallBodies);
        applied.outcomes
    }

    pub(crate) fn try_apply(&mut self, command: impl Into<Command>) -> Outcome {
        let entry = self.batch(vec![command.into()]).encode();
        self.apply_batch(Batch::decode(&entry).unwrap()).remove(0)
    }

    /// The command must not be refused.
    pub(crate) fn apply(&mut self, command: impl Into<Command>) -> Outcome {
        let outcome = self.try_apply(command);
        let is_refused = matches!(outcome, Outcome::Done(Reply::Refused(_)));
        assert!(!is_refused, "{outcome:?}");
        outcome
    }

    pub(crate) fn define(&mut self, namespace: NamespaceId, definition: Definition) {
        self.apply(CacheCommand::Set {
            namespace,
            revision: 1,
            definition,
        });
    }

    /// Above all earlier ones.
    pub(crate) const fn next_version(&mut self) -> Version {
        self.writes += 1;
        Version {
            term: Term(3),
            grant: GrantNumber(100_000 + self.writes),
            sequence: 1,
        }
    }

    /// Lets time pass until the cache has forgotten its answers, tombstones and stored replies.
    pub(crate) fn forget(&mut self) {
        self.now = self.now.plus(REPEAT_LIFE).plus(REPEAT_LIFE);
        self.forget_due();
    }

    fn forget_due(&mut self) {
        while let Outcome::Done(Reply::Cache(CacheReply::Forgotten { more: true, .. })) =
            self.apply(CacheCommand::ForgetTraced)
        {}
    }

    /// Empties the history for watches, which has a bound of its own and is no part of the state. It fills that with the
    /// changes of a namespace, and then removes the namespace.
    pub(crate) fn finish(mut self) -> (Machine, Option<Lru>) {
        let namespace = NamespaceId(0);
        self.define(namespace, Definition::default());
        let (key, mut base) = (CacheKey::new(namespace, b"k").unwrap(), Version::NONE);
        for _ in 0..MAX_HISTORY.div_ceil(MAX_COMMANDS_PER_BATCH) {
            let mut commands = Vec::new();
            for _ in 0..MAX_COMMANDS_PER_BATCH {
                let (key, version) = (key.clone(), self.next_version());
                let write = RowWrite {
                    base: std::mem::replace(&mut base, version),
                    version,
                    value: ValueWrite::Put(body(0)),
                    ttl: Ttl::Never,
                    answers: Answers::default(),
                };
                commands.push(CacheCommand::Write { key, write }.into());
            }
            self.apply_batch(self.batch(commands));
        }
        self.apply(CacheCommand::Remove { namespace });
        self.forget_due();
        (self.machine, self.order)
    }
}
