//! The result of applying a batch to any kind of machine.

use crate::{
    locks::change::Change,
    shard::outcome::{Effect, Outcome},
};

/// The result of applying a batch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Applied {
    /// One for each command, in order.
    pub outcomes: Vec<Outcome>,
    /// What the leader has to do now, in order.
    pub effects: Vec<Effect>,
    /// The changes that watches report, in order; the same on every replica.
    pub changes: Vec<Change>,
}
