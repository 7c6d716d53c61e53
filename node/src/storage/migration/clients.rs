//! Turns the campaigns and the empty owner of 7544b96 into what means the same today.
//!
//! Invariant: no hold and no wait is added, removed or reordered.

use std::collections::BTreeSet;

use lockstep_model::{Mode, Owner, locks::command::LockSpec};

use super::{
    format1::EMPTY_OWNER,
    legacy_marks,
    state::{Acquisition, Goal, State},
};

/// See the module.
pub(super) fn adapt(state: &mut State) {
    hold_elections(state);
    name_empty_owners(state);
}

/// An exclusive lock with a value becomes an election, unless somebody waits for it as a plain lock.
fn hold_elections(state: &mut State) {
    let (mut plain, mut campaigns) = (BTreeSet::new(), Vec::<&mut LockSpec>::new());
    for wait in state.waits.values_mut() {
        let Goal::Acquire(Acquisition { locks, value, .. }) = &mut wait.goal else {
            continue;
        };
        let is_exclusive = matches!(locks.as_slice(), [only] if only.mode == Mode::Exclusive);
        if is_exclusive && !value.as_bytes().is_empty() {
            campaigns.extend(locks);
        } else {
            plain.extend(locks.iter().map(|spec| spec.name.clone()));
        }
    }
    for (name, lock) in &mut state.locks {
        if lock.mode == Mode::Exclusive
            && !plain.contains(name)
            && let Some(leader) = lock.holds.values().next()
            && !leader.value.as_bytes().is_empty()
        {
            lock.mode = Mode::Lead;
        }
    }
    for campaign in campaigns {
        let lock = state.locks.get(&campaign.name);
        if lock.is_some_and(|lock| lock.mode == Mode::Lead) {
            campaign.mode = Mode::Lead;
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
        *owner = legacy_marks::empty_owner();
    }
    for deadlock in &mut state.deadlocks {
        let edges = deadlock.cycle.iter_mut();
        let parties = edges.flat_map(|edge| [&mut edge.wait.party, &mut edge.holder.party]);
        for party in parties.chain([&mut deadlock.victim]) {
            party.owner = as_sent(&party.owner);
        }
    }
}
