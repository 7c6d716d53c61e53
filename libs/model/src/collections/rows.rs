//! Rows: a map that knows which of its keys have changed since the last checkpoint.
//!
//! Invariant: whoever could have changed a value has marked its key, or the whole map counts as changed. The marks
//! decide nothing but what a checkpoint writes.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::Deref,
};

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, for_each_entry, put_count},
    collections::cow_map::CowMap,
};

/// So many keys are marked however few rows there are; beyond, at most half as many as there are rows.
const FEW_MARKS: usize = 16;

/// Which rows are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    All,
    Changed,
}

/// See the module.
#[derive(Clone, Debug)]
pub(crate) struct Rows<K, V> {
    map: CowMap<K, V>,
    /// None: any row may have changed.
    changed: Option<BTreeSet<K>>,
}

impl<K, V> Rows<K, V> {
    pub(crate) const fn new() -> Self {
        Self {
            map: CowMap::new(),
            changed: None,
        }
    }
}

impl<K, V> Default for Rows<K, V> {
    fn default() -> Self {
        Self::new()
    }
}

impl<K, V> From<BTreeMap<K, V>> for Rows<K, V> {
    fn from(map: BTreeMap<K, V>) -> Self {
        Self {
            map: map.into(),
            changed: None,
        }
    }
}

impl<K, V> Deref for Rows<K, V> {
    type Target = CowMap<K, V>;

    fn deref(&self) -> &CowMap<K, V> {
        &self.map
    }
}

impl<K: Ord + Clone, V: Clone> Rows<K, V> {
    /// As [`CowMap::freeze`]. The marks stay here.
    pub(crate) fn freeze(&mut self) -> Self {
        Self {
            map: self.map.freeze(),
            changed: None,
        }
    }

    /// As [`CowMap::merge`].
    pub(crate) fn merge(&mut self) {
        self.map.merge();
    }

    /// Moves the marks to a frozen copy, and goes on marking or not.
    pub(crate) fn hand_marks_to(&mut self, frozen: &mut Self, goes_on: bool) {
        frozen.changed = mem::replace(&mut self.changed, goes_on.then(BTreeSet::new));
    }

    pub(crate) fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.mark(key);
        self.map.get_mut(key)
    }

    pub(crate) fn get_or_default(&mut self, key: &K) -> &mut V
    where
        V: Default,
    {
        self.mark(key);
        self.map.get_or_default(key)
    }

    pub(crate) fn insert(&mut self, key: K, value: V) {
        self.mark(&key);
        self.map.insert(key, value);
    }

    pub(crate) fn remove(&mut self, key: &K) -> Option<V> {
        self.mark(key);
        self.map.remove(key)
    }

    pub(crate) fn remove_if(&mut self, key: &K, condition: impl FnOnce(&V) -> bool) -> Option<V> {
        let removed = self.map.remove_if(key, condition)?;
        self.mark(key);
        Some(removed)
    }

    fn mark(&mut self, key: &K) {
        if let Some(changed) = &mut self.changed
            && changed.insert(key.clone())
            && changed.len() > FEW_MARKS.max(self.map.len() / 2)
        {
            self.changed = None;
        }
    }

    /// Appends rows as a map. `stored` says what is written of a value; none counts as no row.
    pub(crate) fn encode_rows<'a, S: Encode>(
        &'a self,
        scope: Scope,
        stored: impl Fn(&'a V) -> Option<S>,
        out: &mut dyn Sink,
    ) where
        K: Encode,
    {
        if scope == Scope::Changed {
            self.changed.is_some().encode_into(out);
            if let Some(changed) = &self.changed {
                put_count(out, changed.len());
                for key in changed {
                    (key, self.map.get(key).and_then(&stored)).encode_into(out);
                }
                return;
            }
        }
        let rows = || {
            self.map
                .iter()
                .filter_map(|(key, value)| Some((key, stored(value)?)))
        };
        put_count(out, rows().count());
        rows().for_each(|row| row.encode_into(out));
    }
}

/// Reads the rows of a checkpoint's links: all from the first, and what has changed from each later one. `core` reads what
/// precedes them in each.
pub(crate) fn decode_rows<K: Decode + Ord, S: Decode>(
    links: &mut [Reader<'_>],
    mut core: impl FnMut(&mut Reader<'_>) -> Result<(), DecodeError>,
) -> Result<BTreeMap<K, S>, DecodeError> {
    let mut rows: BTreeMap<K, S> = BTreeMap::new();
    for (at, input) in links.iter_mut().enumerate() {
        core(input)?;
        if at == 0 || !bool::decode_from(input)? {
            // Or they would be in memory twice.
            rows.clear();
            rows = Decode::decode_from(input)?;
            continue;
        }
        let count = input.count()?;
        for_each_entry(input, count, |(key, row): (K, Option<S>)| {
            match row {
                Some(row) => rows.insert(key, row),
                None => rows.remove(&key),
            };
        })?;
    }
    Ok(rows)
}

/// The link that has the present core.
pub(crate) fn last<'l, 'a>(links: &'l mut [Reader<'a>]) -> Result<&'l mut Reader<'a>, DecodeError> {
    links
        .last_mut()
        .ok_or(DecodeError::Truncated { missing: 1 })
}
