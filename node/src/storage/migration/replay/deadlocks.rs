//! Chooses the victims that 7544b96 chose for a deadlock within one shard.
//!
//! If a request closes several cycles at once, today's model breaks the shortest first. 7544b96 took them in the order of
//! a [`Walk`], as the search across shards still does, and another order can have other victims.

use lockstep_model::{
    Answer, DecodeError, LockAnswer, LockCommand, LockQuery, Machine, Party, Query,
    locks::deadlock::{Edge, Waits, Walk, victim},
};

use super::{
    Replay,
    hidden::{Hidden, requester},
};
use crate::storage::migration::state::State;

impl Replay {
    /// Applies a command. If it ends in a deadlock, applies it again while the model cannot see that, and then breaks it.
    pub(super) fn break_deadlocks_as_before(
        &mut self,
        command: &LockCommand,
    ) -> Result<(), DecodeError> {
        let Some(before) = self.point_before(command) else {
            return self.allow_as_before(command);
        };
        let count = self.deadlock_count();
        self.allow_as_before(command)?;
        if self.deadlock_count() == count {
            return Ok(());
        }
        let mut state = State::decode(&before.snapshot())?;
        let Some((_, party)) = requester(command, &state) else {
            return Ok(());
        };
        let hidden = Hidden::waiters_for(&party, &mut state);
        self.machine = Machine::restore(&state.encode())?;
        self.allow_as_before(command)?;
        self.edit(|state| hidden.put_back(state))?;
        // All were chosen before anything was granted that one of them had freed.
        let mut victims = Vec::new();
        while let Some(cycle) = self.cycle(&party, &victims)
            && let Some(wait) = victim(&cycle).cloned()
        {
            victims.push((wait, cycle));
        }
        for (wait, cycle) in victims {
            let abort = LockCommand::AbortWait {
                session: wait.party.session,
                serial: wait.serial,
                epoch: wait.epoch,
                cycle,
            };
            self.execute(Some(abort.into()));
        }
        Ok(())
    }

    /// A cycle through a party that remains once these waits are over.
    fn cycle(&self, party: &Party, over: &[(Waits, Vec<Edge>)]) -> Option<Vec<Edge>> {
        let mut walk = Walk::new([party.clone()], 0);
        while !walk.frontier().is_empty() {
            let parties = walk.frontier().iter().cloned().collect();
            let query = Query::Lock(LockQuery::Waits { parties, turn: 0 });
            let Answer::Lock(LockAnswer::Waits(mut found)) = self.machine.query(&query) else {
                return None;
            };
            found.retain(|blocked| over.iter().all(|(wait, _)| *wait != blocked.wait));
            walk.learn(found);
        }
        walk.cycle()
    }

    fn deadlock_count(&self) -> Option<u64> {
        let answer = self.machine.query(&Query::Lock(LockQuery::Deadlocks));
        let Answer::Lock(LockAnswer::Deadlocks { count, .. }) = answer else {
            return None;
        };
        Some(count)
    }
}
