//! Log entries that outlive their log, because bodies in them are alive.
//!
//! A message's body is written once, with its log entry, and stays there. When the log is purged, the entries
//! that the current snapshot refers to are left out; later snapshots say which of them may go too. Raft
//! knows nothing of it: for Raft they are purged.
//!
//! Invariant: an entry is deleted only if no body in it was alive in the state that the current snapshot
//! holds. What has died since is dead for good: whoever restores the snapshot has the entries after it
//! applied before it needs a body.

use parking_lot::Mutex;

use super::{entry_ranges::EntryRanges, family::Family, log_entry, op::Op};
use lockstep_model::{LogIndex, ShardId};

/// Most gaps that are deleted anew at the first snapshot after a start, in case that a crash kept them from
/// being deleted: more would cost more than what may be left in them.
const MAX_GAPS: usize = 4_096;

/// See the module. One for each shard, shared by its log and its machine.
#[derive(Debug, Default)]
pub(crate) struct KeptEntries {
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// What the current snapshot refers to.
    alive: EntryRanges,
    /// The last entry that this snapshot covers. For a moment, a newer snapshot can be on disk.
    covers: Option<u64>,
    /// Up to where the log is purged.
    purged: Option<u64>,
    /// True once a snapshot was made since the start.
    swept: bool,
    /// True if some came from another replica, and so are in a family of their own.
    received: bool,
}

impl KeptEntries {
    /// The log is purged up to here, as it is opened.
    pub(crate) fn opened(&self, purged: Option<u64>) {
        self.state.lock().purged = purged;
    }

    /// The machine was restored from the current snapshot, which refers to these entries; `received` if some
    /// came with a snapshot.
    pub(crate) fn restored(&self, covers: Option<u64>, alive: &[LogIndex], received: bool) {
        let mut state = self.state.lock();
        state.covers = covers;
        state.alive = EntryRanges::of(alive);
        state.received = received;
    }

    /// A new snapshot refers to these entries. Gives the changes that delete what is not needed any more.
    pub(crate) fn snapshot(
        &self,
        shard: ShardId,
        covers: Option<u64>,
        alive: &[LogIndex],
    ) -> Vec<Op> {
        let alive = EntryRanges::of(alive);
        let mut state = self.state.lock();
        if covers < state.covers {
            // A later one was received meanwhile.
            return Vec::new();
        }
        state.covers = covers;
        let dead = state.purged.map_or_else(Vec::new, |purged| {
            let all = if state.swept {
                Vec::new()
            } else {
                alive.gaps(0, purged)
            };
            if all.is_empty() || all.len() > MAX_GAPS {
                state.alive.without(&alive, purged)
            } else {
                all
            }
        });
        state.swept = true;
        state.alive = alive;
        let families = match state.received {
            true => [Family::Log, Family::Body].as_slice(),
            false => &[Family::Log],
        };
        let families = families.iter();
        let ops = families.flat_map(|family| dead.iter().map(|run| delete(*family, shard, *run)));
        ops.collect()
    }

    /// The log is purged up to `last`: gives the changes that delete the rest of it from `first` on.
    pub(crate) fn purge(&self, shard: ShardId, first: u64, last: u64) -> Vec<Op> {
        let mut state = self.state.lock();
        state.purged = Some(last);
        let gaps = state.alive.gaps(first, last).into_iter();
        gaps.map(|run| delete(Family::Log, shard, run)).collect()
    }

    /// The entries after one that a snapshot up to `last` needs. None while only an older snapshot's are known.
    pub(crate) fn after(&self, index: u64, last: u64) -> Option<Vec<u64>> {
        let state = self.state.lock();
        let alive = state.alive.iter_from(index.saturating_add(1));
        (state.covers >= Some(last)).then(|| alive.take_while(|index| *index <= last).collect())
    }
}

fn delete(family: Family, shard: ShardId, (from, to): (u64, u64)) -> Op {
    Op::DeleteRange(
        family,
        log_entry::key(shard, from).to_vec(),
        log_entry::key_after(shard, to),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_never_sent_with_the_entries_of_an_older_one() {
        let (kept, shard) = (KeptEntries::default(), ShardId(1));
        kept.restored(Some(10), &[LogIndex(5)], false);
        assert_eq!(kept.after(0, 20), None);
        kept.snapshot(shard, Some(20), &[LogIndex(5), LogIndex(15)]);
        assert_eq!(kept.after(0, 20), Some(vec![5, 15]));
        assert_eq!(kept.after(0, 10), Some(vec![5]));

        kept.restored(Some(40), &[LogIndex(35)], true);
        kept.snapshot(shard, Some(30), &[]);
        assert_eq!(kept.after(0, 40), Some(vec![35]));
    }
}
