//! Stored replies of programs. Every step goes through a snapshot.

use lockstep_model::{
    Batch, CacheCommand, LogIndex, Machine, ShardId, ShardTime, Timestamp,
    cache::{
        id::CacheValue,
        store::{
            REPEAT_LIFE,
            commit::Commit,
            receipt::{
                MAX_REPLY_BYTES, MAX_STORED_BYTES, ProgramId, ProgramStatus, Receipt, SLOT_LIFE,
                SlotId,
            },
        },
    },
};

struct Shard {
    machine: Machine,
    index: u64,
    now: u64,
}

impl Shard {
    fn new() -> Self {
        Self {
            machine: Machine::new_data(ShardId(1)),
            index: 0,
            now: 0,
        }
    }

    fn apply(&mut self, command: CacheCommand) {
        self.index += 1;
        let batch = Batch {
            at: ShardTime(self.now),
            wall: Timestamp(0),
            commands: vec![command.into()],
        };
        let _ = self.machine.apply(LogIndex(self.index), batch);
        self.machine = Machine::restore(&self.machine.point().snapshot()).unwrap();
    }

    fn commit(&mut self, receipts: &[(u64, u64, &[u8])]) {
        let mut commit = Commit::default();
        for (slot, sequence, reply) in receipts {
            commit
                .receipts
                .insert(SlotId(*slot), Receipt::new(*sequence, reply));
        }
        self.apply(commit.into_command());
    }

    fn pass(&mut self, millis: u64) {
        self.now += millis;
        self.apply(CacheCommand::Forget);
    }

    fn status(&self, slot: u64, sequence: u64) -> ProgramStatus {
        let Machine::Data(shard) = &self.machine else {
            panic!("not a data shard")
        };
        let slot = SlotId(slot);
        shard.cache().program_status(ProgramId { slot, sequence })
    }
}

fn done(reply: &[u8]) -> ProgramStatus {
    ProgramStatus::Done(CacheValue::new(reply).unwrap())
}

#[test]
fn a_commit_with_a_repeated_or_older_program_is_refused_whole() {
    let mut shard = Shard::new();
    shard.commit(&[(7, 2, b"first")]);
    for sequence in [1, 2] {
        shard.commit(&[(1, 1, b"neighbor"), (7, sequence, b"again")]);
        assert_eq!(shard.status(1, 1), ProgramStatus::New);
        assert_eq!(shard.status(7, 2), done(b"first"));
    }
    shard.commit(&[(7, 3, b"next")]);
    let expected = [ProgramStatus::Forgotten, done(b"next"), ProgramStatus::New];
    assert_eq!([2, 3, 4].map(|it| shard.status(7, it)), expected);
}

#[test]
fn a_slot_outlives_its_reply() {
    let mut shard = Shard::new();
    shard.commit(&[(7, 1, b"reply")]);
    shard.pass(REPEAT_LIFE.0);
    assert_eq!(shard.status(7, 1), done(b"reply"));
    for millis in [REPEAT_LIFE.0, SLOT_LIFE.0] {
        shard.pass(millis);
        assert_eq!(shard.status(7, 1), ProgramStatus::Forgotten);
    }
    shard.pass(REPEAT_LIFE.0);
    assert_eq!(shard.status(7, 1), ProgramStatus::New);
}

#[test]
fn long_replies_are_bounded_and_the_next_program_releases_one() {
    let (mut shard, long) = (Shard::new(), vec![0; MAX_REPLY_BYTES]);
    let fitting = (MAX_STORED_BYTES / MAX_REPLY_BYTES) as u64;
    let mut all: Vec<_> = (0..=fitting).map(|slot| (slot, 1, &long[..])).collect();
    all.push((99, 1, b"short"));
    shard.commit(&all);
    assert_eq!(shard.status(fitting - 1, 1), done(&long));
    assert_eq!(shard.status(fitting, 1), ProgramStatus::Forgotten);
    assert_eq!(shard.status(99, 1), done(b"short"));
    shard.commit(&[(0, 2, b""), (1, 2, b""), (fitting, 2, &long)]);
    assert_eq!(shard.status(fitting, 2), done(&long));
}
