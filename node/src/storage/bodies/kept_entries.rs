//! Log entries that outlive their log, because bodies in them are alive.
//!
//! A message's body is written once, with its log entry, and stays there. When the log is purged, the entries
//! that the current snapshot refers to are left out; later snapshots say which of them may go too. Raft
//! knows nothing of it: for Raft they are purged. Those in which much has died are [trimmed](super::trim).
//!
//! Invariant: an entry is deleted only if no body in it was alive in the state that the current snapshot
//! holds, or in a later committed one. What has died since is dead for good: whoever restores the snapshot has the
//! entries after it applied before it needs a body. A [pin](super::pin) keeps more: all that was alive at its index.

use lockstep_model::{ShardId, live_bodies::LiveBodies};
use parking_lot::Mutex;

use super::{
    entry_ranges::EntryRanges,
    trim::{Referenced, Step, Trimmer},
};
use crate::storage::{
    database::{
        family::Family,
        op::Op,
        records::{ReadError, Records},
    },
    log::log_entry,
};

/// Fewer entries in a row are deleted one by one. A deleted range slows every later read of RocksDB, and scattered writes
/// to a cache would leave a hundred thousand of them at each snapshot.
const MIN_RANGE_ENTRIES: usize = 16;

/// The runs of entries that a new snapshot does not refer to any more.
#[derive(Debug, Default)]
pub(crate) struct Dead {
    log: Vec<(u64, u64)>,
    received: Vec<(u64, u64)>,
}

impl Dead {
    /// The changes that delete them. They take far more memory than the runs.
    pub(crate) fn into_ops(self, shard: ShardId) -> impl Iterator<Item = Op> {
        let (log, received) = (self.log.into_iter(), self.received.into_iter());
        let log = log.flat_map(move |run| delete_from_log(shard, run));
        log.chain(received.map(move |run| delete(Family::Body, shard, run)))
    }
}

/// See the module. One for each shard, shared by its log and its machine.
#[derive(Debug, Default)]
pub(crate) struct KeptEntries {
    state: Mutex<State>,
    /// Only the collector locks it, and before the state.
    trimmer: Mutex<Trimmer>,
}

#[derive(Debug, Default)]
struct State {
    /// What the current snapshot refers to.
    alive: EntryRanges,
    /// The last entry that this snapshot covers. For a moment, a newer snapshot can be on disk.
    covers: Option<u64>,
    /// Up to where the log is purged.
    purged: Option<u64>,
    /// The bodies of that snapshot, until the trimmer takes them.
    referenced: Option<Referenced>,
    /// True if some came from another replica, and so are in a family of their own.
    received: bool,
    /// True if an entry was written anew since the last snapshot, so that the trimmer has to examine it again.
    is_rewritten: bool,
    /// True once the replica is being deleted: the same keys may soon be those of another.
    closed: bool,
    /// The indexes of the states that backups read.
    pins: Vec<u64>,
}

impl State {
    /// Up to where entries must stay as they are. A pin needs nothing until the snapshot is newer than it: an older
    /// snapshot has all of the pin's bodies that it covers.
    fn pinned(&self) -> Option<u64> {
        let pins = self.pins.iter().copied();
        pins.filter(|pin| Some(*pin) < self.covers).max()
    }

    /// The purged entries that may be deleted if only these stay alive.
    fn dead(&self, alive: &EntryRanges) -> Dead {
        let Some(purged) = self.purged else {
            return Dead::default();
        };
        let unpinned = |runs: Vec<_>| runs.into_iter().filter_map(|run| self.unpinned(run));
        let log = self.alive.without_exactly(alive, purged, MIN_RANGE_ENTRIES);
        let received = self.received.then(|| self.alive.without(alive, purged));
        Dead {
            log: unpinned(log).collect(),
            received: unpinned(received.unwrap_or_default()).collect(),
        }
    }

    /// The part of a run of entries that may be deleted.
    fn unpinned(&self, (from, to): (u64, u64)) -> Option<(u64, u64)> {
        let first = self.pinned().map_or(0, |pin| pin.saturating_add(1));
        (first <= to).then_some((from.max(first), to))
    }
}

impl KeptEntries {
    /// Keeps the bodies that are alive at this index, which no snapshot may have passed yet.
    pub(super) fn pin(&self, index: u64) {
        self.state.lock().pins.push(index);
    }

    /// Undoes one [`Self::pin`].
    pub(super) fn unpin(&self, index: u64) {
        let mut state = self.state.lock();
        if let Some(at) = state.pins.iter().position(|pin| *pin == index) {
            state.pins.swap_remove(at);
        }
    }

    /// True if the current snapshot is newer than this index.
    pub(super) fn has_passed(&self, index: u64) -> bool {
        Some(index) < self.state.lock().covers
    }

    /// The log is purged up to here, as it is opened.
    pub(crate) fn opened(&self, purged: Option<u64>) {
        self.state.lock().purged = purged;
    }

    /// The machine was restored from the current snapshot, which refers to these bodies; `received` if some
    /// came with a snapshot.
    pub(crate) fn restored(&self, covers: Option<u64>, bodies: LiveBodies, received: bool) {
        let alive = EntryRanges::of(bodies.entries());
        let mut state = self.state.lock();
        state.covers = covers;
        state.alive = alive;
        state.received = received;
        state.referenced = Some(Referenced {
            covers,
            bodies,
            is_restored: true,
        });
    }

    /// Of the entries up to an index, only these bodies are alive on the leader: the trimmer is to remove the others.
    pub(crate) fn release(&self, up_to: u64, bodies: LiveBodies) {
        self.state.lock().referenced = Some(Referenced {
            covers: Some(up_to),
            bodies,
            is_restored: true,
        });
    }

    /// Entries have come for a snapshot, which may never be installed.
    pub(crate) fn received(&self) {
        self.state.lock().received = true;
    }

    /// The replica is about to be deleted: nothing is trimmed any more.
    pub(crate) fn close(&self) {
        self.state.lock().closed = true;
    }

    /// A new snapshot refers to these bodies. Gives what is not needed any more. Takes time for each of them.
    pub(crate) fn snapshot(&self, covers: Option<u64>, bodies: LiveBodies) -> Dead {
        let alive = EntryRanges::of(bodies.entries());
        let mut state = self.state.lock();
        if covers < state.covers {
            // A later one was received meanwhile.
            return Dead::default();
        }
        state.covers = covers;
        let dead = state.dead(&alive);
        state.alive = alive;
        // What a pin keeps now, the trimmer finds when it examines all entries anew.
        let is_restored = std::mem::take(&mut state.is_rewritten)
            || state.pinned().is_some()
            || state.referenced.as_ref().is_some_and(|it| it.is_restored);
        state.referenced = Some(Referenced {
            covers,
            bodies,
            is_restored,
        });
        dead
    }

    /// The log is purged up to `last`: gives the changes that delete the rest of it from `first` on.
    pub(crate) fn purge(&self, shard: ShardId, first: u64, last: u64) -> Vec<Op> {
        let mut state = self.state.lock();
        state.purged = Some(last);
        let gaps = state.alive.gaps(first, last).into_iter();
        let gaps = gaps.filter_map(|run| state.unpinned(run));
        gaps.flat_map(|run| delete_from_log(shard, run)).collect()
    }

    /// Examines the next entries for trimming. Blocks.
    ///
    /// # Errors
    /// As [`Trimmer::step`].
    pub(in crate::storage) fn trim(
        &self,
        records: &Records,
        shard: ShardId,
        step: &mut Step,
    ) -> Result<(), ReadError> {
        let mut trimmer = self.trimmer.lock();
        let referenced = {
            let mut state = self.state.lock();
            // Until then the trimmer goes by an older snapshot, which has all that a pin needs.
            let is_free = state.pinned().is_none();
            state.referenced.take_if(|_| is_free)
        };
        if let Some(referenced) = referenced {
            trimmer.follow(referenced);
        }
        trimmer.step(records, shard, step)
    }

    /// Has `submit` hand the changes of a step to the writer, without those that would bring back a deleted entry. No
    /// snapshot comes in between, so whatever one deletes later is deleted after them.
    pub(in crate::storage) fn submit<T>(
        &self,
        mut ops: Vec<Op>,
        submit: impl FnOnce(Vec<Op>) -> T,
    ) -> T {
        let state = self.state.lock();
        ops.retain(|op| match op {
            _ if state.closed => false,
            Op::Put(_, key, _) => log_entry::index_of(key).is_ok_and(|index| {
                // One beyond the snapshot has come for the next, and no snapshot has deleted it.
                state.alive.contains(index)
                    || Some(index) > state.covers
                    || Some(index) <= state.pinned()
            }),
            Op::DeleteRange(..) => true,
        });
        submit(ops)
    }

    /// Has `submit` hand a copy of an entry to the writer, unless the replica is being deleted.
    pub(in crate::storage) fn rewrite<T>(&self, submit: impl FnOnce() -> T) -> Option<T> {
        let mut state = self.state.lock();
        state.is_rewritten = true;
        (!state.closed).then(submit)
    }

    /// True if the current snapshot refers to an entry.
    pub(crate) fn is_alive(&self, index: u64) -> bool {
        self.state.lock().alive.contains(index)
    }

    /// The entries that the current snapshot refers to.
    pub(crate) fn alive(&self) -> EntryRanges {
        self.state.lock().alive.clone()
    }

    /// The entries after one that a snapshot up to `last` needs. None while only an older snapshot's are known.
    pub(crate) fn after(&self, index: u64, last: u64) -> Option<Vec<u64>> {
        let state = self.state.lock();
        let alive = state.alive.iter_from(index.saturating_add(1));
        (state.covers >= Some(last)).then(|| alive.take_while(|index| *index <= last).collect())
    }
}

fn delete_from_log(shard: ShardId, (from, to): (u64, u64)) -> impl Iterator<Item = Op> {
    let is_range = (from..=to).nth(MIN_RANGE_ENTRIES - 1).is_some();
    let single = (from..=to).take_while(move |_| !is_range);
    let runs = single.map(|index| (index, index));
    let runs = runs.chain(is_range.then_some((from, to)));
    runs.map(move |run| delete(Family::Log, shard, run))
}

fn delete(family: Family, shard: ShardId, (from, to): (u64, u64)) -> Op {
    Op::DeleteRange(
        family,
        log_entry::key(shard, from).to_vec(),
        log_entry::key_after(shard, to),
    )
}

#[cfg(test)]
pub(in crate::storage) mod tests {
    use lockstep_model::{LogIndex, body::BodyRef};

    use super::*;

    /// The first body of each of these entries.
    pub(in crate::storage) fn bodies_in(entries: &[u64]) -> LiveBodies {
        let body = |index: &u64| BodyRef {
            index: LogIndex(*index),
            ..BodyRef::default()
        };
        entries.iter().map(body).collect()
    }

    #[test]
    fn scattered_entries_are_deleted_one_by_one_and_a_long_run_at_once() {
        let (kept, shard) = (KeptEntries::default(), ShardId(1));
        let deleted = |runs: &[(u64, u64)]| -> Vec<Op> {
            let runs = runs.iter();
            runs.map(|run| delete(Family::Log, shard, *run)).collect()
        };
        let alive: Vec<_> = [2, 3, 30].into_iter().chain(31..60).collect();
        kept.restored(Some(70), bodies_in(&alive), false);
        assert_eq!(
            kept.purge(shard, 0, 60),
            deleted(&[(0, 0), (1, 1), (4, 29), (60, 60)])
        );
        let dead = kept.snapshot(Some(80), bodies_in(&[30]));
        let ops: Vec<_> = dead.into_ops(shard).collect();
        assert_eq!(ops, deleted(&[(2, 2), (3, 3), (31, 60)]));
    }

    #[test]
    fn a_snapshot_is_never_sent_with_the_entries_of_an_older_one() {
        let kept = KeptEntries::default();
        kept.restored(Some(10), bodies_in(&[5]), false);
        assert_eq!(kept.after(0, 20), None);
        kept.snapshot(Some(20), bodies_in(&[5, 15]));
        assert_eq!(kept.after(0, 20), Some(vec![5, 15]));
        assert_eq!(kept.after(0, 10), Some(vec![5]));

        kept.restored(Some(40), bodies_in(&[35]), true);
        kept.snapshot(Some(30), bodies_in(&[]));
        assert_eq!(kept.after(0, 40), Some(vec![35]));
    }
}
