//! Whose locks and sessions take a shard's memory.

use std::collections::BTreeMap;

use lockstep_model::{
    Command, Millis, Priority, SessionCommand, SessionId, request::Wait, tenant::OWNER_LABEL,
};

use crate::world::{A, World, X, acquire, request};

fn hold(world: &mut World, name: &str) {
    world.serial += 1;
    let mut request = request(A, world.serial);
    request.acked_below = request.serial;
    world.apply(acquire(request, &[(name, X)], Wait::Try));
}

#[test]
fn a_lock_counts_by_its_name_and_a_session_by_its_owner() {
    let mut world = World::new();
    for name in ["shop.a", "shop.b", "bank.a", "nobody"] {
        hold(&mut world, name);
    }
    world.apply(Command::Session(SessionCommand::Open {
        session: SessionId(1),
        ttl: Millis(10_000),
        priority: Priority(0),
        labels: [(OWNER_LABEL.to_owned(), "shop.web".to_owned())].into(),
    }));
    // Four locks, and four sessions.
    let row = world.shard.lock_memory() / 8;
    let expected = BTreeMap::from([("bank".to_owned(), row), ("shop".to_owned(), 3 * row)]);
    assert_eq!(world.shard.lock_memory_by_tenant(), expected);
    let counts = [A, SessionId(1)].map(|it| world.shard.locks_of_session(it));
    assert_eq!(counts, [4, 0]);
}

#[test]
fn many_locks_are_sampled_and_no_small_tenant_is_blamed_for_them() {
    let mut world = World::new();
    for nth in 0..5_000 {
        hold(&mut world, &format!("shop.{nth}"));
        hold(&mut world, &format!("{nth}.pdf"));
    }
    let all = world.shard.lock_memory();
    let mut sizes = world.shard.lock_memory_by_tenant();
    let shop = sizes.remove("shop").unwrap();
    assert!(shop.abs_diff(all / 2) < all / 100, "{shop} of {all}");
    assert!(sizes.len() < 1_024);
    assert!(sizes.values().all(|bytes| *bytes <= all / 10_000));
}
