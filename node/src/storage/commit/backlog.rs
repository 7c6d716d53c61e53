//! Appends that the journal has and the database has not.
//!
//! Readers find recent entries in memory ([`crate::storage::log::tail`]), so Raft need not wait for the database. Many appends at
//! once cost it far less than each by itself: a shard's commit mark, and the group's number, are written once.
//!
//! Invariant: it holds whole groups, which follow the last one in the database without a gap. The writer empties it
//! before any other change or barrier takes effect, and before it flushes the database.

use std::collections::BTreeMap;

use super::{high_water::Group, journal::Place};
use crate::storage::database::{
    engine::{Engine, EngineError},
    family::Family,
    op::Op,
};

/// Most appends that are held: applying them delays the next sync by less than a sync takes.
pub(in crate::storage) const MAX_APPENDS: usize = 64;
/// Most bytes, for the same reason.
const MAX_BYTES: usize = 128 << 10;

/// Is called on the writer's thread once the database has an append.
pub(crate) type Applied = Box<dyn FnOnce() + Send>;

/// See the module.
#[derive(Default)]
pub(in crate::storage) struct Backlog {
    /// The last group; none if it is empty.
    upto: Option<Group>,
    ops: Vec<Op>,
    places: Vec<Place>,
    bytes: usize,
    applied: Vec<Applied>,
}

impl Backlog {
    /// Adds a group that is durable. `places` says where the value of each change is.
    pub(in crate::storage) fn add(
        &mut self,
        group: Group,
        appends: impl Iterator<Item = (Vec<Op>, Applied)>,
        places: Vec<Place>,
    ) {
        self.upto = Some(group);
        self.places.extend(places);
        for (ops, applied) in appends {
            self.bytes += ops.iter().map(Op::bytes).sum::<usize>();
            self.ops.extend(ops);
            self.applied.push(applied);
        }
    }

    /// True if it is time to apply it.
    pub(in crate::storage) const fn is_full(&self) -> bool {
        self.applied.len() >= MAX_APPENDS || self.bytes >= MAX_BYTES
    }

    /// Gives all of it to the database.
    ///
    /// # Errors
    /// If the database refuses; the backlog is then as it was.
    pub(in crate::storage) fn apply(&mut self, engine: &Engine) -> Result<(), EngineError> {
        let Some(upto) = self.upto else {
            return Ok(());
        };
        let (ops, places): (Vec<&Op>, Vec<Place>) = self.latest().unzip();
        engine.apply(upto, ops.into_iter(), &places)?;
        for applied in std::mem::take(self).applied {
            applied();
        }
        Ok(())
    }

    /// The changes in their order, without the commit marks that later ones replace.
    fn latest(&self) -> impl Iterator<Item = (&Op, Place)> {
        let numbered = || self.ops.iter().enumerate();
        let last: BTreeMap<_, _> = numbered()
            .filter_map(|(nth, op)| Some((mark(op)?, nth)))
            .collect();
        numbered()
            .zip(&self.places)
            .filter(move |((nth, op), _)| mark(op).is_none_or(|key| last.get(key) == Some(nth)))
            .map(|((_, op), place)| (op, *place))
    }
}

/// The key of a commit mark.
fn mark(op: &Op) -> Option<&[u8]> {
    match op {
        Op::Put(Family::Vote, key, _) => Some(key),
        Op::Put(..) | Op::DeleteRange(..) => None,
    }
}
