//! The log entries that were last read for their bodies. Consumers of a backlog want an entry's messages one
//! after another, so reading it once reads ahead for all of them.
//!
//! Invariant: only committed entries are here, so a body never changes. An entry may still have bodies that were
//! trimmed from it on disk.

use std::collections::VecDeque;

use parking_lot::Mutex;

use crate::raft::batch_bytes::BatchBytes;

/// Most entries, and most bytes of them: enough for a few partitions of a shard that are drained at once.
const MAX_ENTRIES: usize = 16;
const MAX_BYTES: usize = 4 << 20;

/// Of one shard, oldest first.
#[derive(Debug, Default)]
pub(crate) struct RecentEntries {
    entries: Mutex<VecDeque<(u64, BatchBytes)>>,
    /// The entries that were last asked for in vain.
    missed: Mutex<VecDeque<u64>>,
}

impl RecentEntries {
    /// The content of an entry, if it is here.
    pub(crate) fn get(&self, index: u64) -> Option<BatchBytes> {
        let entries = self.entries.lock();
        let (_, content) = entries.iter().find(|(other, _)| *other == index)?;
        Some(content.clone())
    }

    /// Notes that an entry was not here. True if it was missed a moment ago too, so that reading it whole will pay.
    pub(crate) fn miss(&self, index: u64) -> bool {
        let mut missed = self.missed.lock();
        if missed.contains(&index) {
            return true;
        }
        if missed.len() == MAX_ENTRIES {
            missed.pop_front();
        }
        missed.push_back(index);
        false
    }

    /// Forgets all.
    pub(crate) fn clear(&self) {
        self.entries.lock().clear();
    }

    /// Keeps an entry in place of the oldest ones.
    pub(crate) fn add(&self, index: u64, content: BatchBytes) {
        let mut entries = self.entries.lock();
        entries.retain(|(other, _)| *other != index);
        entries.push_back((index, content));
        let size = |(_, content): &(u64, BatchBytes)| content.0.len();
        while entries.len() > MAX_ENTRIES || entries.iter().map(size).sum::<usize>() > MAX_BYTES {
            entries.pop_front();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_make_room() {
        let recent = RecentEntries::default();
        let content = |index| BatchBytes(vec![index as u8; MAX_BYTES / 2].into());
        for index in [1, 2, 3, 3] {
            recent.add(index, content(index));
        }
        let found = [1, 2, 3].map(|index| recent.get(index).map(|content| content.0[0]));
        assert_eq!(found, [None, Some(2), Some(3)]);
    }
}
