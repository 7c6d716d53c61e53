//! How much work a batch is, so that a node can apply a heavy one where it holds up nothing else.
//!
//! Invariant: an estimate decides nothing about the state, and takes a few lookups for each command.

use super::Shard;
use crate::{
    locks::command::LockCommand,
    queue::command::MAX_EXPIRED,
    session::SessionCommand,
    shard::command::{Batch, Command},
    types::clock::ClockCommand,
};

impl Shard {
    /// See [`crate::Machine::work`].
    #[must_use]
    pub fn work(&self, batch: &Batch) -> usize {
        let is_for_locks =
            |it: &Command| matches!(it, Command::Lock(_) | Command::Session(_) | Command::Expire);
        // One release can let all readers in, and one deadline can end all waits.
        let waits = match batch.commands.iter().any(is_for_locks) {
            true => self.locks.pending_count(),
            false => 0,
        };
        let commands = batch.commands.iter();
        let each = commands.map(|command| self.work_of(command).max(1));
        each.fold(waits, usize::saturating_add)
    }

    fn work_of(&self, command: &Command) -> usize {
        match command {
            Command::Session(
                SessionCommand::End { session, .. } | SessionCommand::Detach { session, .. },
            )
            | Command::Lock(LockCommand::UndoAcquire { session, .. }) => {
                self.locks.hold_count(*session)
            }
            Command::Session(SessionCommand::Checkpoint { remaining }) => remaining.len(),
            Command::Lock(LockCommand::Acquire { locks, .. }) => locks.len(),
            Command::Queue(command) => self.queues.work(command),
            Command::Cache(command) => command.work(),
            Command::Clock(ClockCommand::Advance { time })
                if self.queues.next_timer().is_some_and(|due| due <= *time) =>
            {
                MAX_EXPIRED
            }
            Command::Restore(_) => usize::MAX,
            Command::Session(_)
            | Command::Lock(_)
            | Command::Expire
            | Command::Clock(_)
            | Command::Meta(_) => 0,
        }
    }
}
