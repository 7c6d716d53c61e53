//! Makes a state look as if its clients had come through today's support for clients of 7544b96.
//!
//! Invariant: no hold and no wait is added, removed or reordered.

use std::collections::BTreeSet;

use lockstep_model::{Mode, Owner, session::MAX_LABELS};

use super::{
    format1::EMPTY_OWNER,
    legacy_marks,
    state::{Goal, Presence, Role, State},
};

/// Labels the sessions as those of old clients, and turns campaigns into elections.
pub(super) fn adapt(state: &mut State) {
    let (key, value) = legacy_marks::SESSION_LABEL;
    for presence in state.sessions.values_mut() {
        if let Presence::Open {
            role: Role::Home(home),
            ..
        } = presence
        {
            if home.labels.len() >= MAX_LABELS && !home.labels.contains_key(key) {
                home.labels.pop_last();
            }
            home.labels.insert(key.to_owned(), value.to_owned());
        }
    }
    hold_elections(state);
    name_empty_owners(state);
}

/// An exclusive lock with a value becomes an election, unless somebody waits for it as a plain lock.
fn hold_elections(state: &mut State) {
    let mut plain = BTreeSet::new();
    let mut campaigns = Vec::new();
    for (key, wait) in &mut state.waits {
        let Goal::Acquire(asked) = &wait.goal else {
            continue;
        };
        let (mut owner, mut locks) = (as_sent(&asked.owner), asked.locks.clone());
        let value = asked.value.clone();
        legacy_marks::translate(&mut owner, &mut locks, &value);
        let is_campaign = locks != asked.locks;
        if is_campaign || owner != asked.owner {
            // Its client repeats it after the restart, and it then arrives translated.
            wait.identify(&owner, &locks, &value);
        }
        if is_campaign {
            campaigns.push((*key, owner, locks));
        } else {
            plain.extend(locks.into_iter().map(|spec| spec.name));
        }
    }
    for (name, lock) in &mut state.locks {
        if lock.mode == Mode::Exclusive
            && !plain.contains(name)
            && let Some(leader) = lock.holds.values_mut().next()
            && !leader.value.as_bytes().is_empty()
        {
            lock.mode = Mode::Lead;
            leader.owner = legacy_marks::mark(&as_sent(&leader.owner));
        }
    }
    for (key, owner, locks) in campaigns {
        let lock = locks.first().and_then(|spec| state.locks.get(&spec.name));
        if lock.is_some_and(|lock| lock.mode == Mode::Lead)
            && let Some(Goal::Acquire(asked)) = state.waits.get_mut(&key).map(|wait| &mut wait.goal)
        {
            (asked.owner, asked.locks) = (owner, locks);
        }
    }
}

/// An owner as its client named it.
fn as_sent(owner: &Owner) -> Owner {
    if owner.as_str() == EMPTY_OWNER {
        Owner::default()
    } else {
        owner.clone()
    }
}

/// Replaces the replay's stand-in for the empty owner.
fn name_empty_owners(state: &mut State) {
    let holds = state
        .locks
        .values_mut()
        .flat_map(|lock| lock.holds.values_mut());
    let mut owners: Vec<_> = holds.map(|hold| &mut hold.owner).collect();
    for wait in state.waits.values_mut() {
        if let Goal::Acquire(asked) = &mut wait.goal {
            owners.push(&mut asked.owner);
        }
    }
    for owner in owners
        .into_iter()
        .filter(|owner| owner.as_str() == EMPTY_OWNER)
    {
        *owner = legacy_marks::mark(&Owner::default());
    }
    for deadlock in &mut state.deadlocks {
        let edges = deadlock.cycle.iter_mut();
        let parties = edges.flat_map(|edge| [&mut edge.wait.party, &mut edge.holder.party]);
        for party in parties.chain([&mut deadlock.victim]) {
            party.owner = as_sent(&party.owner);
        }
    }
}
