//! Plain messages: those without a row. One may have a key, if only its hash is kept.
//!
//! Plain messages with keys are served in *rounds*. A round takes the first message of each key that is open when it
//! begins, the oldest first. So a hot key holds up no other, and bodies are read and freed in the order of the log.
//!
//! Invariants: a message has a hash for exactly as long as it is plain and not in a [tail](super::key_window); a round has
//! only first messages of open keys.

use std::{borrow::Cow, collections::BTreeMap};

use super::{
    Queues,
    ballast::KEY_ENTRY_BYTES,
    id::{KeyHash, PartitionId, Sequence},
    key_hashes::KeyHashes,
    partition::PlainRound,
    row::{MessageAt, Row, State},
    usage::{HASH_BLOCK_BYTES, PLAIN_KEY_BYTES},
};
use crate::codec::{Decode, DecodeError, Encode, Reader, Sink};

/// The tag of the hashes and rounds in a snapshot.
const SECTION: u8 = 122;

impl Queues {
    /// The row of a message that is there, or the one that it would get.
    pub(super) fn row(&self, at: MessageAt) -> Option<Cow<'_, Row>> {
        self.rows.get(&at).or_else(|| {
            let plain = self.partitions.get(&at.0)?.bodies.get(at.1)?;
            Some(Cow::Owned(Row::of_plain(plain, self.plain_key(at))))
        })
    }

    /// The key of a plain message, which is [`KeyHash::UNKNOWN`] in a tail.
    pub(super) fn plain_key(&self, at: MessageAt) -> Option<KeyHash> {
        let unknown = || self.is_in_tail(at).then_some(KeyHash::UNKNOWN);
        self.hashes.get(at).or_else(unknown)
    }

    /// A plain message is ready. The caller gives its body a place.
    pub(super) fn add_plain(&mut self, at: MessageAt, key: Option<KeyHash>, length: u32) {
        let (id, sequence) = at;
        let indexed = key.filter(|key| self.fits_window(at, *key));
        let partition = self.partitions.get_or_default(&id);
        partition.ready.insert(sequence.0);
        partition.counts.add(State::Ready);
        partition.counts.bytes += u64::from(length);
        if let Some(key) = indexed {
            self.index_key(at, key);
        } else if key.is_some() {
            self.index.keys.add_unindexed(at, &partition.ready);
            self.join_tail(at);
        } else {
            self.index.keys.set_unkeyed(at, true);
        }
    }

    /// A plain message that is ready gets its place in its key's order.
    pub(super) fn index_key(&mut self, at: MessageAt, key: KeyHash) {
        let id = at.0;
        let partition = self.partitions.get_or_default(&id);
        self.index.keys.add_plain(at, key, &partition.ready);
        let blocks = self.hashes.block_count();
        self.hashes.insert(at, key);
        let bytes = self.hash_bytes(blocks);
        self.index.count_bytes(id.queue, bytes, true);
    }

    /// Takes a plain message out, whose lease has been ended, and returns it as a row.
    pub(super) fn lift_plain(&mut self, at: MessageAt, was_leased: bool) -> Option<Row> {
        let (id, sequence) = at;
        let partition = self.partitions.get_mut(&id)?;
        let plain = partition.bodies.get(sequence)?;
        if !partition.ready.remove(sequence.0) && !was_leased {
            return None;
        }
        partition.bodies.forget(sequence);
        let blocks = self.hashes.block_count();
        let key = self.hashes.remove(at);
        let row = Row::of_plain(plain, key);
        partition.counts.subtract(row.state(was_leased));
        if let Some(key) = key {
            partition.plain_round.left.remove(sequence.0);
            self.index.keys.remove_plain(at, key);
            let bytes = self.hash_bytes(blocks) + u64::from(was_leased) * KEY_ENTRY_BYTES;
            self.index.count_bytes(id.queue, bytes, false);
        } else if self.leave_tail(at) {
            self.index.keys.remove_unindexed(id);
            return Some(Row::of_plain(plain, Some(KeyHash::UNKNOWN)));
        } else {
            self.index.keys.set_unkeyed(at, false);
        }
        Some(row)
    }

    /// The memory of the hash that has just come or gone, when there were so many blocks.
    fn hash_bytes(&self, blocks: usize) -> u64 {
        PLAIN_KEY_BYTES + u64::from(blocks != self.hashes.block_count()) * HASH_BLOCK_BYTES
    }

    /// A plain message is leased, or is ready again.
    pub(super) fn set_plain_leased(&mut self, at: MessageAt, is_leased: bool) {
        let Some(key) = self.hashes.get(at) else {
            self.index.keys.set_unkeyed(at, !is_leased);
            return;
        };
        let (id, sequence) = at;
        self.index.keys.set_leased(at, key, is_leased);
        self.index.count_bytes(id.queue, KEY_ENTRY_BYTES, is_leased);
        // One that comes back waits for the next round, or a consumer that keeps giving it back would get no other.
        if is_leased {
            self.partition(id).plain_round.left.remove(sequence.0);
        }
    }

    /// A row of this key may have come before the plain messages, as a delayed one does when it is due.
    pub(super) fn leave_round_if_closed(&mut self, id: PartitionId, key: KeyHash) {
        if let Some((first, false)) = self.first_plain(id, key) {
            self.partition(id).plain_round.left.remove(first.0);
        }
    }

    /// The first plain message of a key, and whether it could be delivered.
    fn first_plain(&self, id: PartitionId, key: KeyHash) -> Option<(Sequence, bool)> {
        let first = self.index.keys.plain_from((id, Sequence(0)), key)?;
        Some((first, self.index.keys.open_plain(id)?.contains(first.0)))
    }

    /// Appends the optional section of a shard's snapshot that holds the keys of plain messages.
    pub fn encode_plain_keys(&self, out: &mut dyn Sink) {
        let rounds = self.partitions.iter();
        let rounds = rounds.map(|(id, partition)| (id, &partition.plain_round));
        let rounds: BTreeMap<_, _> = rounds.filter(|(_, round)| round.is_used()).collect();
        if self.hashes.block_count() > 0 || !rounds.is_empty() {
            out.push(SECTION);
            self.hashes.encode_into(out);
            rounds.encode_into(out);
        }
    }

    /// Reads what [`Self::encode_plain_keys`] wrote.
    ///
    /// # Errors
    /// If it is malformed, or about other messages than these.
    pub fn decode_plain_keys(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        if input.clone().byte() != Ok(SECTION) {
            return Ok(());
        }
        input.byte()?;
        let (hashes, rounds): (KeyHashes, BTreeMap<PartitionId, PlainRound>) =
            Decode::decode_from(input)?;
        let is_sound = (hashes.block_count() > 0 || !rounds.is_empty())
            && hashes.iter().all(|(at, key)| self.restore_key(at, key))
            && rounds
                .into_iter()
                .all(|(id, it)| self.restore_round(id, it));
        if !is_sound {
            return Err(DecodeError::Inconsistent {
                what: "a key or a turn that no plain message can have",
            });
        }
        for id in hashes.blocks() {
            self.index.count_bytes(id.queue, HASH_BLOCK_BYTES, true);
        }
        self.hashes = hashes;
        self.index.resize_ballast();
        Ok(())
    }

    /// False if there is no such plain message, or another consumer has its key.
    fn restore_key(&mut self, at: MessageAt, key: KeyHash) -> bool {
        let (id, sequence) = at;
        let Some(partition) = self.partitions.get(&id) else {
            return false;
        };
        self.index.keys.add_plain(at, key, &partition.ready);
        self.index.count_bytes(id.queue, PLAIN_KEY_BYTES, true);
        if partition.ready.contains(sequence.0) {
            return true;
        }
        let is_sound = self.leases.contains_key(&at)
            && !self.rows.contains_key(&at)
            && self.leased_elsewhere(at, key).is_none();
        self.index.keys.set_leased(at, key, true);
        self.index.count_bytes(id.queue, KEY_ENTRY_BYTES, true);
        is_sound
    }

    fn restore_round(&mut self, id: PartitionId, round: PlainRound) -> bool {
        let open = self.index.keys.open_plain(id);
        let is_open = |sequence| open.is_some_and(|open| open.contains(sequence));
        let is_sound = round.is_used() && round.left.iter().all(is_open);
        let Some(partition) = self.partitions.get_mut(&id) else {
            return false;
        };
        partition.plain_round = round;
        is_sound
    }
}
