//! The health of this node and of its peers, for everything that decides by it: placement, handovers, readiness, status
//! and metrics. [`judge`] decides, and [`crate::cluster::health_monitor`] keeps this up to date.
//!
//! Invariant: reading it waits for neither the disk nor a peer. Health decides only who leads and who serves; no promise
//! of safety rests on it.

mod debounce;
pub mod judge;
mod latency;
pub mod report;
pub mod verdict;

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use lockstep_model::{NodeId, placement::planner::Penalty};
use lockstep_proto::cluster::v1 as pb;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::{report::Report, verdict::Verdict};

/// Limits grow no further with slower commits, which a leader gives up after four seconds anyway.
const MAX_COMMIT_TIME: Duration = Duration::from_secs(3);

/// What is known of a peer.
#[derive(Clone, Debug, Default)]
pub struct PeerHealth {
    /// The time since its last answer, less the round trip that the next one needs.
    pub silence: Duration,
    /// How long that answer took.
    pub round_trip: Duration,
    /// Its last report; none if it has not answered yet.
    pub report: Option<Arc<Report>>,
}

/// A peer's last answer.
struct Answer {
    at: Instant,
    round_trip: Duration,
    report: Option<Arc<Report>>,
}

impl Answer {
    fn health(&self) -> PeerHealth {
        PeerHealth {
            silence: self.at.elapsed().saturating_sub(self.round_trip),
            round_trip: self.round_trip,
            report: self.report.clone(),
        }
    }
}

/// The latest verdict on this node, and the latest reports of its peers.
#[derive(Default)]
pub struct Health {
    verdict: Mutex<Arc<Verdict>>,
    /// Why clients are turned away. Apart from the verdict, so that only its changes wake those who wait.
    refusal: watch::Sender<Option<&'static str>>,
    avoids_leadership: AtomicBool,
    peers: Mutex<BTreeMap<NodeId, Answer>>,
    /// Milliseconds that a commit takes, by the latest verdict.
    commit_ms: AtomicU64,
}

impl Health {
    /// The latest verdict.
    #[must_use]
    pub fn verdict(&self) -> Arc<Verdict> {
        Arc::clone(&self.verdict.lock())
    }

    /// Replaces it.
    pub fn set_verdict(&self, verdict: Arc<Verdict>) {
        let refusal = verdict.refusal;
        let commit_ms = u64::try_from(self.commit_time(&verdict).as_millis());
        self.commit_ms
            .store(commit_ms.unwrap_or_default(), Ordering::Relaxed);
        *self.verdict.lock() = verdict;
        self.refusal
            .send_if_modified(|present| std::mem::replace(present, refusal) != refusal);
    }

    /// A round trip and a sync of the quickest majority of the nodes that answer. So one slow node changes nothing.
    fn commit_time(&self, verdict: &Verdict) -> Duration {
        let of_peer = |node: &NodeId| {
            let peer = self.peer(*node)?;
            Some(peer.round_trip.saturating_add(peer.report?.write_latency))
        };
        let mut times: Vec<_> = verdict.reachable.iter().filter_map(of_peer).collect();
        times.push(verdict.report.write_latency);
        times.sort_unstable();
        let majority = times.get(times.len() / 2).copied();
        majority.unwrap_or_default().min(MAX_COMMIT_TIME)
    }

    /// A time limit that is meant for a quick cluster, plus what so many commits or round trips take now. Never for a
    /// lease, or anything else that safety rests on.
    #[must_use]
    pub fn allow(&self, limit: Duration, rounds: u32) -> Duration {
        limit + Duration::from_millis(self.commit_ms.load(Ordering::Relaxed)) * rounds
    }

    /// Whether this node can serve clients.
    ///
    /// # Errors
    /// With the reason why not.
    pub fn serves(&self) -> Result<(), &'static str> {
        self.refusal.borrow().map_or(Ok(()), Err)
    }

    /// Returns once it cannot.
    pub async fn stops_serving(&self) {
        let mut refusal = self.refusal.subscribe();
        // It cannot fail, because the sender is borrowed.
        let _ = refusal.wait_for(Option::is_some).await;
    }

    /// True after a transfer of all its leadership. It is kept in memory, so a restart ends it.
    #[must_use]
    pub fn avoids_leadership(&self) -> bool {
        self.avoids_leadership.load(Ordering::Relaxed)
    }

    /// Starts or ends that.
    pub fn set_avoids_leadership(&self, avoids: bool) {
        self.avoids_leadership.store(avoids, Ordering::Relaxed);
    }

    /// A penalty for this node's faults, raised if it avoids leadership.
    #[must_use]
    pub fn with_avoidance(&self, penalty: Penalty) -> Penalty {
        match self.avoids_leadership() {
            true => penalty.max(Penalty::AVOIDS),
            false => penalty,
        }
    }

    /// What this node tells its peers.
    #[must_use]
    pub fn report(&self) -> Report {
        let mut report = self.verdict().report.clone();
        report.penalty = self.with_avoidance(report.penalty);
        report
    }

    /// What it tells people.
    #[must_use]
    pub fn describe(&self) -> pb::NodeHealth {
        let verdict = self.verdict();
        let problems = verdict.problems.iter().map(verdict::Problem::describe);
        pb::NodeHealth {
            problems: problems.collect(),
        }
    }

    /// Sets who the peers are. A new one counts as having just answered.
    pub fn set_peers(&self, nodes: &[NodeId]) {
        let mut peers = self.peers.lock();
        peers.retain(|node, _| nodes.contains(node));
        for node in nodes {
            peers.entry(*node).or_insert_with(|| Answer {
                at: Instant::now(),
                round_trip: Duration::ZERO,
                report: None,
            });
        }
    }

    /// A peer has answered.
    pub fn answered(&self, node: NodeId, report: Report, round_trip: Duration) {
        if let Some(answer) = self.peers.lock().get_mut(&node) {
            answer.at = Instant::now();
            answer.round_trip = round_trip;
            answer.report = Some(Arc::new(report));
        }
    }

    /// One peer.
    #[must_use]
    pub fn peer(&self, node: NodeId) -> Option<PeerHealth> {
        self.peers.lock().get(&node).map(Answer::health)
    }

    /// All peers.
    #[must_use]
    pub fn peers(&self) -> BTreeMap<NodeId, PeerHealth> {
        let peers = self.peers.lock();
        let all = peers.iter().map(|(node, answer)| (*node, answer.health()));
        all.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The limit of a second for two rounds, beside peers with these round trips and syncs in milliseconds.
    fn allowed(peers: &[(u64, u64)]) -> u128 {
        let health = Health::default();
        let nodes: Vec<_> = (2..).map(NodeId).take(peers.len()).collect();
        health.set_peers(&nodes);
        for (node, (round_trip, sync)) in nodes.iter().zip(peers) {
            let report = Report {
                write_latency: Duration::from_millis(*sync),
                ..Report::default()
            };
            health.answered(*node, report, Duration::from_millis(*round_trip));
        }
        health.set_verdict(Arc::new(Verdict {
            reachable: nodes.into_iter().collect(),
            ..Verdict::default()
        }));
        health.allow(Duration::from_secs(1), 2).as_millis()
    }

    #[test]
    fn limits_grow_only_if_every_majority_is_slow_and_only_to_a_bound() {
        assert_eq!(allowed(&[]), 1_000);
        assert_eq!(allowed(&[(0, 0), (600, 9_000)]), 1_000);
        assert_eq!(allowed(&[(600, 100), (600, 500)]), 2_400);
        assert_eq!(allowed(&[(600, 0)]), 2_200, "the third node is dead");
        assert_eq!(allowed(&[(0, 60_000), (0, 60_000)]), 7_000);
    }
}
