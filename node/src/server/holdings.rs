//! Shows the watch over memory what this node's replicas and its cache hold.
//!
//! Invariant: the cache's lines get what inline values leave of the room for copies, but at least half of it.

use std::sync::Arc;

use tokio_util::sync::CancellationToken;

use crate::{
    cluster::tenants,
    process::memory::{self, Holdings, StateSize, Users},
    replica::{cache_values, memory_users::StateMeter},
    service::context::NodeContext,
};

struct NodeHoldings {
    node: Arc<NodeContext>,
    meter: StateMeter,
    /// Bytes of inline values at the last look that found no shard busy.
    inline: u64,
}

impl Holdings for NodeHoldings {
    fn is_loaded(&self) -> bool {
        self.node.is_opened()
    }

    fn state(&mut self, read_all: bool) -> StateSize {
        self.meter.total(&self.node.replicas(), read_all)
    }

    fn users(&mut self) -> Users {
        self.meter.users(&self.node.replicas(), &self.node.memory)
    }

    fn has_ample_room(&self) -> bool {
        self.node.replicas().iter().all(|it| it.room().is_ample())
    }

    fn fit_copies(&mut self, room: u64) -> u64 {
        let node = &self.node;
        // Inline values must not take the room of states that are yet to be loaded.
        if node.is_opened() {
            let inline = cache_values::fit(&node.replicas(), &node.storage, room);
            self.inline = inline.unwrap_or(self.inline);
        }
        let for_lines = room - self.inline.min(room / 2);
        self.inline + node.cache.agent.fit(&node.memory, for_lines)
    }

    fn free_unused(&self) {
        for replica in self.node.replicas() {
            replica.free_unused_memory(self.node.memory.is_tight());
        }
    }
}

/// Watches the node's memory and its tenants' quotas, until cancelled.
pub(super) async fn watch(node: Arc<NodeContext>, stop: CancellationToken) {
    let (memory, ticks) = (Arc::clone(&node.memory), node.router.ticks);
    let following = tenants::follow(Arc::clone(&node.router), Arc::clone(&memory), stop.clone());
    let holdings = NodeHoldings {
        node,
        meter: StateMeter::default(),
        inline: 0,
    };
    tokio::join!(memory::watch(memory, holdings, ticks, stop), following);
}
