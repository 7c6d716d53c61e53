use lockstep_model::{cache::id::NamespaceId, queue::id::QueueId};

use super::*;

const MIB: u64 = 1 << 20;
const NEW: MemoryUser = MemoryUser::Queue(QueueId(999));
const SHOP: Option<&str> = Some("shop");

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn queue(id: u64) -> MemoryUser {
    MemoryUser::Queue(QueueId(id))
}

/// Queues below 200 are `shop`'s, and namespaces are `bank`'s.
fn name_of(user: MemoryUser) -> Option<Name> {
    match user {
        MemoryUser::Locks => None,
        MemoryUser::Queue(id) if id.0 < 200 => Some(name(&format!("shop.q{id}"))),
        MemoryUser::Queue(id) => Some(name(&format!("q{id}"))),
        MemoryUser::Namespace(id) => Some(name(&format!("bank.n{id}"))),
    }
}

/// A node that has 40 MiB left for small users.
fn nearly_full() -> Memory {
    let memory = Memory::default();
    memory.limit.store(1_024 * MIB, Ordering::Relaxed);
    memory.state.store(680 * MIB, Ordering::Relaxed);
    memory
}

impl Memory {
    fn admits_of(&self, user: MemoryUser, tenant: Option<&str>) -> bool {
        let size = || self.users().judged_memory(user, tenant);
        self.headroom().admits(size, 0)
    }

    fn refused(&self) -> Vec<MemoryUser> {
        let all: Vec<_> = self.users().all().collect();
        let all = all.into_iter();
        all.filter(|user| !self.admits_of(*user, None)).collect()
    }
}

/// Measures shard 1, whose sizes are given in MiB.
fn measure(memory: &Memory, users: &[(MemoryUser, u64)], locks: &[(&str, u64)]) {
    let locks = locks.iter().map(|(it, mib)| ((*it).to_owned(), mib * MIB));
    let sizes = ShardSizes {
        memory: users.iter().map(|(user, mib)| (*user, mib * MIB)).collect(),
        tenant_locks: locks.collect(),
        ..ShardSizes::default()
    };
    memory.tally(&BTreeMap::from([(ShardId(1), sizes)]), false, name_of);
}

#[test]
fn a_tenant_of_small_queues_is_refused_as_a_whole() {
    let (memory, bank) = (nearly_full(), MemoryUser::Namespace(NamespaceId(1)));
    let mut users: Vec<_> = (1..=100).map(|id| (queue(id), 5)).collect();
    users.extend([(queue(200), 5), (bank, 5)]);
    measure(&memory, &users, &[]);
    assert_eq!(memory.refused(), (1..=100).map(queue).collect::<Vec<_>>());
    assert!(!memory.admits_of(NEW, SHOP) && memory.admits_of(NEW, Some("bank")));
    assert!(memory.admits_of(MemoryUser::Locks, SHOP));
    let largest = memory.users().largest.clone();
    assert_eq!(largest[0].to_string(), "tenant shop (500 MiB)");
}

#[test]
fn one_large_queue_does_not_stop_the_small_ones_of_its_tenant() {
    let memory = nearly_full();
    measure(&memory, &[(queue(1), 500), (queue(2), 5)], &[]);
    assert_eq!(memory.refused(), [queue(1)]);
    measure(
        &memory,
        &[(queue(1), 500), (queue(2), 30), (queue(3), 30)],
        &[],
    );
    assert_eq!(memory.refused(), [queue(1), queue(2), queue(3)]);
}

#[test]
fn a_look_ahead_is_judged_by_the_keys_of_its_queue_or_tenant() {
    let sizes = ShardSizes {
        memory: [1, 2, 3, 200].map(|id| (queue(id), 900 * MIB)).into(),
        keys: vec![(queue(1), 500), (queue(2), 30), (queue(3), 20)],
        ..ShardSizes::default()
    };
    let memory = nearly_full();
    memory.tally(&BTreeMap::from([(ShardId(1), sizes)]), false, name_of);
    let judged = [1, 3, 200].map(|id| memory.users().judged_keys(queue(id)));
    assert_eq!(judged, [500, 50, 0]);
}

#[test]
fn the_disk_has_its_own_sizes_and_locks_take_none_of_it() {
    let sizes = ShardSizes {
        memory: [1, 2, 3, 200].map(|id| (queue(id), 1)).into(),
        disk: vec![
            (queue(1), 500),
            (queue(2), 30),
            (queue(3), 20),
            (queue(200), 7),
        ],
        ..ShardSizes::default()
    };
    let memory = nearly_full();
    memory.tally(&BTreeMap::from([(ShardId(1), sizes)]), false, name_of);
    let users = memory.users();
    let judged = [queue(1), queue(3), queue(200)].map(|user| users.judged_disk(user, None));
    assert_eq!(judged, [500, 50, 7]);
    assert_eq!(users.judged_disk(MemoryUser::Locks, SHOP), 0);
}

#[test]
fn a_tenant_with_many_locks_stops_only_its_own() {
    let (memory, locks) = (nearly_full(), MemoryUser::Locks);
    let admitted = || [SHOP, Some("bank"), None].map(|it| memory.admits_of(locks, it));
    measure(&memory, &[(locks, 500)], &[("shop", 490), ("bank", 1)]);
    assert_eq!(admitted(), [false, true, true]);
    measure(&memory, &[(locks, 500)], &[("shop", 1), ("bank", 1)]);
    assert_eq!(admitted(), [false, false, false], "no tenant stands out");
}

#[test]
fn a_refusal_names_other_users_only_where_everybody_may_see_them() {
    let (memory, bank) = (nearly_full(), MemoryUser::Namespace(NamespaceId(1)));
    measure(&memory, &[(queue(1), 60), (queue(2), 2), (bank, 400)], &[]);
    let own = ". This request adds to queue shop.q1 (60 MiB), tenant shop (62 MiB)";
    assert_eq!(memory.explain(queue(1), SHOP), own);
    assert_eq!(memory.explain(NEW, None), "");
    memory.make_names_public();
    assert_eq!(
        memory.explain(NEW, None),
        ". The largest users are namespace bank.n1 (400 MiB), tenant shop (62 MiB), queue shop.q1 (60 MiB)"
    );
}

#[test]
fn a_quota_counts_each_shard_once() {
    let memory = Memory::default();
    let elsewhere = |shard, mib: u64| {
        let bytes = [("shop".to_owned(), mib * MIB)].into();
        memory.learn_tenant_bytes(ShardId(shard), bytes);
    };
    memory.learn_quotas([(name("shop"), 10 * MIB)].into());
    // Shard 1 has moved here since.
    elsewhere(1, 100);
    elsewhere(2, 4);
    measure(&memory, &[(queue(1), 3), (queue(200), 50)], &[("shop", 1)]);
    let quota = memory.quota_of(queue(1), None).unwrap();
    assert_eq!((quota.used, quota.stops(NEW)), (8 * MIB, false));
    let here = TenantBytes::from([("shop".to_owned(), 4 * MIB)]);
    assert_eq!(memory.users().by_shard, [(ShardId(1), here)].into());
    assert_eq!(memory.quota_of(queue(200), None), None);

    elsewhere(2, 6);
    measure(&memory, &[(queue(1), 3)], &[("shop", 1)]);
    let quota = memory.quota_of(NEW, SHOP).unwrap();
    assert!(quota.stops(NEW) && !quota.stops(MemoryUser::Locks));
    measure(&memory, &[], &[("shop", 10)]);
    assert!(memory.users().quotas["shop"].stops(MemoryUser::Locks));

    memory.learn_quotas(BTreeMap::new());
    assert_eq!(memory.quota_of(NEW, SHOP), None);
}

#[test]
fn a_tenant_far_over_a_new_quota_has_a_reserve_to_drain() {
    let memory = Memory::default();
    memory.learn_quotas([(name("shop"), 10 * MIB)].into());
    for _ in 0..=SETTLING_MEASUREMENTS {
        measure(&memory, &[(queue(1), 200), (queue(200), 1)], &[]);
    }
    let without_reserve_at = |mib| {
        measure(&memory, &[(queue(1), mib), (queue(200), 1)], &[]);
        memory.users().queues_without_reserve().count()
    };
    assert_eq!([232, 233, 100].map(without_reserve_at), [0, 1, 0]);
}

#[test]
fn a_node_without_the_meta_shard_asks_for_each_name_once() {
    let memory = Memory::default();
    let sizes = ShardSizes {
        memory: vec![(MemoryUser::Locks, 1), (queue(1), 1)],
        ..ShardSizes::default()
    };
    let shards = BTreeMap::from([(ShardId(1), sizes)]);
    let measure = || memory.tally(&shards, false, |_| None);
    measure();
    assert_eq!(memory.unnamed_users(10), [queue(1)]);
    memory.learn_names([(queue(1), name("shop.a"))].into_iter());
    for _ in 0..3 {
        assert!(memory.unnamed_users(10).is_empty());
        measure();
    }
    assert_eq!(memory.users.read().tenant_of(queue(1), None), SHOP);
}
