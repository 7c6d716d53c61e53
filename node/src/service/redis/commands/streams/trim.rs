//! The trims of `XADD` and `XTRIM`.
//!
//! Invariant: a trim never removes more than its threshold asks for, and with `ACKED` no entry that a group still needs.

use lockstep_model::cache::collection::stream::{ALL_IDS, Stream, StreamEdit, StreamId};

use super::{
    NODE_ENTRIES,
    delete::{References, drop_references, is_needed},
    edit, load,
};
use crate::service::redis::{reply::Error, store::Store};

/// Most bytes in one of Redis's nodes. Large entries are therefore trimmed almost exactly.
const NODE_BYTES: usize = 4_096;
/// Most entries that an approximate trim removes without `LIMIT`, as in Redis.
const DEFAULT_LIMIT: usize = 100 * NODE_ENTRIES;

/// What a trim keeps.
#[derive(Clone, Copy)]
pub(super) enum Threshold {
    MaxLen(usize),
    MinId(StreamId),
}

/// Its options. Without a threshold it does nothing.
#[derive(Default)]
pub(super) struct Trim {
    pub(super) threshold: Option<Threshold>,
    pub(super) is_approximate: bool,
    /// Zero for no limit.
    pub(super) limit: Option<usize>,
    pub(super) references: Option<References>,
}

impl Trim {
    /// Returns how many entries it has removed.
    pub(super) fn run(&self, store: &mut Store<'_>, key: &[u8]) -> Result<usize, Error> {
        let Some(threshold) = self.threshold else {
            return Ok(0);
        };
        let collection = load(store, key)?;
        let stream = collection.stream();
        let (length, most) = (stream.length(), self.most(stream, threshold));
        if most == 0 {
            return Ok(0);
        }
        let count = match self.references.unwrap_or_default() {
            References::Keep if self.is_approximate => whole_nodes(stream, length, most),
            References::Keep => most,
            References::Delete => {
                for entry in stream.entries(ALL_IDS).take(most) {
                    drop_references(store, key, stream, entry.id)?;
                }
                most
            }
            References::Respect => return trim_unneeded(store, key, stream, threshold, most),
        };
        drop(collection);
        remove(store, key, 0, count).map(|()| count)
    }

    /// How many entries may go.
    fn most(&self, stream: Stream<'_>, threshold: Threshold) -> usize {
        let excess = stream.length().saturating_sub(match threshold {
            Threshold::MaxLen(most) => most,
            Threshold::MinId(least) => stream.entries(least..=StreamId::MAX).len(),
        });
        match self.limit.unwrap_or(DEFAULT_LIMIT) {
            limit @ 1.. if self.is_approximate => excess.min(limit),
            _ => excess,
        }
    }
}

/// Removes the `count` entries after the `kept` oldest.
fn remove(store: &mut Store<'_>, key: &[u8], kept: usize, count: usize) -> Result<(), Error> {
    if count > 0 {
        // Whole leaves are dropped, so this is less work than a visit of each entry.
        store.visit(count / NODE_ENTRIES)?;
        edit(store, key, StreamEdit::Trim { kept, count })?;
    }
    Ok(())
}

/// Removes up to `most` of the oldest entries that no group needs, and returns their number.
fn trim_unneeded(
    store: &mut Store<'_>,
    key: &[u8],
    stream: Stream<'_>,
    threshold: Threshold,
    most: usize,
) -> Result<usize, Error> {
    store.visit(stream.groups().len())?;
    // A backlog that a group has yet to read is not searched.
    let read_by_all = stream.groups().map(|group| group.last_id).min();
    let entries = stream.entries(StreamId::MIN..=read_by_all.unwrap_or(StreamId::MAX));
    let (mut kept, mut run, mut removed) = (0, 0, 0);
    for entry in entries {
        if removed == most || matches!(threshold, Threshold::MinId(least) if entry.id >= least) {
            break;
        }
        if is_needed(store, stream, entry.id)? {
            remove(store, key, kept, std::mem::take(&mut run))?;
            kept += 1;
        } else {
            run += 1;
            removed += 1;
        }
    }
    remove(store, key, kept, run).map(|()| removed)
}

/// How many of the oldest entries, up to `most`, would fill whole nodes in Redis. An approximate trim removes only such.
fn whole_nodes(stream: Stream<'_>, length: usize, most: usize) -> usize {
    if most == length {
        return most;
    }
    let first = stream.entries(ALL_IDS).next();
    let entry_bytes = first.map_or(1, |entry| entry.fields.len().max(1));
    let node = (NODE_BYTES / entry_bytes).clamp(1, NODE_ENTRIES);
    let gone = stream
        .counters()
        .entries_added
        .saturating_sub(length as u64);
    let gone_of_first = (gone % node as u64) as usize;
    most.saturating_sub((gone_of_first + most) % node)
}
