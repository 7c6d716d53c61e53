//! Undoes a program's writes: all of them, or those since a savepoint.
//!
//! Invariant: a key's state is saved before its first write in each epoch, and every savepoint starts an epoch.

use super::{Change, Cost, Found, State, Undeclared, Value, View};
use crate::types::id::ShardTime;

/// A moment in the present program.
#[derive(Clone, Copy, Debug, Default)]
pub struct Savepoint {
    undo: usize,
    journal: usize,
    changes: usize,
    cost: Cost,
}

impl View {
    /// Marks the present state. Values that were put before it count as written even if they are replaced later.
    pub const fn savepoint(&mut self) -> Savepoint {
        self.epoch += 1;
        Savepoint {
            undo: self.undo.len(),
            journal: self.journal.len(),
            changes: self.changes.len(),
            cost: self.cost,
        }
    }

    /// Undoes the writes since a savepoint of the present program. Later savepoints are void then.
    pub fn rollback(&mut self, to: Savepoint) {
        for (at, state) in self.undo.drain(to.undo.min(self.undo.len())..).rev() {
            if let Some(slot) = self.slots.get_mut(at) {
                slot.state = state;
            }
        }
        self.journal.truncate(to.journal);
        self.changes.truncate(to.changes);
        self.cost = to.cost;
    }

    /// Undoes all writes of the present program.
    pub fn discard(&mut self) {
        self.rollback(self.start);
        self.index.truncate(&mut self.slots, self.reserved);
    }

    /// Every write ends here. After a new value, the caller fills in the rest of the state.
    pub(super) fn write(
        &mut self,
        at: usize,
        value: Option<Value>,
        expires: Option<ShardTime>,
        change: Change,
    ) -> Result<&mut State, Undeclared> {
        let state = &mut self.slots.get_mut(at).ok_or(Undeclared)?.state;
        // First, or each savepoint would keep a copy of the string.
        state.whole = None;
        if state.epoch != self.epoch {
            self.undo.push((at, state.clone()));
            (state.epoch, state.put_bytes) = (self.epoch, 0);
        }
        if change == Change::Value {
            self.cost.written -= state.put_bytes;
            (state.put_bytes, state.lineage, state.decoded) = (0, None, None);
        }
        self.changes.push(at, state.found.value.is_some());
        state.change = state.change.max(change);
        state.found = Found {
            version: self.version,
            expires: expires.filter(|_| value.is_some()),
            value,
            is_loading: false,
        };
        Ok(state)
    }
}
