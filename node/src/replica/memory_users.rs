//! Measures who takes the memory of this node's replicas, and tells a shard which queues have taken their share.
//!
//! Invariant: applying an entry never consults a node's memory. The leader does, and logs what it has decided.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use lockstep_model::{
    Machine, QueueCommand, ShardId,
    name::Name,
    queue::{LimitedQueues, MAX_LIMITED_QUEUES, id::QueueId},
    shard::Shard,
};
use openraft::async_runtime::WatchReceiver as _;

use super::Replica;
use crate::process::{
    headroom::Headroom,
    memory::{Memory, MemoryUser, ShardSizes, StateSize},
};

/// The measuring of memory must go on while a shard applies a huge entry, so it waits no longer for one.
const LOCK_WAIT: Duration = Duration::from_millis(10);
/// Dividing locks among tenants walks all of them, so it is done only once in so many measurements of the users.
const SAMPLE_ROUNDS: u64 = 25;
/// It is also done when the locks have changed by one part in so many.
const SAMPLE_PARTS: u64 = 64;

/// Measures again and again. While a shard is busy, its last sizes stand in.
#[derive(Debug, Default)]
pub struct StateMeter {
    /// The size of each shard's state, after the entry that it had applied then.
    totals: BTreeMap<ShardId, (Option<u64>, u64)>,
    shards: BTreeMap<ShardId, ShardSizes>,
    /// What each shard's locks took when they were last divided among tenants.
    sampled: BTreeMap<ShardId, u64>,
    rounds: u64,
}

/// Bytes of memory by user. A user may come more than once.
fn memory_by_user(shard: &Shard) -> impl Iterator<Item = (MemoryUser, u64)> {
    let queues = shard.queues().memory_by_queue();
    let namespaces = shard.cache().memory_by_namespace();
    std::iter::once((MemoryUser::Locks, shard.lock_memory()))
        .chain(queues.map(|(id, bytes)| (MemoryUser::Queue(id), bytes)))
        .chain(namespaces.map(|(id, bytes)| (MemoryUser::Namespace(id), bytes)))
}

/// The same on the disk.
fn disk_by_user(shard: &Shard) -> impl Iterator<Item = (MemoryUser, u64)> {
    let queues = shard.queues().disk_by_queue();
    let namespaces = shard.cache().disk_by_namespace();
    queues
        .map(|(id, bytes)| (MemoryUser::Queue(id), bytes))
        .chain(namespaces.map(|(id, bytes)| (MemoryUser::Namespace(id), bytes)))
}

impl StateMeter {
    /// The logical size of these replicas' states. Unless it is to `read_all`, it leaves out those that Raft shows as unchanged.
    pub fn total(&mut self, replicas: &[Arc<Replica>], read_all: bool) -> StateSize {
        let (before, mut is_current) = (std::mem::take(&mut self.totals), true);
        for replica in replicas.iter().filter(|it| it.shard != ShardId::META) {
            let (applied, known) = (replica.applied_index(), before.get(&replica.shard).copied());
            let unchanged = known.filter(|(at, _)| *at == applied && !read_all);
            let total = unchanged.or_else(|| {
                let bytes = replica.read_data(|shard| {
                    let users: u64 = memory_by_user(shard).map(|(_, bytes)| bytes).sum();
                    users + shard.cache().reply_bytes() as u64
                });
                Some((applied, bytes?))
            });
            is_current &= total.is_some();
            self.totals
                .extend(total.or(known).map(|it| (replica.shard, it)));
        }
        let bytes = self.totals.values().map(|(_, bytes)| bytes).sum();
        StateSize { bytes, is_current }
    }

    /// Tells `memory` the users of these replicas.
    pub fn tally(&mut self, replicas: &[Arc<Replica>], memory: &Memory) {
        if self.rounds.is_multiple_of(SAMPLE_ROUNDS) {
            self.sampled.clear();
        }
        self.rounds += 1;
        let mut before = std::mem::take(&mut self.shards);
        for replica in replicas {
            let mut sizes = before.remove(&replica.shard).unwrap_or_default();
            replica.read_data(|shard| self.read(replica.shard, shard, &mut sizes));
            self.shards.insert(replica.shard, sizes);
        }
        let meta = replicas.iter().find(|it| it.shard == ShardId::META);
        let is_short = replicas.iter().any(|it| it.room().memory.is_short());
        memory.tally(&self.shards, is_short, |user| meta?.name_of(user));
    }

    fn read(&mut self, id: ShardId, shard: &Shard, sizes: &mut ShardSizes) {
        let (locks, sampled) = (shard.lock_memory(), self.sampled.get(&id).copied());
        if sampled.is_none_or(|sampled| sampled.abs_diff(locks) > sampled / SAMPLE_PARTS) {
            sizes.tenant_locks = shard.lock_memory_by_tenant();
            self.sampled.insert(id, locks);
        }
        sizes.memory = memory_by_user(shard).collect();
        sizes.disk = disk_by_user(shard).collect();
        let keys = shard.queues().key_memory_by_queue();
        sizes.keys = keys
            .map(|(id, bytes)| (MemoryUser::Queue(id), bytes))
            .collect();
    }
}

impl Replica {
    /// None for the meta shard, and for one that is busy.
    fn read_data<T>(&self, read: impl FnOnce(&Shard) -> T) -> Option<T> {
        match &*self.machine.try_read_for(LOCK_WAIT)? {
            Machine::Data(shard) => Some(read(shard)),
            Machine::Meta(_) => None,
        }
    }

    fn applied_index(&self) -> Option<u64> {
        let applied = self.raft.metrics().borrow_watched().last_applied;
        applied.map(|id| id.index)
    }

    /// The queues of this node that so little memory would not admit.
    pub(super) fn large_queues(&self, headroom: Headroom) -> BTreeSet<QueueId> {
        let users = self.memory.users();
        let size = |queue| users.judged_memory(MemoryUser::Queue(queue), None);
        users
            .queues()
            .filter(|it| !headroom.admits(|| size(*it), 0))
            .collect()
    }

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

    /// Logs which queues have taken their share, if that has changed.
    pub async fn limit_leases(&self) {
        let headroom = self.room().memory;
        let mut limits = LimitedQueues {
            all: headroom.is_used_up(),
            ..LimitedQueues::default()
        };
        let mut queues: Vec<_> = self.memory.users().queues_without_reserve().collect();
        if headroom.is_short() {
            queues.extend(self.large_queues(headroom));
        }
        if !limits.all {
            limits.queues = queues.into_iter().take(MAX_LIMITED_QUEUES).collect();
        }
        let is_needed = match &*self.machine.read() {
            Machine::Data(shard) => shard.queues().needs_lease_limits(&limits),
            Machine::Meta(_) => false,
        };
        if is_needed {
            // If it fails, it is still needed at the next look.
            let _ = self
                .proposer
                .propose(QueueCommand::LimitLeases(limits).into())
                .await;
        }
    }
}
