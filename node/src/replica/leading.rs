//! The parts of a replica that its state machine's effects go to.

use std::sync::Arc;

use lockstep_model::{NodeId, ShardId};
use tokio::sync::Notify;

use super::{
    clock::SessionClock, consumers::Consumers, expiry_clock::ExpiryClock, history::History,
    read_leases::ReadLeases, shard_clock::ShardClock, waiters::Waiters,
};
use crate::raft::confirmations::Confirmations;

/// What applying leads to; made before the Raft group, because effects go there.
pub struct Leading {
    /// The shard.
    pub shard: ShardId,
    /// The shard's time, for locks.
    pub shard_time: Arc<ShardClock>,
    /// The time of its queues and its cache.
    pub time: Arc<ExpiryClock>,
    /// Blocked requests.
    pub waiters: Arc<Waiters>,
    /// Consumers of queues.
    pub consumers: Arc<Consumers>,
    /// Session deadlines.
    pub clock: Arc<SessionClock>,
    /// Changes of holders, on every replica.
    pub history: Arc<History>,
    /// When followers confirmed the leader.
    pub confirmations: Arc<Confirmations>,
    /// Which followers answer reads of the cache.
    pub read_leases: Arc<ReadLeases>,
    /// Notified after every change of the state; shared by the node's replicas.
    pub state_changed: Arc<Notify>,
}

impl Leading {
    /// Empty: nothing is led yet.
    #[must_use]
    pub fn new(me: NodeId, shard: ShardId, lock_shards: usize, state_changed: Arc<Notify>) -> Self {
        let shard_time = Arc::<ShardClock>::default();
        Self {
            shard,
            time: Arc::new(ExpiryClock::new(Arc::clone(&shard_time))),
            shard_time,
            waiters: Arc::new(Waiters::default()),
            consumers: Arc::default(),
            clock: Arc::new(SessionClock::default()),
            history: Arc::new(History::new(lock_shards)),
            confirmations: Arc::default(),
            read_leases: Arc::new(ReadLeases::new(me)),
            state_changed,
        }
    }
}
