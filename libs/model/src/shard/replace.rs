//! Makes room for a restore in a data shard that is not new, but holds nothing that a client has stored.
//!
//! Invariants: nothing that was acknowledged to a client is dropped; and no queue or namespace from before comes back.

use super::Shard;
use crate::{
    cache::{CacheCommand, CacheRefusal},
    locks::{LAST_START, reply::LockRefusal},
    meta::{
        backup::{BackupId, Base, Begin, Phase},
        reply::MetaRefusal,
    },
    queue::{QueueCommand, QueueRefusal},
    shard::{command::Command, reply::Refusal},
    types::id::FencingToken,
};

impl Shard {
    pub(super) fn fence(&mut self, backup: BackupId) -> Result<(), Refusal> {
        self.check_replaceable()?;
        self.fence = Some(backup);
        Ok(())
    }

    pub(super) fn replace(&mut self, begin: &Begin, base: Base) -> Result<(), Refusal> {
        let present = self.restore.map(|it| (it.backup, it.base()));
        if present != Some((begin.backup, base)) {
            self.check_replaceable()?;
            let is_outdated = present.is_some_and(|(_, other)| other >= base);
            if is_outdated || begin.tokens_above.0 > LAST_START {
                return Err(MetaRefusal::RestoreUnfinished.into());
            }
            self.queues.remove_all();
            self.cache.remove_all();
            self.locks.restart_above(begin.tokens_above);
            self.claim(begin, base);
        }
        self.fence = None;
        Ok(())
    }

    pub(super) fn check_replaceable(&self) -> Result<(), Refusal> {
        let has_pieces = self.restore.is_some_and(|it| it.step > it.base().get());
        let is_used = match self.restore {
            // Clients may have used what they declared before the meta shard was claimed, so only the data counts.
            Some(_) if !has_pieces => false,
            Some(restore) => restore.is_used || restore.phase == Phase::Finished,
            None => self.last_token() != FencingToken(0),
        };
        if is_used || !self.kernel.is_unused() {
            return Err(LockRefusal::NotEmpty { shard: self.id() }.into());
        }
        // No client has seen what an unfinished restore has imported.
        if !has_pieces && (self.queues.were_used() || self.cache.has_values()) {
            return Err(MetaRefusal::HoldsData.into());
        }
        Ok(())
    }

    /// Why a restore keeps a command from being applied. Writers are told that the shard does not know their queue or
    /// namespace yet, so they try again.
    pub(super) fn refusal_for_restore(&self, command: &Command) -> Option<Refusal> {
        if let Some(refusal) = self.partial.refusal(command) {
            return Some(refusal);
        }
        let base = self.restore.map_or(0, |it| it.base().get());
        let is_fenced = self.fence.is_some();
        if base == 0 && !is_fenced {
            return None;
        }
        match command {
            Command::Session(_) | Command::Lock(_) if is_fenced => {
                Some(MetaRefusal::RestoreUnfinished.into())
            }
            Command::Queue(command) => {
                let refusal = if let QueueCommand::Set { queue, .. } = *command {
                    (queue.0 <= base).then_some(QueueRefusal::QueueGone { queue })
                } else if let QueueCommand::Publish { partition, .. } = command.unwrapped() {
                    let queue = partition.queue;
                    is_fenced.then_some(QueueRefusal::NoQueue { queue })
                } else {
                    None
                };
                refusal.map(Refusal::from)
            }
            Command::Cache(command) => {
                let refusal = if let CacheCommand::Set { namespace, .. } = *command {
                    (namespace.0 <= base).then_some(CacheRefusal::NamespaceGone { namespace })
                } else {
                    let namespace = command.written_namespace().filter(|_| is_fenced);
                    namespace.map(|namespace| CacheRefusal::NoNamespace { namespace })
                };
                refusal.map(Refusal::from)
            }
            Command::Session(_)
            | Command::Lock(_)
            | Command::Expire
            | Command::Meta(_)
            | Command::Clock(_)
            | Command::Restore(_) => None,
        }
    }
}

/// True for a late command of a client that still knows a queue or a namespace which the restore has replaced. It stores
/// nothing, so it is no use of the restored shard.
pub(super) fn is_for_replaced(command: &Command, base: Base) -> bool {
    if base == Base::default() {
        return false;
    }
    if let Command::Cache(command) = command {
        let namespace = command.written_namespace();
        return namespace.is_none_or(|it| it.0 <= base.get());
    }
    let Command::Queue(command) = command else {
        return false;
    };
    matches!(
        command.unwrapped(),
        QueueCommand::Publish { partition, .. }
        | QueueCommand::Attach { partition, .. }
        | QueueCommand::Purge { partition, .. }
        | QueueCommand::PurgeAll { partition, .. }
        | QueueCommand::Redrive { partition, .. }
        | QueueCommand::RedriveEach { partition, .. }
        | QueueCommand::MoveEach { partition, .. }
        | QueueCommand::DropEach { partition, .. }
        if partition.queue.0 <= base.get()
    )
}
