//! Whether this node's directory may be an older copy of the one that it had: restored from a snapshot of its volume, say.
//! Its replicas would have forgotten votes that they gave and entries that they acknowledged, and might help to elect a second
//! leader, or one that lacks what was acknowledged. Such a directory is *suspect*.
//!
//! Peers remember the node's epoch, and leaders how far its logs reached. So after its start a node neither follows
//! another, nor votes for it, nor asks for its vote, until that one has testified. No other node is waited for, so any
//! majority can start alone.
//!
//! Invariants: a replica that is held back exchanges no message of Raft. A peer's testimony is judged only while this
//! process has told that peer nothing, and against the directory as it was at the start.

use std::collections::{BTreeMap, BTreeSet};

use lockstep_model::ShardId;
use lockstep_proto::raft::v2 as pb;
use parking_lot::RwLock;
use tokio::sync::{Notify, watch};

use crate::storage::Ends;

/// What is known about this node's directory, and about those of its peers.
#[derive(Debug, Default)]
pub struct CopyCheck {
    state: RwLock<State>,
    changes: watch::Sender<()>,
    /// Notified when a peer's epoch rises.
    pub epoch_seen: Notify,
}

/// The directory before any replica was opened.
#[derive(Debug, Default)]
pub struct Start {
    /// Of the replicas that can be read. The others stay closed by themselves.
    pub ends: BTreeMap<ShardId, Ends>,
    /// All of the cluster's: one may have been placed here after the copy was made.
    pub shards: BTreeSet<ShardId>,
    /// Its epoch.
    pub epoch: u64,
    /// How long ago that was written.
    pub age_seconds: u64,
    /// The highest epoch that each peer has told.
    pub seen_epochs: BTreeMap<u64, u64>,
    /// The shards that were still suspect when an earlier process ended.
    pub suspect: BTreeSet<ShardId>,
    /// True if no replica may open on its own until the operator has testified.
    pub awaits_operator: bool,
}

/// Why a replica is held back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The operator has not testified yet.
    Unconfirmed,
    /// The directory is suspect.
    Suspect,
}

#[derive(Debug, Default)]
struct State {
    start: Option<Start>,
    admitted: BTreeSet<u64>,
    doubts: BTreeMap<ShardId, Doubt>,
    /// True once this process has found the directory suspect. No testimony can add to that.
    is_found: bool,
    /// The highest epoch of this directory that anybody has reported.
    reported_epoch: u64,
    /// The one that is on disk and may be told.
    epoch: u64,
}

/// True if a replica lacks what it has acknowledged. A leader whose successor the replica has followed proves nothing:
/// the successor may have replaced the entries.
fn is_forgotten(acknowledged: &pb::Acknowledged, ends: &Ends) -> bool {
    let term = ends.vote.map_or(0, |vote| vote.leader_id.term);
    term < acknowledged.term || (term == acknowledged.term && ends.reach < Some(acknowledged.index))
}

impl Start {
    /// What a witness knows that the directory does not, if anything.
    fn contradiction(&self, name: &str, testimony: &pb::Testimony) -> Option<String> {
        let (own, seen) = (self.epoch, testimony.seen_epoch);
        if seen > own {
            return Some(format!("it is at epoch {own}, and {name} has seen {seen}"));
        }
        let mut acknowledged = testimony.acknowledged.iter();
        let pb::Acknowledged { shard, index, .. } = acknowledged.find(|acknowledged| {
            let ends = self.ends.get(&ShardId(acknowledged.shard));
            ends.is_some_and(|ends| is_forgotten(acknowledged, ends))
        })?;
        Some(format!(
            "it lacks entry {index} of shard {shard}, which it has acknowledged to {name}"
        ))
    }
}

impl State {
    fn suspect(&mut self, evidence: &str) {
        let Some(start) = self.start.as_ref().filter(|_| !self.is_found) else {
            return;
        };
        tracing::warn!(
            "this node's data directory may be an older copy: {evidence}. Its replicas stay closed until the other nodes \
             have vouched for them"
        );
        let shards = start.shards.iter();
        self.doubts = shards.map(|shard| (*shard, Doubt::Suspect)).collect();
        self.is_found = true;
    }
}

impl CopyCheck {
    /// Begins the check.
    pub fn start(&self, start: Start) {
        let mut state = self.state.write();
        let unconfirmed = start.shards.iter().filter(|_| start.awaits_operator);
        let unconfirmed = unconfirmed.map(|shard| (*shard, Doubt::Unconfirmed));
        let suspect = start.suspect.iter().map(|shard| (*shard, Doubt::Suspect));
        state.doubts = unconfirmed.chain(suspect).collect();
        state.start = Some(start);
    }

    /// Holds all replicas back, for this reason.
    pub fn suspect(&self, evidence: &str) {
        self.state.write().suspect(evidence);
        self.changes.send_replace(());
    }

    /// Notes a peer's epoch, and judges the directory by its testimony unless that was done.
    pub fn judge(&self, peer: u64, name: &str, testimony: &pb::Testimony) {
        let state = &mut *self.state.write();
        let Some(start) = &mut state.start else {
            return;
        };
        let seen = start.seen_epochs.entry(peer).or_default();
        if testimony.epoch > *seen {
            *seen = testimony.epoch;
            self.epoch_seen.notify_one();
        }
        if state.admitted.insert(peer)
            && let Some(evidence) = start.contradiction(name, testimony)
        {
            state.reported_epoch = state.reported_epoch.max(testimony.seen_epoch);
            state.suspect(&evidence);
            self.changes.send_replace(());
        }
    }

    /// Judges the directory by the highest epoch that the operator had seen before this node started.
    pub fn judge_by_operator(&self, seen_epoch: u64) {
        let mut state = self.state.write();
        let testimony = pb::Testimony {
            seen_epoch,
            ..pb::Testimony::default()
        };
        let start = state.start.as_ref();
        match start.and_then(|start| start.contradiction("the operator", &testimony)) {
            Some(evidence) => {
                state.reported_epoch = state.reported_epoch.max(seen_epoch);
                state.suspect(&evidence);
            }
            None => state.doubts.retain(|_, doubt| *doubt == Doubt::Suspect),
        }
        self.changes.send_replace(());
    }

    /// What to tell a peer.
    #[must_use]
    pub fn testify(&self, peer: u64, acknowledged: Vec<pb::Acknowledged>) -> Option<pb::Testimony> {
        let state = self.state.read();
        let seen = state.start.as_ref()?.seen_epochs.get(&peer);
        let is_judged = state.admitted.contains(&peer);
        Some(pb::Testimony {
            acknowledged,
            seen_epoch: seen.copied().unwrap_or_default(),
            epoch: if is_judged { state.epoch } else { 0 },
        })
    }

    /// True once a peer has testified.
    #[must_use]
    pub fn has_heard(&self, peer: u64) -> bool {
        self.state.read().admitted.contains(&peer)
    }

    /// Checks that a replica may exchange Raft's messages with a peer.
    ///
    /// # Errors
    /// Why not.
    pub fn admits(&self, peer: u64, shard: ShardId) -> Result<(), &'static str> {
        let state = self.state.read();
        if state.doubts.contains_key(&shard) {
            Err("the node's data directory may be an older copy")
        } else if state.admitted.contains(&peer) {
            Ok(())
        } else {
            Err("the node has started, and has not checked its data directory with this peer yet")
        }
    }

    /// Why a shard's replica is held back, if it is.
    #[must_use]
    pub fn doubt(&self, shard: ShardId) -> Option<Doubt> {
        self.state.read().doubts.get(&shard).copied()
    }

    /// The shards whose replicas are suspect.
    #[must_use]
    pub fn suspects(&self) -> BTreeSet<ShardId> {
        let state = self.state.read();
        let suspects = state.doubts.iter().filter(|(_, it)| **it == Doubt::Suspect);
        suspects.map(|(shard, _)| *shard).collect()
    }

    /// Lets a replica open: it is bound by all that it may have forgotten.
    pub fn clear(&self, shard: ShardId) {
        self.state.write().doubts.remove(&shard);
        self.changes.send_replace(());
    }

    /// How old the directory was at the start; none before the check has begun.
    #[must_use]
    pub fn age_seconds(&self) -> Option<u64> {
        Some(self.state.read().start.as_ref()?.age_seconds)
    }

    /// If this process has found the directory suspect: the highest epoch that anybody has reported of it.
    #[must_use]
    pub fn finding(&self) -> Option<u64> {
        let state = self.state.read();
        state.is_found.then_some(state.reported_epoch)
    }

    /// The highest epoch that each peer has told.
    #[must_use]
    pub fn seen_epochs(&self) -> BTreeMap<u64, u64> {
        let state = self.state.read();
        let seen = state.start.as_ref().map(|start| start.seen_epochs.clone());
        seen.unwrap_or_default()
    }

    /// The directory's epoch; 0 until this process has written one.
    #[must_use]
    pub fn epoch(&self) -> u64 {
        self.state.read().epoch
    }

    /// Notes an epoch that is on disk.
    pub fn set_epoch(&self, epoch: u64) {
        self.state.write().epoch = epoch;
    }

    /// Wakes when a replica is held back or let go.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::types::Vote;

    const SHARD: ShardId = ShardId(1);
    const ACKNOWLEDGED: pb::Acknowledged = pb::Acknowledged {
        shard: 1,
        term: 4,
        index: 10,
    };

    fn ends(term: u64, reach: Option<u64>) -> Ends {
        Ends {
            vote: Some(Vote::new_committed(term, 2)),
            reach,
            end: None,
        }
    }

    /// At epoch 5, without the acknowledged entry.
    fn started(awaits_operator: bool) -> CopyCheck {
        let check = CopyCheck::default();
        check.start(Start {
            ends: [(SHARD, ends(4, Some(9)))].into(),
            shards: [SHARD, ShardId(2)].into(),
            epoch: 5,
            awaits_operator,
            ..Start::default()
        });
        check.set_epoch(6);
        check
    }

    fn saw(seen_epoch: u64, acknowledged: &[pb::Acknowledged]) -> pb::Testimony {
        pb::Testimony {
            acknowledged: acknowledged.to_vec(),
            seen_epoch,
            epoch: 0,
        }
    }

    #[test]
    fn a_replica_that_lacks_what_it_acknowledged_is_found_and_no_other() {
        for older in [
            Ends::default(),
            ends(3, Some(99)),
            ends(4, None),
            ends(4, Some(9)),
        ] {
            assert!(is_forgotten(&ACKNOWLEDGED, &older), "{older:?}");
        }
        for right in [ends(4, Some(10)), ends(4, Some(11)), ends(5, Some(9))] {
            assert!(!is_forgotten(&ACKNOWLEDGED, &right), "{right:?}");
        }
    }

    #[test]
    fn each_peer_is_judged_once_and_a_late_one_can_hold_all_replicas_back() {
        for late in [saw(5, &[ACKNOWLEDGED]), saw(6, &[])] {
            let check = started(false);
            assert_eq!(check.testify(2, Vec::new()).unwrap().epoch, 0);
            check.judge(2, "two", &saw(5, &[]));
            assert_eq!(check.testify(2, Vec::new()).unwrap().epoch, 6);
            assert!(check.admits(2, SHARD).is_ok() && check.admits(3, SHARD).is_err());
            // This process has told it both.
            check.judge(2, "two", &saw(6, &[ACKNOWLEDGED]));
            assert_eq!(check.finding(), None);

            check.judge(3, "three", &late);
            assert_eq!(check.suspects(), [SHARD, ShardId(2)].into());
            assert!(check.admits(2, SHARD).is_err());
            check.clear(SHARD);
            check.judge(4, "four", &late);
            assert!((2..=4).all(|peer| check.admits(peer, SHARD).is_ok()));
        }
    }

    #[test]
    fn the_operator_lets_replicas_open_or_makes_them_suspect() {
        for (seen, doubt) in [(5, None), (6, Some(Doubt::Suspect))] {
            let check = started(true);
            assert_eq!(check.doubt(SHARD), Some(Doubt::Unconfirmed));
            check.judge_by_operator(seen);
            assert_eq!(check.doubt(SHARD), doubt);
        }
    }
}
