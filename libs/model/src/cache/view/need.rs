//! What a program asks of a node whose memory is full.
//!
//! Invariant: a program that takes more memory than it frees never counts as [`Need::Nothing`].

use super::{State, Value, View};
use crate::cache::{
    id::{Kind, Version},
    store::footprint::{self, ValueFootprint},
};

/// How much memory a program's writes need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need {
    /// None: they only remove, or begin with a removal and free more than they take.
    Nothing,
    /// So many bytes of a reserve: they begin with a removal or a delivery, replace data with as much, or only rename and set TTLs.
    Reserve(u64),
    /// They add so many bytes of data.
    Room(u64),
}

impl View {
    /// What the present program needs.
    #[must_use]
    pub fn memory_need(&self) -> Need {
        let (mut before, mut after) = (0, self.cost.answers);
        for (slot, first) in self.written_slots() {
            before += self.footprint(slot.key.name(), first);
            after += self.footprint(slot.key.name(), &slot.state);
        }
        let (stores, removes_first) = (self.cost.stores, self.cost.removes_first);
        if (!stores && after <= before) || (removes_first && after < before) {
            Need::Nothing
        } else if !stores || removes_first || after <= before {
            Need::Reserve(after.saturating_sub(before))
        } else {
            Need::Room(after - before)
        }
    }

    /// A deleted key counts too, for its tombstone. Its entry in their index does not, so that a deletion needs nothing.
    fn footprint(&self, name: &[u8], state: &State) -> u64 {
        let found = &state.found;
        let value = match &found.value {
            None if found.version == Version::NONE => return 0,
            None => ValueFootprint::default(),
            Some(Value::Collection(hash)) if self.stays_on_disk(state, hash) => {
                ValueFootprint::default()
            }
            Some(Value::Collection(collection)) => ValueFootprint::of_collection(collection),
            Some(Value::Patched(_, patches)) => ValueFootprint::of_patches(patches),
            Some(value @ (Value::Loaded(_) | Value::Stored(..))) if value.kind() == Kind::Bytes => {
                ValueFootprint::of_string(value.bytes())
            }
            Some(Value::Loaded(_) | Value::Stored(..)) => ValueFootprint::default(),
        };
        footprint::of_row(name, value, found.expires.is_some())
    }
}
