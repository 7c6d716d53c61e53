//! A snapshot and the log after it are the whole log, wherever it is cut: the state is the same, and every body
//! that is alive can be read. That holds after trimming, after a restart, and for a replica that takes another's place.

use std::collections::BTreeMap;

use bytes::Bytes;
use lockstep_model::{
    Batch, ClusterVersion, Command, LogIndex, Machine, ShardTime, Timestamp,
    body::Body,
    cache::{
        content::Answers,
        id::{CacheKey, GrantNumber, NamespaceId, Term, Version},
        operation::Ttl,
        store::{
            CacheCommand, Definition,
            command::{RowWrite, ValueWrite},
        },
    },
};
use openraft::storage::{RaftLogStorage, RaftStateMachine};
use proptest::prelude::*;
use tempfile::TempDir;

use super::{
    SHARD, all, append, blank, id,
    machine::{apply, build, machine, session, state},
    open,
};
use crate::{
    raft::types::{BatchBytes, Entry, LogId, Payload},
    storage::{
        LogStore, MachineStore, Storage, bodies::trim, database::family::Family, log::log_entry,
    },
};

const NAMESPACE: NamespaceId = NamespaceId(1);

#[derive(Clone, Debug)]
enum Step {
    /// An entry that gives keys new values, of so many bytes each: their old ones are dead.
    Write(Vec<(u8, usize)>),
    /// An entry without bodies.
    Open,
    Snapshot,
    /// The log is purged, but for so many of the entries that the snapshot covers.
    Purge {
        kept: u64,
    },
    /// All that is due is trimmed.
    Trim,
    Restart,
    /// A new replica takes its place: it gets the snapshot, and the log after it.
    Move,
    /// The replica that it has replaced takes its place again. It frees what has died, and gets only what it lacks.
    /// It restarts before it installs the snapshot if this says so.
    CatchUp(bool),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    // Some entries are read in parts, and some of these at once when they are trimmed.
    let write = (0..6_u8, prop_oneof![0..300_usize, 2_000..6_000_usize]);
    let step = prop_oneof![
        8 => prop::collection::vec(write, 1..4).prop_map(Step::Write),
        2 => Just(Step::Open),
        3 => Just(Step::Snapshot),
        3 => (0..4_u64).prop_map(|kept| Step::Purge { kept }),
        3 => Just(Step::Trim),
        1 => Just(Step::Restart),
        1 => Just(Step::Move),
        2 => any::<bool>().prop_map(Step::CatchUp),
    ];
    prop::collection::vec(step, 1..60)
}

/// What was written, and the machine that has seen all of it.
struct Whole {
    machine: Machine,
    next: u64,
    versions: BTreeMap<u8, Version>,
    bodies: BTreeMap<(u64, u32), Bytes>,
}

impl Whole {
    fn write(&mut self, keys: &[(u8, usize)]) -> Entry {
        let index = self.next;
        let mut commands = Vec::new();
        let mut bodies = Vec::new();
        for (ordinal, (key, length)) in (0_u32..).zip(keys) {
            let bytes = Bytes::from(vec![index as u8 ^ ordinal as u8; *length]);
            let body = Body {
                length: u32::try_from(*length).unwrap(),
                checksum: crc32fast::hash(&bytes),
            };
            let version = Version {
                term: Term(1),
                grant: GrantNumber(index),
                sequence: u64::from(ordinal) + 1,
            };
            let write = RowWrite {
                base: self.versions.insert(*key, version).unwrap_or_default(),
                version,
                value: ValueWrite::Put(body),
                ttl: Ttl::Never,
                answers: Answers::default(),
            };
            let key = CacheKey::new(NAMESPACE, &[b'a' + *key]).unwrap();
            commands.push(Command::Cache(CacheCommand::Write { key, write }));
            self.bodies.insert((index, ordinal), bytes.clone());
            bodies.push((body, bytes));
        }
        entry(index, commands, &bodies)
    }

    /// Has the machine apply an entry, which is the next.
    fn take(&mut self, entry: &Entry) {
        self.next += 1;
        if let Payload::Normal(content) = &entry.payload {
            let batch = Batch::decode(content.batch().unwrap()).unwrap();
            self.machine.apply(LogIndex(entry.log_id.index), batch);
        }
    }
}

fn entry(index: u64, commands: Vec<Command>, bodies: &[(Body, Bytes)]) -> Entry {
    let batch = Batch {
        at: ShardTime(1_000 + index),
        wall: Timestamp(1_000),
        commands,
    };
    Entry {
        log_id: id(1, index),
        payload: Payload::Normal(BatchBytes::new(&batch, bodies)),
    }
}

/// Dropped in this order: the directory goes last.
struct Replica {
    machine: MachineStore,
    log: LogStore,
    storage: Storage,
    dir: TempDir,
}

impl Replica {
    async fn open(dir: TempDir) -> Self {
        let storage = open(dir.path());
        let marked = storage.require_cluster_version(ClusterVersion::V4);
        marked.await.unwrap();
        let log = storage.log_store(SHARD).await.unwrap();
        let (machine, _) = machine(&storage, SHARD).await;
        Self {
            machine,
            log,
            storage,
            dir,
        }
    }

    async fn take(&mut self, entry: Entry) {
        append(&mut self.log, vec![entry.clone()]).await;
        apply(&mut self.machine, [entry]).await.unwrap();
    }

    /// The log after what the machine has applied.
    async fn rest(&mut self) -> Vec<Entry> {
        let (last, _) = self.machine.applied_state().await.unwrap();
        self.after(last).await
    }

    async fn after(&mut self, last: Option<LogId>) -> Vec<Entry> {
        let mut entries = all(&mut self.log).await;
        entries.retain(|entry| Some(entry.log_id) > last);
        entries
    }

    async fn purge(&mut self, kept: u64) {
        let snapshot = self.machine.get_current_snapshot().await.unwrap();
        let last = snapshot.and_then(|snapshot| snapshot.meta.last_log_id);
        if let Some(upto) = last.and_then(|last| last.index.checked_sub(kept)) {
            self.log.purge(id(1, upto)).await.unwrap();
        }
    }

    /// Does the collector's work.
    async fn collect(&self) {
        self.storage.settle().await.unwrap();
        let shared = &self.storage.shared;
        let kept = shared.kept(SHARD);
        let mut is_idle = false;
        while !is_idle {
            let mut step = trim::Step::default();
            kept.trim(&shared.records, SHARD, &mut step).unwrap();
            is_idle = step.is_idle();
            let slot = shared.writer.relocator().reserve().unwrap();
            kept.submit(step.ops, |ops| slot.submit(ops))().unwrap();
        }
    }

    /// The same, which leaves nothing below the purge mark but entries that are mostly alive.
    async fn trim(&mut self) {
        self.collect().await;
        let shared = &self.storage.shared;
        let Some(purged) = self.log.get_log_state().await.unwrap().last_purged_log_id else {
            return;
        };
        let snapshot = self.machine.get_current_snapshot().await.unwrap().unwrap();
        let bytes = snapshot.snapshot.read_to_end(0).await.unwrap();
        let live = Machine::restore(&bytes).unwrap().live_bodies();
        for index in 0..=purged.index {
            let entry = self.log.bodies().entry(index).await.unwrap();
            let size = entry.map(|entry| log_entry::encode(&log_entry::key(SHARD, index), &entry));
            let size = size.map(|record| record.len() as u64);
            let most = live.of(LogIndex(index));
            let most = most.map(|live| live.bytes() * 3 / 2 + 96 * live.count() + 192);
            assert!(
                size <= most,
                "entry {index} has {size:?} bytes, not {most:?}"
            );
            let key = log_entry::key(SHARD, index);
            let get = |family| shared.records.engine.get(family, &key).unwrap();
            assert_eq!(get(Family::Place), get(Family::Log), "entry {index}");
        }
    }

    async fn restarted(self) -> Self {
        let Self {
            machine,
            log,
            storage,
            dir,
        } = self;
        drop((machine, log, storage));
        let mut replica = Self::open(dir).await;
        let rest = replica.rest().await;
        apply(&mut replica.machine, rest).await.unwrap();
        replica
    }

    /// Brings another replica as far as this one is.
    async fn bring_up(&mut self, mut other: Self, restarts: bool) -> Self {
        let snapshot = self.machine.get_current_snapshot().await.unwrap();
        let (applied, _) = other.machine.applied_state().await.unwrap();
        let snapshot = snapshot.filter(|snapshot| snapshot.meta.last_log_id > applied);
        let last = snapshot
            .as_ref()
            .and_then(|snapshot| snapshot.meta.last_log_id);
        if let (Some(snapshot), Some(last)) = (snapshot, last) {
            let receiver = other.storage.machine(SHARD).unwrap();
            let held = receiver.held().await.unwrap();
            receiver.release(held, self.machine.machine().read().live_bodies());
            drop(receiver);
            other.collect().await;
            let bodies = self.log.bodies();
            let mut kept = Vec::new();
            for index in bodies.kept_after(held, last.index).unwrap() {
                // It may have died since, and have been freed in an earlier catch-up.
                kept.extend(bodies.entry(index).await.unwrap());
            }
            other.storage.keep_entries(SHARD, kept).await.unwrap();
            if restarts {
                other = other.restarted().await;
            }
            let installed = other
                .machine
                .install_snapshot(&snapshot.meta, snapshot.snapshot);
            installed.await.unwrap();
            other.log.purge(last).await.unwrap();
        }
        for entry in self.after(last.max(applied)).await {
            other.take(entry).await;
        }
        other
    }

    async fn check(&self, whole: &Whole) {
        assert!(
            state(&self.machine) == whole.machine.snapshot(),
            "the state differs"
        );
        let Machine::Data(shard) = &whole.machine else {
            panic!("it is a data shard");
        };
        for body in shard.bodies_after(LogIndex(0)) {
            let found = self.log.bodies().body(&body).await.unwrap();
            let found = found.expect("it is alive");
            assert_eq!(found, whole.bodies[&(body.index.0, body.ordinal)]);
        }
    }
}

async fn run(steps: &[Step]) {
    let mut whole = Whole {
        machine: Machine::new_data(SHARD),
        next: 0,
        versions: BTreeMap::new(),
        bodies: BTreeMap::new(),
    };
    let mut replica = Replica::open(tempfile::tempdir().unwrap()).await;
    let namespace = Command::Cache(CacheCommand::Set {
        namespace: NAMESPACE,
        revision: 1,
        definition: Definition::default(),
    });
    for first in [blank(1, 0), entry(1, vec![namespace], &[])] {
        whole.take(&first);
        replica.take(first).await;
    }
    let mut replaced = None;
    for step in steps {
        let next = match step {
            Step::Write(keys) => Some(whole.write(keys)),
            Step::Open => Some(session(1, whole.next)),
            Step::Snapshot => {
                build(&mut replica.machine).await;
                None
            }
            Step::Purge { kept } => {
                replica.purge(*kept).await;
                None
            }
            Step::Trim => {
                replica.trim().await;
                None
            }
            Step::Restart => {
                replica = replica.restarted().await;
                None
            }
            Step::Move | Step::CatchUp(_) => {
                let other = match replaced.take().filter(|_| !matches!(step, Step::Move)) {
                    Some(other) => other,
                    None => Replica::open(tempfile::tempdir().unwrap()).await,
                };
                let restarts = matches!(step, Step::CatchUp(true));
                let other = Box::pin(replica.bring_up(other, restarts)).await;
                replaced = Some(std::mem::replace(&mut replica, other));
                None
            }
        };
        if let Some(entry) = next {
            whole.take(&entry);
            replica.take(entry).await;
        }
        replica.check(&whole).await;
    }
    build(&mut replica.machine).await;
    replica.purge(0).await;
    replica.trim().await;
    replica.restarted().await.check(&whole).await;
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn a_snapshot_and_the_log_after_it_are_the_whole_log(steps in steps()) {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(run(&steps));
    }
}
