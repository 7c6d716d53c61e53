//! How many entries a consumer group has read, and how many it lags behind.
//!
//! Invariant: both are what Redis 8 reports, also where that is "unknown". Redis has no ranks, so it derives them from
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

    /// A group's count of entries read, once it has gone on from one id to the next entry.
    pub(super) fn after_reading(
        &self,
        count: Option<u64>,
        from: StreamId,
        to: StreamId,
    ) -> Option<u64> {
        // Entries that were trimmed before the group came to them count as read.
        match count.filter(|_| !self.is_before_first(from) && !self.has_gap_from(from)) {
            Some(count) => Some(count.saturating_add(1)),
            None => self.ordinal(to),
        }
    }

    /// Negative if a client has set the group's count too high.
    pub(super) fn lag(&self, group: Group<'_>) -> Option<i64> {
        let Counters {
            entries_added,
            max_deleted_id,
            ..
        } = self.counters;
        if self.length == 0 || self.is_before_first(group.last_id.max(max_deleted_id)) {
            return Some(self.length.cast_signed());
        }
        let counted = group
            .entries_read
            .filter(|_| !self.has_gap_from(group.last_id));
        let read = counted.or_else(|| self.ordinal(group.last_id))?;
        Some(entries_added.wrapping_sub(read).cast_signed())
    }

    fn is_before_first(&self, id: StreamId) -> bool {
        self.first_id.is_some_and(|first| id < first)
    }

    /// True if an entry at or after this id may have been deleted.
    fn has_gap_from(&self, id: StreamId) -> bool {
        let deleted = self.counters.max_deleted_id;
        deleted != StreamId::MIN && id <= deleted
    }

    /// How many entries were ever added up to an id, if the counters tell. The stream is not empty.
    fn ordinal(&self, id: StreamId) -> Option<u64> {
        let Counters {
            entries_added,
            last_id,
            max_deleted_id,
        } = self.counters;
        if id != StreamId::MIN && id < max_deleted_id {
            return None;
        }
        if id == last_id {
            return Some(entries_added);
        }
        let first = self.first_id?;
        let gone = entries_added.saturating_sub(self.length);
        (id <= first && max_deleted_id < first).then(|| gone + u64::from(id == first))
    }
}
