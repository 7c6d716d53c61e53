//! A shard with one namespace, whose commands go through the log's encoding.

use lockstep_model::{
    Batch, Command, LogIndex, Machine, Outcome, Reply, ShardId, ShardTime, Timestamp,
    cache::{
        collection::Edit,
        id::{CacheKey, GrantNumber, Kind, NamespaceId, Term, Version},
        store::{CacheCommand, CacheStore, Definition, commit::Commit},
        view::View,
    },
};

pub(super) const NAMESPACE: NamespaceId = NamespaceId(1);
pub(super) const NAMES: [&[u8]; 4] = [b"d", b"a", b"c", b"b"];

pub(super) fn key(name: &[u8]) -> CacheKey {
    CacheKey::long(NAMESPACE, name).unwrap()
}

pub(super) fn fill(view: &mut View, key: &[u8], kind: Kind, count: usize) {
    for rank in 0..count {
        let (name, value, score) = (&rank.to_be_bytes(), b"value", rank as f64);
        let edit = match kind {
            Kind::Hash | Kind::Stream => Edit::Put { name, value },
            Kind::Set => Edit::Add { name },
            Kind::SortedSet => Edit::Score { name, score },
            Kind::List | Kind::Bytes => Edit::Insert { rank, name },
        };
        view.edit(key, kind, edit).unwrap();
    }
}

pub(super) struct Shard {
    pub(super) machine: Machine,
    /// The time of its views.
    pub(super) now: ShardTime,
    index: u64,
}

impl Shard {
    pub(super) fn new() -> Self {
        let machine = Machine::new_data(ShardId(1));
        let mut shard = Self {
            machine,
            now: ShardTime(0),
            index: 0,
        };
        shard.apply(CacheCommand::Set {
            namespace: NAMESPACE,
            revision: 1,
            definition: Definition {
                max_value_bytes: 9 << 20,
                ..Definition::default()
            },
        });
        shard
    }

    pub(super) fn memory(&self) -> &CacheStore {
        let Machine::Data(shard) = &self.machine else {
            panic!("no data shard")
        };
        shard.cache()
    }

    pub(super) fn used(&self) -> u64 {
        self.memory().limit(NAMESPACE).unwrap().bytes
    }

    /// Returns its bytes in the log.
    pub(super) fn apply(&mut self, command: impl Into<Command>) -> usize {
        let (at, wall, commands) = (ShardTime(0), Timestamp(0), vec![command.into()]);
        let bytes = Batch { at, wall, commands }.encode();
        self.index += 1;
        let batch = Batch::decode(&bytes).unwrap();
        let outcomes = self.machine.apply(LogIndex(self.index), batch).outcomes;
        assert!(
            matches!(outcomes[..], [Outcome::Done(Reply::Cache(_) | Reply::Done)]),
            "{outcomes:?}"
        );
        bytes.len()
    }

    pub(super) const fn base(&self) -> Version {
        Version {
            term: Term(1),
            grant: GrantNumber(self.index),
            sequence: 0,
        }
    }

    /// A view in which a program with these keys has begun.
    pub(super) fn view(&self, keys: &[CacheKey]) -> View {
        let memory = self.memory();
        let found = keys.iter().map(|key| (key.clone(), memory.found(key)));
        let definition = memory.definition(NAMESPACE).unwrap();
        let mut view = View::new(NAMESPACE, definition, found, self.base(), self.now, 0);
        view.begin(keys);
        view
    }

    pub(super) fn commit(&mut self, view: View) -> usize {
        let (finished, mut commit) = (view.finish(|_| 0), Commit::default());
        (commit.transaction, commit.collections) = (finished.transaction, finished.collections);
        self.apply(commit.into_command())
    }

    /// As [`Self::commit`], and checks that a leader which has the view's results gets the same state. Returns the work of
    /// a follower, and of that leader.
    pub(super) fn commit_twice(&mut self, view: View) -> [usize; 2] {
        let (mut finished, mut commit) = (view.finish(|_| 0), Commit::default());
        (commit.transaction, commit.collections) = (finished.transaction, finished.collections);
        let mut with_results = commit.clone();
        with_results.attach_results(&mut finished.written);
        let batch = |commit: &Commit| Batch {
            at: ShardTime(0),
            wall: Timestamp(0),
            commands: vec![commit.clone().into_command().into()],
        };
        let mut leader = self.machine.clone();
        let work = [&commit, &with_results].map(|it| leader.work(&batch(it)));
        self.apply(commit.into_command());
        leader.apply(LogIndex(self.index), batch(&with_results));
        assert!(leader.snapshot() == self.machine.snapshot(), "they differ");
        work
    }

    pub(super) fn run<T>(&mut self, program: impl FnOnce(&mut View) -> T) -> usize {
        let mut view = self.view(&NAMES.map(key));
        program(&mut view);
        self.commit(view)
    }
}
