//! Stored replies of programs, so that a node can repeat one whose answer was lost.
//!
//! A node sends one program at a time in each of its *slots*, and numbers them. Only a slot's latest receipt is kept, so
//! the next program releases the reply of the one before.
//!
//! Invariant: a commit is applied only if each of its receipts is newer than its slot's.

use std::{cmp::Ordering, collections::BTreeMap};

use super::{CacheStore, Due, REPEAT_LIFE, footprint::DUE_BYTES};
use crate::{
    cache::id::CacheValue,
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields, sections},
    collections::{
        allocation::{Tally, entry, shared},
        cow_map::CowMap,
    },
    types::id::{Millis, ShardTime},
};

const SECTION: u8 = 90;
/// The longest reply that is stored: it shares a log entry with the program's writes.
pub const MAX_REPLY_BYTES: usize = 4 << 20;
/// Bytes of a shard's replies beyond which it stores only short ones.
pub const MAX_STORED_BYTES: usize = 32 << 20;
/// A reply that costs about as much as its slot.
const SHORT_REPLY_BYTES: usize = 64;
/// Slots of a shard beyond which it takes no new ones: as many programs at once.
pub const MAX_SLOTS: usize = 262_144;
/// How long a slot outlives its reply. It stops a copy that a frozen node, or the network, has held back.
pub const SLOT_LIFE: Millis = Millis(3_600_000);
/// Expiry times are rounded up to this, so that a busy slot rarely moves in the index.
const ROUNDING_MS: u64 = 4_096;

/// One of a node's concurrent senders. Random, so no other process has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SlotId(pub u64);

/// The same for all attempts of a program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProgramId {
    /// Who has sent it.
    pub slot: SlotId,
    /// Ascending in the slot.
    pub sequence: u64,
}

/// The record that a program has run.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Receipt {
    /// Of its [`ProgramId`].
    pub sequence: u64,
    /// None if it is too long, or too old.
    pub reply: Option<CacheValue>,
}

/// What a shard knows of a program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProgramStatus {
    /// It has not taken effect, and may run.
    New,
    /// It has not taken effect, but the shard has [`MAX_SLOTS`].
    NoRoom,
    /// It has run, with this reply.
    Done(CacheValue),
    /// It may have run, and must not run now.
    Forgotten,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Receipts {
    /// Each with the time at which its reply goes, or else it does.
    slots: CowMap<SlotId, (Receipt, ShardTime)>,
    /// Of the replies. Part of the rules of applying.
    bytes: usize,
    /// What the replies take in memory.
    allocated: Tally,
}

impl Receipt {
    /// Keeps the reply if that has at most [`MAX_REPLY_BYTES`].
    #[must_use]
    pub fn new(sequence: u64, reply: &[u8]) -> Self {
        let reply = Some(reply).filter(|reply| reply.len() <= MAX_REPLY_BYTES);
        let reply = reply.and_then(|reply| CacheValue::new(reply).ok());
        Self { sequence, reply }
    }

    pub(super) fn bytes(&self) -> usize {
        self.reply.as_ref().map_or(0, |it| it.as_bytes().len())
    }

    fn memory(&self) -> u64 {
        self.reply.as_ref().map_or(0, |_| shared(self.bytes()))
    }
}

impl Receipts {
    /// See [`CowMap::merge`].
    pub(super) fn merge(&mut self) {
        self.slots.merge();
    }

    pub(super) fn freeze(&mut self) -> Self {
        let slots = self.slots.freeze();
        Self { slots, ..*self }
    }

    pub(super) fn are_new(&self, receipts: &BTreeMap<SlotId, Receipt>) -> bool {
        receipts.iter().all(|(slot, new)| {
            let stored = self.slots.get(slot);
            stored.is_none_or(|(old, _)| old.sequence < new.sequence)
        })
    }
}

impl CacheStore {
    /// About how many bytes of memory the stored replies take, with their slots.
    #[must_use]
    pub fn reply_bytes(&self) -> usize {
        let slot_bytes = entry::<SlotId, (Receipt, ShardTime)>() + DUE_BYTES;
        let slots = self.receipts.slots.len() as u64 * slot_bytes;
        (slots + self.receipts.allocated.0) as usize
    }

    /// Whether a program has run.
    #[must_use]
    pub fn program_status(&self, id: ProgramId) -> ProgramStatus {
        let Some((receipt, _)) = self.receipts.slots.get(&id.slot) else {
            return match self.receipts.slots.len() < MAX_SLOTS {
                true => ProgramStatus::New,
                false => ProgramStatus::NoRoom,
            };
        };
        match (id.sequence.cmp(&receipt.sequence), &receipt.reply) {
            (Ordering::Greater, _) => ProgramStatus::New,
            (Ordering::Equal, Some(reply)) => ProgramStatus::Done(reply.clone()),
            (Ordering::Equal | Ordering::Less, _) => ProgramStatus::Forgotten,
        }
    }

    pub(super) fn store_receipt(&mut self, now: ShardTime, slot: SlotId, mut receipt: Receipt) {
        let old = self.receipts.slots.get(&slot);
        let old_until = old.map(|(_, until)| *until);
        let old_memory = old.map_or(0, |(old, _)| old.memory());
        self.receipts.bytes -= old.map_or(0, |(old, _)| old.bytes());
        let room = MAX_STORED_BYTES.saturating_sub(self.receipts.bytes);
        if receipt.bytes() > room.max(SHORT_REPLY_BYTES) {
            receipt.reply = None;
        }
        let rounded = now.plus(Millis(ROUNDING_MS - now.0 % ROUNDING_MS));
        let until = rounded.plus(match receipt.reply {
            Some(_) => REPEAT_LIFE,
            None => SLOT_LIFE,
        });
        if old_until != Some(until) {
            if let Some(old_until) = old_until {
                self.index.set_due(old_until, Due::Receipt(slot), false);
            }
            self.index.set_due(until, Due::Receipt(slot), true);
        }
        self.receipts.bytes += receipt.bytes();
        self.receipts.allocated.resize(old_memory, receipt.memory());
        self.receipts.slots.insert(slot, (receipt, until));
    }

    /// Drops a slot's reply, or else the slot. Idle slots may take half of the room.
    pub(super) fn expire_receipt(&mut self, now: ShardTime, slot: SlotId) {
        let Some((mut receipt, until)) = self.receipts.slots.remove(&slot) else {
            return;
        };
        self.index.set_due(until, Due::Receipt(slot), false);
        self.receipts.bytes -= receipt.bytes();
        self.receipts.allocated.subtract(receipt.memory());
        if receipt.reply.take().is_some() && self.receipts.slots.len() < MAX_SLOTS / 2 {
            self.store_receipt(now, slot, receipt);
        }
    }

    pub(crate) fn encode_receipts(&self, out: &mut dyn Sink) {
        let slots: BTreeMap<_, _> = self.receipts.slots.iter().collect();
        sections::encode(SECTION, &slots, out);
    }

    pub(crate) fn decode_receipts(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let slots: BTreeMap<SlotId, (Receipt, ShardTime)> = sections::decode(SECTION, input)?;
        for (slot, (receipt, until)) in &slots {
            self.receipts.bytes += receipt.bytes();
            self.receipts.allocated.add(receipt.memory());
            self.index.set_due(*until, Due::Receipt(*slot), true);
        }
        self.receipts.slots = slots.into();
        Ok(())
    }
}

fields!(SlotId(number));
fields!(Receipt { sequence, reply });
