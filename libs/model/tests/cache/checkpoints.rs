//! A state that is released while it is encoded gives the bytes and the bodies of the moment at which it was captured.

use std::collections::BTreeMap;

use lockstep_model::{
    Batch, CacheCommand, LogIndex, Machine, ShardId, ShardTime, Timestamp,
    body::Body,
    cache::{
        id::{CacheKey, GrantNumber, Kind, NamespaceId, Term, Version},
        store::{
            Definition,
            command::ValueWrite,
            transact::{KeyStep, KeyWrite, Transaction},
        },
    },
    codec::Sink,
};

const KEYS: u64 = 6_000;
const NAMESPACES: u64 = 2;

/// As a sink, it goes on writing while its earlier state is encoded.
struct Busy {
    machine: Machine,
    index: u64,
    versions: BTreeMap<u64, Version>,
    encoded: Vec<u8>,
    /// How many bytes were encoded at the last write.
    written_at: usize,
}

impl Busy {
    fn filled() -> Self {
        let mut busy = Self {
            machine: Machine::new_data(ShardId(1)),
            index: 0,
            versions: BTreeMap::new(),
            encoded: Vec::new(),
            written_at: 0,
        };
        for id in 1..=NAMESPACES {
            busy.apply(CacheCommand::Set {
                namespace: NamespaceId(id),
                revision: 1,
                definition: Definition::default(),
            });
        }
        for _ in 0..100 {
            busy.write();
        }
        busy
    }

    fn apply(&mut self, command: CacheCommand) {
        self.index += 1;
        let batch = Batch {
            at: ShardTime(0),
            wall: Timestamp(0),
            commands: vec![command.into()],
        };
        let _ = self.machine.apply(LogIndex(self.index), batch);
    }

    /// Puts keys all over the trees, and deletes a few.
    fn write(&mut self) {
        let version = Version {
            term: Term(1),
            grant: GrantNumber(self.index),
            sequence: 1,
        };
        let mut steps = BTreeMap::new();
        for nth in 0..100 {
            let number = (self.index * 100 + nth) * 2_741 % KEYS;
            let (expected, value) = if nth % 10 == 0 {
                (self.versions.remove(&number), ValueWrite::Remove)
            } else {
                let (length, checksum) = (number as u32, 0);
                let put = ValueWrite::Put(Body { length, checksum });
                (self.versions.insert(number, version), put)
            };
            let write = Some(KeyWrite {
                version,
                value,
                kind: Kind::Bytes,
                expires: None,
            });
            let namespace = NamespaceId(1 + number % NAMESPACES);
            let key = CacheKey::new(namespace, &number.to_be_bytes()).unwrap();
            steps.insert(key, KeyStep { expected, write });
        }
        self.apply(CacheCommand::Transact(Transaction(steps)));
    }
}

impl Sink for Busy {
    fn extend_from_slice(&mut self, bytes: &[u8]) {
        self.encoded.extend_from_slice(bytes);
        if self.encoded.len() > self.written_at + 4_096 {
            self.written_at = self.encoded.len();
            self.write();
        }
    }
}

#[test]
fn a_checkpoint_has_the_state_and_the_bodies_of_its_moment() {
    // As the link of a chain, and as a plain snapshot.
    for min_rows in [0, usize::MAX] {
        let mut busy = Busy::filled();
        let (state, bodies) = (busy.machine.snapshot(), busy.machine.live_bodies());
        assert!(bodies.entries().count() > 50);
        let (written, chain) = busy.machine.checkpoint(min_rows).plan(None, 8);
        assert_eq!(chain.is_some(), min_rows == 0);
        assert!(written.drain_into(&mut busy).sorted() == bodies);
        assert!(Machine::restore(&busy.encoded).unwrap().snapshot() == state);
        assert!(busy.machine.live_bodies() != bodies, "it has gone on");
    }
}

#[test]
fn a_point_has_the_bytes_of_a_snapshot_whatever_the_shape_of_its_trees() {
    let grown = Busy::filled();
    let state = grown.machine.snapshot();
    let mut restored = Busy::filled();
    restored.machine = Machine::restore(&state).unwrap();
    for mut busy in [grown, restored] {
        let point = busy.machine.point();
        point.drain_into(&mut busy);
        assert!(busy.encoded == state);
        assert!(busy.machine.snapshot() != state, "it has gone on");
    }
}
