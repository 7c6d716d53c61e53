//! Whose locks and sessions take a shard's memory.

use lockstep_model::{
    Command, Millis, Priority, SessionCommand, SessionId, request::Wait, tenant::OWNER_LABEL,
};

use crate::world::{A, B, World, X, acquire, request};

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
    let before = world.shard.lock_memory_by_tenant();
    assert!(before.keys().eq(["bank", "shop"]));
    assert_eq!(before["shop"] / 2, before["bank"]);
    let owner = (OWNER_LABEL.to_owned(), "bank.web".to_owned());
    world.apply(Command::Session(SessionCommand::Open {
        session: SessionId(1),
        ttl: Millis(10_000),
        priority: Priority(0),
        labels: [owner].into(),
    }));
    let after = world.shard.lock_memory_by_tenant();
    assert!(after["bank"] > after["shop"], "{after:?}");
    let counts = [A, SessionId(1)].map(|it| world.shard.locks_of_session(it));
    assert_eq!(counts, [4, 0]);
}

#[test]
fn a_lock_of_a_load_counts_for_the_tenant_of_its_namespace() {
    let mut world = World::new();
    hold(&mut world, "cache-load/shop.prices/1f");
    assert!(world.shard.lock_memory_by_tenant().keys().eq(["shop"]));
}

#[test]
fn one_lock_with_many_waiters_counts_for_all_of_them() {
    let mut world = World::new();
    for nth in 0..3_000 {
        hold(&mut world, &format!("shop.{nth}"));
    }
    hold(&mut world, "bank.a");
    let before = world.shard.lock_memory();
    for serial in 1..=3_000 {
        world.apply(acquire(request(B, serial), &[("bank.a", X)], Wait::Forever));
    }
    let added = world.shard.lock_memory() - before;
    let bank = world.shard.lock_memory_by_tenant()["bank"];
    assert!(bank.abs_diff(added) < added / 5, "{bank} of {added}");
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
