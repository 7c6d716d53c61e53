//! Parts of a state that are taken out for one command.
//!
//! Invariant: the state is valid with them and without them.

use std::collections::BTreeSet;

use lockstep_model::{
    FencingToken, LockCommand, LockName, LockReply, Owner, Party, Reply, locks::command::LockSpec,
    request::RequestId,
};

use crate::storage::migration::state::{Goal, RequestKey, State, Waiting};

/// See the module.
#[derive(Default)]
pub(super) struct Hidden {
    waits: Vec<(RequestKey, Waiting)>,
    holds: Option<Holds>,
}

/// All but one of an owner's holds of a lock.
struct Holds {
    /// The request that converts the lock.
    request: RequestId,
    name: LockName,
    owner: Owner,
    granted: u32,
    /// The owner's waiting acquisitions that have taken the lock, and where each names it.
    taken: Vec<(RequestKey, usize, LockSpec)>,
}

/// The request of an acquisition or a conversion, and who makes it.
pub(super) fn requester(command: &LockCommand, state: &State) -> Option<(RequestId, Party)> {
    let (request, owner) = match command {
        LockCommand::Acquire { request, owner, .. } => (*request, owner.clone()),
        LockCommand::Upgrade {
            request,
            name,
            token,
            ..
        }
        | LockCommand::Downgrade {
            request,
            name,
            token,
        } => (*request, holder(state, name, *token)?.clone()),
        LockCommand::Proclaim { .. }
        | LockCommand::Release { .. }
        | LockCommand::CancelWait { .. }
        | LockCommand::AbortWait { .. }
        | LockCommand::UndoAcquire { .. }
        | LockCommand::RaiseTokens { .. }
        | LockCommand::LimitHold { .. }
        | LockCommand::ExpireHold { .. }
        | LockCommand::BeginRun { .. }
        | LockCommand::CompleteRun { .. }
        | LockCommand::Resize { .. }
        | LockCommand::ForgetAnswers { .. }
        | LockCommand::ReleaseWhenFull { .. }
        | LockCommand::DeleteRecord { .. } => return None,
    };
    let session = request.session;
    Some((request, Party { session, owner }))
}

fn holder<'s>(state: &'s State, name: &LockName, token: FencingToken) -> Option<&'s Owner> {
    Some(&state.locks.get(name)?.holds.get(&token)?.owner)
}

impl Hidden {
    /// Forgets that a command was refused, and hides the reason: the other holds of a lock that it converts, or its
    /// owner's waiting upgrades.
    pub(super) fn obstacles_to(command: &LockCommand, state: &mut State) -> Self {
        let Some((request, party)) = requester(command, state) else {
            return Self::default();
        };
        if let Some(answers) = state.answers(request.session) {
            answers.remove(&request.serial);
        }
        if let LockCommand::Upgrade { name, .. } | LockCommand::Downgrade { name, .. } = command {
            return Self {
                holds: Holds::hide(state, request, name, party.owner),
                ..Self::default()
            };
        }
        let upgrades = state.waits.iter().filter(|((session, _), wait)| {
            *session == party.session
                && matches!(&wait.goal, Goal::Upgrade(name, token)
                    if holder(state, name, *token) == Some(&party.owner))
        });
        let upgrades = upgrades.map(|(key, _)| *key).collect();
        Self::waits(state, upgrades)
    }

    /// Hides all who wait for a lock that this party holds, so that it is in no deadlock.
    pub(super) fn waiters_for(party: &Party, state: &mut State) -> Self {
        let held = state.locks.iter().filter(|(_, lock)| {
            let mut holds = lock.holds.values();
            holds.any(|hold| hold.session == party.session && hold.owner == party.owner)
        });
        let held: BTreeSet<_> = held.map(|(name, _)| name).collect();
        let waits = state.waits.iter();
        let waits = waits.filter(|(_, wait)| wait.lock().is_some_and(|name| held.contains(name)));
        let waits = waits.map(|(key, _)| *key).collect();
        Self::waits(state, waits)
    }

    fn waits(state: &mut State, keys: Vec<RequestKey>) -> Self {
        let mut hidden = Self::default();
        for key in keys {
            if let Some(wait) = state.waits.remove(&key) {
                count_taken(state, key, &wait, 1);
                hidden.waits.push((key, wait));
            }
        }
        hidden
    }

    /// Makes the state whole again.
    pub(super) fn put_back(self, state: &mut State) {
        for (key, wait) in self.waits {
            count_taken(state, key, &wait, -1);
            state.waits.insert(key, wait);
        }
        if let Some(holds) = self.holds {
            holds.put_back(state);
        }
    }
}

/// What a hidden acquisition has taken counts as granted meanwhile, or nothing would keep these holds.
fn count_taken(state: &mut State, (session, _): RequestKey, wait: &Waiting, change: i32) {
    let Goal::Acquire(acquisition) = &wait.goal else {
        return;
    };
    for name in acquisition.taken() {
        if let Some(hold) = state.hold(name, session, &acquisition.owner) {
            hold.granted = hold.granted.saturating_add_signed(change);
        }
    }
}

impl Holds {
    fn hide(state: &mut State, request: RequestId, name: &LockName, owner: Owner) -> Option<Self> {
        let hold = state.hold(name, request.session, &owner)?;
        let granted = std::mem::replace(&mut hold.granted, 1).saturating_sub(1);
        let mut taken = Vec::new();
        for (key, wait) in &mut state.waits {
            if let Goal::Acquire(asked) = &mut wait.goal
                && key.0 == request.session
                && asked.owner == owner
                && asked.taken().any(|taken| taken == name)
                && let Some(at) = asked.locks.iter().position(|spec| spec.name == *name)
            {
                asked.taken -= 1;
                taken.push((*key, at, asked.locks.remove(at)));
            }
        }
        Some(Self {
            request,
            name: name.clone(),
            owner,
            granted,
            taken,
        })
    }

    fn put_back(self, state: &mut State) {
        let RequestId {
            session, serial, ..
        } = self.request;
        if let Some(hold) = state.hold(&self.name, session, &self.owner) {
            hold.granted += self.granted;
        }
        let answer = state.answers(session).and_then(|all| all.get_mut(&serial));
        if let Some(Reply::Lock(LockReply::Granted(grants))) = answer {
            grants
                .iter_mut()
                .for_each(|grant| grant.holds += self.granted);
        }
        for (key, at, spec) in self.taken {
            if let Some(Goal::Acquire(asked)) = state.waits.get_mut(&key).map(|wait| &mut wait.goal)
            {
                asked.locks.insert(at, spec);
                asked.taken += 1;
            }
        }
    }
}
