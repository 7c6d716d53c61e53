//! The states that snapshots and digests are reading, and the memory that they keep from being freed.
//!
//! A captured state shares its pages with the machine, so each change meanwhile copies a page. Scattered writes, deletions
//! or expirations can copy all of them within a second, and an encoder cannot be stopped. So on a node that is about to run
//! out of memory, the next entry waits for the reader instead.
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

/// Bytes of entries that wait only at the very limit. They copy a few mebibytes at most, and a shard with only some locks to serve goes on.
const FREE_BYTES: u64 = 64 << 10;
/// How often an entry that waits checks again.
pub(super) const RECHECK: Duration = Duration::from_millis(10);

/// Of one machine.
#[derive(Default)]
pub(super) struct Captures {
    /// Without it, nothing waits.
    memory: OnceLock<Arc<Memory>>,
    /// Bytes of all entries so far.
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
        self.memory.get().is_some_and(|it| it.is_critical())
    }

    /// True if a reader may take its time.
    pub(super) fn has_room_for_a_copy(&self) -> bool {
        self.memory.get().is_some_and(|it| it.has_room_for_a_copy())
    }

    /// True if the next entry has to [wait](Self::wait).
    pub(super) fn must_wait(&self) -> bool {
        let forbids_copies = self.memory.get().is_some_and(|it| it.forbids_copies());
        let free_bytes = if forbids_copies { 0 } else { FREE_BYTES };
        let is_outdated = |reader: &Weak<u64>| {
            let began = reader.upgrade();
            began.is_some_and(|began| self.applied.load(Relaxed) > *began + free_bytes)
        };
        self.lacks_memory() && self.readers.lock().iter().any(is_outdated)
    }

    pub(super) async fn wait(&self) {
        while self.must_wait() {
            tokio::time::sleep(RECHECK).await;
        }
    }

    /// An entry of this size is applied.
    pub(super) fn applies(&self, bytes: u64) {
        self.applied.fetch_add(bytes, Relaxed);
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
        captures.applies(10 * FREE_BYTES);
        let first = captures.begin();
        captures.applies(FREE_BYTES);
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
        let waits = [94, 95].map(|percent| {
            let captures = using(percent);
            let _reader = captures.begin();
            captures.applies(1);
            captures.must_wait()
        });
        assert_eq!(waits, [false, true]);
    }

    #[test]
    fn a_reader_may_take_its_time_only_if_a_copy_would_evict_nothing() {
        let has_room = [29, 30].map(|percent| using(percent).has_room_for_a_copy());
        assert_eq!(has_room, [true, false]);
    }

    #[test]
    fn nothing_waits_on_a_node_with_room() {
        let captures = using(86);
        let _reader = captures.begin();
        captures.applies(1 << 30);
        assert!(!captures.must_wait());
    }
}
