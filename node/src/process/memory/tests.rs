use std::collections::BTreeMap;

use lockstep_model::{ShardId, queue::id::QueueId};

use super::*;

const MIB: u64 = 1 << 20;

impl Memory {
    /// Of a process that uses so many percent of its 100 MiB, of which all but 25 are state. So memory is tight above 62.5, the
    /// soft limit is at 75, the hard limit at 81.25, and the fuse is blown from 85.
    pub(crate) fn using(percent: u64) -> Arc<Self> {
        let memory = Self::default();
        memory.limit.store(100 * MIB, Relaxed);
        memory
            .state
            .store(percent.saturating_sub(25) * MIB, Relaxed);
        memory.learn_resident(percent * MIB, true);
        Arc::new(memory)
    }

    /// Takes in a measurement of a state with these users.
    pub(crate) fn hold(&self, users: &[(MemoryUser, u64)]) {
        self.state.store(users.iter().map(|it| it.1).sum(), Relaxed);
        let sizes = ShardSizes {
            memory: users.to_vec(),
            ..ShardSizes::default()
        };
        let is_short = self.headroom().is_short();
        self.tally(&BTreeMap::from([(ShardId(1), sizes)]), is_short, |_| None);
    }
}

#[test]
fn the_budgets_are_those_of_the_manual() {
    let mebibytes = |limit: u64| {
        let it = Thresholds::of(limit * MIB);
        [it.copies, it.soft_limit, it.hard_limit, it.buffers, it.fuse]
            .map(|it| (it + MIB / 2) / MIB)
    };
    assert_eq!(mebibytes(256), [96, 128, 144, 31, 218]);
    assert_eq!(mebibytes(512), [224, 299, 336, 61, 435]);
    assert_eq!(mebibytes(1_024), [480, 640, 720, 123, 870]);
    assert_eq!(mebibytes(4_096), [2_016, 2_688, 3_024, 492, 3_482]);
}

#[test]
fn a_node_without_a_limit_refuses_no_data() {
    let memory = Memory::default();
    memory.hold(&[(MemoryUser::Locks, 1 << 50)]);
    memory.learn_resident(1 << 50, true);
    assert!(memory.headroom().is_ample());
    assert_eq!((memory.problem(), memory.soft_limit()), (None, 0));
}

#[test]
fn a_deletion_makes_room_although_its_memory_stays_resident() {
    let (memory, queue) = (Memory::using(80), MemoryUser::Queue(QueueId(1)));
    assert!(memory.problem().unwrap().contains("delete data"));
    memory.hold(&[(queue, 49 * MIB)]);
    assert_eq!(memory.problem(), None);
}

#[test]
fn a_blown_fuse_leaves_an_eighth_of_the_rest_to_small_users_once() {
    let memory = Memory::using(0);
    let left = |state: u64, resident: u64| {
        memory.hold(&[(MemoryUser::Locks, state * MIB)]);
        memory.learn_resident(resident * MIB, true);
        let headroom = memory.headroom();
        (
            headroom.is_short(),
            headroom.hard / 1_024,
            memory.is_exhausted(),
        )
    };
    assert_eq!(left(20, 92), (true, 1_024, false));
    assert!(memory.problem().unwrap().contains("fragmented"));
    assert_eq!(left(21, 92), (true, 0, true));
    assert_eq!(left(10, 92), (true, 1_024, false), "gaps may not fit");
    assert_eq!(left(10, 96), (true, 512, false));
    assert!(!left(10, 84).0);
}

#[test]
fn a_shortage_is_reported_while_the_state_hovers_around_the_soft_limit() {
    let memory = Memory::using(25);
    let is_reported = |state_mib: u64, looks: u64| {
        memory.hold(&[(MemoryUser::Locks, state_mib * MIB)]);
        (0..looks).for_each(|_| memory.learn_shortage());
        memory.problem().is_some()
    };
    let steps = [(49, 1), (50, 1), (49, 99), (49, 1), (50, 1), (40, 1)];
    let reported = steps.map(|(state_mib, looks)| is_reported(state_mib, looks));
    assert_eq!(reported, [false, true, true, false, true, false]);
}

#[test]
fn a_claim_counts_until_a_measurement_has_seen_its_write() {
    let memory = Memory::using(25);
    let mut claim = memory.claim();
    claim.add(7);
    memory.budget.settle_writes(|has_ended| {
        drop(claim);
        !has_ended
    });
    assert_eq!(memory.counted(), 7, "it was applied during the measurement");
    memory.budget.settle_writes(|_| false);
    assert_eq!(memory.counted(), 7, "its shard was busy");
    memory.budget.settle_writes(|has_ended| {
        memory.state.store(5, Relaxed);
        has_ended
    });
    assert_eq!(memory.counted(), 5);
}

#[test]
fn copies_give_way_to_the_state_and_to_the_fuse() {
    let room = [25, 45, 70].map(|percent| Memory::using(percent).room_for_copies() / 1_024);
    assert_eq!(room, [38_400, 17_920, 1_024]);
    let memory = Memory::using(25);
    memory.learn_resident(90 * MIB, true);
    assert_eq!(
        (memory.room_for_copies() / 1_024, memory.spare()),
        (1_024, 0)
    );
}

#[test]
fn loans_share_what_the_state_and_the_buffers_leave() {
    // 16.25 MiB of the state's budget, and 12 of the buffers'. The fuse leaves 20.
    let memory = Memory::using(65);
    let refusal = |mib: usize| memory.borrow(mib << 20).err();
    assert_eq!(
        [29, 21, 19].map(refusal),
        [Some(Shortage::Lasting), Some(Shortage::Passing), None]
    );
    let first = memory.borrow(10 << 20).unwrap();
    assert_eq!([11, 10].map(refusal), [Some(Shortage::Passing), None]);
    assert!(memory.borrow_anyway(40 << 20).is_none());
    drop(first);
    let alone = memory.borrow_anyway(40 << 20).unwrap();
    assert_eq!(refusal(1), Some(Shortage::Passing));
    drop(alone);
    let blown = Memory::using(25);
    blown.learn_resident(86 * MIB, true);
    assert_eq!(blown.borrow(1 << 20).err(), Some(Shortage::Lasting));
    let _charge = memory.buffers().in_transit(20 << 20);
    assert_eq!([9, 8].map(refusal), [Some(Shortage::Passing), None]);
}

#[test]
fn clients_have_their_share_and_beyond_it_half_of_what_the_state_leaves() {
    let granted = |percent| {
        let memory = Memory::using(percent);
        let permit = || memory.buffers().permit(PermitKind::Consumers, 1 << 19).ok();
        let (before, permits) = (
            memory.counted(),
            std::iter::from_fn(permit).collect::<Vec<_>>(),
        );
        let found = (permits.len() / 2, memory.headroom().is_used_up());
        drop(permits);
        assert_eq!(memory.counted(), before);
        found
    };
    assert_eq!(
        [25, 75, 84].map(granted),
        [(38, false), (13, false), (10, true)]
    );
}
