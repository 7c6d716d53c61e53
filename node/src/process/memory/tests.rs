use lockstep_model::{
    cache::{id::NamespaceId, memory::receipt::MAX_STORED_BYTES},
    queue::id::QueueId,
};

use super::{
    measurement::{CALM_LOOKS, LOW_LOOKS},
    *,
};

impl Memory {
    /// Of a process that uses so many percent of its 100 MiB.
    pub(crate) fn using(percent: u64) -> Arc<Self> {
        let memory = Self::default();
        memory.limit.store(100 << 20, Ordering::Relaxed);
        memory.learn(percent << 20, 0);
        Arc::new(memory)
    }

    /// As [`Self::using`], where so many MiB of that are gaps, and these users have so many bytes.
    pub(crate) fn with_gaps(percent: u64, gaps: u64, users: &[(MemoryUser, u64)]) -> Arc<Self> {
        let memory = Self::using(0);
        memory.learn(percent << 20, gaps << 20);
        memory.users.write().bytes = users.iter().copied().collect();
        memory
    }
}

fn of_a_thousand_bytes() -> Memory {
    let memory = Memory::default();
    memory.limit.store(1_000, Ordering::Relaxed);
    memory
}

#[test]
fn the_mark_is_left_when_clearly_less_is_used() {
    let memory = of_a_thousand_bytes();
    let at = |used| {
        memory.learn(used, 0);
        memory.is_low()
    };
    assert_eq!([at(900), at(860)], [false, false]);
    assert_eq!((1..100).find(|_| at(861)), Some(LOW_LOOKS));
    assert_eq!([at(831), at(830), at(860)], [true, false, false]);
    assert_eq!([at(901), at(830)], [true, false]);
    assert!(at(930));
    assert_eq!((1..100).find(|_| !at(850)), Some(CALM_LOOKS));
    let short_at = |used| {
        memory.learn(used, 0);
        memory.is_short()
    };
    let short = [581, 580, 620, 621].map(short_at);
    assert_eq!(short, [true, false, false, true]);
}

#[test]
fn gaps_make_room_until_resident_memory_nears_the_limit() {
    let memory = of_a_thousand_bytes();
    let at = |used, gaps| {
        memory.learn(used, gaps);
        (memory.live(), memory.is_short())
    };
    assert_eq!(at(630, 0), (630, true));
    assert_eq!(at(630, 100), (530, false));
    assert_eq!(at(750, 400), (640, true));
    assert_eq!(at(880, 400), (880, true));
}

#[test]
fn a_large_deletion_makes_room_near_the_limit_while_new_values_fit() {
    let memory = of_a_thousand_bytes();
    memory.used_after_deletion.store(800, Ordering::Relaxed);
    let at = |used| {
        memory.learn(used, 400);
        (memory.live(), memory.is_short())
    };
    assert_eq!([at(800), at(815)], [(400, false), (615, false)]);
    assert_eq!(at(830), (800, true));
    assert!(memory.problem().unwrap().contains("restart the nodes"));
}

#[test]
fn draining_makes_room_although_it_has_raised_resident_memory() {
    let (memory, mut gaps) = (of_a_thousand_bytes(), Gaps::default());
    let mut is_high = |used, allocated| {
        memory.measure(&mut gaps, used, allocated);
        memory.is_high()
    };
    assert_eq!([is_high(760, 660), is_high(880, 750)], [true, true]);
    assert_eq!([is_high(850, 400), is_high(855, 450)], [false, false]);
    assert!(is_high(870, 470), "the new values do not fit");
}

#[test]
fn values_that_never_fit_cannot_take_a_node_to_its_limit() {
    for (peak, most) in [(630, 830), (850, 870), (930, 880)] {
        let (memory, mut gaps) = (of_a_thousand_bytes(), Gaps::default());
        memory.measure(&mut gaps, peak, peak - 100);
        let mut used = peak.min(860);
        for _ in 0..50 {
            let mut allocated = 100;
            memory.measure(&mut gaps, used, allocated);
            while !memory.is_high() {
                (used, allocated) = (used + 1, allocated + 1);
                memory.measure(&mut gaps, used, allocated);
            }
            // A passing overhead, whose end counts as a large deletion.
            memory.measure(&mut gaps, used, allocated + 200);
        }
        assert!(used <= most, "{used} after a peak of {peak}");
    }
}

#[test]
fn the_largest_users_are_refused_first_and_locks_last() {
    let (large, small) = (MemoryUser::Queue(QueueId(1)), MemoryUser::Queue(QueueId(2)));
    let [database, sessions] = [1, 2].map(|id| MemoryUser::Namespace(NamespaceId(id)));
    let memory = of_a_thousand_bytes();
    memory.users.write().bytes = [
        (MemoryUser::Locks, 10),
        (large, 300),
        (small, 10),
        (database, 250),
        (sessions, 30),
    ]
    .into();
    let refused_at = |used| {
        memory.learn(used, 0);
        memory.refused()
    };
    assert_eq!(refused_at(630), [database]);
    assert_eq!(refused_at(760), [large, database]);
    assert_eq!(refused_at(800), [large, database, sessions]);
    assert_eq!(refused_at(840), [large, small, database, sessions]);
    assert!(memory.admits(MemoryUser::Locks));
    assert_eq!(
        refused_at(100),
        [database, sessions],
        "only others are short"
    );
}

#[test]
fn overhead_refuses_no_small_user() {
    let (large, small) = (MemoryUser::Queue(QueueId(1)), MemoryUser::Queue(QueueId(2)));
    let memory = of_a_thousand_bytes();
    memory.users.write().bytes = [(large, 50), (small, 10)].into();
    let at = |used, baseline| {
        memory.baseline.store(baseline, Ordering::Relaxed);
        memory.learn(used, 0);
        (memory.admits_few_locks(), memory.refused())
    };
    assert_eq!(at(840, 840), (false, vec![large, small]));
    assert_eq!(at(840, 760), (true, vec![large]));
    assert_eq!(at(880, 800), (true, vec![large]));
}

#[test]
fn overhead_stops_everybody_only_at_the_emergency_stop() {
    let memory = of_a_thousand_bytes();
    let becomes_low = |used, baseline| {
        memory.baseline.store(baseline, Ordering::Relaxed);
        (0..CALM_LOOKS).for_each(|_| memory.learn(used, 0));
        memory.is_low()
    };
    assert!(!becomes_low(890, 810));
    assert!(becomes_low(901, 821));
    assert!(!becomes_low(890, 810));
    assert!(becomes_low(870, 861));
}

#[test]
fn a_nearly_empty_queue_outlasts_small_ones_but_not_locks() {
    let [small, tiny] = [1, 2].map(|id| MemoryUser::Queue(QueueId(id)));
    let refused_at = |percent| {
        let memory = Memory::using(percent);
        let sizes = [(MemoryUser::Locks, 0), (small, 300 << 10), (tiny, 10 << 10)];
        memory.users.write().bytes = sizes.into();
        memory.refused()
    };
    assert_eq!(refused_at(81), []);
    assert_eq!(refused_at(84), [small]);
    assert_eq!(refused_at(85), [small, tiny]);
}

#[test]
fn locks_have_a_reserve_beyond_the_emergency_stop_while_they_are_small() {
    let has_reserve = |(percent, mib): (u64, u64)| {
        let memory = Memory::using(percent);
        memory.users.write().bytes = [(MemoryUser::Locks, mib << 20)].into();
        memory.has_lock_reserve()
    };
    let found = [(93, 2), (93, 3), (95, 0), (40, 0)].map(has_reserve);
    assert_eq!(found, [true, false, false, false]);
}

#[test]
fn many_nearly_empty_users_cannot_use_up_the_reserve_for_locks() {
    let has_reserve = |count: u64| {
        let memory = Memory::using(0);
        memory.learn(91 << 20, 15 << 20);
        let queues = (1..=count).map(|id| (MemoryUser::Queue(QueueId(id)), 64 << 10));
        memory.users.write().bytes = queues.collect();
        memory.has_reserve_for(MemoryUser::Queue(QueueId(1)), None)
    };
    assert_eq!([32, 33].map(has_reserve), [true, false]);
}

#[test]
fn the_room_for_replies_shrinks_with_free_memory_to_a_floor() {
    let room_mib = |percent| Memory::using(percent).room_for_replies() >> 20;
    assert_eq!([19, 51, 59, 90].map(room_mib), [10, 2, 1, 1]);
    assert!(Memory::default().room_for_replies() > 1 << 40);
}

#[test]
fn a_node_of_a_gibibyte_stores_all_replies_until_it_refuses_writes() {
    let memory = Memory::default();
    memory.limit.store(1 << 30, Ordering::Relaxed);
    let stores_all = |used| {
        memory.learn(used, 0);
        memory.room_for_replies() >= MAX_STORED_BYTES as u64
    };
    let used = [memory.watermark(), memory.mark(HIGH)];
    assert_eq!(used.map(stores_all), [true, false]);
}

#[test]
fn a_node_that_has_just_been_emptied_still_admits_small_namespaces() {
    let (memory, user) = (Memory::using(30), MemoryUser::Namespace(NamespaceId(1)));
    let admits = |is_half_full| {
        memory.note_half_full(is_half_full);
        memory.admits(user)
    };
    assert_eq!([false, true, false].map(admits), [false, true, true]);
    assert!((0..100).any(|_| !admits(false)));
}
