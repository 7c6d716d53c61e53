//! Small commands with a large effect are known as heavy beforehand, and report a bounded number of changes.

use lockstep_model::{
    Batch, Command, Effect, LockCommand, Machine, Serial, SessionCommand, SessionId,
    locks::{change::MAX_CHANGES, command::MAX_LOCKS_PER_ACQUIRE},
    request::{RequestId, Wait},
    session::EndReason,
};

use crate::world::{A, B, C, World, X, acquire, name, wall};

const fn end(session: SessionId) -> Command {
    let reason = EndReason::Expired;
    Command::Session(SessionCommand::End { session, reason })
}

fn work(world: &World, command: Command) -> usize {
    let (at, commands) = (world.at, vec![command]);
    let wall = wall(at);
    world.shard.work(&Batch { at, wall, commands })
}

#[test]
fn the_end_of_a_session_with_many_locks_is_heavy_and_reports_its_last_changes() {
    let (mut world, count) = (World::new(), MAX_CHANGES + MAX_LOCKS_PER_ACQUIRE);
    let names: Vec<_> = (0..count).map(|nth| format!("{nth:06}")).collect();
    for names in names.chunks(MAX_LOCKS_PER_ACQUIRE) {
        let locks: Vec<_> = names.iter().map(|name| (name.as_str(), X)).collect();
        let request = world.request(A);
        let request = RequestId {
            acked_below: request.serial,
            ..request
        };
        world.reply(acquire(request, &locks, Wait::Try));
    }
    assert!(work(&world, end(A)) >= Machine::HEAVY_WORK);
    assert_eq!(work(&world, end(B)), 1);
    let changes = world.apply_all(vec![end(A)]).changes;
    let revisions = changes.iter().map(|change| change.revision.0 as usize);
    assert!(revisions.eq(2 * count + 1 - MAX_CHANGES..=2 * count));
    assert_eq!(world.shard.counts().locks, 0);
}

#[test]
fn a_waiter_goes_on_to_the_other_locks_of_a_session_that_has_ended() {
    let mut world = World::new();
    let tokens = ["a", "b", "c", "d"].map(|lock| world.take(A, lock, X));
    let (first, second) = (world.request(B), world.request(C));
    let serials = [first.serial, second.serial];
    world.blocks(acquire(first, &[("b", X), ("c", X)], Wait::Forever));
    world.blocks(acquire(second, &[("d", X)], Wait::Forever));
    let release = LockCommand::Release {
        request: world.request(A),
        name: name("a"),
        token: tokens[0],
    };
    assert_eq!(
        work(&world, Command::Lock(release)),
        1 + 2,
        "and its waiters"
    );
    let (_, effects) = world.apply(end(A));
    let completed = effects.iter().filter_map(|effect| match effect {
        Effect::Complete { serial, .. } => Some(*serial),
        _ => None,
    });
    assert_eq!(completed.collect::<Vec<Serial>>(), serials);
    let counts = world.shard.counts();
    assert_eq!((counts.locks, counts.holders, counts.waiters), (3, 3, 0));
}
