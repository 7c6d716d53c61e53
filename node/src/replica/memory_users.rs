//! Measures who takes the memory of this node's replicas, and tells a shard which queues have taken their share.
//!
//! Invariant: applying an entry never consults a node's memory. The leader does, and logs what it has decided.

use std::{cmp::Reverse, collections::BTreeMap, sync::Arc, time::Duration};

use lockstep_model::{
    Command, Machine, QueueCommand, ShardId,
    queue::{MAX_LIMITED_QUEUES, RowLimits},
};

use super::{Replica, room::Room};
use crate::process::memory::{MemoryUser, NamedUser, Users};

/// How many users are named in the status and the metrics.
const NAMED: usize = 3;
/// Smaller users are not worth naming.
const MIN_NAMED_BYTES: u64 = 1 << 20;
/// The measuring of memory must go on while a shard applies a huge entry, so it waits no longer for one.
const LOCK_WAIT: Duration = Duration::from_millis(10);

/// The last sizes that each shard has given, which stand in while it is busy.
#[derive(Debug, Default)]
pub struct UserMeter(BTreeMap<ShardId, Vec<(MemoryUser, u64)>>);

impl UserMeter {
    /// The users of these replicas.
    pub fn measure(&mut self, replicas: &[Arc<Replica>]) -> Users {
        let mut before = std::mem::take(&mut self.0);
        let mut bytes = BTreeMap::new();
        for replica in replicas {
            let sizes = replica.user_sizes();
            let sizes = sizes.or_else(|| before.remove(&replica.shard));
            let sizes = sizes.unwrap_or_default();
            for (user, size) in &sizes {
                *bytes.entry(*user).or_default() += size;
            }
            self.0.insert(replica.shard, sizes);
        }
        let meta = replicas.iter().find(|it| it.shard == ShardId::META);
        let largest = name_largest(&bytes, meta.map(Arc::as_ref));
        Users { bytes, largest }
    }
}

fn name_largest(bytes: &BTreeMap<MemoryUser, u64>, meta: Option<&Replica>) -> Vec<NamedUser> {
    let large = bytes.iter().filter(|(_, size)| **size >= MIN_NAMED_BYTES);
    let mut large: Vec<_> = large.map(|(user, size)| (*user, *size)).collect();
    large.sort_unstable_by_key(|(user, size)| (Reverse(*size), *user));
    let machine = meta.map(|meta| meta.machine.read());
    let meta = match machine.as_deref() {
        Some(Machine::Meta(meta)) => Some(meta),
        Some(Machine::Data(_)) | None => None,
    };
    let named = large.into_iter().filter_map(|(user, bytes)| {
        let name = match user {
            MemoryUser::Locks => "",
            MemoryUser::Queue(queue) => meta?.queue_name(queue)?,
            MemoryUser::Namespace(namespace) => meta?.namespace_name(namespace)?,
        };
        let name = name.to_owned();
        Some(NamedUser { user, name, bytes })
    });
    named.take(NAMED).collect()
}

impl Replica {
    fn user_sizes(&self) -> Option<Vec<(MemoryUser, u64)>> {
        let machine = self.machine.try_read_for(LOCK_WAIT)?;
        let Machine::Data(shard) = &*machine else {
            return None;
        };
        let mut sizes = vec![(MemoryUser::Locks, shard.lock_memory())];
        let queues = shard.queues().memory_by_queue();
        sizes.extend(queues.map(|(queue, bytes)| (MemoryUser::Queue(queue), bytes)));
        let namespaces = shard.cache().memory_by_namespace();
        sizes.extend(namespaces.map(|(id, bytes)| (MemoryUser::Namespace(id), bytes)));
        Some(sizes)
    }

    /// True if a command that grows the state is taken on although memory is short.
    pub(super) fn admits(&self, command: &Command) -> bool {
        match command {
            Command::Session(_) | Command::Lock(_) => self.memory.admits(MemoryUser::Locks),
            Command::Queue(command) => {
                if let QueueCommand::Publish { partition, .. }
                | QueueCommand::ReceiveMoved { partition, .. } = command.unwrapped()
                {
                    return self.memory.admits(MemoryUser::Queue(partition.queue));
                }
                true
            }
            // Values go through their home, which admits them itself.
            Command::Cache(_) | Command::Restore(_) => !self.memory.is_high(),
            // The meta shard's tables have bounds of their own.
            Command::Meta(_) | Command::Expire | Command::Clock(_) => true,
        }
    }

    /// Logs which queues get no new rows, if that has changed. Needs cluster version 5.
    pub async fn limit_rows(&self) {
        let mut limits = RowLimits::default();
        match self.room() {
            Room::Ample | Room::Tight => {}
            Room::MemoryShort | Room::DiskLow => {
                let queues = self
                    .memory
                    .refused()
                    .into_iter()
                    .filter_map(|user| match user {
                        MemoryUser::Queue(queue) => Some(queue),
                        MemoryUser::Locks | MemoryUser::Namespace(_) => None,
                    });
                limits.queues = queues.collect();
                if limits.queues.len() > MAX_LIMITED_QUEUES {
                    limits.all = true;
                    limits.queues.clear();
                }
            }
            Room::MemoryLow => limits.all = true,
        }
        let is_needed = match &*self.machine.read() {
            Machine::Data(shard) => shard.queues().needs_row_limits(&limits),
            Machine::Meta(_) => false,
        };
        if is_needed {
            // If it fails, it is still needed at the next look.
            let _ = self
                .proposer
                .propose(QueueCommand::LimitRows(limits).into())
                .await;
        }
    }
}
