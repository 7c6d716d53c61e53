//! The slots of a segment: a vector in chunks. One that grows by moving leaves its old memory with the allocator.
//!
//! Invariant: every chunk but the last is full, and none is empty.

use super::Slot;

/// Slots in a chunk: they fill 8 KiB, a size that allocators do not round up.
const CHUNK: usize = (8 << 10) / size_of::<Slot>();

/// See the module.
#[derive(Default)]
pub(super) struct Slots(Vec<Vec<Slot>>);

impl Slots {
    pub(super) fn len(&self) -> usize {
        self.0
            .split_last()
            .map_or(0, |(last, full)| full.len() * CHUNK + last.len())
    }

    pub(super) fn get(&self, at: usize) -> Option<&Slot> {
        self.0.get(at / CHUNK)?.get(at % CHUNK)
    }

    pub(super) fn get_mut(&mut self, at: usize) -> Option<&mut Slot> {
        self.0.get_mut(at / CHUNK)?.get_mut(at % CHUNK)
    }

    pub(super) fn push(&mut self, slot: Slot) {
        let open = self.0.pop_if(|last| last.len() < CHUNK);
        let mut last = open.unwrap_or_else(|| Vec::with_capacity(CHUNK));
        last.push(slot);
        self.0.push(last);
    }

    /// As [`Vec::swap_remove`]; none if there is no such slot.
    pub(super) fn swap_remove(&mut self, at: usize) -> Option<Slot> {
        self.get(at)?;
        let mut taken = self.0.last_mut()?.pop()?;
        self.0.pop_if(|last| last.is_empty());
        if let Some(slot) = self.get_mut(at) {
            std::mem::swap(slot, &mut taken);
        }
        Some(taken)
    }
}
