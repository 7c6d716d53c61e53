//! A data shard's part in partial restores.
//!
//! Invariants: no message leaves a staged queue, and nothing is stored in a fenced queue or namespace. A command that comes
//! after the end of its restore is refused, so no fence stays behind.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    cache::CacheRefusal,
    codec::{Decode, DecodeError, Encode, Reader, fields},
    collections::sequence_set::SequenceSet,
    meta::{
        backup::{PartialCommand, Piece, Resource, RestoreId},
        reply::MetaRefusal,
    },
    queue::{QueueCommand, QueueRefusal, id::QueueId},
    shard::{Shard, command::Command, reply::Refusal},
    types::id::LogIndex,
};

/// What a shard knows of partial restores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::shard) struct PartialRestores {
    running: BTreeMap<RestoreId, Running>,
    ended: SequenceSet,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Running {
    /// The number of the last piece that was loaded here.
    step: u64,
    staged: BTreeSet<Resource>,
    fenced: BTreeSet<Resource>,
}

fields!(PartialRestores { running, ended });
fields!(Running {
    step,
    staged,
    fenced
});

impl PartialRestores {
    pub(in crate::shard) fn is_staged(&self, queue: QueueId) -> bool {
        let mut all = self.running.values();
        all.any(|it| it.staged.contains(&Resource::Queue(queue)))
    }

    /// The refusal of a command that would store something behind a fence. Its writer tries again.
    pub(in crate::shard) fn refusal(&self, command: &Command) -> Option<Refusal> {
        if self.running.is_empty() {
            return None;
        }
        let is_fenced = |resource| {
            self.running
                .values()
                .any(|it| it.fenced.contains(&resource))
        };
        if let Command::Cache(command) = command {
            let namespace = command.written_namespace()?;
            let refusal = CacheRefusal::NoNamespace { namespace };
            return is_fenced(Resource::Namespace(namespace)).then(|| refusal.into());
        }
        if let Command::Queue(command) = command
            && let QueueCommand::Publish { partition, .. }
            | QueueCommand::ReceiveFollowUps { partition, .. }
            | QueueCommand::ReceiveMoved { partition, .. } = command.unwrapped()
        {
            let queue = partition.queue;
            let refusal = QueueRefusal::QueueClosed { queue };
            return is_fenced(Resource::Queue(queue)).then(|| refusal.into());
        }
        None
    }

    /// With all restores ended: the shard goes on from an earlier state, and may have lost the commands that end them.
    pub(in crate::shard) fn successor(&self) -> Self {
        let mut next = Self {
            running: BTreeMap::new(),
            ended: self.ended.clone(),
        };
        for id in self.running.keys() {
            next.ended.insert(id.0);
        }
        next
    }

    fn running(&mut self, id: RestoreId) -> Result<&mut Running, Refusal> {
        if self.ended.contains(id.0) {
            return Err(MetaRefusal::RestoreUnfinished.into());
        }
        Ok(self.running.entry(id).or_default())
    }
}

impl Shard {
    pub(super) fn apply_partial(
        &mut self,
        index: LogIndex,
        command: PartialCommand,
    ) -> Result<(), Refusal> {
        match command {
            PartialCommand::Load {
                restore,
                step,
                mut piece,
                bodies,
                name: _,
            } => {
                let ordinal = self.queues.count_bodies(bodies.len());
                if step <= self.partial.running(restore)?.step {
                    return Ok(());
                }
                if let Piece::Messages {
                    partition,
                    taken,
                    items,
                } = &mut piece
                {
                    self.queues.expire_outlived(*partition, items, taken.time);
                }
                let resource = piece.resource();
                self.load((index, ordinal), step, piece, &bodies)?;
                let running = self.partial.running(restore)?;
                running.step = step;
                running.staged.extend(resource);
            }
            PartialCommand::Fence { restore, resources } => {
                self.partial.running(restore)?.fenced.extend(resources);
            }
            PartialCommand::Forget(restore) => {
                self.partial.running.remove(&restore);
                self.partial.ended.insert(restore.0);
            }
            PartialCommand::Begin { .. }
            | PartialCommand::KeepAlive(_)
            | PartialCommand::Commit { .. }
            | PartialCommand::Abort(_) => return Err(Refusal::WrongShard),
        }
        Ok(())
    }
}
