//! The order of each key's messages, whether they are plain or have rows. Those of a [tail](super::key_window) have no
//! place in it yet.
//!
//! Invariants: all of it follows from what is encoded. A key is *open* if its first message could be delivered: it is
//! due, and none of its messages is leased, waits to be tried again, or blocks it as a dead letter. So a hot key, or one
//! that waits, costs no search for the next, however many messages it has.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

use super::{
    id::{KeyHash, PartitionId, Rank, Sequence},
    index::count,
    row::MessageAt,
};
use crate::collections::{chunked_set::ChunkedSet, sequence_set::SequenceSet};

/// A message, by its key.
type KeyedAt = (PartitionId, KeyHash, Sequence);

/// An index of messages by key, which knows the keys that can deliver now.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyOrder {
    /// Rows that have a place in their key's order. One that is not due yet has no rank.
    rows: BTreeMap<KeyedAt, Option<Rank>>,
    /// Messages that are leased, wait to be tried again, or block their key.
    busy: BTreeSet<KeyedAt>,
    /// The open keys whose first message has a row.
    open_rows: BTreeSet<(PartitionId, Rank, KeyHash)>,
    /// How many of these each partition has. Never 0.
    open_row_counts: BTreeMap<PartitionId, u64>,
    /// Only of partitions that have a plain message with a key.
    backlogs: BTreeMap<PartitionId, Backlog>,
}

/// The plain messages of a partition.
#[derive(Clone, Debug, Default)]
struct Backlog {
    /// Those whose key is indexed, ready or leased.
    keyed: ChunkedSet<(KeyHash, Sequence)>,
    /// How many these are.
    indexed: u64,
    /// How many are in the tail.
    unindexed: u64,
    /// Those that are the first of an open key.
    open: SequenceSet,
    /// Those without a key that are ready.
    unkeyed: SequenceSet,
}

/// A message in the order of its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Member {
    Plain,
    /// It has no rank until it is due.
    Row(Option<Rank>),
}

impl KeyOrder {
    /// A row has a place in its key's order, or has none any more.
    pub(crate) fn set_row(
        &mut self,
        (id, sequence): MessageAt,
        key: KeyHash,
        rank: Option<Rank>,
        is_busy: bool,
        is_in: bool,
    ) {
        let at = (id, key, sequence);
        self.change(id, key, |order| {
            if is_in {
                order.rows.insert(at, rank);
            } else {
                order.rows.remove(&at);
            }
            if is_busy {
                order.mark_busy(at, is_in);
            }
        });
    }

    /// The key of a plain message is indexed. `ready` has all plain messages of its partition that are ready.
    pub(crate) fn add_plain(
        &mut self,
        (id, sequence): MessageAt,
        key: KeyHash,
        ready: &SequenceSet,
    ) {
        self.change(id, key, |order| {
            let backlog = order.note_keyed((id, sequence), ready);
            backlog.keyed.insert((key, sequence));
            backlog.indexed += 1;
        });
    }

    /// A plain message joins the tail. `ready` is as in [`Self::add_plain`].
    pub(crate) fn add_unindexed(&mut self, at: MessageAt, ready: &SequenceSet) {
        self.note_keyed(at, ready).unindexed += 1;
    }

    /// A plain message has a key. Returns the backlog of its partition.
    fn note_keyed(&mut self, (id, sequence): MessageAt, ready: &SequenceSet) -> &mut Backlog {
        let backlog = self.backlogs.entry(id).or_insert_with(|| Backlog {
            unkeyed: ready.clone(),
            ..Backlog::default()
        });
        backlog.unkeyed.remove(sequence.0);
        backlog
    }

    /// A plain message leaves the tail.
    pub(crate) fn remove_unindexed(&mut self, id: PartitionId) {
        self.shrink_backlog(id, |backlog| backlog.unindexed -= 1);
    }

    /// A backlog goes with its last message that has a key.
    fn shrink_backlog(&mut self, id: PartitionId, shrink: impl FnOnce(&mut Backlog)) {
        if let Some(backlog) = self.backlogs.get_mut(&id) {
            shrink(backlog);
            debug_assert_eq!(backlog.indexed == 0, backlog.keyed.is_empty());
            if backlog.keyed.is_empty() && backlog.unindexed == 0 {
                self.backlogs.remove(&id);
            }
        }
    }

    /// A plain message with an indexed key is gone, or gets a row.
    pub(crate) fn remove_plain(&mut self, (id, sequence): MessageAt, key: KeyHash) {
        self.change(id, key, |order| {
            order.busy.remove(&(id, key, sequence));
            order.shrink_backlog(id, |backlog| {
                backlog.keyed.remove((key, sequence));
                backlog.indexed -= 1;
            });
        });
    }

    /// A plain message with a key is leased, or is ready again.
    pub(crate) fn set_leased(&mut self, (id, sequence): MessageAt, key: KeyHash, is_leased: bool) {
        self.change(id, key, |order| {
            order.mark_busy((id, key, sequence), is_leased);
        });
    }

    /// A plain message without a key is ready, or is not any more.
    pub(crate) fn set_unkeyed(&mut self, (id, sequence): MessageAt, is_ready: bool) {
        match self.backlogs.get_mut(&id) {
            Some(backlog) if is_ready => backlog.unkeyed.insert(sequence.0),
            Some(backlog) => backlog.unkeyed.remove(sequence.0),
            None => return,
        };
    }

    fn mark_busy(&mut self, at: KeyedAt, is_busy: bool) {
        if is_busy {
            self.busy.insert(at);
        } else {
            self.busy.remove(&at);
        }
    }

    /// Changes what is known of one key, which may open or close it.
    fn change(&mut self, id: PartitionId, key: KeyHash, change: impl FnOnce(&mut Self)) {
        let before = self.first_if_open(id, key);
        change(self);
        let after = self.first_if_open(id, key);
        if before != after {
            self.mark_open(id, key, before, false);
            self.mark_open(id, key, after, true);
        }
    }

    fn mark_open(
        &mut self,
        id: PartitionId,
        key: KeyHash,
        first: Option<(Sequence, Member)>,
        is_open: bool,
    ) {
        if let Some((_, Member::Row(Some(_)))) = first {
            count(&mut self.open_row_counts, id, 1, is_open);
        }
        match (first, self.backlogs.get_mut(&id)) {
            (Some((_, Member::Row(Some(rank)))), _) if is_open => {
                self.open_rows.insert((id, rank, key))
            }
            (Some((_, Member::Row(Some(rank)))), _) => self.open_rows.remove(&(id, rank, key)),
            (Some((first, Member::Plain)), Some(backlog)) if is_open => {
                backlog.open.insert(first.0)
            }
            (Some((first, Member::Plain)), Some(backlog)) => backlog.open.remove(first.0),
            (None | Some((_, Member::Row(None) | Member::Plain)), _) => return,
        };
    }

    fn first_if_open(&self, id: PartitionId, key: KeyHash) -> Option<(Sequence, Member)> {
        if self.is_busy(id, key) {
            return None;
        }
        self.due_from((id, Sequence(0)), key)
    }

    /// The first message of a key from this one on, unless that is not due yet.
    fn due_from(&self, (id, from): MessageAt, key: KeyHash) -> Option<(Sequence, Member)> {
        let row = self.rows.range((id, key, from)..).next();
        let row = row.filter(|(at, _)| (at.0, at.1) == (id, key));
        let row = row.map(|(at, rank)| (at.2, Member::Row(*rank)));
        let plain = self.plain_from((id, from), key);
        let all = row.into_iter().chain(plain.map(|it| (it, Member::Plain)));
        let first = all.min_by_key(|(sequence, _)| *sequence);
        first.filter(|(_, member)| *member != Member::Row(None))
    }

    /// The first plain message of a key from this one on.
    pub(crate) fn plain_from(&self, (id, from): MessageAt, key: KeyHash) -> Option<Sequence> {
        let (found, sequence) = self.backlogs.get(&id)?.keyed.at_or_after((key, from))?;
        (found == key).then_some(sequence)
    }

    /// True if a message of the key is leased, waits to be tried again, or blocks it.
    pub(crate) fn is_busy(&self, id: PartitionId, key: KeyHash) -> bool {
        self.first_busy(id, key).is_some()
    }

    /// The first such message.
    pub(crate) fn first_busy(&self, id: PartitionId, key: KeyHash) -> Option<Sequence> {
        let (of, found, sequence) = self.busy.range((id, key, Sequence(0))..).next()?;
        ((*of, *found) == (id, key)).then_some(*sequence)
    }

    /// The message after this one in the order of its key, unless that is not due yet.
    pub(crate) fn next(&self, (id, sequence): MessageAt, key: KeyHash) -> Option<Sequence> {
        Some(self.due_from((id, sequence.next()), key)?.0)
    }

    /// The message before this one in the order of its key.
    pub(crate) fn previous(&self, (id, sequence): MessageAt, key: KeyHash) -> Option<Sequence> {
        let row = self.rows.range(..(id, key, sequence)).next_back();
        let row = row.filter(|(at, _)| (at.0, at.1) == (id, key));
        let backlog = self.backlogs.get(&id);
        let plain = backlog.and_then(|backlog| backlog.keyed.before((key, sequence)));
        let plain = plain.filter(|(found, _)| *found == key);
        row.map(|(at, _)| at.2).max(plain.map(|(_, it)| it))
    }

    /// The plain messages without a key that are ready; none if no plain message of the partition has a key.
    pub(crate) fn unkeyed(&self, id: PartitionId) -> Option<&SequenceSet> {
        Some(&self.backlogs.get(&id)?.unkeyed)
    }

    /// The plain messages that are the first of an open key.
    pub(crate) fn open_plain(&self, id: PartitionId) -> Option<&SequenceSet> {
        Some(&self.backlogs.get(&id)?.open)
    }

    /// How many plain messages of a partition have their keys indexed.
    pub(crate) fn indexed_count(&self, id: PartitionId) -> u64 {
        self.backlogs.get(&id).map_or(0, |backlog| backlog.indexed)
    }

    /// True if a partition has an open key.
    pub(crate) fn has_open(&self, id: PartitionId) -> bool {
        self.open_plain(id).is_some_and(|open| open.len() > 0) || self.first_open_rank(id).is_some()
    }

    /// How many open keys a partition has.
    pub(crate) fn open_count(&self, id: PartitionId) -> u64 {
        let of_rows = self.open_row_counts.get(&id).copied().unwrap_or_default();
        of_rows + self.open_plain(id).map_or(0, SequenceSet::len)
    }

    /// How many open keys begin with a row, in all partitions.
    pub(crate) fn open_row_count(&self) -> usize {
        self.open_rows.len()
    }

    /// The highest priority of the open keys that begin with a row.
    pub(crate) fn first_open_rank(&self, id: PartitionId) -> Option<Rank> {
        let least = (id, Rank::default(), KeyHash::default());
        let (of, rank, _) = self.open_rows.range(least..).next()?;
        (*of == id).then_some(*rank)
    }

    /// The row of the open key of this priority that comes after another key, round and round.
    pub(crate) fn open_row_after(
        &self,
        id: PartitionId,
        rank: Rank,
        last: Option<KeyHash>,
    ) -> Option<Sequence> {
        let first_from = |bound| {
            let (of, found, key) = self.open_rows.range((bound, Bound::Unbounded)).next()?;
            ((*of, *found) == (id, rank)).then_some(*key)
        };
        let key = last
            .and_then(|last| first_from(Bound::Excluded((id, rank, last))))
            .or_else(|| first_from(Bound::Included((id, rank, KeyHash::default()))))?;
        let (at, _) = self.rows.range((id, key, Sequence(0))..).next()?;
        Some(at.2)
    }
}
