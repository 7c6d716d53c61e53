//! The changes that a collection takes.
//!
//! Invariant: any edit applies to any collection, and leaves a valid one. An edit for another kind has no effect.

use std::{ops::Range, sync::Arc};

use super::{
    Collection, Edits, Element, Form, Lookup, MAX_SMALL, Trees, from_index,
    leaf::Record,
    name_tag, score_tag,
    stream::StreamEdit,
    tree::{Builder, Tree},
};
use crate::{cache::id::Kind, types::id::ShardTime};

/// Looking one record up costs about as much as passing over so many.
pub(super) const LOOKUP_COST: usize = 16;

/// One change of a collection.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Edit<'a> {
    /// Sets a field of a hash, without a TTL. A restore also sets the records of a stream with it.
    Put {
        /// The field.
        name: &'a [u8],
        /// Its value.
        value: &'a [u8],
    },
    /// Adds a member to a set.
    Add {
        /// The member.
        name: &'a [u8],
    },
    /// Adds a member to a sorted set, or moves it.
    Score {
        /// The member.
        name: &'a [u8],
        /// NaN has no effect.
        score: f64,
    },
    /// Removes from a hash, a set or a sorted set.
    Remove {
        /// The field or member.
        name: &'a [u8],
    },
    /// Inserts into a list.
    Insert {
        /// The rank that it gets. One beyond the end appends.
        rank: usize,
        /// The item.
        name: &'a [u8],
    },
    /// Replaces an item of a list.
    Replace {
        /// Which one.
        rank: usize,
        /// The new item.
        name: &'a [u8],
    },
    /// Removes ranks from a list or a sorted set.
    RemoveRange {
        /// The first.
        start: usize,
        /// The one after the last.
        end: usize,
    },
    /// Removes equal items from a list.
    RemoveEqual {
        /// The item.
        name: &'a [u8],
        /// At most so many from the front; if negative, from the back; all if zero.
        count: i64,
    },
    /// Sets or removes the TTL of a hash's field.
    Expire {
        /// The field.
        name: &'a [u8],
        /// When it expires.
        at: Option<ShardTime>,
    },
    /// Removes the fields of a hash that expire first.
    RemoveExpired {
        /// How many.
        count: usize,
    },
    /// Changes a stream.
    Stream(StreamEdit<'a>),
}

impl<'a> Edit<'a> {
    /// The edit that appends an element to those before it.
    pub(crate) const fn append(kind: Kind, rank: usize, element: Element<'a>) -> Self {
        let Element { name, value, score } = element;
        match kind {
            Kind::Hash | Kind::Stream => Self::Put { name, value },
            Kind::Set => Self::Add { name },
            Kind::SortedSet => Self::Score { name, score },
            Kind::List | Kind::Bytes => Self::Insert { rank, name },
        }
    }

    /// The length of the longest name or value that it stores; none if it only removes, or changes a TTL.
    pub(crate) fn longest_stored(&self) -> Option<usize> {
        match self {
            Self::Put { name, value } => Some(name.len().max(value.len())),
            Self::Add { name }
            | Self::Score { name, .. }
            | Self::Insert { name, .. }
            | Self::Replace { name, .. } => Some(name.len()),
            Self::Remove { .. }
            | Self::RemoveRange { .. }
            | Self::RemoveEqual { .. }
            | Self::Expire { .. }
            | Self::RemoveExpired { .. } => None,
            Self::Stream(edit) => edit.longest_stored(),
        }
    }
}

const fn record(tag: u64, name: &[u8]) -> Record<'_> {
    let value = &[];
    Record { tag, name, value }
}

impl Collection {
    /// Applies an edit, and returns how many elements it has added or removed; none if it had no effect. An edit
    /// of a stream counts as one.
    pub fn apply(&mut self, edit: Edit<'_>) -> Option<usize> {
        let len = self.len();
        match (self.kind(), edit) {
            (Kind::Hash, Edit::Put { name, value }) => {
                let (place, tag) = (self.place(name), name_tag(name));
                self.put(place, Record { tag, name, value });
                self.set_expiry(name, None);
            }
            (Kind::Hash, Edit::Expire { name, at }) => self.set_expiry(name, at)?,
            (Kind::Hash, Edit::RemoveExpired { count }) => self.remove_expired(count)?,
            (Kind::Set, Edit::Add { name }) => {
                self.put(Err(self.place(name).err()?), record(name_tag(name), name));
            }
            (Kind::SortedSet, Edit::Score { name, score }) if !score.is_nan() => {
                self.score(record(score_tag(score), name))?;
            }
            (Kind::Hash | Kind::Set | Kind::SortedSet, Edit::Remove { name }) => {
                let rank = self.rank(name)?;
                self.set_expiry(name, None);
                self.remove(rank..rank + 1);
            }
            (Kind::List, Edit::Insert { rank, name }) => self.put(Err(rank), record(0, name)),
            (Kind::List, Edit::Replace { rank, name }) if rank < len => {
                self.put(Ok(rank), record(0, name));
            }
            (Kind::List | Kind::SortedSet, Edit::RemoveRange { start, end })
                if start < end.min(len) =>
            {
                self.remove(start..end.min(len));
            }
            (Kind::List, Edit::RemoveEqual { name, count }) => self.remove_equal(name, count)?,
            (Kind::Stream, Edit::Put { name, value }) => self.put_record(name, value),
            (Kind::Stream, Edit::Stream(edit)) => return self.edit_stream(edit).map(|()| 1),
            _ => return None,
        }
        Some(self.len().abs_diff(len))
    }

    /// What edits make of an empty collection, in a fraction of their time. None unless they are many, and each only appends a
    /// new element.
    pub(in crate::cache) fn build(kind: Kind, edits: &Edits) -> Option<Self> {
        edits.iter().nth(MAX_SMALL)?;
        let mut elements = Builder::default();
        for (len, edit) in edits.iter().enumerate() {
            elements.push(match (kind, edit) {
                (Kind::Hash, Edit::Put { name, value }) => {
                    let tag = name_tag(name);
                    Record { tag, name, value }
                }
                (Kind::Set, Edit::Add { name }) => record(name_tag(name), name),
                (Kind::SortedSet, Edit::Score { name, score }) if !score.is_nan() => {
                    record(score_tag(score), name)
                }
                (Kind::List, Edit::Insert { rank, name }) if rank >= len => record(0, name),
                _ => return None,
            });
        }
        let mut trees = Trees {
            kind,
            elements: elements.finish(),
            lookup: Lookup::Linear,
            ttls: None,
        };
        trees.build_lookup();
        let is_valid = trees.is_valid();
        is_valid.then(|| Self(Form::Trees(Arc::new(trees))))
    }

    /// A clone that is only good for freeing the elements later. It shares no index, which can so be edited in place.
    pub(in crate::cache) fn share_elements(&self) -> Self {
        let Form::Trees(trees) = &self.0 else {
            return self.clone();
        };
        Self(Form::Trees(Arc::new(Trees {
            kind: trees.kind,
            elements: trees.elements.clone(),
            lookup: Lookup::Linear,
            ttls: trees.ttls.as_ref().map(Self::share_elements),
        })))
    }

    pub(super) fn put(&mut self, place: Result<usize, usize>, record: Record<'_>) {
        if let Form::Packed(packed) = &mut self.0
            && packed.put(place, record)
        {
            return;
        }
        let trees = self.0.trees_mut();
        trees.elements.put(place, record);
        if trees.elements.len() > MAX_SMALL && matches!(trees.lookup, Lookup::Linear) {
            trees.build_lookup();
        }
    }

    fn score(&mut self, member: Record<'_>) -> Option<()> {
        let name = member.name;
        let old = self.get(name).map(|old| score_tag(old.score));
        if old == Some(member.tag) {
            return None;
        }
        if let Form::Packed(packed) = &mut self.0 {
            if let Some(rank) = packed.sections().position(name) {
                packed.remove(rank..rank + 1);
            }
            let rank = self.0.seek(Some(member.tag), &|other| other < name);
            self.put(Err(rank), member);
            return Some(());
        }
        let trees = self.0.trees_mut();
        if let Some(Ok(rank)) = old.map(|old| trees.elements.search(old, name)) {
            trees.elements.remove(rank..rank + 1);
        }
        if let Lookup::Index(index) = &mut trees.lookup {
            let (tag, value) = (name_tag(name), &member.tag.to_le_bytes());
            index.put(index.search(tag, name), Record { tag, name, value });
        }
        let place = trees.elements.search(member.tag, name);
        self.put(place, member);
        Some(())
    }

    pub(super) fn remove(&mut self, ranks: Range<usize>) {
        if let Form::Packed(packed) = &mut self.0 {
            return packed.remove(ranks);
        }
        let trees = self.0.trees_mut();
        if let Lookup::Index(index) = &mut trees.lookup {
            unindex(index, &trees.elements, ranks.clone());
        }
        trees.elements.remove(ranks);
    }

    fn remove_equal(&mut self, name: &[u8], count: i64) -> Option<()> {
        let most = usize::try_from(count.unsigned_abs()).unwrap_or(usize::MAX);
        let items = self.0.iter().enumerate();
        let equal = items.filter_map(|(rank, item)| (item.name == name).then_some(rank));
        let ranks = match count {
            ..0 => span(equal.rev().take(most)),
            0 => span(equal),
            1.. => span(equal.take(most)),
        }?;
        let elements = &mut self.0.trees_mut().elements;
        elements.remove_where(ranks, &|item: Record<'_>| item.name == name);
        Some(())
    }
}

/// The least range that holds these ranks, which ascend or descend.
fn span(mut ranks: impl Iterator<Item = usize>) -> Option<Range<usize>> {
    let first = ranks.next()?;
    let (least, most) = ranks.fold((first, first), |_, last| (first.min(last), first.max(last)));
    Some(least..most + 1)
}

/// Takes the members at some ranks out of their sorted set's index.
fn unindex(index: &mut Tree, members: &Tree, ranks: Range<usize>) {
    let len = index.len();
    if ranks.len() <= len / LOOKUP_COST {
        for Record { name, .. } in members.range(ranks) {
            if let Ok(rank) = index.search(name_tag(name), name) {
                index.remove(rank..rank + 1);
            }
        }
    } else if let Some((first, last)) = members.get(ranks.start).zip(members.get(ranks.end - 1)) {
        index.remove_where(0..len, &|record: Record<'_>| {
            let Record { tag, name, .. } = from_index(record);
            (first.tag, first.name) <= (tag, name) && (tag, name) <= (last.tag, last.name)
        });
    }
}

impl Trees {
    /// Makes names searchable by their hash.
    pub(super) fn build_lookup(&mut self) {
        if matches!(self.kind, Kind::List | Kind::Stream) {
            return;
        }
        // Ranks, not records: a third of the memory while a large sorted set is loaded.
        let hashes = self.elements.iter().map(|record| name_tag(record.name));
        let mut order: Vec<(u64, usize)> = hashes.zip(0..).collect();
        let name = |rank| self.elements.get(rank).map(|record| record.name);
        order.sort_unstable_by(|one, other| {
            let by_name = || name(one.1).cmp(&name(other.1));
            one.0.cmp(&other.0).then_with(by_name)
        });
        let (mut sorted, is_index) = (Builder::default(), self.kind == Kind::SortedSet);
        for (tag, rank) in order {
            if let Some(record) = self.elements.get(rank) {
                let (name, score) = (record.name, record.tag.to_le_bytes());
                let value = if is_index { &score } else { record.value };
                sorted.push(Record { tag, name, value });
            }
        }
        let sorted = sorted.finish();
        if is_index {
            self.lookup = Lookup::Index(Box::new(sorted));
        } else {
            (self.elements, self.lookup) = (sorted, Lookup::Sorted);
        }
    }
}
