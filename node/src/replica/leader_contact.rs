//! When earlier leaders were last confirmed. A new leader counts the cache's leases from there, not from its election.
//!
//! Every replica notes when it hears from a leader, and reports that with its vote. The majority that confirmed an earlier
//! leader and a majority that voted for the new one share a replica, so one of the reports is late enough.
//!
//! Invariant: after a replica has reported its last contact before a term, it confirms no leader of an earlier term, not
//! even itself. `docs/internals/cache.md` has the whole argument.

use std::{
    collections::{BTreeMap, BTreeSet},
    pin::pin,
    time::Duration,
};

use openraft::async_runtime::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::Replica;
use crate::process::boot_time::BootTime;

/// How long a confirmation may take: longer than a commit may.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(6);
/// Pause between the extra heartbeats of a confirmation.
const HEARTBEAT_RETRY: Duration = Duration::from_millis(250);

/// One replica's last contact with leaders, and what its voters have reported of theirs.
#[derive(Debug)]
pub struct LeaderContact(Mutex<State>);

#[derive(Debug)]
struct State {
    /// The latest term that was seen.
    term: u64,
    /// The last contact with any leader.
    latest: BootTime,
    /// The last contact with a leader before `term`.
    earlier: BootTime,
    /// The latest term in which this replica got votes.
    elected_in: u64,
    /// The last contact of each voter in that term, by this node's clock.
    voters: BTreeMap<u64, BootTime>,
}

impl State {
    /// The last contact with a leader before a term, or a later time.
    fn before(&mut self, term: u64) -> BootTime {
        if term > self.term {
            (self.term, self.earlier) = (term, self.latest);
        }
        self.earlier
    }
}

impl LeaderContact {
    /// For a replica that opens now. An earlier process may have confirmed a leader a moment ago.
    #[must_use]
    pub const fn new(now: BootTime) -> Self {
        Self(Mutex::new(State {
            term: 0,
            latest: now,
            earlier: now,
            elected_in: 0,
            voters: BTreeMap::new(),
        }))
    }

    /// Notes that the replica is about to confirm the leader of a term. False if it has seen a later term.
    pub fn note(&self, term: u64, at: BootTime) -> bool {
        let mut state = self.0.lock();
        state.before(term);
        state.latest = state.latest.max(at);
        if term < state.term {
            state.earlier = state.earlier.max(at);
        }
        term == state.term
    }

    /// What goes with a vote that was granted in a term: for how many milliseconds no earlier leader was heard.
    pub fn report(&self, term: u64, now: BootTime) -> u64 {
        let silence = now.since(self.0.lock().before(term));
        u64::try_from(silence.as_millis()).unwrap_or_default()
    }

    /// Records the report of a voter that has granted this replica its vote.
    pub fn record(&self, term: u64, voter: u64, silence_ms: u64, now: BootTime) {
        let mut state = self.0.lock();
        if term > state.elected_in {
            state.elected_in = term;
            state.voters.clear();
        }
        if term == state.elected_in {
            // The voter's clock may run 5 % faster.
            let silence = Duration::from_millis(silence_ms / 20 * 19);
            state.voters.insert(voter, now - silence);
        }
    }

    /// The earliest time after which a majority of each set of voters has confirmed no leader before a term.
    fn by_quorum(&self, me: u64, term: u64, configs: &[BTreeSet<u64>]) -> Option<BootTime> {
        let mut state = self.0.lock();
        let own = state.before(term);
        let contact = |voter: &u64| match *voter == me {
            true => Some(own),
            false => (state.voters.get(voter).copied()).filter(|_| state.elected_in == term),
        };
        let mut latest = None;
        for voters in configs {
            let mut contacts: Vec<_> = voters.iter().filter_map(contact).collect();
            contacts.sort_unstable();
            latest = latest.max(Some(*contacts.get(voters.len() / 2)?));
        }
        latest
    }
}

impl Replica {
    /// No leader before this one was confirmed for a later time. None unless a majority of its voters has reported.
    #[must_use]
    pub fn predecessors_confirmed(&self) -> Option<BootTime> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let (leader, members) = (metrics.vote.leader_id, &metrics.membership_config);
        // Only the members that elected it count.
        let changed = members.log_id().as_ref();
        let has_changed = changed.is_some_and(|id| id.leader_id.term >= leader.term);
        if leader.node_id != metrics.id || has_changed {
            return None;
        }
        let configs = members.membership().get_joint_config();
        self.contact.by_quorum(metrics.id, leader.term, configs)
    }

    /// True once a majority has confirmed this leader by messages that were sent after the call. Sends extra heartbeats if
    /// the usual traffic has not done that within `delay`. Unlike a read, it waits for no entry to be applied.
    ///
    /// It gives up when the majority's answers stop, but not within `slack`: those of slow disks come in bursts.
    pub async fn confirm_for_lease(&self, delay: Duration, slack: Duration) -> bool {
        let since = BootTime::now();
        let term = self.await_quorum(since, delay, slack).await;
        // The leader is one of the majority.
        term.is_some_and(|term| self.contact.note(term, since))
    }

    /// True once this leader's lease is known to reach beyond the start of the call: nobody else has led by then. Without
    /// a lease, it waits for answers that are mostly on their way already. For `slack`, see [`Self::confirm_for_lease`].
    pub async fn await_lease(&self, slack: Duration) -> bool {
        let began = BootTime::now();
        let is_covered = || self.leads_until().is_some_and(|until| began < until);
        if is_covered() {
            return true;
        }
        let since = began - self.lease + Duration::from_millis(1);
        let term = Box::pin(self.await_quorum(since, HEARTBEAT_RETRY, slack)).await;
        term.is_some() && is_covered()
    }

    /// The term in which a majority has confirmed this leader by messages that were sent at `since` or later.
    async fn await_quorum(
        &self,
        since: BootTime,
        mut delay: Duration,
        slack: Duration,
    ) -> Option<u64> {
        let (leader, configs) = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            let members = metrics.membership_config.membership();
            (metrics.vote.leader_id, members.get_joint_config().clone())
        };
        let patient_until = BootTime::now() + slack;
        let is_patient = || BootTime::now() < patient_until && self.leads_until().is_some();
        let confirming = async {
            let mut confirmed = pin!(self.confirmations.quorum_since(since, leader, &configs));
            while leader.node_id == *self.raft.node_id() && (self.is_followed() || is_patient()) {
                if timeout(delay, &mut confirmed).await.is_ok() {
                    return Some(leader.term);
                }
                // If Raft has stopped, the lease lapses.
                let _ = self.raft.trigger().heartbeat().await;
                delay = HEARTBEAT_RETRY;
            }
            None
        };
        timeout(CONFIRM_TIMEOUT, confirming).await.ok().flatten()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ME: u64 = 1;

    fn clock() -> impl Fn(u64) -> BootTime {
        let start = BootTime::now();
        move |ms| start + Duration::from_millis(ms)
    }

    #[test]
    fn a_vote_reports_the_last_contact_before_its_term() {
        let at = clock();
        let contact = LeaderContact::new(at(0));
        assert_eq!(contact.report(1, at(50)), 50, "since the replica opened");
        assert!(contact.note(1, at(100)));
        // The candidate has won with other votes, and is heard before this vote is on disk.
        assert!(contact.note(2, at(1_300)));
        assert_eq!(contact.report(2, at(1_400)), 1_300);
        assert_eq!(contact.report(3, at(1_400)), 100);
    }

    /// It would renew a lease that its successor does not wait for.
    #[test]
    fn a_leader_that_has_voted_for_another_does_not_confirm_itself() {
        let at = clock();
        let contact = LeaderContact::new(at(0));
        assert!(contact.note(1, at(100)));
        contact.report(2, at(200));
        assert!(!contact.note(1, at(150)));
    }

    #[test]
    fn the_majority_with_the_oldest_contact_counts() {
        let at = clock();
        let contact = LeaderContact::new(at(0));
        let three = [BTreeSet::from([ME, 2, 3])];
        contact.note(1, at(100));
        assert_eq!(
            contact.by_quorum(ME, 2, &three),
            None,
            "nobody has reported"
        );
        // Node 2 has just restarted, and node 3 followed the old leader for longer than this one.
        contact.record(2, 2, 0, at(2_000));
        assert_eq!(contact.by_quorum(ME, 2, &three), Some(at(2_000)));
        contact.record(2, 3, 1_000, at(2_000));
        assert_eq!(contact.by_quorum(ME, 2, &three), Some(at(1_050)));

        let joint = [BTreeSet::from([ME, 2, 3]), BTreeSet::from([ME, 2, 4])];
        assert_eq!(contact.by_quorum(ME, 2, &joint), Some(at(2_000)));
        assert_eq!(contact.by_quorum(ME, 3, &three), None, "another election");
        contact.record(3, 2, 0, at(3_000));
        contact.record(2, 3, 1_000, at(3_000));
        assert_eq!(contact.by_quorum(ME, 3, &three), Some(at(3_000)));
    }
}
