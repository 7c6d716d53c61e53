//! Keeps one replica's log within its bytes: decides when a snapshot is made and what is purged.
//!
//! Raft makes snapshots by the number of entries, and an entry may have a mebibyte; so bytes are looked at
//! here, and all that is purged is purged by hand. Half of a log's share may have come since the last
//! snapshot, and the last half of it is kept for followers that lag. One that lags by more is to be sent the
//! snapshot: see [`crate::raft::log_floor`]. A snapshot is also due when as many bytes of bodies have died: consuming
//! adds little to the log, and only a new snapshot releases them.
//!
//! The share is for bursts. Every [`TURN`], dead data and the log's older part are cut down to a *slack* that follows
//! the size of the state, so a shard that has fallen idle gives its space back. A leader still keeps what a follower lacks.
//!
//! Invariant: what a log has beyond its share is only what is written while a snapshot is made, or cannot be
//! made.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use lockstep_model::Machine;
use openraft::{ServerState, async_runtime::WatchReceiver as _};
use parking_lot::Mutex;

use super::Group;
use crate::{
    process::long_lock::LongRwLock,
    raft::{log_floor::LogFloor, types::LogId},
    storage::{Level, LogUse, SnapshotUse, Space, migration::first_entries},
};

/// How many entries that a snapshot covers are kept for slow followers, as a share of the distance
/// between snapshots.
const KEPT_SHARE: u64 = 2;
/// As a share of what may be kept: less is not worth a purge.
const PURGE_SHARE: u64 = 8;
/// How long after a snapshot that led to nothing another one is tried: each encodes the whole state.
const RETRY: Duration = Duration::from_secs(5);
/// How often a replica is cut down to its slack. Entries are kept for at least this long, which outlasts an election.
const TURN: Duration = Duration::from_secs(20);
/// The slack is so many bytes, plus a fraction of the live bytes: sending a snapshot to a follower that has missed more
/// costs at most that many times as much as sending it the log.
const MIN_SLACK_BYTES: u64 = 1 << 20;
const SLACK_SHARE: u64 = 8;

/// See the module.
pub struct LogKeeper {
    /// The log.
    pub log: LogUse,
    snapshots: SnapshotUse,
    floor: Arc<LogFloor>,
    snapshot_entries: u64,
    tried: Mutex<Option<Tried>>,
    /// When the last turn was, and what was applied then.
    turn: Mutex<(Instant, Option<u64>)>,
    asking: Arc<AtomicBool>,
}

/// The last snapshot that was asked for.
#[derive(Clone, Copy, Debug)]
struct Tried {
    /// The snapshot that there was.
    present: Option<u64>,
    at: Instant,
}

/// What a log may have.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// Bytes.
    share: u64,
    /// Entries between snapshots.
    entries: u64,
}

/// What is known of a log.
#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    /// Of all entries.
    bytes: u64,
    /// Of those that no snapshot covers.
    bytes_since: u64,
    /// Of bodies that only the snapshot still needs.
    dead_bodies: u64,
    /// The last index that is to go for half of the share to stay.
    surplus: Option<u64>,
    /// The last index that the snapshot covers.
    snapshot: Option<u64>,
    /// The last index that was purged.
    purged: Option<u64>,
    /// The last index that was applied.
    applied: Option<u64>,
    /// A snapshot is on its way to a follower, which will want the log after it.
    sending: bool,
    /// The last snapshot could not be written.
    failed: bool,
    /// Set while the log still has the entries of a migration.
    migrated: Option<Migrated>,
    /// What is beyond the slack, if it is time for a turn.
    excess: Excess,
}

/// How far a replica has got with the state in the [first entries](first_entries) of its log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Migrated {
    /// Its last piece is yet to be applied.
    Partial,
    /// It is in the machine.
    Applied,
    /// A snapshot has it.
    Covered,
}

impl Migrated {
    /// By the entries that the members are from, and that were last applied, covered and purged.
    fn of([members, applied, snapshot, purged]: [Option<LogId>; 4]) -> Option<Self> {
        let has_state = |id: Option<LogId>| id.is_some_and(|id| !first_entries::is_partial(&id));
        if !members.is_some_and(|id| first_entries::is_one(&id)) || has_state(purged) {
            None
        } else if has_state(snapshot) {
            Some(Self::Covered)
        } else if has_state(applied) {
            Some(Self::Applied)
        } else {
            Some(Self::Partial)
        }
    }
}

/// What a replica keeps beyond its slack.
#[derive(Clone, Copy, Debug, Default)]
struct Excess {
    /// A new snapshot would free more than the slack.
    snapshot: bool,
    /// The last index that is to go.
    log: Option<u64>,
}

/// What to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Steps {
    /// A snapshot that is being sent is not to hold up a new one any longer.
    overrule: bool,
    /// A snapshot is due.
    snapshot: bool,
    /// Purge up to here.
    purge: Option<u64>,
}

fn decide(limits: Limits, seen: Seen) -> Steps {
    let overrule = seen.sending && seen.bytes > limits.share;
    if seen.sending && !overrule {
        return Steps::default();
    }
    if let Some(migrated) = seen.migrated {
        return Steps {
            overrule,
            snapshot: migrated == Migrated::Applied,
            purge: seen.snapshot.filter(|_| migrated == Migrated::Covered),
        };
    }
    let kept = limits.entries / KEPT_SHARE;
    let purge = seen.snapshot.and_then(|snapshot| {
        let by_entries = snapshot.saturating_sub(kept);
        let upto = seen.surplus.unwrap_or(0).max(by_entries).min(snapshot);
        let gone = seen.purged.unwrap_or(0);
        let many = upto.saturating_sub(gone) >= (kept / PURGE_SHARE).max(1);
        let large = seen
            .surplus
            .is_some_and(|_| seen.bytes > limits.share / 2 + limits.share / 2 / PURGE_SHARE);
        (upto > gone && (many || large)).then_some(upto)
    });
    let excess = seen.excess.log.min(seen.snapshot);
    let purge = purge.max(excess.filter(|_| excess > seen.purged));
    let is_large = seen.bytes_since.max(seen.dead_bodies) > limits.share / 2;
    Steps {
        overrule,
        snapshot: (seen.failed || is_large || seen.excess.snapshot) && seen.applied > seen.snapshot,
        purge,
    }
}

impl LogKeeper {
    /// Of a replica whose snapshots are at most so many entries apart.
    #[must_use]
    pub fn new(
        log: LogUse,
        snapshots: SnapshotUse,
        floor: Arc<LogFloor>,
        snapshot_entries: u64,
    ) -> Self {
        Self {
            log,
            snapshots,
            floor,
            snapshot_entries,
            tried: Mutex::default(),
            turn: Mutex::new((Instant::now(), None)),
            asking: Arc::default(),
        }
    }

    /// The bytes of the entries after one index, up to and including another.
    #[must_use]
    pub fn bytes_between(&self, after: Option<u64>, last: Option<u64>) -> u64 {
        let later = self.log.bytes_above(last);
        self.log.bytes_above(after).saturating_sub(later)
    }

    /// Looks at the log, and asks Raft for what is to be done. `replicas` share what the node's logs may have.
    pub fn look(
        &self,
        raft: &Group,
        machine: &LongRwLock<Machine>,
        space: &Space,
        replicas: usize,
    ) {
        let limits = Limits {
            share: self.share(space, replicas),
            entries: self.snapshot_entries,
        };
        let (mut seen, leads) = self.see(raft, limits);
        let kept = self.snapshots.live_bytes();
        if kept > limits.share / 2 {
            seen.dead_bodies = kept.saturating_sub(machine.read().live_bytes());
        }
        seen.excess = self.excess(raft, machine, &seen).unwrap_or_default();
        let mut steps = decide(limits, seen);
        if steps.snapshot {
            steps.snapshot = self.may_try(seen.snapshot);
        }
        if steps.overrule || steps.snapshot {
            self.snapshots.overrule();
        }
        self.ask(raft, steps, leads);
    }

    /// Asks for a new snapshot at once, and for the log to be purged up to an index as far as a snapshot covers it: then
    /// a damaged snapshot or entry is no longer needed.
    pub fn renew(&self, raft: &Group, purge: Option<u64>) {
        let (present, leads) = {
            let metrics = raft.metrics();
            let metrics = metrics.borrow_watched();
            let present = metrics.snapshot.as_ref().map(|id| id.index);
            (present, metrics.state == ServerState::Leader)
        };
        self.snapshots.overrule();
        let steps = Steps {
            overrule: true,
            snapshot: true,
            purge: purge.min(present),
        };
        self.ask(raft, steps, leads);
    }

    /// What is beyond the slack; none between turns.
    fn excess(&self, raft: &Group, machine: &LongRwLock<Machine>, seen: &Seen) -> Option<Excess> {
        let old = {
            let mut turn = self.turn.lock();
            if turn.0.elapsed() < TURN {
                return None;
            }
            std::mem::replace(&mut *turn, (Instant::now(), seen.applied)).1
        };
        let live = machine.read().live_bytes();
        let slack = MIN_SLACK_BYTES + live / SLACK_SHARE;
        let dead = self.snapshots.live_bytes().saturating_sub(live);
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let matched = metrics.replication.iter().flat_map(|all| all.values());
        let matched = matched.map(|id| id.as_ref().map(|id| id.index));
        Some(Excess {
            snapshot: dead > slack || seen.bytes_since > slack + self.snapshots.bytes(),
            log: matched.fold(old.min(self.log.surplus(slack)), Ord::min),
        })
    }

    /// A log may be as large as its snapshot, so that snapshots cost no more than twice what is written, however large
    /// the state grows. Half of it also holds the [spacing](SnapshotUse::spacing) of snapshots. While the disk is low the
    /// log is to take no more than the snapshot that would free it.
    fn share(&self, space: &Space, replicas: usize) -> u64 {
        let share = space.budget().share(replicas);
        match space.level() {
            Level::Ample => {
                let spaced = self.snapshots.spacing(space).saturating_mul(2);
                share.max(self.snapshots.bytes()).max(spaced)
            }
            Level::Low | Level::Full => {
                let least = space.budget().share(usize::MAX);
                self.snapshots.bytes().saturating_mul(2).clamp(least, share)
            }
        }
    }

    fn see(&self, raft: &Group, limits: Limits) -> (Seen, bool) {
        let metrics = raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: &Option<LogId>| id.as_ref().map(|id| id.index);
        let snapshot = index(&metrics.snapshot);
        let bytes = self.log.bytes();
        let seen = Seen {
            bytes,
            bytes_since: self.log.bytes_above(snapshot),
            dead_bodies: 0,
            surplus: self.log.surplus(limits.share / 2),
            snapshot,
            purged: index(&metrics.purged),
            applied: index(&metrics.last_applied),
            sending: self.snapshots.is_sending(),
            failed: self.snapshots.has_failed(),
            migrated: Migrated::of([
                *metrics.membership_config.log_id(),
                metrics.last_applied,
                metrics.snapshot,
                metrics.purged,
            ]),
            excess: Excess::default(),
        };
        (seen, metrics.state == ServerState::Leader)
    }

    /// Not again at once if the last one led to nothing.
    fn may_try(&self, present: Option<u64>) -> bool {
        let now = Instant::now();
        let mut tried = self.tried.lock();
        if tried.is_some_and(|last| last.present == present && now < last.at + RETRY) {
            return false;
        }
        *tried = Some(Tried { present, at: now });
        true
    }

    /// Off the caller's path: Raft's own queue may be full.
    fn ask(&self, raft: &Group, steps: Steps, leads: bool) {
        if (!steps.snapshot && steps.purge.is_none()) || self.asking.swap(true, Ordering::AcqRel) {
            return;
        }
        let (raft, asking) = (raft.clone(), Arc::clone(&self.asking));
        let floor = Arc::clone(&self.floor);
        tokio::spawn(async move {
            // Errors mean that the replica has stopped, which its node finds by itself.
            if let Some(upto) = steps.purge {
                let _ = raft.trigger().purge_log(upto).await;
                // After Raft knows, so that those who are below find the snapshot instead.
                if leads {
                    floor.raise(upto);
                }
            }
            if steps.snapshot {
                let _ = raft.trigger().snapshot().await;
            }
            asking.store(false, Ordering::Release);
        });
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::NodeId;

    use super::*;
    use crate::raft::types::{Membership, Vote};

    const LIMITS: Limits = Limits {
        share: 1_000,
        entries: 100,
    };

    /// A log of entries of ten bytes each, of which a snapshot covers some.
    fn log(purged: u64, snapshot: Option<u64>, last: u64) -> Seen {
        let bytes = |above: u64| (last - above) * 10;
        let too_much = bytes(purged).saturating_sub(LIMITS.share / 2);
        Seen {
            bytes: bytes(purged),
            bytes_since: bytes(snapshot.unwrap_or(purged)),
            dead_bodies: 0,
            surplus: (too_much > 0).then(|| purged + too_much.div_ceil(10)),
            snapshot,
            purged: Some(purged),
            applied: Some(last),
            sending: false,
            failed: false,
            migrated: None,
            excess: Excess::default(),
        }
    }

    #[test]
    fn an_excess_goes_as_far_as_a_snapshot_covers_it() {
        let steps = |purged, snapshot, sending| {
            let excess = Excess {
                snapshot: true,
                log: Some(20),
            };
            let seen = Seen {
                excess,
                sending,
                ..log(purged, snapshot, 30)
            };
            let steps = decide(LIMITS, seen);
            (steps.snapshot, steps.purge)
        };
        assert_eq!(steps(0, None, false), (true, None));
        assert_eq!(steps(0, Some(10), false), (true, Some(10)));
        assert_eq!(steps(10, Some(30), false), (false, Some(20)));
        assert_eq!(steps(20, Some(30), false), (false, None));
        assert_eq!(steps(0, Some(10), true), (false, None));
    }

    #[test]
    fn the_entries_of_a_migration_go_as_soon_as_they_are_applied() {
        let old = LogId::new(Vote::new(1, 1).leader_id, 9);
        let entries = first_entries::make(old, NodeId(1), Membership::default(), &[]).unwrap();
        let (partial, whole) = (entries[0].log_id.leader_id, entries[1].log_id.leader_id);
        // The last piece is at 60, so the log has more than half of its share before that.
        let id = |index| match index {
            0..60 => LogId::new(partial, index),
            60 => LogId::new(whole, index),
            _ => LogId::new(Vote::new(3, 1).leader_id, index),
        };
        let steps = |purged, snapshot, last| {
            let ids = [Some(0), Some(last), snapshot, Some(purged)];
            let migrated = Migrated::of(ids.map(|index| index.map(id)));
            let steps = decide(
                LIMITS,
                Seen {
                    migrated,
                    ..log(purged, snapshot, last)
                },
            );
            (steps.snapshot, steps.purge)
        };
        assert_eq!(steps(0, None, 0), (false, None));
        assert_eq!(steps(0, None, 59), (false, None));
        assert_eq!(steps(0, None, 60), (true, None));
        assert_eq!(steps(0, Some(0), 61), (true, None));
        assert_eq!(steps(0, Some(61), 62), (false, Some(61)));
        assert_eq!(steps(61, Some(61), 62), (false, None));
    }

    #[test]
    fn half_of_the_share_may_come_before_a_snapshot() {
        assert_eq!(decide(LIMITS, log(0, None, 50)), Steps::default());
        let due = decide(LIMITS, log(0, None, 51));
        assert_eq!((due.snapshot, due.purge), (true, None));
        assert!(!decide(LIMITS, log(0, Some(40), 90)).snapshot);
        assert!(decide(LIMITS, log(0, Some(40), 91)).snapshot);
        let nothing_new = Seen {
            applied: Some(40),
            ..log(0, Some(40), 200)
        };
        assert!(!decide(LIMITS, nothing_new).snapshot);
        let drained = Seen {
            dead_bodies: 501,
            ..log(0, Some(40), 41)
        };
        assert!(decide(LIMITS, drained).snapshot);
        let failed = Seen {
            failed: true,
            ..log(0, Some(40), 41)
        };
        assert!(decide(LIMITS, failed).snapshot, "it is tried again");
    }

    #[test]
    fn the_last_half_is_kept_and_what_no_snapshot_covers() {
        assert_eq!(
            decide(LIMITS, log(0, Some(50), 55)).purge,
            None,
            "not worth it"
        );
        assert_eq!(decide(LIMITS, log(0, Some(50), 60)).purge, Some(10));
        assert_eq!(decide(LIMITS, log(0, Some(50), 120)).purge, Some(50));
        assert_eq!(decide(LIMITS, log(50, Some(50), 120)).purge, None);
    }

    #[test]
    fn entries_bound_what_is_kept_where_they_are_small() {
        let small = Seen {
            bytes: 300,
            bytes_since: 10,
            dead_bodies: 0,
            surplus: None,
            snapshot: Some(300),
            purged: Some(200),
            applied: Some(310),
            sending: false,
            failed: false,
            migrated: None,
            excess: Excess::default(),
        };
        assert_eq!(decide(LIMITS, small).purge, Some(250));
        let few = Seen {
            purged: Some(247),
            ..small
        };
        assert_eq!(
            decide(LIMITS, few).purge,
            None,
            "a few more are not worth it"
        );
    }

    #[test]
    fn a_snapshot_on_its_way_holds_all_that_up_within_the_share() {
        let sending = |last| Seen {
            sending: true,
            ..log(0, Some(40), last)
        };
        assert_eq!(decide(LIMITS, sending(100)), Steps::default());
        let steps = decide(LIMITS, sending(101));
        assert_eq!(
            steps,
            Steps {
                overrule: true,
                snapshot: true,
                purge: Some(40)
            }
        );
    }
}
