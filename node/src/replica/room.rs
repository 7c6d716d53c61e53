//! Whether a shard has the disk space and the memory to grow.
//!
//! Every voter stores what the leader accepts, so the leader goes by the room of a majority. One voter that is short
//! stops nothing, and a leader with plenty cannot fill up the followers that it needs for a quorum.
//!
//! Invariant: a follower refuses entries for lack of memory only while the other voters are a majority without it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU8, Ordering},
};

use lockstep_model::ShardId;
use openraft::async_runtime::WatchReceiver as _;

use super::Replica;
use crate::{
    process::memory::{Memory, MemoryUser},
    raft::config::MAX_UNAPPLIED_ENTRIES,
    storage::{Level, Space},
};

/// Installing a snapshot takes up to so many times its size in memory.
const SNAPSHOT_EXPANSION: u64 = 4;
/// openraft reads all committed entries into memory before it applies them. Only a follower that catches up comes near this.
const MAX_UNAPPLIED_BYTES: u64 = 32 << 20;
/// The same on a node that is nearly full, where all shards together may have less than that to spare.
const MAX_UNAPPLIED_BYTES_WHEN_FULL: u64 = 4 << 20;
const BEHIND: &str = "the follower has to apply its committed entries first";
const EXHAUSTED: &str =
    "the follower's memory is used up: give that node more memory, or raise its memory_mib";

/// What a node has left of disk space and memory, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Room {
    /// Plenty.
    Ample,
    /// Enough, as far as is known. The disk may be nearly full before the next report says so.
    #[default]
    Tight,
    /// Only small users of memory may grow.
    MemoryShort,
    /// Nothing must grow, for lack of memory.
    MemoryLow,
    /// Nothing must grow, for lack of disk space.
    DiskLow,
}

impl Room {
    /// This node's.
    #[must_use]
    pub fn of(space: &Space, memory: &Memory) -> Self {
        if space.level() != Level::Ample {
            Self::DiskLow
        } else if memory.is_low() {
            Self::MemoryLow
        } else if memory.is_short() {
            Self::MemoryShort
        } else if space.free() / 2 < space.budget().low {
            Self::Tight
        } else {
            Self::Ample
        }
    }

    /// True if something is refused.
    #[must_use]
    pub fn is_short(self) -> bool {
        self > Self::Tight
    }

    /// True if a user is so small that a shortage of memory does not stop it.
    #[must_use]
    pub fn spares(self, memory: &Memory, user: MemoryUser, tenant: Option<&str>) -> bool {
        match self {
            Self::Ample | Self::Tight | Self::MemoryShort => {
                memory.admits_of(user, tenant) || memory.has_reserve_for(user, tenant)
            }
            Self::MemoryLow => memory.has_reserve_for(user, tenant),
            Self::DiskLow => false,
        }
    }
}

/// What the health monitor last knew of a shard's other voters.
#[derive(Debug)]
pub struct VotersRoom {
    room: AtomicU8,
    can_spare_this: AtomicBool,
}

impl Default for VotersRoom {
    fn default() -> Self {
        Self {
            room: AtomicU8::new(Room::default() as u8),
            can_spare_this: AtomicBool::new(false),
        }
    }
}

impl VotersRoom {
    /// Takes in the other voters that answer: the room of each, and whether its memory is exhausted. `voters` counts
    /// all, this node included.
    pub fn update(&self, voters: usize, mut others: Vec<(Room, bool)>) {
        let majority = voters / 2 + 1;
        others.sort_unstable();
        let nth_best = |count: usize| Some(others.get(count.checked_sub(1)?)?.0);
        let room = match nth_best(majority) {
            Some(Room::Ample) => Room::Ample,
            Some(_) | None => nth_best(majority - 1).unwrap_or_default().max(Room::Tight),
        };
        self.room.store(room as u8, Ordering::Relaxed);
        let sound = others.iter().filter(|(_, is_exhausted)| !is_exhausted);
        self.can_spare_this
            .store(sound.count() >= majority, Ordering::Relaxed);
    }

    /// [`Room::Ample`] if they are a majority with plenty by themselves. Otherwise the room of those that a leader here
    /// needs for a majority.
    fn get(&self) -> Room {
        let stored = self.room.load(Ordering::Relaxed);
        let rooms = [
            Room::Ample,
            Room::MemoryShort,
            Room::MemoryLow,
            Room::DiskLow,
        ];
        let found = rooms.into_iter().find(|room| *room as u8 == stored);
        found.unwrap_or_default()
    }
}

impl Replica {
    /// The room by which this replica accepts growth while it leads.
    #[must_use]
    pub fn room(&self) -> Room {
        let others = self.voters_room.get();
        // As a follower it would store the same, so refusing until it has handed over would gain nothing.
        if others == Room::Ample && self.space.level() != Level::Full && !self.memory.is_exhausted()
        {
            return Room::Ample;
        }
        Room::of(&self.space, &self.memory).max(others)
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
        let most = match self.memory.is_high() {
            true => MAX_UNAPPLIED_BYTES_WHEN_FULL,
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
            && self.voters_room.can_spare_this.load(Ordering::Relaxed);
        refuses.then_some(EXHAUSTED)
    }

    /// The same for a snapshot of this size. A small one is taken: it may replace a large state.
    #[must_use]
    pub fn refuses_snapshot(&self, bytes: u64) -> Option<&'static str> {
        let free = self.memory.limit().saturating_sub(self.memory.used());
        self.lacks_memory()
            .filter(|_| bytes > free / SNAPSHOT_EXPANSION)
    }
}

#[cfg(test)]
mod tests {
    use lockstep_model::queue::id::QueueId;

    use super::{Room::*, *};

    fn judged(voters: usize, others: &[(Room, bool)]) -> (Room, bool) {
        let room = VotersRoom::default();
        room.update(voters, others.to_vec());
        (room.get(), room.can_spare_this.load(Ordering::Relaxed))
    }

    #[test]
    fn a_shard_has_the_room_of_its_best_majority() {
        let room = |voters, others: &[Room]| {
            let others: Vec<_> = others.iter().map(|room| (*room, false)).collect();
            judged(voters, &others).0
        };
        assert_eq!(room(3, &[Ample, Ample]), Ample);
        assert_eq!(room(3, &[DiskLow, Ample]), Tight, "the leader's own counts");
        assert_eq!(room(3, &[DiskLow, MemoryShort]), MemoryShort);
        assert_eq!(room(3, &[DiskLow, DiskLow]), DiskLow);
        assert_eq!(room(3, &[DiskLow]), DiskLow, "the third voter is down");
        assert_eq!(room(5, &[MemoryLow, Ample, Ample, Ample]), Ample);
        assert_eq!(room(5, &[MemoryLow, MemoryLow, Ample, DiskLow]), MemoryLow);
        assert_eq!(room(1, &[]), Tight);
    }

    #[test]
    fn a_follower_refuses_entries_only_if_a_quorum_is_left() {
        let (sound, exhausted) = ((Ample, false), (MemoryLow, true));
        assert!(judged(3, &[sound, sound]).1);
        assert!(!judged(3, &[sound, exhausted]).1);
        assert!(!judged(3, &[sound]).1);
        assert!(!judged(1, &[]).1);
    }

    #[test]
    fn only_a_drained_node_has_a_reserve_for_nearly_empty_users() {
        let [small, tiny] = [1, 2].map(|id| MemoryUser::Queue(QueueId(id)));
        let users = [tiny, small, MemoryUser::Locks];
        let spared = |percent: u64, gaps: u64| {
            let memory = Memory::with_gaps(percent, gaps, &[(small, 300 << 10), (tiny, 50 << 10)]);
            users.map(|user| MemoryLow.spares(&memory, user, None))
        };
        assert_eq!(spared(91, 15), [true, false, false]);
        assert_eq!(spared(93, 15), [false; 3], "the reserve shrinks");
        assert_eq!(spared(91, 3), [false; 3], "the node is really full");
        assert_eq!(spared(84, 15), [true, true, false], "others have no memory");
        assert_eq!(spared(80, 15), [false; 3], "they may be smaller");
    }
}
