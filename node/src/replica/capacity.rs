//! Whether a shard has the disk space and the memory to grow.
//!
//! Every voter stores what the leader accepts, so the leader goes by the room of a majority. One voter that is short
//! stops nothing, and a leader with plenty cannot fill up the followers that it needs for a quorum.
//!
//! Invariant: a follower refuses entries for lack of memory only while the other voters are a majority without it.

use std::{cmp::Reverse, sync::Arc};

use lockstep_model::ShardId;
use openraft::async_runtime::WatchReceiver as _;
use parking_lot::RwLock;

use super::Replica;
use crate::{
    process::{headroom::Headroom, memory::Memory},
    raft::config::MAX_UNAPPLIED_ENTRIES,
    storage::{Level, Space},
};

/// Installing a snapshot takes up to so many times its size in memory.
const SNAPSHOT_EXPANSION: u64 = 4;
/// openraft reads all committed entries into memory before it applies them. Only a follower that catches up comes near this.
const MAX_UNAPPLIED_BYTES: u64 = 32 << 20;
/// The same while memory is short, when all shards together may have less than that to spare.
const MAX_UNAPPLIED_BYTES_WHEN_SHORT: u64 = 4 << 20;
/// A voter's report is at most so many updates old.
const REPORT_AGE: usize = 4;
const BEHIND: &str = "the follower has to apply its committed entries first";
const EXHAUSTED: &str =
    "the follower's memory is used up: give that node more memory, or raise its memory_mib";

/// What a write is refused for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ShortResource {
    /// Disk space is short.
    Disk,
    /// Memory is short.
    Memory,
}

/// What a node has left, or a majority of a shard's voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FreeCapacity {
    /// For the state in memory.
    pub memory: Headroom,
    /// On the data volume.
    pub disk: Headroom,
    /// See [`Memory::is_exhausted`].
    pub is_exhausted: bool,
}

impl Default for FreeCapacity {
    fn default() -> Self {
        Self {
            memory: Headroom::UNKNOWN,
            disk: Headroom::UNKNOWN,
            is_exhausted: false,
        }
    }
}

impl FreeCapacity {
    /// This node's.
    #[must_use]
    pub fn of(space: &Space, memory: &Memory) -> Self {
        Self {
            memory: memory.headroom(),
            disk: space.headroom(),
            is_exhausted: memory.is_exhausted(),
        }
    }

    /// True if nothing is about to be refused.
    #[must_use]
    pub const fn is_ample(self) -> bool {
        self.memory.is_ample() && self.disk.is_ample()
    }

    /// What large users are refused for, if they are.
    #[must_use]
    pub const fn shortage(self) -> Option<ShortResource> {
        if self.disk.is_short() {
            Some(ShortResource::Disk)
        } else if self.memory.is_short() {
            Some(ShortResource::Memory)
        } else {
            None
        }
    }
}

/// What the health monitor last knew of a shard's other voters.
#[derive(Debug, Default)]
pub struct VotersCapacity(RwLock<OtherVoters>);

#[derive(Clone, Copy, Debug, Default)]
struct OtherVoters {
    /// Of those that a leader here needs for a majority.
    room: FreeCapacity,
    /// For each of these, true if the others are a majority that has it.
    have_ample_memory: bool,
    have_ample_disks: bool,
    are_not_exhausted: bool,
    /// What this node stored at the latest updates, the newest first.
    stored: [u64; REPORT_AGE],
}

impl VotersCapacity {
    /// Takes in the room of each other voter that answers. `voters` counts all, this node included, which has
    /// [`stored`](Memory::stored) so many bytes.
    pub fn update(&self, voters: usize, others: &[FreeCapacity], stored: u64) {
        let majority = voters / 2 + 1;
        let count = |has: fn(&FreeCapacity) -> bool| others.iter().filter(|it| has(it)).count();
        let needed = |of: fn(&FreeCapacity) -> Headroom| {
            let mut all: Vec<_> = others.iter().map(of).collect();
            all.sort_unstable_by_key(|it| Reverse(*it));
            let last = majority.checked_sub(2).and_then(|nth| all.get(nth));
            last.copied().unwrap_or(Headroom::UNKNOWN)
        };
        let (exhausted, sound) = (count(|it| it.is_exhausted), count(|it| !it.is_exhausted));
        let mut known = self.0.write();
        let mut recent = known.stored;
        recent.rotate_right(1);
        recent[0] = stored;
        *known = OtherVoters {
            stored: recent,
            room: FreeCapacity {
                memory: needed(|it| it.memory),
                disk: needed(|it| it.disk),
                is_exhausted: exhausted > 0 && sound + 1 < majority,
            },
            have_ample_memory: count(|it| it.memory.is_ample()) >= majority,
            have_ample_disks: count(|it| it.disk.is_ample()) >= majority,
            are_not_exhausted: sound >= majority,
        };
    }

    /// The room of the shard if this node leads it. Where the others have plenty, its own counts only if a write could end
    /// it: as a follower it would store the same, so refusing until it has handed over would gain nothing.
    fn with(&self, own: FreeCapacity, stored: u64, is_disk_full: bool) -> FreeCapacity {
        let others = *self.0.read();
        // They store the same, but their reports do not show the latest writes yet. A few of those can be huge.
        let unreported = stored.saturating_sub(others.stored.into_iter().min().unwrap_or(0));
        let expected = others.room.memory.less(unreported);
        let spares_memory = others.have_ample_memory && !expected.is_short() && !own.is_exhausted;
        FreeCapacity {
            memory: match spares_memory {
                true => expected,
                false => own.memory.min(others.room.memory),
            },
            disk: match others.have_ample_disks && !is_disk_full {
                true => others.room.disk,
                false => own.disk.min(others.room.disk),
            },
            is_exhausted: own.is_exhausted || others.room.is_exhausted,
        }
    }
}

impl Replica {
    /// The room by which this replica accepts growth while it leads.
    #[must_use]
    pub fn room(&self) -> FreeCapacity {
        let (own, stored) = (
            FreeCapacity::of(&self.space, &self.memory),
            self.memory.stored(),
        );
        let is_disk_full = self.space.level() == Level::Full;
        self.voters_capacity.with(own, stored, is_disk_full)
    }

    /// This node's memory.
    #[must_use]
    pub const fn node_memory(&self) -> &Arc<Memory> {
        &self.memory
    }

    /// Why this follower takes no entries, if so. It falls behind instead of being killed for its memory.
    #[must_use]
    pub fn refuses_entries(&self) -> Option<&'static str> {
        let [applied, committed] = {
            let metrics = self.raft.metrics();
            let metrics = metrics.borrow_watched();
            [metrics.last_applied, metrics.local_committed].map(|id| id.map(|id| id.index))
        };
        let most = match self.memory.headroom().is_short() {
            true => MAX_UNAPPLIED_BYTES_WHEN_SHORT,
            false => MAX_UNAPPLIED_BYTES,
        };
        let unapplied = committed.unwrap_or(0).saturating_sub(applied.unwrap_or(0));
        if unapplied > MAX_UNAPPLIED_ENTRIES
            || (applied < committed && self.keeper.bytes_between(applied, committed) > most)
        {
            return Some(BEHIND);
        }
        self.lacks_memory()
    }

    fn lacks_memory(&self) -> Option<&'static str> {
        // The meta shard is small, and the node needs its tables to forward requests.
        let refuses = self.memory.is_exhausted()
            && self.shard != ShardId::META
            && self.voters_capacity.0.read().are_not_exhausted;
        refuses.then_some(EXHAUSTED)
    }

    /// The same for a snapshot of this size. A small one is taken: it may replace a large state.
    #[must_use]
    pub fn refuses_snapshot(&self, bytes: u64) -> Option<&'static str> {
        let free = self.memory.limit().saturating_sub(self.memory.resident());
        self.lacks_memory()
            .filter(|_| bytes > free / SNAPSHOT_EXPANSION)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Its memory has a soft limit of 80 and a hard one of 90, and is exhausted at 100.
    const fn using(used: u64) -> FreeCapacity {
        FreeCapacity {
            memory: Headroom::new(used, 80, 90),
            disk: Headroom::new(0, 80, 90),
            is_exhausted: used >= 100,
        }
    }

    fn voters(count: usize, others: &[u64]) -> VotersCapacity {
        let (voters, others) = (VotersCapacity::default(), others.iter().copied().map(using));
        voters.update(count, &others.collect::<Vec<_>>(), 0);
        voters
    }

    #[test]
    fn a_shard_has_the_room_of_its_best_majority() {
        let room = |count, own, others: &[u64]| voters(count, others).with(using(own), 0, false);
        assert_eq!(
            room(3, 85, &[10, 20]),
            using(10),
            "the leader is not needed"
        );
        assert_eq!(room(3, 100, &[10, 20]), using(100), "but it must survive");
        assert_eq!(room(3, 85, &[10, 70]), using(85));
        assert_eq!(room(3, 10, &[95, 82]), using(82));
        assert_eq!(room(3, 10, &[100, 82]), using(82));
        assert_eq!(room(3, 10, &[100]), using(100), "the third voter is down");
        assert_eq!(room(5, 85, &[95, 10, 20, 30]), using(20));
        assert_eq!(room(5, 10, &[95, 85, 10, 88]), using(85));
        assert_eq!(room(1, 70, &[]), using(70));
    }

    #[test]
    fn writes_that_the_voters_have_not_reported_yet_count_for_them() {
        let voters = voters(3, &[10, 10]);
        let memory = |stored| voters.with(using(10 + stored), stored, false).memory;
        assert_eq!([30, 75].map(memory), [using(40).memory, using(85).memory]);
        for _ in 0..REPORT_AGE {
            voters.update(3, &[using(10), using(10)], 75);
        }
        assert_eq!(memory(75), using(10).memory, "they hold other shards");
    }

    #[test]
    fn a_follower_refuses_entries_only_if_a_quorum_is_left() {
        let is_spare = |count, others: &[u64]| voters(count, others).0.read().are_not_exhausted;
        assert!(is_spare(3, &[10, 95]));
        assert!(!is_spare(3, &[10, 100]) && !is_spare(3, &[10]) && !is_spare(1, &[]));
    }
}
