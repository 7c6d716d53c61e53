//! Agents whose nodes have stopped in order: no home waits for their leases.
//!
//! A stopping node has just handed its shards over, so their next homes may not have begun when it says so. Every node
//! therefore remembers it, and a home that begins later dismisses the agent then.
//!
//! Invariant: only an agent that has said that it uses nothing any more, and never will, is dismissed here.

use std::{collections::VecDeque, sync::Arc};

use lockstep_model::cache::{
    home::{HomeEvent, Proposal},
    id::{AgentId, Term},
};
use parking_lot::Mutex;

use super::{Homes, ShardHome};

/// Agents that are remembered: more than stop while one leader changes.
const MAX_REMEMBERED: usize = 64;

/// The latest, oldest first.
#[derive(Default)]
pub(super) struct Departures(Mutex<VecDeque<AgentId>>);

impl Homes {
    /// An agent uses nothing any more, and never will.
    pub fn dismiss(&self, agent: AgentId) {
        {
            let mut departed = self.departures.0.lock();
            if departed.len() == MAX_REMEMBERED {
                departed.pop_front();
            }
            departed.push_back(agent);
        }
        for home in self.all() {
            home.replica.read_leases.release(agent);
            if let Some(term) = home.term() {
                home.dismiss_departed(term);
            }
        }
    }
}

impl ShardHome {
    /// Dismisses those that the shard still lists.
    pub(super) fn dismiss_departed(self: &Arc<Self>, term: Term) {
        let mut departed = self.departures.0.lock().clone();
        self.store(|store| departed.retain(|agent| store.agents().contains(agent)));
        for agent in departed {
            let home = Arc::clone(self);
            tokio::spawn(async move {
                Arc::clone(&home)
                    .propose(term, Proposal::Dismiss(agent))
                    .await;
                // What has waited for the agent goes on now, not at the next tick.
                home.step(term, HomeEvent::Tick);
                home.end_earlier_read_leases(term);
            });
        }
    }
}
