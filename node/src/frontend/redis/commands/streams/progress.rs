//! How many entries a consumer group has read, and how many it lags behind.
//!
//! Invariant: both are what Redis 7.0 reports, also where that is "unknown". Redis has no ranks, so it derives them from
//! counters, which a deletion in the unread part makes useless.

use lockstep_model::cache::collection::stream::{ALL_IDS, Counters, Group, Stream, StreamId};

/// What they are derived from.
pub(super) struct Progress {
    counters: Counters,
    length: u64,
    /// None in an empty stream.
    first_id: Option<StreamId>,
}

impl Progress {
    pub(super) fn of(stream: Stream<'_>) -> Self {
        let mut entries = stream.entries(ALL_IDS);
        Self {
            counters: stream.counters(),
            length: entries.len() as u64,
            first_id: entries.next().map(|entry| entry.id),
        }
    }

    /// A group's count of entries read, once it has also read this one.
    pub(super) fn after_reading(&self, count: Option<u64>, id: StreamId) -> Option<u64> {
        match count.filter(|_| !self.has_gap_from(id)) {
            Some(count) => Some(count.saturating_add(1)),
            None => self.ordinal(id),
        }
    }

    /// Negative if a client has set the group's count too high.
    pub(super) fn lag(&self, group: Group<'_>) -> Option<i64> {
        let added = self.counters.entries_added;
        let is_counted = added > 0 && !self.has_gap_from(group.last_id);
        let counted = group.entries_read.filter(|_| is_counted);
        let read = counted.or_else(|| self.ordinal(group.last_id))?;
        Some(added.wrapping_sub(read).cast_signed())
    }

    /// True if an entry at or after this id, and after the first, may have been deleted.
    fn has_gap_from(&self, id: StreamId) -> bool {
        let deleted = self.counters.max_deleted_id;
        self.first_id.is_some_and(|first| first.max(id) <= deleted)
    }

    /// How many entries were ever added up to an id, if the counters tell.
    fn ordinal(&self, id: StreamId) -> Option<u64> {
        let (added, last_id) = (self.counters.entries_added, self.counters.last_id);
        if added == 0 || id == last_id {
            return Some(added);
        }
        if id > last_id {
            return None;
        }
        let Some(first) = self.first_id else {
            return Some(added);
        };
        let gone = added.saturating_sub(self.length);
        let is_known = id <= first && !self.has_gap_from(StreamId::MIN);
        is_known.then(|| gone + u64::from(id == first))
    }
}
