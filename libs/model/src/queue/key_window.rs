//! Bounds the memory of keys: a partition indexes only those of its oldest messages, which are its *key window*.
//!
//! Later messages with keys form its *tail*. They wait until the leader has read their keys from their bodies, and has
//! logged them with [`super::QueueCommand::IndexKeys`]. Messages without a key are never in the tail.
//!
//! Invariants: every message with a key that is later than one of the tail is in the tail too, and none of the tail is
//! leased or moved by [`super::QueueCommand::MoveEach`]. So no message overtakes one whose key is unknown.

use std::collections::BTreeMap;

use super::{
    Definition, QueueRefusal, QueueReply, Queues,
    command::MAX_MESSAGES,
    id::{KeyHash, OrderingKey, PartitionId, Sequence},
    message::Lifted,
    row::MessageAt,
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, Sink, fields, sections, within},
    collections::sequence_set::SequenceSet,
    types::body::BodyRef,
};

/// The tag of the window's size and the tails in a snapshot.
const SECTION: u8 = 123;
/// A queue with more partitions has a larger window, so that each still has enough keys for a large receive.
const MAX_SHARES: u32 = 64;

/// How many plain messages of a queue have their keys indexed when they are stored. At least 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyWindow(pub u32);

impl Default for KeyWindow {
    /// Two mebibytes, and many times what consumers take while more keys are read. Stored entries depend on it: for
    /// another size, log [`super::QueueCommand::SetKeyWindow`].
    fn default() -> Self {
        Self(65_536)
    }
}

fields!(KeyWindow(size: within("size of a key window", 1..=u32::MAX)));

impl KeyWindow {
    /// That of one partition.
    fn share(self, definition: &Definition) -> u64 {
        let shares = definition.partitions.clamp(1, MAX_SHARES);
        (self.0 / shares).max(1).into()
    }
}

/// Why a partition needs keys of its tail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyDemand {
    /// Half of its window is used up. A full node must refill it too, or it could not be drained.
    Refill,
    /// It has consumers, and all keys of its window are blocked, or an urgent message is in the tail. This takes memory
    /// beyond the window, so it is for the leader to admit.
    LookAhead,
}

impl Queues {
    /// The size that the shard's queues go by.
    #[must_use]
    pub const fn key_window(&self) -> KeyWindow {
        self.key_window
    }

    /// The partitions that have a tail.
    pub(crate) fn tails(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.index.tails.iter().copied()
    }

    /// Why the leader is to log more keys of a partition; none if it is not.
    #[must_use]
    pub fn key_demand(&self, id: PartitionId) -> Option<KeyDemand> {
        let partition = self.partitions.get(&id).filter(|it| it.tail.len() > 0)?;
        let definition = &self.definitions.get(&id.queue)?.definition;
        let (keys, counts) = (&self.index.keys, partition.counts);
        let waiting = keys.indexed_count(id).saturating_sub(counts.leased);
        if waiting <= self.key_window.share(definition) / 2 {
            return Some(KeyDemand::Refill);
        }
        let is_served = counts.consumers > 0 && !definition.paused;
        let is_needed = !keys.has_open(id) || self.index.urgent_in_tail.first(id).is_some();
        (is_served && is_needed).then_some(KeyDemand::LookAhead)
    }

    /// The messages that the next [`super::QueueCommand::IndexKeys`] is to name, each with the body that has its key. A
    /// row needs none.
    pub fn next_in_tail(
        &self,
        id: PartitionId,
    ) -> impl Iterator<Item = (Sequence, Option<BodyRef>)> + '_ {
        let most = self.window_share(id).div_ceil(2).min(MAX_MESSAGES as u64);
        self.partitions.get(&id).into_iter().flat_map(move |core| {
            core.tail.iter().take(most as usize).map(|sequence| {
                let is_plain = core.ready.contains(sequence);
                let plain = is_plain.then(|| core.bodies.get(Sequence(sequence)));
                (Sequence(sequence), plain.flatten().map(|it| it.body))
            })
        })
    }

    /// About how much memory it takes to tell a partition's tail from the messages without a key that lie between its own.
    pub(super) fn tail_bytes(&self, id: PartitionId, tail: &SequenceSet) -> u64 {
        let unkeyed = (tail.len() > 0).then(|| self.index.keys.unkeyed(id));
        let unkeyed = unkeyed.flatten().map_or(0, SequenceSet::len);
        // Each of the two sets has at most as many runs as the smaller one has messages.
        2 * SequenceSet::most_bytes(tail.len() + unkeyed, tail.len().min(unkeyed))
    }

    fn window_share(&self, id: PartitionId) -> u64 {
        let known = self.definitions.get(&id.queue);
        known.map_or(0, |known| self.key_window.share(&known.definition))
    }

    pub(super) const fn set_key_window(&mut self, size: KeyWindow) -> QueueReply {
        self.key_window = size;
        QueueReply::Done
    }

    pub(super) fn index_keys(
        &mut self,
        id: PartitionId,
        keys: &[(Sequence, OrderingKey)],
    ) -> Result<QueueReply, QueueRefusal> {
        self.definition(id)?;
        let mut count = 0;
        for (sequence, key) in keys {
            if self.first_in_tail(id) != Some(*sequence) {
                continue;
            }
            let at = (id, *sequence);
            if !self.rows.contains_key(&at) {
                self.index_key(at, key.hash());
                self.leave_tail(at);
                self.index.keys.remove_unindexed(id);
            } else if let Some(Lifted { at, row }) = self.lift(at) {
                self.place(at, row);
            }
            self.touched.insert(id);
            count += 1;
        }
        Ok(QueueReply::Handled { count, more: false })
    }

    fn first_in_tail(&self, id: PartitionId) -> Option<Sequence> {
        self.partitions.get(&id)?.tail.first().map(Sequence)
    }

    pub(super) fn is_in_tail(&self, (id, sequence): MessageAt) -> bool {
        let partition = self.partitions.get(&id);
        partition.is_some_and(|partition| partition.tail.contains(sequence.0))
    }

    /// True if the key of an earlier message is not indexed.
    pub(super) fn is_behind_tail(&self, (id, sequence): MessageAt) -> bool {
        self.first_in_tail(id).is_some_and(|first| first < sequence)
    }

    /// True if the key of a new plain message is indexed at once.
    pub(super) fn fits_window(&self, at: MessageAt, key: KeyHash) -> bool {
        key != KeyHash::UNKNOWN
            && !self.is_behind_tail(at)
            && self.index.keys.indexed_count(at.0) < self.window_share(at.0)
    }

    pub(super) fn join_tail(&mut self, (id, sequence): MessageAt) {
        self.partition(id).tail.insert(sequence.0);
        self.index.tails.insert(id);
    }

    /// False if the message was not in the tail.
    pub(super) fn leave_tail(&mut self, at: MessageAt) -> bool {
        if !self.is_in_tail(at) {
            return false;
        }
        let tail = &mut self.partition(at.0).tail;
        tail.remove(at.1.0);
        if tail.len() == 0 {
            self.index.tails.remove(&at.0);
        }
        true
    }

    /// Appends the optional section of a shard's snapshot that holds the window's size and the tails.
    pub fn encode_tails(&self, out: &mut dyn Sink) {
        let all = self.partitions.iter().filter(|(_, it)| it.tail.len() > 0);
        let tails: BTreeMap<_, _> = all.map(|(id, it)| (*id, it.tail.clone())).collect();
        sections::encode(SECTION, &(self.key_window, tails), out);
    }

    /// Reads what [`Self::encode_tails`] wrote, after [`Self::decode_plain_keys`].
    ///
    /// # Errors
    /// If it is malformed, or about other messages than these.
    pub fn decode_tails(&mut self, input: &mut Reader<'_>) -> Result<(), DecodeError> {
        let (size, tails): (KeyWindow, BTreeMap<PartitionId, SequenceSet>) =
            sections::decode(SECTION, input)?;
        self.key_window = size;
        if !tails.into_iter().all(|(id, it)| self.restore_tail(id, it)) {
            return Err(DecodeError::Inconsistent {
                what: "a tail that is not the last of a partition's messages with keys",
            });
        }
        self.index.resize_ballast();
        Ok(())
    }

    /// False if it breaks an invariant.
    fn restore_tail(&mut self, id: PartitionId, tail: SequenceSet) -> bool {
        let (Some(first), Some(partition)) = (tail.first(), self.partitions.get(&id)) else {
            return false;
        };
        let first = (id, Sequence(first));
        let mut rows = 0;
        for at in self.rows.keys_from(first) {
            let Some(row) = self.rows.get(&at).filter(|row| row.key.is_some()) else {
                continue;
            };
            if !tail.contains(at.1.0) || self.leases.contains_key(&at) {
                return false;
            }
            self.index.note(at, &row, row.state(false), false);
            self.index.note_in_tail(at, &row, true);
            rows += 1;
        }
        let mut plain = 0;
        for sequence in tail.iter().filter(|it| partition.ready.contains(*it)) {
            let at = (id, Sequence(sequence));
            self.index.keys.add_unindexed(at, &partition.ready);
            plain += 1;
        }
        let is_sound = rows + plain == tail.len() && !self.hashes.has_any_from(first);
        self.partition(id).tail = tail;
        self.index.tails.insert(id);
        is_sound
    }
}
