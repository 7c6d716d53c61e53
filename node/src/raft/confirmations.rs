//! When followers last confirmed this leader. Its lease is counted from there, and reads wait for it.
//!
//! Invariant: an answer confirms the leader as of sending the very message that it answers. openraft keeps such times
//! too, but infers the message from its place in the log; only the transport knows which requests it merged, and which get
//! no answer.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use openraft::raft::StreamAppendError;
use parking_lot::Mutex;
use tokio::sync::watch;

use super::{types::LeaderId, wire::AppendResult};
use crate::process::boot_time::BootTime;

/// The confirmations of one replica in the latest term that it led.
#[derive(Debug, Default)]
pub struct Confirmations {
    confirmed: watch::Sender<Confirmed>,
    /// The lead of earlier terms was handed over, or has ended.
    first_leased_term: AtomicU64,
}

#[derive(Debug, Default)]
struct Confirmed {
    term: u64,
    /// One for each follower that the term had.
    at: BTreeMap<u64, BootTime>,
}

impl Confirmed {
    /// A leader with a vote confirms itself all the time, so an only voter needs nobody else.
    fn by_quorum(&self, leader: LeaderId, configs: &[BTreeSet<u64>]) -> Option<BootTime> {
        let now = BootTime::now();
        let at = |voter: &u64| {
            if *voter == leader.node_id {
                Some(now)
            } else if self.term == leader.term {
                self.at.get(voter).copied()
            } else {
                None
            }
        };
        let by_majority = |voters: &BTreeSet<u64>| {
            // Every request asks, and voters are few: counting is cheaper than a sorted list.
            let times = || voters.iter().filter_map(at);
            let has_majority =
                |time: &BootTime| times().filter(|other| other >= time).count() > voters.len() / 2;
            times().filter(has_majority).max()
        };
        configs.iter().map(by_majority).min().flatten()
    }
}

impl Confirmations {
    /// When a majority of each of these sets of voters had last confirmed the leader; none if it never has.
    fn by_quorum(&self, leader: LeaderId, configs: &[BTreeSet<u64>]) -> Option<BootTime> {
        self.confirmed.borrow().by_quorum(leader, configs)
    }

    /// The same, but none for a leader that has given up its lease. Nor for one that is no voter any more, whose lead
    /// openraft is about to hand over.
    #[must_use]
    pub fn for_lease(&self, leader: LeaderId, configs: &[BTreeSet<u64>]) -> Option<BootTime> {
        let is_voter = configs.iter().any(|it| it.contains(&leader.node_id));
        let is_leased = leader.term >= self.first_leased_term.load(Ordering::SeqCst);
        self.by_quorum(leader, configs)
            .filter(|_| is_voter && is_leased)
    }

    /// Ends the lease of a term for good. The successor in a handover does not wait for its end.
    pub fn give_up_lease(&self, term: u64) {
        self.first_leased_term
            .fetch_max(term.saturating_add(1), Ordering::SeqCst);
    }

    /// Returns once such majorities have confirmed the leader at `since` or later.
    pub async fn quorum_since(&self, since: BootTime, leader: LeaderId, configs: &[BTreeSet<u64>]) {
        let mut confirmed = self.confirmed.subscribe();
        // It cannot fail, because the sender is borrowed.
        let _ = confirmed
            .wait_for(|confirmed| confirmed.by_quorum(leader, configs) >= Some(since))
            .await;
    }

    /// For messages to a follower that are answered in order.
    #[must_use]
    pub fn exchange(self: &Arc<Self>, follower: u64, term: u64) -> Exchange {
        Exchange {
            confirmations: Arc::clone(self),
            follower,
            term,
            unanswered: Mutex::default(),
        }
    }

    fn add(&self, follower: u64, term: u64, sent: BootTime) {
        self.confirmed.send_if_modified(|confirmed| {
            if term > confirmed.term {
                *confirmed = Confirmed {
                    term,
                    at: BTreeMap::new(),
                };
            }
            let counts = term == confirmed.term;
            if counts {
                let at = confirmed.at.entry(follower).or_insert(sent);
                *at = sent.max(*at);
            }
            counts
        });
    }
}

/// Messages to one follower, and its answers.
#[derive(Debug)]
pub struct Exchange {
    confirmations: Arc<Confirmations>,
    follower: u64,
    term: u64,
    /// When each was sent. No longer than openraft's own list of them.
    unanswered: Mutex<VecDeque<BootTime>>,
}

impl Exchange {
    /// A message is about to be sent.
    pub fn sends(&self, now: BootTime) {
        self.unanswered.lock().push_back(now);
    }

    /// The oldest message without an answer has got this one. Who lacks entries follows all the same.
    pub fn answered(&self, result: &AppendResult) {
        let sent = self.unanswered.lock().pop_front();
        let follows = !matches!(result, Err(StreamAppendError::HigherVote(_)));
        if let Some(sent) = sent.filter(|_| follows) {
            self.confirmations.add(self.follower, self.term, sent);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;

    use super::*;
    use crate::raft::types::Vote;

    const ME: u64 = 1;

    fn leader(term: u64) -> LeaderId {
        LeaderId { term, node_id: ME }
    }

    /// A lease that began with the lost one would outlast what the follower has granted.
    #[test]
    fn an_answer_does_not_confirm_what_was_sent_later() {
        let confirmations = Arc::<Confirmations>::default();
        let voters = [BTreeSet::from([ME, 2, 3])];
        let exchange = confirmations.exchange(2, 1);
        let commit = BootTime::now();
        let entries = commit - Duration::from_secs(1);
        exchange.sends(entries);
        exchange.sends(commit);
        assert_eq!(confirmations.by_quorum(leader(1), &voters), None);

        exchange.answered(&Ok(None));
        assert_eq!(confirmations.by_quorum(leader(1), &voters), Some(entries));
        let waits = confirmations.quorum_since(commit, leader(1), &voters);
        assert!(waits.now_or_never().is_none(), "a stale read");

        exchange.answered(&Ok(None));
        let waits = confirmations.quorum_since(commit, leader(1), &voters);
        assert!(waits.now_or_never().is_some());
    }

    #[test]
    fn neither_a_refusal_nor_an_earlier_term_confirms_a_leader() {
        let confirmations = Arc::<Confirmations>::default();
        let voters = [BTreeSet::from([ME, 2])];
        let refused = confirmations.exchange(2, 2);
        refused.sends(BootTime::now());
        let higher = Vote::new_committed(3, 2);
        refused.answered(&Err(StreamAppendError::HigherVote(higher)));
        assert_eq!(confirmations.by_quorum(leader(2), &voters), None);

        let earlier = confirmations.exchange(2, 2);
        earlier.sends(BootTime::now());
        earlier.answered(&Ok(None));
        assert!(confirmations.by_quorum(leader(2), &voters).is_some());
        assert_eq!(confirmations.by_quorum(leader(4), &voters), None);
    }

    #[test]
    fn a_leader_that_has_removed_itself_has_no_lease() {
        let (confirmations, now) = (Confirmations::default(), BootTime::now());
        (2..=4).for_each(|follower| confirmations.add(follower, 1, now));
        let joint = [[ME, 2, 3].into(), [2, 3, 4].into()];
        assert_eq!(confirmations.for_lease(leader(1), &joint), Some(now));
        assert_eq!(confirmations.for_lease(leader(1), &joint[1..]), None);
    }

    #[test]
    fn each_set_of_voters_needs_its_own_majority() {
        let confirmations = Arc::<Confirmations>::default();
        let begin = BootTime::now() - Duration::from_secs(10);
        let at = |seconds| begin + Duration::from_secs(seconds);
        for follower in 2..=4 {
            confirmations.add(follower, 1, at(follower));
        }
        let by_quorum = |configs: &[&[u64]]| {
            let configs = configs
                .iter()
                .map(|voters| voters.iter().copied().collect());
            let configs: Vec<BTreeSet<u64>> = configs.collect();
            confirmations.by_quorum(leader(1), &configs)
        };
        assert!(by_quorum(&[&[ME]]) > Some(at(4)), "an only voter");
        assert_eq!(by_quorum(&[&[ME, 2, 3]]), Some(at(3)));
        assert_eq!(by_quorum(&[&[ME, 2, 3, 9]]), Some(at(2)));
        assert_eq!(by_quorum(&[&[2, 3, 4]]), Some(at(3)), "it has no vote");
        assert_eq!(by_quorum(&[&[2, 3, 4], &[ME, 2]]), Some(at(2)));
        assert_eq!(by_quorum(&[&[ME, 2, 3], &[ME, 9]]), None);
    }
}
