//! A transaction that may edit collections, store the replies of its programs, and have many keys.
//!
//! Invariant: an origin is what a key held before the transaction, whatever the transaction makes of that key.

use std::collections::BTreeMap;

use super::{
    CacheCommand, CacheRefusal, CacheStore, Place,
    receipt::{MAX_SLOTS, Receipt, SlotId},
    row::Stored,
    transact::{EditedCollection, MAX_KEYS, MAX_PLAIN_KEYS, Transaction},
};
use crate::{
    cache::{
        collection::{Collection, Edit, Edits, stream::StreamEdit},
        content::Answers,
        id::{Kind, Version},
    },
    codec::{Decode, DecodeError, Encode, Reader, count_within, fields, tagged},
    types::body::BodySource,
};

/// A collection above this size is not freed while the shard waits.
const MAX_FREED_BYTES: u64 = 256 << 10;
/// The same for the elements that one edit removes.
const MAX_FREED_ELEMENTS: usize = 4_096;

/// A transaction, and what becomes of the collections that it writes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Commit {
    /// The step of a changed collection keeps the value, and has the new kind, version and TTL.
    pub transaction: Transaction,
    /// At most one for a step.
    pub collections: Vec<CollectionWrite>,
    /// Of its programs. It is refused if one of them has run before.
    pub receipts: BTreeMap<SlotId, Receipt>,
}

/// How a key gets its collection. If that ends up empty, the key is deleted.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct CollectionWrite {
    /// The key's position in the transaction.
    pub step: usize,
    /// What the edits apply to.
    pub origin: Origin,
    /// In order.
    pub edits: Edits,
    /// What they lead to, if that is at hand: see [`Commit::attach_results`]. It is not encoded.
    pub result: Option<Collection>,
}

/// Where a collection comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Origin {
    /// It is new.
    Empty,
    /// From the key at this position: its own, or one that was renamed.
    Key(usize),
    /// A copy of that. It shares no memory, since it would not after a restart.
    Copy(usize),
    /// No collection, but the key's own string. Each [`Edit::Replace`] overwrites it from the
    /// offset that its rank gives.
    Patch,
}

impl Commit {
    /// The command for it: the shorter [`CacheCommand::Transact`] where that suffices.
    #[must_use]
    pub fn into_command(self) -> CacheCommand {
        let is_plain = self.collections.is_empty() && self.receipts.is_empty();
        if is_plain && self.transaction.0.len() <= MAX_PLAIN_KEYS {
            CacheCommand::Transact(self.transaction)
        } else {
            CacheCommand::Commit(Box::new(self))
        }
    }

    /// The command for it, with which its keys also remember these answers.
    #[must_use]
    pub fn with_answers(self, answers: BTreeMap<usize, Answers>) -> CacheCommand {
        if answers.is_empty() {
            return self.into_command();
        }
        let commit = Box::new(self);
        CacheCommand::CommitAnswers { commit, answers }
    }

    pub(super) fn weight(&self) -> usize {
        let edits = self.collections.iter().map(|write| write.edits.bytes());
        let receipts = self
            .receipts
            .values()
            .map(|it| size_of_val(it) + it.bytes());
        self.transaction.weight() + edits.chain(receipts).sum::<usize>()
    }
}

impl CacheStore {
    pub(super) fn commit(
        &mut self,
        place: Place,
        commit: Commit,
        answers: BTreeMap<usize, Answers>,
        bodies: &dyn BodySource,
    ) -> Result<(), CacheRefusal> {
        if !self.receipts.are_new(&commit.receipts) {
            let version = Version::NONE;
            return Err(CacheRefusal::Outdated { version });
        }
        self.transact(
            place,
            commit.transaction,
            commit.collections,
            answers,
            bodies,
        )?;
        for (slot, receipt) in commit.receipts {
            self.store_receipt(place.at, slot, receipt);
        }
        Ok(())
    }

    /// The edits for each step.
    pub(super) fn resolve_origins(
        &self,
        transaction: &Transaction,
        writes: Vec<CollectionWrite>,
    ) -> BTreeMap<usize, EditedCollection> {
        if writes.is_empty() {
            return BTreeMap::new();
        }
        let steps: Vec<_> = transaction.0.iter().collect();
        let held = |step: usize| self.rows.get(steps.get(step)?.0)?.collection();
        let resolved = writes.into_iter().filter_map(|write| {
            let kind = steps.get(write.step)?.1.write?.kind;
            let is_new = write.origin == Origin::Empty;
            let build = || is_new.then(|| Collection::build(kind, &write.edits))?;
            if let Some(result) = write.result.or_else(build) {
                return Some((write.step, (Some(result), Edits::default())));
            }
            let start = match write.origin {
                Origin::Key(step) if step == write.step => {
                    return Some((step, (None, write.edits)));
                }
                Origin::Key(step) => held(step),
                Origin::Copy(step) => held(step).as_ref().map(Collection::deep_clone),
                Origin::Empty | Origin::Patch => None,
            };
            let start = start.unwrap_or_else(|| Collection::new(kind));
            Some((write.step, (Some(start), write.edits)))
        });
        resolved.collect()
    }

    /// The large collections that commands have dropped, to be freed where nobody waits for it.
    pub fn take_garbage(&mut self) -> Vec<Collection> {
        std::mem::take(&mut self.garbage.0)
    }
}

/// Collections that are too large to free while the shard waits.
#[derive(Clone, Debug, Default)]
pub(super) struct Garbage(Vec<Collection>);

impl Garbage {
    /// Applies edits to a collection, or to an empty one of this kind. None if nothing is left.
    pub(super) fn edit(
        &mut self,
        place: Place,
        start: Option<Collection>,
        kind: Kind,
        edits: &Edits,
    ) -> Option<Stored> {
        let mut collection = start.unwrap_or_else(|| Collection::new(kind));
        for edit in edits.iter() {
            if most_removed(edit, collection.len()) > MAX_FREED_ELEMENTS {
                self.0.push(collection.share_elements());
            }
            collection.apply(edit);
        }
        (!collection.is_empty()).then_some(Stored::Collection(collection, place.index))
    }

    /// Drops a value, but leaves a large collection to [`CacheStore::take_garbage`].
    pub(super) fn retire(&mut self, value: Option<Stored>) {
        let collection = value.and_then(Stored::into_collection);
        self.0
            .extend(collection.filter(|it| it.bytes() > MAX_FREED_BYTES));
    }
}

/// How many elements an edit may drop in one piece from a collection of this length.
fn most_removed(edit: Edit<'_>, len: usize) -> usize {
    if let Edit::RemoveRange { start, end } = edit {
        (start..end.min(len)).len()
    } else if let Edit::RemoveExpired { count } = edit {
        count.min(len)
    } else if let Edit::Stream(edit @ (StreamEdit::Trim { .. } | StreamEdit::RemoveGroup { .. })) =
        edit
    {
        edit.work().min(len)
    } else {
        0
    }
}

fn many_steps(input: &mut Reader<'_>) -> Result<Transaction, DecodeError> {
    count_within("number of keys", 0..=MAX_KEYS)(input).map(Transaction)
}

fields!(Commit {
    transaction: many_steps,
    collections: count_within("number of collections", 0..=MAX_KEYS),
    receipts: count_within("number of receipts", 0..=MAX_SLOTS)
});

fields!(CollectionWrite {
    step,
    origin,
    edits;
    result: None
});

tagged!(Origin, "origin of a collection", {
    1 => Empty,
    2 => Key(step),
    3 => Copy(step),
    39 => Patch,
});
