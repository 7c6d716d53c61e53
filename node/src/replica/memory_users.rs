//! Measures who takes the memory of this node's replicas, and tells a shard which queues have taken their share.
//!
//! Invariant: applying an entry never consults a node's memory. The leader does, and logs what it has decided.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use lockstep_model::{
    Machine, QueueCommand, ShardId,
    name::Name,
    queue::{MAX_LIMITED_QUEUES, RowLimits},
};

use super::{Replica, room::Room};
use crate::process::memory::{Memory, MemoryUser, ShardSizes, Users};

/// The measuring of memory must go on while a shard applies a huge entry, so it waits no longer for one.
const LOCK_WAIT: Duration = Duration::from_millis(10);
/// Dividing locks among tenants walks all of them, so it is done only once in so many measurements.
const SAMPLE_ROUNDS: u64 = 25;
/// It is also done when the locks have changed by one part in so many.
const SAMPLE_PARTS: u64 = 64;

/// Measures again and again.
#[derive(Debug, Default)]
pub struct UserMeter {
    /// The last sizes that each shard has given, which stand in while it is busy.
    shards: BTreeMap<ShardId, ShardSizes>,
    /// What each shard's locks took when they were last divided among tenants.
    sampled: BTreeMap<ShardId, u64>,
    rounds: u64,
}

impl UserMeter {
    /// The users of these replicas.
    pub fn measure(&mut self, replicas: &[Arc<Replica>], memory: &Memory) -> Users {
        if self.rounds.is_multiple_of(SAMPLE_ROUNDS) {
            self.sampled.clear();
        }
        self.rounds += 1;
        let mut before = std::mem::take(&mut self.shards);
        for replica in replicas {
            let mut sizes = before.remove(&replica.shard).unwrap_or_default();
            self.read(replica, &mut sizes);
            self.shards.insert(replica.shard, sizes);
        }
        let meta = replicas.iter().find(|it| it.shard == ShardId::META);
        memory.tally(&self.shards, |user| meta?.name_of(user))
    }

    fn read(&mut self, replica: &Replica, sizes: &mut ShardSizes) {
        let machine = replica.machine.try_read_for(LOCK_WAIT);
        let Some(Machine::Data(shard)) = machine.as_deref() else {
            return;
        };
        let locks = shard.lock_memory();
        let sampled = self.sampled.get(&replica.shard).copied();
        if sampled.is_none_or(|sampled| sampled.abs_diff(locks) > sampled / SAMPLE_PARTS) {
            sizes.tenant_locks = shard.lock_memory_by_tenant();
            self.sampled.insert(replica.shard, locks);
        }
        let users = &mut sizes.users;
        *users = vec![(MemoryUser::Locks, locks)];
        let queues = shard.queues().memory_by_queue();
        users.extend(queues.map(|(queue, bytes)| (MemoryUser::Queue(queue), bytes)));
        let namespaces = shard.cache().memory_by_namespace();
        users.extend(namespaces.map(|(id, bytes)| (MemoryUser::Namespace(id), bytes)));
    }
}

impl Replica {
    /// Frees old log entries, and what only a finished snapshot or backup needed. If memory `is_tight`, it also shortens
    /// the history for watches. A busy shard is left for the next call.
    pub fn free_unused_memory(&self, is_tight: bool) {
        self.bodies.forget_old();
        if let Some(mut machine) = self.machine.try_write_for(Duration::ZERO) {
            machine.merge_layers();
            if is_tight {
                machine.shorten_history();
            }
        }
    }

    /// The name of a queue or namespace, if this is the meta shard.
    fn name_of(&self, user: MemoryUser) -> Option<Name> {
        let machine = self.machine.read();
        let Machine::Meta(meta) = &*machine else {
            return None;
        };
        match user {
            MemoryUser::Locks => None,
            MemoryUser::Queue(queue) => meta.queue_name(queue).cloned(),
            MemoryUser::Namespace(namespace) => meta.namespace_name(namespace).cloned(),
        }
    }

    /// Logs which queues get no new rows, if that has changed.
    pub async fn limit_rows(&self) {
        let mut limits = RowLimits::default();
        let mut queues = self.memory.queues_without_reserve();
        match self.room() {
            Room::Ample | Room::Tight => {}
            Room::MemoryShort | Room::DiskLow => {
                let refused = self.memory.refused().into_iter();
                queues.extend(refused.filter_map(|user| match user {
                    MemoryUser::Queue(queue) => Some(queue),
                    MemoryUser::Locks | MemoryUser::Namespace(_) => None,
                }));
            }
            Room::MemoryLow => limits.all = true,
        }
        if !limits.all {
            limits.queues = queues.into_iter().take(MAX_LIMITED_QUEUES).collect();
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
