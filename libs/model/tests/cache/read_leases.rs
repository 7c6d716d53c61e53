//! What read leases cost writers. That reads stay linearizable is explored by the model check.

use lockstep_model::{
    LogIndex, NodeId,
    cache::{
        id::{AgentId, BootTime, NamespaceId},
        read_lease::{Changed, HolderId, ReadLease, ReadLeases},
        store::{CacheCommand, CacheStore, Definition, Place},
    },
};

const TERM: u64 = 3;
const FOLLOWER: NodeId = NodeId(2);
const HOLDER: HolderId = HolderId {
    agent: AgentId {
        node: FOLLOWER,
        incarnation: 1,
    },
    replica: 1,
};
const WRITTEN: Changed<'static> = Changed::Key(NamespaceId(1), b"written");
const OTHER: Changed<'static> = Changed::Key(NamespaceId(1), b"other");

/// A leader that has applied its first entry, and granted a lease at time 0.
fn leader() -> ReadLeases {
    let mut leader = ReadLeases::new(64);
    leader.apply(BootTime(0), LogIndex(1), Some(TERM), []);
    leader.end_earlier_leases(BootTime(0), TERM);
    assert!(leader.grant(BootTime(0), TERM, HOLDER).is_some());
    leader
}

#[test]
fn a_dead_holder_hides_the_written_keys_for_less_than_half_a_second() {
    let mut leader = leader();
    leader.apply(BootTime(0), LogIndex(2), Some(TERM), [WRITTEN]);
    let shown = [399, 420].map(|time| {
        leader.tick(BootTime(time));
        [WRITTEN, OTHER].map(|key| leader.is_visible([key]))
    });
    assert_eq!(shown, [[false, true], [true, true]]);
}

#[test]
fn a_holder_that_says_goodbye_hides_nothing() {
    let mut leader = leader();
    leader.apply(BootTime(0), LogIndex(2), Some(TERM), [WRITTEN]);
    leader.release(BootTime(1), |holder| *holder == HOLDER);
    assert_eq!(leader.visible(), LogIndex(2));
}

/// Which of ten renewals a second are granted, if a write follows each and its receipt takes so long.
fn renewals(receipt_ms: impl Fn(u64) -> u64, count: u64) -> Vec<u64> {
    let (mut leader, mut granted) = (leader(), Vec::new());
    for nth in 0..count {
        let (now, index) = (BootTime(nth * 100), LogIndex(nth + 2));
        granted.extend(leader.grant(now, TERM, HOLDER).map(|_| nth));
        leader.apply(now, index, Some(TERM), [WRITTEN]);
        leader.take_receipt(BootTime(now.0 + receipt_ms(nth)), (TERM, FOLLOWER), index);
    }
    granted
}

#[test]
fn a_slow_holder_loses_its_lease_for_ten_seconds() {
    assert_eq!(renewals(|_| 60, 120), [0, 105]);
}

#[test]
fn receipts_that_come_late_together_are_all_late() {
    let mut leader = leader();
    for index in 2..5 {
        leader.apply(BootTime(index), LogIndex(index), Some(TERM), [WRITTEN]);
    }
    for index in 2..5 {
        leader.take_receipt(BootTime(index + 40), (TERM, FOLLOWER), LogIndex(index));
    }
    assert_eq!(leader.grant(BootTime(50), TERM, HOLDER), None);
}

#[test]
fn one_late_receipt_costs_one_renewal() {
    assert_eq!(renewals(|nth| 60 * u64::from(nth == 1), 6), [0, 1, 3, 4, 5]);
}

#[test]
fn the_marks_of_replaced_entries_do_not_outlive_their_term() {
    let (mut follower, now) = (ReadLeases::new(64), BootTime(0));
    follower.receive(TERM, LogIndex(0), [[WRITTEN]; 5]);
    let (term, floor) = (TERM + 1, LogIndex(1));
    follower.hold(now, ReadLease { term, floor });
    follower.apply(now, floor, None, []);
    follower.hear_visible(floor);
    assert_eq!(follower.covers(now, [WRITTEN]), Some(term));
}

#[test]
fn a_shard_never_forgets_that_a_namespace_was_back_local() {
    let (mut memory, namespace) = (CacheStore::new(), NamespaceId(1));
    let delays = [(1, false), (1, true), (2, false)].map(|(revision, was_back_local)| {
        let definition = Definition {
            was_back_local,
            ..Definition::default()
        };
        let set = CacheCommand::Set {
            namespace,
            revision,
            definition,
        };
        memory.execute(Place::default(), set).unwrap();
        memory.definition(namespace).unwrap().may_delay_writes()
    });
    assert_eq!(delays, [false, true, true]);
}
