//! Mistakes with locks that are taken again, semaphores, barriers, and requests that are given up.
//!
//! Invariant: they are planted around the model, in what a shard is told.

use lockstep_model::{
    Answer, Applied, Command, FencingToken, LockAnswer, LockCommand, LockName, LockQuery, Machine,
    Mode, Query, Reply, SessionId, Value,
    locks::{
        command::LockSpec,
        query::{HolderView, LockView},
    },
    page::MAX_PAGE,
    request::Wait,
};

use super::{At, Bug, done, drop_others, holders, of, release_of, run};
use crate::locks::replica::owner;

/// Applies one command, if it is one that goes wrong by one of these.
pub(super) fn apply(
    machine: &mut Machine,
    command: &Command,
    at: At,
    bug: Option<Bug>,
) -> Option<Applied> {
    let sound = command.clone();
    let applied = match (bug?, command) {
        (Bug::ConvertsHeldAgain, Command::Lock(LockCommand::Downgrade { name, token, .. })) => {
            convert(machine, sound, (name, *token), at)
        }
        (Bug::ReleasesAllHolds, Command::Lock(LockCommand::Release { name, token, .. })) => {
            release_all(machine, sound, (name, *token), at)
        }
        (Bug::IgnoresPermits, Command::Lock(LockCommand::Acquire { locks, .. })) => {
            take_permits(machine, sound, locks, at)
        }
        (Bug::OpensEarly, Command::Lock(LockCommand::Acquire { .. })) => {
            open_early(machine, sound, at)
        }
        (Bug::ForgetsAbandoned, Command::Lock(LockCommand::UndoAcquire { .. })) => {
            forget_abandoned(machine, sound, at)
        }
        (Bug::UndoesAnew, Command::Lock(LockCommand::UndoAcquire { session, .. })) => {
            undo_anew(machine, sound, *session, at)
        }
        _ => return None,
    };
    Some(applied)
}

/// A hold that was taken more than once is converted all the same, and the others are not told.
fn convert(
    machine: &mut Machine,
    command: Command,
    (name, token): (&LockName, FencingToken),
    at: At,
) -> Applied {
    let Some(holder) = holder(machine, name, token) else {
        return run(machine, command, at);
    };
    for _ in 1..holder.holds {
        run(machine, release_of(name.clone(), &holder), at);
    }
    let applied = run(machine, command, at);
    for _ in 1..holder.holds {
        run(machine, take_shared(holder.session, name), at);
    }
    applied
}

/// One release gives back all that the owner has of the lock.
fn release_all(
    machine: &mut Machine,
    command: Command,
    (name, token): (&LockName, FencingToken),
    at: At,
) -> Applied {
    let applied = run(machine, command, at);
    while let Some(holder) = holder(machine, name, token) {
        run(machine, release_of(name.clone(), &holder), at);
    }
    applied
}

/// Whoever wants permits takes them from the others.
fn take_permits(machine: &mut Machine, command: Command, locks: &[LockSpec], at: At) -> Applied {
    for LockSpec { name, mode } in locks {
        if matches!(mode, Mode::Permits { .. }) {
            drop_others(machine, name, FencingToken(0), at);
        }
    }
    run(machine, command, at)
}

/// A barrier opens when one is still missing.
fn open_early(machine: &mut Machine, mut command: Command, at: At) -> Applied {
    if let Command::Lock(LockCommand::Acquire { locks, .. }) = &mut command {
        for LockSpec { mode, .. } in locks {
            if let Mode::Meet { parties } = mode {
                *parties = parties.saturating_sub(1).max(1);
            }
        }
    }
    run(machine, command, at)
}

/// A request that was given up before it came is not remembered.
fn forget_abandoned(machine: &mut Machine, command: Command, at: At) -> Applied {
    let mut undone = machine.clone();
    let applied = run(&mut undone, command, at);
    if all(&undone) == all(machine) {
        return done(Reply::Done);
    }
    *machine = undone;
    applied
}

/// What is undone is whatever the session holds by then.
fn undo_anew(machine: &mut Machine, command: Command, session: SessionId, at: At) -> Applied {
    let applied = run(machine, command, at);
    for lock in all(machine) {
        for holder in lock
            .holders
            .iter()
            .filter(|holder| holder.session == session)
        {
            run(machine, release_of(lock.name.clone(), holder), at);
        }
    }
    applied
}

fn holder(machine: &Machine, name: &LockName, token: FencingToken) -> Option<HolderView> {
    let holders = holders(machine, name).into_iter();
    holders.into_iter().find(|holder| holder.token == token)
}

/// All locks that are held or waited for.
fn all(machine: &Machine) -> Vec<LockView> {
    let query = Query::Lock(LockQuery::Locks {
        prefix: String::new(),
        after: None,
        limit: MAX_PAGE,
    });
    if let Answer::Lock(LockAnswer::Locks(page)) = machine.query(&query) {
        page.rows
    } else {
        Vec::new()
    }
}

/// The owner takes a lock once more, and nothing is kept of that.
fn take_shared(session: SessionId, name: &LockName) -> Command {
    Command::Lock(LockCommand::Acquire {
        request: of(session),
        owner: owner(),
        locks: vec![LockSpec {
            name: name.clone(),
            mode: Mode::Shared,
        }],
        wait: Wait::Try,
        value: Value::EMPTY,
    })
}
