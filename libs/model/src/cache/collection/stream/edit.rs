//! The changes that a stream takes. Each carries its ids and times, so that no replica reads a clock.
//!
//! Invariants: an entry is added only above the last id, and the last id is never below an entry's. A pending entry has one
//! consumer, which exists and lists it.

use super::{
    ALL_IDS, Counters, Pending, StreamId,
    layout::{
        CONSUMER_NAMES, CONSUMERS, COUNTERS, ENTRIES, GROUP_STATE, GROUPS, MAX_PREFIX_BYTES, OWNED,
        PENDING, encode, numbers,
    },
};
use crate::cache::{
    collection::{Collection, edit::LOOKUP_COST, leaf::Record},
    id::MAX_VALUE_BYTES,
};

/// One change of a stream. It has no effect if it names a group or a consumer that it neither finds nor creates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamEdit<'a> {
    /// Appends an entry, and creates the stream if need be.
    Add {
        /// It must be above the last id.
        id: StreamId,
        /// From [`super::encode_fields`].
        fields: &'a [u8],
    },
    /// Removes an entry. It stays pending.
    Delete {
        /// The entry.
        id: StreamId,
    },
    /// Removes old entries. They stay pending, and do not count as deleted.
    Trim {
        /// So many older ones stay.
        kept: usize,
        /// How many.
        count: usize,
    },
    /// Replaces the counters unless an entry is above their last id, and creates the stream if need be.
    SetCounters(Counters),
    /// Creates a group, and the stream if need be, or moves the group.
    SetGroup {
        /// Its name.
        group: &'a [u8],
        /// See [`super::Group::last_id`].
        last_id: StreamId,
        /// See [`super::Group::entries_read`].
        entries_read: Option<u64>,
    },
    /// Removes a group with its consumers and pending entries.
    RemoveGroup {
        /// Its name.
        group: &'a [u8],
    },
    /// Creates a consumer, or notes that it was seen.
    SetConsumer {
        /// Its group.
        group: &'a [u8],
        /// Its name.
        consumer: &'a [u8],
        /// See [`super::Consumer::seen`].
        seen: u64,
        /// See [`super::Consumer::active`].
        active: Option<u64>,
    },
    /// Removes a consumer with its pending entries.
    RemoveConsumer {
        /// Its group.
        group: &'a [u8],
        /// Its name.
        consumer: &'a [u8],
    },
    /// Makes consecutive entries pending with a consumer, each with one delivery.
    Deliver {
        /// The consumer's group.
        group: &'a [u8],
        /// Its name.
        consumer: &'a [u8],
        /// They follow this id.
        after: StreamId,
        /// How many.
        count: usize,
        /// In Unix milliseconds.
        time: u64,
    },
    /// Makes an id pending with a consumer, whether or not its entry exists.
    Claim {
        /// The consumer's group.
        group: &'a [u8],
        /// Its name.
        consumer: &'a [u8],
        /// The entry.
        id: StreamId,
        /// In Unix milliseconds.
        time: u64,
        /// See [`Pending::deliveries`].
        deliveries: u64,
    },
    /// An id is no longer pending.
    Acknowledge {
        /// In this group.
        group: &'a [u8],
        /// The entry.
        id: StreamId,
    },
}

impl StreamEdit<'_> {
    /// The length of the longest name or value that it stores; none if it only removes.
    pub(in crate::cache) const fn longest_stored(&self) -> Option<usize> {
        match self {
            Self::Add { fields, .. } => Some(fields.len()),
            Self::SetGroup { group: name, .. } | Self::SetConsumer { consumer: name, .. } => {
                Some(MAX_PREFIX_BYTES + name.len())
            }
            Self::SetCounters(_) | Self::Deliver { .. } | Self::Claim { .. } => Some(0),
            Self::Delete { .. }
            | Self::Trim { .. }
            | Self::RemoveGroup { .. }
            | Self::RemoveConsumer { .. }
            | Self::Acknowledge { .. } => None,
        }
    }

    /// About how many entries it handles; the greatest number if that depends on the stream.
    pub(in crate::cache) const fn work(&self) -> usize {
        match self {
            Self::Trim { count, .. } | Self::Deliver { count, .. } => *count,
            Self::RemoveGroup { .. } | Self::RemoveConsumer { .. } => usize::MAX,
            Self::Add { .. }
            | Self::Delete { .. }
            | Self::SetCounters(_)
            | Self::SetGroup { .. }
            | Self::SetConsumer { .. }
            | Self::Claim { .. }
            | Self::Acknowledge { .. } => 1,
        }
    }
}

impl Collection {
    /// None if the edit has no effect.
    pub(in crate::cache::collection) fn edit_stream(&mut self, edit: StreamEdit<'_>) -> Option<()> {
        // No snapshot could be read with a longer record.
        if edit.longest_stored() > Some(MAX_VALUE_BYTES) {
            return None;
        }
        match edit {
            StreamEdit::Add { id, fields } => self.add_entry(id, fields),
            StreamEdit::Delete { id } => self.delete_entry(id),
            StreamEdit::Trim { kept, count } => self.trim(kept, count),
            StreamEdit::SetCounters(counters) => self.set_counters(counters),
            StreamEdit::SetGroup {
                group,
                last_id,
                entries_read,
            } => {
                self.set_group(group, last_id, entries_read);
                Some(())
            }
            StreamEdit::RemoveGroup { group } => self.remove_group(group),
            StreamEdit::SetConsumer {
                group,
                consumer,
                seen,
                active,
            } => self.set_consumer(group, consumer, seen, active),
            StreamEdit::RemoveConsumer { group, consumer } => self.remove_consumer(group, consumer),
            StreamEdit::Deliver {
                group,
                consumer,
                after,
                count,
                time,
            } => {
                let entries = self.stream().entries_after(after).take(count);
                let ids: Vec<StreamId> = entries.map(|entry| entry.id).collect();
                self.set_pending(group, consumer, &ids, time, 1)
            }
            StreamEdit::Claim {
                group,
                consumer,
                id,
                time,
                deliveries,
            } => self.set_pending(group, consumer, &[id], time, deliveries),
            StreamEdit::Acknowledge { group, id } => {
                let number = self.stream().group(group)?.number;
                self.remove_pending(number, id)
            }
        }
    }

    fn put_header(&mut self, counters: Counters, last_number: u64) {
        let (last, deleted) = (counters.last_id, counters.max_deleted_id);
        let value = [
            last.ms,
            last.sequence,
            deleted.ms,
            deleted.sequence,
            counters.entries_added,
            last_number,
        ];
        self.put_record(&encode(&[COUNTERS], &[]), &encode(&value, &[]));
    }

    /// A number that no group or consumer has had.
    fn new_number(&mut self) -> u64 {
        let (counters, last) = self.stream().header();
        let number = last.saturating_add(1);
        self.put_header(counters, number);
        number
    }

    fn add_entry(&mut self, id: StreamId, fields: &[u8]) -> Option<()> {
        let (mut counters, number) = self.stream().header();
        if id <= counters.last_id {
            return None;
        }
        counters.last_id = id;
        counters.entries_added = counters.entries_added.saturating_add(1);
        self.put_header(counters, number);
        self.put_record(&encode(&[ENTRIES, id.ms, id.sequence], &[]), fields);
        Some(())
    }

    fn delete_entry(&mut self, id: StreamId) -> Option<()> {
        self.remove_record(&encode(&[ENTRIES, id.ms, id.sequence], &[]))?;
        let (mut counters, number) = self.stream().header();
        counters.max_deleted_id = counters.max_deleted_id.max(id);
        self.put_header(counters, number);
        Some(())
    }

    fn trim(&mut self, kept: usize, count: usize) -> Option<()> {
        let entries = self.stream().section(&[ENTRIES]).ranks();
        let start = entries.start.saturating_add(kept);
        let ranks = start..start.saturating_add(count).min(entries.end);
        (!ranks.is_empty()).then(|| self.remove(ranks))
    }

    fn set_counters(&mut self, counters: Counters) -> Option<()> {
        let above = self.stream().entries_after(counters.last_id).next();
        let is_above_all = above.is_none();
        let (_, number) = self.stream().header();
        is_above_all.then(|| self.put_header(counters, number))
    }

    fn set_group(&mut self, name: &[u8], last_id: StreamId, entries_read: Option<u64>) {
        let known = self.stream().group(name).map(|group| group.number);
        let value = [
            known.unwrap_or_else(|| self.new_number()),
            last_id.ms,
            last_id.sequence,
            u64::from(entries_read.is_some()),
            entries_read.unwrap_or(0),
        ];
        self.put_record(&encode(&[GROUPS], name), &encode(&value, &[]));
    }

    fn remove_group(&mut self, name: &[u8]) -> Option<()> {
        let number = self.stream().group(name)?.number;
        let state = self.stream().section(&[GROUP_STATE, number]).ranks();
        self.remove(state);
        self.remove_record(&encode(&[GROUPS], name))
    }

    fn set_consumer(
        &mut self,
        group: &[u8],
        name: &[u8],
        seen: u64,
        active: Option<u64>,
    ) -> Option<()> {
        let group = self.stream().group(group)?;
        let (group, known) = (group.number, group.consumer(name).map(|it| it.number));
        let number = known.unwrap_or_else(|| self.new_number());
        if known.is_none() {
            let by_number = encode(&[GROUP_STATE, group, CONSUMER_NAMES, number], &[]);
            self.put_record(&by_number, name);
        }
        let by_name = encode(&[GROUP_STATE, group, CONSUMERS], name);
        let value = match active {
            Some(active) if active == seen => encode(&[number, seen], &[]),
            Some(active) => encode(&[number, seen, 1, 1, active], &[]),
            None => encode(&[number, seen, 1], &[]),
        };
        self.put_record(&by_name, &value);
        Some(())
    }

    fn remove_consumer(&mut self, group: &[u8], name: &[u8]) -> Option<()> {
        let stream = self.stream();
        let found = stream.group(group)?;
        let consumer = found.consumer(name)?;
        let (group, number) = (found.number, consumer.number);
        let pending = found.section(PENDING).ranks();
        let owned = stream.section(&[GROUP_STATE, group, OWNED, number]).ranks();
        if owned.len() <= pending.len() / LOOKUP_COST {
            let ids: Vec<StreamId> = found.pending_with(consumer, ALL_IDS).collect();
            for id in ids {
                self.remove_pending(group, id);
            }
        } else {
            // The owned records come after the pending ones, whose ranks therefore stay.
            self.remove(owned);
            let is_owned = |record: Record<'_>| numbers::<1>(record.value) == [number];
            self.0.trees_mut().elements.remove_where(pending, &is_owned);
        }
        self.remove_record(&encode(&[GROUP_STATE, group, CONSUMER_NAMES, number], &[]));
        self.remove_record(&encode(&[GROUP_STATE, group, CONSUMERS], name))
    }

    fn set_pending(
        &mut self,
        group: &[u8],
        consumer: &[u8],
        ids: &[StreamId],
        time: u64,
        deliveries: u64,
    ) -> Option<()> {
        let group = self.stream().group(group)?;
        let (group, consumer) = (group.number, group.consumer(consumer)?.number);
        let value = encode(&[consumer, time, deliveries], &[]);
        for id in ids {
            self.remove_pending(group, *id);
            self.put_record(&pending_name(group, *id), &value);
            self.put_record(&owned_name(group, consumer, *id), &[]);
        }
        ids.first().map(|_| ())
    }

    fn remove_pending(&mut self, group: u64, id: StreamId) -> Option<()> {
        let rank = self.find_record(&pending_name(group, id)).ok()?;
        let consumer = Pending::new(id, self.0.get(rank)?.value).consumer;
        self.remove(rank..rank + 1);
        self.remove_record(&owned_name(group, consumer, id));
        Some(())
    }
}

fn pending_name(group: u64, id: StreamId) -> Vec<u8> {
    encode(&[GROUP_STATE, group, PENDING, id.ms, id.sequence], &[])
}

fn owned_name(group: u64, consumer: u64, id: StreamId) -> Vec<u8> {
    let name = [GROUP_STATE, group, OWNED, consumer, id.ms, id.sequence];
    encode(&name, &[])
}
