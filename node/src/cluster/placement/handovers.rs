//! Checks whether the driver's handovers hold, and backs off from nodes that do not keep what they are handed.
//!
//! Invariant: a failed handover costs an election, so a node that fails for a reason that its health does not show is
//! tried less and less often.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use lockstep_model::{
    NodeId, ShardId,
    placement::planner::{ShardView, Step},
};

use crate::cluster::backoff::Backoff;

/// A handover has failed if its target does not lead after so long: before leadership is spread the next time.
pub(super) const CHECK_AFTER: Duration = Duration::from_secs(4);
/// How long a node is handed nothing after its first failure, and after many.
const FIRST_WAIT: Duration = Duration::from_secs(10);
const LONGEST_WAIT: Duration = Duration::from_secs(300);

/// The recent handovers of one driver.
pub(super) struct Handovers {
    unchecked: BTreeMap<ShardId, (NodeId, Instant)>,
    backoff: Backoff<NodeId>,
}

impl Default for Handovers {
    fn default() -> Self {
        Self {
            unchecked: BTreeMap::new(),
            backoff: Backoff::new(FIRST_WAIT, LONGEST_WAIT),
        }
    }
}

impl Handovers {
    /// Notes the handovers among steps that are about to be carried out, and when they are to be checked.
    pub(super) fn begin(&mut self, steps: &[Step], due: Instant) {
        for step in steps {
            if let Step::TransferLeader { shard, to } = *step {
                self.unchecked.insert(shard, (to, due));
            }
        }
    }

    /// Checks the handovers that are due, and bars the nodes that have failed from all shards.
    pub(super) fn review(&mut self, shards: &mut BTreeMap<ShardId, ShardView>, now: Instant) {
        let mut failed = BTreeSet::new();
        self.unchecked.retain(|shard, (to, due)| {
            let is_due = now >= *due;
            if is_due && shards.get(shard).and_then(|view| view.leader) != Some(*to) {
                failed.insert(*to);
            }
            !is_due
        });
        for node in failed {
            if !self.backoff.is_waiting(&node, now) {
                let wait = self.backoff.start(node, now);
                tracing::warn!(%node, "a handover did not hold: the node gets no leadership for {wait:?}");
            }
        }
        for view in shards.values_mut() {
            let voters = view.voters.iter();
            let waiting = voters.filter(|node| self.backoff.is_waiting(node, now));
            view.barred.extend(waiting);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHARD: ShardId = ShardId(1);

    /// The seconds at which a driver hands over to node 2, if it does so whenever it may and `leader` then leads.
    fn attempts(leader: u64, seconds: u64) -> Vec<u64> {
        let (mut handovers, start) = (Handovers::default(), Instant::now());
        let mut attempts = Vec::new();
        for second in 0..seconds {
            let now = start + Duration::from_secs(second);
            let view = ShardView {
                voters: [1, 2, 3].map(NodeId).into(),
                leader: Some(NodeId(leader)),
                ..ShardView::default()
            };
            let mut shards = BTreeMap::from([(SHARD, view)]);
            handovers.review(&mut shards, now);
            if shards[&SHARD].barred.is_empty() && handovers.unchecked.is_empty() {
                let (shard, to) = (SHARD, NodeId(2));
                handovers.begin(&[Step::TransferLeader { shard, to }], now + CHECK_AFTER);
                attempts.push(second);
            }
        }
        attempts
    }

    #[test]
    fn a_node_that_never_keeps_a_shard_is_tried_less_and_less_often() {
        assert_eq!(attempts(1, 1_000), [0, 14, 38, 82, 166, 330, 634, 938]);
        assert_eq!(attempts(2, 10), [0, 4, 8], "a handover that holds");
    }
}
