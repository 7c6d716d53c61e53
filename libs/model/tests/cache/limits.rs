//! The home's side of limits: the ledger of credit, and the order of eviction.

use lockstep_model::{
    CacheCommand, LogIndex, NodeId,
    body::Body,
    cache::{
        CacheStore,
        content::Answers,
        id::{AgentId, BootTime, CacheKey, NamespaceId, Version},
        lru::{Lru, Pressure},
        operation::Ttl,
        quota::{Ledger, Report},
        store::{
            Definition, Eviction, Place,
            command::{RowWrite, ValueWrite},
            limit::Limit,
        },
    },
};

const NAMESPACE: NamespaceId = NamespaceId(1);

/// What a ledger grants an agent that holds so much, and has one write waiting.
fn ask(ledger: &mut Ledger, at: u64, node: u64, (held, needed): (u64, u64), bytes: u64) -> u64 {
    let agent = AgentId {
        node: NodeId(node),
        incarnation: 1,
    };
    let report = Report {
        held,
        needed,
        wanted: needed,
        freed: 0,
    };
    let limit = Limit {
        max_bytes: 1_000,
        eviction: Eviction::None,
        bytes,
        keys: 1,
    };
    ledger.grant(BootTime(at), agent, report, limit).granted
}

#[test]
fn credit_is_never_granted_twice_and_goes_to_whoever_waited_first() {
    let ledger = &mut Ledger::default();
    assert_eq!(ask(ledger, 0, 1, (0, 500), 0), 750);
    assert_eq!(ask(ledger, 1, 2, (0, 400), 0), 0);
    // 250 are free, but the larger write came first.
    assert_eq!(ask(ledger, 2, 3, (0, 10), 0), 0);
    assert_eq!(ask(ledger, 3, 1, (0, 0), 500), 0);
    assert_eq!(ask(ledger, 4, 3, (0, 10), 500), 35);
    assert_eq!(ask(ledger, 5, 2, (0, 400), 500), 465);
    assert_eq!(ask(ledger, 6, 1, (0, 1), 500), 0);
    // The others have died.
    assert_eq!(ask(ledger, 3_000, 1, (0, 500), 500), 500);
}

/// A namespace with room for so many keys, each of ten bytes with its value.
fn memory(keys: u64) -> CacheStore {
    let mut memory = CacheStore::new();
    let set = CacheCommand::Set {
        namespace: NAMESPACE,
        revision: 1,
        definition: Definition {
            max_bytes: 10 * keys,
            eviction: Eviction::Lru,
            ..Definition::default()
        },
    };
    memory.execute(Place::default(), set).unwrap();
    memory
}

fn key(nth: u16) -> CacheKey {
    CacheKey::new(NAMESPACE, &nth.to_be_bytes()).unwrap()
}

fn write(memory: &mut CacheStore, index: u64, nth: u16) {
    let base = memory.get(&key(nth)).version;
    let write = RowWrite {
        base,
        version: Version {
            sequence: base.sequence + 1,
            ..base
        },
        value: ValueWrite::Put(Body {
            length: 8,
            checksum: 0,
        }),
        ttl: Ttl::Unchanged,
        answers: Answers::default(),
    };
    let place = Place {
        index: LogIndex(index),
        ..Place::default()
    };
    let key = key(nth);
    memory
        .execute(place, CacheCommand::Write { key, write })
        .unwrap();
}

fn victims(lru: &mut Lru, memory: &CacheStore, growth: i64) -> Vec<CacheKey> {
    let victims = lru.victims(memory, growth);
    victims.into_iter().map(|(key, _)| key).collect()
}

#[test]
fn a_new_home_evicts_in_the_order_of_writes_what_nobody_has_used() {
    let mut memory = memory(4_998);
    for nth in 0..5_000 {
        write(&mut memory, 5_000 - u64::from(nth), nth);
    }
    let lru = &mut Lru::new(NAMESPACE);
    lru.used(&memory, &key(4_999));
    // Nothing goes before all keys are known.
    for expected in [&[][..], &[], &[key(4_998), key(4_997)], &[]] {
        assert_eq!(victims(lru, &memory, 0), expected);
    }
    assert_eq!(victims(lru, &memory, 1), [key(4_996)]);
    // A victim that was written meanwhile stays, and another goes in its place.
    write(&mut memory, 5_001, 4_998);
    assert!(!lru.applied(&memory, &key(4_998)));
    assert_eq!(victims(lru, &memory, 1), [key(4_995)]);
}

#[test]
fn keys_that_came_behind_the_back_of_the_home_are_evicted_too() {
    let mut memory = memory(2);
    let lru = &mut Lru::new(NAMESPACE);
    assert_eq!(victims(lru, &memory, 0), []);
    write(&mut memory, 1, 9);
    lru.applied(&memory, &key(9));
    for nth in 0..3 {
        write(&mut memory, 2, nth);
    }
    assert_eq!(victims(lru, &memory, 0), [key(9), key(0)]);
    // The news of a victim's write comes late, and costs no other key.
    assert!(!lru.applied(&memory, &key(0)));
    assert_eq!(victims(lru, &memory, 0), []);
}

#[test]
fn a_namespace_that_is_short_of_memory_shrinks_by_what_is_written_to_it() {
    let mut memory = memory(1_000_000);
    for nth in 0..40_000 {
        write(&mut memory, 1, nth);
    }
    // 88 bytes for each row, and 46 for its place in the order.
    assert_eq!(memory.memory_of(NAMESPACE) / 40_000, 134);
    let lru = &mut Lru::new(NAMESPACE);
    let cap_after_a_write = |lru: &mut Lru, memory: &CacheStore, pressure| {
        lru.set_pressure(memory, pressure);
        lru.applied(memory, &key(0));
        // The second call follows no write.
        (0..2).for_each(|_| lru.shrink(memory));
        let cap = lru.limit(memory).unwrap().max_bytes;
        (cap, lru.makes_room(memory, 0))
    };
    let caps = [Pressure::Scarce, Pressure::Short, Pressure::Short]
        .map(|pressure| cap_after_a_write(lru, &memory, pressure));
    assert_eq!(caps, [(400_000, false), (399_990, true), (399_980, true)]);
    // Evictions do not keep up.
    for nth in 40_000..46_000 {
        write(&mut memory, 2, nth);
    }
    let caps = [Pressure::Short, Pressure::None].map(|it| cap_after_a_write(lru, &memory, it));
    assert_eq!(caps, [(399_980, false), (10_000_000, false)]);
}
