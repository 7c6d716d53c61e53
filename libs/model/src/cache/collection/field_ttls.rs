//! The TTLs of a hash's fields: a sorted set of the fields that have one, scored by when it ends.
//!
//! Invariant: that set is never empty, and has only fields of its hash. A hash that has one is a tree.

use std::ops::Bound;

use super::{Collection, Edit, Element, Form, edit::LOOKUP_COST, leaf::Record};
use crate::{cache::id::Kind, types::id::ShardTime};

/// A score holds every time of the next 280,000 years exactly.
#[expect(clippy::cast_precision_loss, reason = "see above")]
const fn score(time: ShardTime) -> f64 {
    time.0 as f64
}

#[expect(clippy::cast_sign_loss, reason = "a score comes from a time")]
const fn time(field: Element<'_>) -> ShardTime {
    ShardTime(field.score as u64)
}

impl Collection {
    /// When a field expires; none if it has no TTL, or does not exist.
    #[must_use]
    pub fn field_expiry(&self, name: &[u8]) -> Option<ShardTime> {
        self.ttls()?.get(name).map(time)
    }

    /// When the first field expires.
    #[must_use]
    pub fn first_expiry(&self) -> Option<ShardTime> {
        self.ttls()?.at(0).map(time)
    }

    /// How many fields have expired by a time.
    #[must_use]
    pub fn count_expired(&self, now: ShardTime) -> usize {
        let over = |ttls: &Self| ttls.ranks_by_score(Bound::Unbounded, Bound::Included(score(now)));
        self.ttls().map_or(0, |ttls| over(ttls).len())
    }

    /// The edits that give its fields their TTLs, without the first so many.
    pub(in crate::cache) fn ttl_edits(&self, skipped: usize) -> impl Iterator<Item = Edit<'_>> {
        let fields = self.ttls().map(|ttls| ttls.range(skipped..ttls.len()));
        fields.into_iter().flatten().map(|field| Edit::Expire {
            name: field.name,
            at: Some(time(field)),
        })
    }

    pub(in crate::cache) fn ttls(&self) -> Option<&Self> {
        match &self.0 {
            Form::Packed(_) => None,
            Form::Trees(trees) => trees.ttls.as_ref(),
        }
    }

    /// None if that changes nothing.
    pub(super) fn set_expiry(&mut self, name: &[u8], at: Option<ShardTime>) -> Option<()> {
        if self.field_expiry(name) == at {
            return None;
        }
        let edit = match at {
            Some(at) => Edit::Score {
                name: self.get(name).map(|_| name)?,
                score: score(at),
            },
            None => Edit::Remove { name },
        };
        let ttls = &mut self.0.trees_mut().ttls;
        let changed = ttls
            .get_or_insert_with(|| Self::new(Kind::SortedSet))
            .apply(edit);
        ttls.take_if(|ttls| ttls.is_empty());
        changed.map(drop)
    }

    /// Removes so many of the fields that expire first. None if there are none.
    pub(super) fn remove_expired(&mut self, count: usize) -> Option<()> {
        let count = Some(count.min(self.ttls()?.len())).filter(|count| *count > 0)?;
        let mut ttls = self.0.trees_mut().ttls.take()?;
        let len = self.len();
        if count <= len / LOOKUP_COST {
            for field in ttls.range(0..count) {
                self.apply(Edit::Remove { name: field.name });
            }
        } else {
            let goes = |field: Record<'_>| ttls.rank(field.name).is_some_and(|rank| rank < count);
            self.0.trees_mut().elements.remove_where(0..len, &goes);
        }
        ttls.remove(0..count);
        self.0.trees_mut().ttls = (!ttls.is_empty()).then_some(ttls);
        Some(())
    }
}
