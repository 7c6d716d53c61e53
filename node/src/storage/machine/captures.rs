//! The states that snapshots and digests are reading, and the memory that they keep from being freed.
//!
//! A captured state shares its pages with the machine, so each change meanwhile copies a page. Scattered writes, deletions
//! or expirations can copy all of them within a second, and an encoder cannot be stopped. So while the node's fuse is
//! blown, the next entry waits for the reader instead.
//!
//! Invariants: memory decides only when an entry is applied, never what it does. No reader waits for an entry, so the wait ends.

use std::{
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use parking_lot::Mutex;

use super::Core;
use crate::process::memory::Memory;

/// Twice what a change of one key, message or lock may copy, so that copies take at most half of the memory that is left.
const COPY_BYTES: u64 = 8 << 10;
/// How often an entry that waits checks again.
pub(super) const RECHECK: Duration = Duration::from_millis(10);

/// Of one machine.
#[derive(Default)]
pub(super) struct Captures {
    /// Without it, nothing waits.
    memory: OnceLock<Arc<Memory>>,
    /// The [work](lockstep_model::Machine::work) of all entries so far.
    applied: AtomicU64,
    /// For each reader, `applied` when it began.
    readers: Mutex<Vec<Weak<u64>>>,
}

/// Counts a reader until it is dropped.
pub(super) struct Capture {
    _applied: Arc<u64>,
}

impl Captures {
    pub(super) fn within(&self, memory: Arc<Memory>) {
        self.memory.get_or_init(|| memory);
    }

    /// A state is about to be captured.
    pub(super) fn begin(&self) -> Capture {
        let applied = Arc::new(self.applied.load(Relaxed));
        let mut readers = self.readers.lock();
        readers.retain(|reader| reader.strong_count() > 0);
        readers.push(Arc::downgrade(&applied));
        Capture { _applied: applied }
    }

    /// True if the node has no memory for copies.
    pub(super) fn lacks_memory(&self) -> bool {
        self.memory.get().is_some_and(|it| it.is_fuse_blown())
    }

    /// True if a reader may take its time.
    pub(super) fn has_room_for_a_copy(&self) -> bool {
        self.memory
            .get()
            .is_some_and(|it| it.has_room_for_a_capture())
    }

    /// True if the next entry has to [wait](Self::wait). A shard with only some locks to serve goes on.
    pub(super) fn must_wait(&self) -> bool {
        let Some(memory) = self.memory.get().filter(|it| it.is_fuse_blown()) else {
            return false;
        };
        let most = memory.limit().saturating_sub(memory.resident()) / COPY_BYTES;
        let is_outdated = |reader: &Weak<u64>| {
            let began = reader.upgrade();
            began.is_some_and(|began| self.applied.load(Relaxed) - *began > most)
        };
        self.readers.lock().iter().any(is_outdated)
    }

    pub(super) async fn wait(&self) {
        while self.must_wait() {
            tokio::time::sleep(RECHECK).await;
        }
    }

    /// An entry is applied that changes about so many things. Where that is unknown, the model gives the greatest number.
    pub(super) fn applies(&self, work: usize) {
        self.applied
            .fetch_add(work.min(u32::MAX as usize) as u64, Relaxed);
    }
}

/// True while the reader of a machine's captured state may [rest](crate::storage::pace): the node has room for the copies,
/// and no stopped replica waits for it.
pub(super) fn may_rest(core: &Weak<Core>) -> bool {
    core.upgrade()
        .is_some_and(|it| !it.ended.is_cancelled() && it.captures.has_room_for_a_copy())
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    fn using(percent: u64) -> Captures {
        let captures = Captures::default();
        captures.within(Memory::using(percent));
        captures
    }

    #[tokio::test(start_paused = true)]
    async fn a_busy_shard_of_a_nearly_full_node_waits_for_its_readers() {
        let captures = using(87);
        let most = ((13 << 20) / COPY_BYTES) as usize;
        captures.applies(10 * most);
        let first = captures.begin();
        captures.applies(most);
        assert!(!captures.must_wait());
        let _second = captures.begin();
        captures.applies(1);
        let mut waiting = Box::pin(captures.wait());
        assert_eq!((&mut waiting).now_or_never(), None);
        drop(first);
        waiting.await;
    }

    #[test]
    fn even_a_small_entry_waits_at_the_very_limit() {
        let waits = [99, 100].map(|percent| {
            let captures = using(percent);
            let _reader = captures.begin();
            captures.applies(1);
            captures.must_wait()
        });
        assert_eq!(waits, [false, true]);
    }

    #[test]
    fn a_reader_may_take_its_time_only_if_the_state_fits_twice() {
        let has_room = [49, 50].map(|percent| using(percent).has_room_for_a_copy());
        assert_eq!(has_room, [true, false]);
    }

    #[test]
    fn nothing_waits_on_a_node_with_room() {
        let captures = using(84);
        let _reader = captures.begin();
        captures.applies(1 << 30);
        assert!(!captures.must_wait());
    }
}
