//! The hashes of plain messages' keys, by sequence: eight bytes a message.
//!
//! Invariants: no block is empty, and each has one hash for each of its bits that is set.

use std::ops::Bound;

use super::{
    id::{KeyHash, PartitionId, Sequence},
    row::MessageAt,
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, check_bounds},
    collections::{chunked_set::shrink, cow_map::CowMap},
};

/// The sequences of a block. Its first change during a snapshot copies it, which is a kibibyte.
const SPAN: u64 = u128::BITS as u64;

/// A map from a plain message's partition and sequence to the hash of its key.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyHashes(CowMap<(PartitionId, u64), Block>);

#[derive(Clone, Debug, Default)]
struct Block {
    /// A bit for each of its sequences, the lowest for the first.
    present: u128,
    hashes: Vec<KeyHash>,
}

/// A message's block, and its bit there.
const fn split((id, sequence): MessageAt) -> ((PartitionId, u64), u128) {
    ((id, sequence.0 / SPAN), 1 << (sequence.0 % SPAN))
}

impl Block {
    /// Where the hash of a bit is, or belongs.
    const fn place(&self, bit: u128) -> usize {
        (self.present & (bit - 1)).count_ones() as usize
    }
}

impl KeyHashes {
    pub(super) fn block_count(&self) -> usize {
        self.0.len()
    }

    pub(super) fn get(&self, at: MessageAt) -> Option<KeyHash> {
        let (key, bit) = split(at);
        let block = self.0.get(&key).filter(|block| block.present & bit != 0)?;
        block.hashes.get(block.place(bit)).copied()
    }

    /// True if this message, or a later one of its partition, has a hash.
    pub(super) fn has_any_from(&self, at: MessageAt) -> bool {
        let (key, bit) = split(at);
        let blocks = self.0.range_from(Bound::Included(&key));
        let mut own = blocks.take_while(|(other, _)| other.0 == key.0);
        own.any(|(other, block)| *other != key || block.present >= bit)
    }

    /// Adds the hash of a message that has none.
    pub(super) fn insert(&mut self, at: MessageAt, hash: KeyHash) {
        let (key, bit) = split(at);
        let block = self.0.get_or_default(&key);
        let len = block.hashes.len();
        // Doubling would waste up to half of a block in which only some messages have keys.
        if len == block.hashes.capacity() {
            let to_come = bit.leading_zeros() as usize;
            block.hashes.reserve_exact(1 + to_come.min(len / 4));
        }
        block.hashes.insert(block.place(bit), hash);
        block.present |= bit;
    }

    pub(super) fn remove(&mut self, at: MessageAt) -> Option<KeyHash> {
        let hash = self.get(at)?;
        let (key, bit) = split(at);
        let block = self.0.get_mut(&key)?;
        block.hashes.remove(block.place(bit));
        block.present &= !bit;
        if block.present == 0 {
            self.0.remove(&key);
        } else {
            shrink(&mut block.hashes);
        }
        Some(hash)
    }

    /// All, ascending.
    pub(super) fn iter(&self) -> impl Iterator<Item = (MessageAt, KeyHash)> + '_ {
        self.0.iter().flat_map(|(&(id, number), block)| {
            let offsets = (0..SPAN).filter(|offset| (block.present >> offset) & 1 == 1);
            let messages = offsets.map(move |offset| (id, Sequence(number * SPAN + offset)));
            messages.zip(block.hashes.iter().copied())
        })
    }

    /// The partition of each block.
    pub(super) fn blocks(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.0.iter().map(|((id, _), _)| *id)
    }

    /// See [`CowMap::merge`].
    pub(super) fn merge(&mut self) {
        self.0.merge();
    }

    /// See [`CowMap::freeze`].
    pub(super) fn freeze(&mut self) -> Self {
        Self(self.0.freeze())
    }
}

impl Encode for Block {
    fn encode_into(&self, out: &mut dyn Sink) {
        out.extend_from_slice(&self.present.to_le_bytes());
        self.hashes.iter().for_each(|hash| hash.encode_into(out));
    }
}

impl Decode for Block {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let present = u128::from_le_bytes(input.array()?);
        let count = present.count_ones();
        check_bounds("number of keys in a block", count.into(), 1, SPAN)?;
        let mut hashes = Vec::with_capacity(count as usize);
        for _ in 0..count {
            hashes.push(KeyHash::decode_from(input)?);
        }
        Ok(Self { present, hashes })
    }
}

impl Encode for KeyHashes {
    fn encode_into(&self, out: &mut dyn Sink) {
        self.0.encode_into(out);
    }
}

impl Decode for KeyHashes {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let hashes = Self(Decode::decode_from(input)?);
        for ((_, number), _) in &hashes.0 {
            check_bounds("number of a block", *number, 0, u64::MAX / SPAN)?;
        }
        Ok(hashes)
    }
}
