//! Collects the receipts of a batch, and leaves out the large replies for which the node has no memory.
//!
//! A stored reply passes through the log and the snapshots of every replica. The state machine's own bound cannot follow a
//! node's memory, so the leader decides before it logs them.
//!
//! Invariant: a program gets its receipt with or without its reply, so it never runs twice.

use std::collections::BTreeMap;

use lockstep_model::cache::store::receipt::{MAX_REPLY_BYTES, ProgramId, Receipt, SlotId};

/// A reply of up to so many bytes needs no room, so that others' large replies cost ordinary commands nothing in a failover.
const SMALL_REPLY_BYTES: usize = 16 << 10;

/// The receipts that a batch will commit.
pub(super) struct Receipts {
    by_slot: BTreeMap<SlotId, Receipt>,
    /// Bytes that are left for large replies.
    room: usize,
}

impl Receipts {
    pub(super) const fn new(room: usize) -> Self {
        let by_slot = BTreeMap::new();
        Self { by_slot, room }
    }

    pub(super) fn add(&mut self, ProgramId { slot, sequence }: ProgramId, reply: &[u8]) {
        let most = self.room.clamp(SMALL_REPLY_BYTES, MAX_REPLY_BYTES);
        let receipt = if reply.len() <= most {
            self.room = self.room.saturating_sub(reply.len());
            Receipt::new(sequence, reply)
        } else {
            let reply = None;
            Receipt { sequence, reply }
        };
        self.by_slot.insert(slot, receipt);
    }

    pub(super) fn contains(&self, slot: SlotId) -> bool {
        self.by_slot.contains_key(&slot)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.by_slot.is_empty()
    }

    pub(super) fn take(&mut self) -> BTreeMap<SlotId, Receipt> {
        std::mem::take(&mut self.by_slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_replies_beyond_the_room_are_left_out() {
        let mut receipts = Receipts::new(250_000);
        let sizes = [100_000, 200_000, 150_000, 20_000, SMALL_REPLY_BYTES];
        for (slot, size) in (0..).map(SlotId).zip(sizes) {
            receipts.add(ProgramId { slot, sequence: 7 }, &vec![0; size]);
        }
        let stored = receipts.take().into_values();
        let stored: Vec<_> = stored.map(|it| (it.sequence, it.reply.is_some())).collect();
        assert_eq!(stored, [true, false, true, false, true].map(|it| (7, it)));
    }
}
