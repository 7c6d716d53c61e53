//! Applies a data shard's log of 7544b96 with today's model, to the effect that it had then.
//!
//! The effect must be the same: tokens come from one counter, so after a single grant that is refused today, every later
//! release in the log would name the wrong token. Where today's model decides otherwise, the replay hides from it what
//! it would object to (`hidden`), and applies the command again. Each such case costs a pass over the state.
//!
//! | 7544b96 | the replay |
//! |---|---|
//! | had a re-entrant empty owner | names it `~~`, which clients see as the empty owner |
//! | converted a lock that was held several times, and re-entered one during its upgrade | hides the other holds, or the upgrade |
//! | broke several deadlocks in depth-first order | aborts the victims of that order |
//! | refused an attach after a deadline | drops that command |
//!
//! Invariant: whatever the commands did, the last token of the result is not below any that 7544b96 can have given.

mod deadlocks;
mod hidden;

use std::collections::BTreeSet;

use lockstep_model::{
    Batch, Command, DecodeError, LockCommand, LockRefusal, LogIndex, Machine, Outcome, Refusal,
    Reply, Serial, ShardId, ShardTime, snapshot::Point,
};

use self::hidden::Hidden;
use super::{
    clients,
    format1::Log,
    state::{Goal, RequestKey, State},
};

/// See the module.
pub(super) struct Replay {
    machine: Machine,
    log: Log,
    /// The last token if every request so far was granted all that it asked for.
    token_bound: u64,
    /// The acquisitions without a client's serial that were undone.
    undone: BTreeSet<RequestKey>,
}

impl Replay {
    /// Starts from a snapshot of format 1, or from nothing.
    pub(super) fn new(shard: ShardId, snapshot: Option<&[u8]>) -> Result<Self, DecodeError> {
        let mut state = snapshot.map(State::decode).transpose()?.unwrap_or_default();
        state.shard = shard;
        let asked = state.waits.values().map(|wait| match &wait.goal {
            Goal::Acquire(acquisition) => acquisition.locks.len() as u64,
            Goal::Upgrade(..) => 1,
        });
        Ok(Self {
            machine: Machine::restore(&state.encode())?,
            log: Log::after(state.now),
            token_bound: state.last_token.0.saturating_add(asked.sum()),
            undone: BTreeSet::new(),
        })
    }

    /// Applies the next batch.
    pub(super) fn apply(&mut self, batch: &[u8]) -> Result<(), DecodeError> {
        let commands = self.log.batch(batch)?;
        self.execute(None);
        for command in commands {
            if let Command::Lock(command) = command {
                self.apply_to_locks(command)?;
            } else {
                self.execute(Some(command));
            }
        }
        Ok(())
    }

    /// The snapshot with which the migrated shard begins.
    pub(super) fn finish(self) -> Result<Vec<u8>, DecodeError> {
        let mut state = State::decode(&self.machine.snapshot())?;
        state.last_token.0 = state.last_token.0.max(self.token_bound);
        clients::adapt(&mut state);
        Ok(state.encode())
    }

    fn apply_to_locks(&mut self, mut command: LockCommand) -> Result<(), DecodeError> {
        let bound = self.token_bound;
        match &mut command {
            LockCommand::Acquire { locks, .. } => {
                self.token_bound = bound.saturating_add(locks.len() as u64);
            }
            LockCommand::Upgrade { .. } => self.token_bound = bound.saturating_add(1),
            LockCommand::RaiseTokens { above } => self.token_bound = bound.max(above.0),
            // Under a serial that it has never seen, the model gives back the listed grants in their order.
            LockCommand::UndoAcquire {
                session, serial, ..
            } if serial.is_ephemeral() => {
                if !self.undone.insert((*session, *serial)) {
                    return Ok(());
                }
                *serial = Serial(u64::MAX - self.undone.len() as u64);
            }
            LockCommand::UndoAcquire { .. }
            | LockCommand::Proclaim { .. }
            | LockCommand::LimitHold { .. }
            | LockCommand::ExpireHold { .. }
            | LockCommand::BeginRun { .. }
            | LockCommand::CompleteRun { .. }
            | LockCommand::Resize { .. }
            | LockCommand::ForgetAnswers { .. }
            | LockCommand::ReleaseWhenFull { .. }
            | LockCommand::DeleteRecord { .. }
            | LockCommand::Release { .. }
            | LockCommand::Downgrade { .. }
            | LockCommand::CancelWait { .. }
            | LockCommand::AbortWait { .. } => {}
        }
        self.break_deadlocks_as_before(&command)
    }

    /// Applies a command, even if it converts a lock that its owner holds more than once, or takes one again that its
    /// owner waits to upgrade. 7544b96 allowed both.
    fn allow_as_before(&mut self, command: &LockCommand) -> Result<(), DecodeError> {
        let before = self.point_before(command);
        let outcome = self.execute(Some(command.clone().into()));
        let Some(Outcome::Done(Reply::Refused(Refusal::Lock(
            LockRefusal::HeldAgain { .. } | LockRefusal::UpgradePending { .. },
        )))) = outcome
        else {
            return Ok(());
        };
        // An acquisition may have used up tokens before it was refused.
        if let Some(before) = before {
            self.machine = Machine::restore(&before.snapshot())?;
        }
        let hidden = self.edit(|state| Hidden::obstacles_to(command, state))?;
        self.execute(Some(command.clone().into()));
        self.edit(|state| hidden.put_back(state))
    }

    /// The present state, if the command may have to wait where others already do. Takes constant time.
    fn point_before(&mut self, command: &LockCommand) -> Option<Point> {
        let others_wait = matches!(&self.machine, Machine::Data(shard) if shard.has_waits());
        (others_wait && command.waits().is_some()).then(|| self.machine.point())
    }

    /// Applies a command, or only the time of its batch.
    fn execute(&mut self, command: Option<Command>) -> Option<Outcome> {
        let batch = Batch {
            at: ShardTime(self.log.now.0),
            wall: self.log.now,
            commands: command.into_iter().collect(),
        };
        self.machine.apply(LogIndex(0), batch).outcomes.pop()
    }

    fn edit<T>(&mut self, change: impl FnOnce(&mut State) -> T) -> Result<T, DecodeError> {
        let mut state = State::decode(&self.machine.snapshot())?;
        let result = change(&mut state);
        self.machine = Machine::restore(&state.encode())?;
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use flate2::read::ZlibDecoder;
    use lockstep_model::codec::Reader;

    use super::*;
    use crate::storage::migration::format1::get;

    /// Logs of random commands, each with the snapshot that the model of 7544b96 made of it.
    fn histories() -> Vec<(Vec<Vec<u8>>, Vec<u8>)> {
        let path = "../e2e/testdata/releases/7544b96/histories.zlib";
        let mut bytes = Vec::new();
        let mut file = ZlibDecoder::new(std::fs::File::open(path).unwrap());
        file.read_to_end(&mut bytes).unwrap();
        get(&mut Reader::new(&bytes)).unwrap()
    }

    #[test]
    fn a_log_leads_to_the_holds_and_waits_that_it_led_to_then() {
        let shown = |snapshot: &[u8]| {
            let state = State::decode(snapshot).unwrap();
            let waits: Vec<_> = state
                .waits
                .iter()
                .map(|(key, wait)| (key, &wait.goal))
                .collect();
            format!("{:#?}", (state.last_token, &state.locks, waits))
        };
        let histories = histories();
        assert!(histories.len() > 10);
        for (nth, (log, snapshot)) in histories.iter().enumerate() {
            let mut replay = Replay::new(ShardId(1), None).unwrap();
            log.iter().for_each(|batch| replay.apply(batch).unwrap());
            assert_eq!(
                shown(&replay.machine.snapshot()),
                shown(snapshot),
                "history {nth}"
            );
            let last_token = State::decode(snapshot).unwrap().last_token;
            assert!(replay.token_bound >= last_token.0, "history {nth}");
        }
    }
}
