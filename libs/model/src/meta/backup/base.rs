//! Keeps the ids of a restored backup apart from those that the cluster had before.
//!
//! Nodes and clients may still know an earlier queue or namespace by its id, and an abandoned restore may still send pieces.
//!
//! Invariant: a restore that replaces something has a base above every id and piece number before it.

use super::Piece;
use crate::{
    cache::id::CacheKey,
    codec::{Decode, DecodeError, Encode, Reader, fields},
    types::number::LAST_COUNT,
};

/// Bases are multiples of this. No backup has as many pieces.
const SPAN: u64 = 1 << 32;

/// What a restore adds to its pieces' numbers, and to the ids of queues and namespaces. 0 in a cluster that was unused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Base {
    value: u64,
}

impl Base {
    /// That of the restore which a piece of this number belongs to.
    pub(crate) const fn of(step: u64) -> Self {
        let value = step - step % SPAN;
        Self { value }
    }

    /// The next one above a number; none if that would leave too few ids.
    pub(crate) fn above(number: u64) -> Option<Self> {
        (number < LAST_COUNT / 4).then(|| Self::of(number + SPAN))
    }

    /// As a number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.value
    }
}

fields!(Base { value } check check_base);

fn check_base(base: &Base) -> Result<(), DecodeError> {
    if *base != Base::of(base.value) || base.value > LAST_COUNT / 2 {
        let what = "the base of a restore";
        return Err(DecodeError::Inconsistent { what });
    }
    Ok(())
}

impl Piece {
    /// Adds the base to every id of a queue or a namespace.
    pub fn rebase(&mut self, base: Base) {
        if base == Base::default() {
            return;
        }
        let raise = |id: &mut u64| *id = id.saturating_add(base.value);
        let raise_key = |key: &mut CacheKey| raise(&mut key.namespace_mut().0);
        match self {
            Self::Queues(records) => {
                for record in records {
                    raise(&mut record.queue.0);
                    if let Some(dead_letter) = &mut record.definition.dead_letter {
                        raise(&mut dead_letter.0);
                    }
                }
            }
            Self::Namespaces(records) => {
                records.iter_mut().for_each(|it| raise(&mut it.namespace.0));
            }
            Self::Messages {
                partition, items, ..
            } => {
                raise(&mut partition.queue.0);
                for item in items {
                    item.for_each_queue(|queue| raise(&mut queue.0));
                }
            }
            Self::Values { values, .. } => values.iter_mut().for_each(|it| raise_key(&mut it.key)),
            Self::Collections { parts, .. } => {
                parts.iter_mut().for_each(|it| raise_key(&mut it.key));
            }
            Self::LastQueue(queue) => raise(&mut queue.0),
            Self::MoveTasks(tasks) => tasks.iter_mut().for_each(|it| raise(&mut it.source.0)),
            Self::Accounts(_)
            | Self::Quotas(_)
            | Self::Topics(_)
            | Self::Schedules(_)
            | Self::LockRecords(_) => {}
        }
    }
}
