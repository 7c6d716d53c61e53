//! The core of a partition: what is small, and decides.
//!
//! Invariant: no number is given twice; what was published is what is there, and what was dropped for
//! one of the reasons that are counted.

use std::collections::BTreeMap;

use super::{
    bodies::Bodies,
    id::{ConsumerEpoch, MoveNumber, OrderingKey, ProducerEpoch, Rank, Sequence},
    row::State,
};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, check_bounds, fields},
    collections::sequence_set::SequenceSet,
    types::number::LAST_COUNT,
};

/// See the module.
#[derive(Clone, Debug, Default)]
pub(crate) struct Partition {
    pub(crate) last_sequence: Sequence,
    pub(crate) last_consumer: ConsumerEpoch,
    pub(crate) last_producer: ProducerEpoch,
    pub(crate) last_move: MoveNumber,
    /// Plain messages that are ready.
    pub(crate) ready: SequenceSet,
    /// Where plain messages are, ready or leased.
    pub(crate) bodies: Bodies,
    /// Whose turn it is, of each priority that had messages with keys.
    pub(crate) rounds: BTreeMap<Rank, Round>,
    /// Whose turn it is among the plain messages with keys. It is in an optional section of a snapshot.
    pub(crate) plain_round: PlainRound,
    /// Messages, plain or not, whose keys are not indexed yet. It is in an optional section of a snapshot.
    pub(crate) tail: SequenceSet,
    /// Which consumer got the last message.
    pub(crate) served: ConsumerEpoch,
    pub(crate) totals: Totals,
    /// Not encoded.
    pub(crate) counts: Counts,
    /// Of the bodies of its follow-ups. Not encoded.
    pub(crate) follow_up_bytes: u64,
}

/// Whose turn it is among the messages of one priority.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Round {
    /// The key whose row was served last: the next one after it is next.
    pub(crate) last: OrderingKey,
    /// True if messages with keys are next, false if those without.
    pub(crate) keyed: bool,
}

fields!(Round { last, keyed });

/// Whose turn it is among the plain messages with keys.
#[derive(Clone, Debug, Default)]
pub(crate) struct PlainRound {
    /// Those that the round has yet to serve.
    pub(crate) left: SequenceSet,
    /// True if a row with a key and the same priority goes before the next of them. They alternate.
    pub(crate) yields: bool,
}

impl PlainRound {
    /// False if it is the default.
    pub(crate) const fn is_used(&self) -> bool {
        self.yields || self.left.len() > 0
    }
}

fields!(PlainRound { left, yields });

/// What became of a partition's messages, ever.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// They were stored, those that moved here among them.
    pub published: u64,
    /// Consumers were done with them.
    pub acked: u64,
    /// They were too old.
    pub expired: u64,
    /// They were purged.
    pub purged: u64,
    /// They made room for others.
    pub dropped: u64,
    /// They are in another queue.
    pub moved: u64,
    /// Deliveries, first ones and others.
    pub delivered: u64,
    /// Tries that failed, or whose lease ran out.
    pub failed: u64,
}

impl Totals {
    pub(super) fn highest(&self) -> u64 {
        let ends = [self.acked, self.expired, self.purged, self.dropped];
        let others = [self.published, self.moved, self.delivered, self.failed];
        ends.into_iter().chain(others).fold(0, u64::max)
    }
}

fields!(Totals {
    published,
    acked,
    expired,
    purged,
    dropped,
    moved,
    delivered,
    failed
});

/// How many messages there are, by where they stand.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// To be delivered.
    pub ready: u64,
    /// To be delivered later.
    pub delayed: u64,
    /// With consumers.
    pub leased: u64,
    /// Given up, and kept.
    pub dead: u64,
    /// On their way to another queue.
    pub moving: u64,
    /// Of their bodies, in all.
    pub bytes: u64,
    /// Consumers that are remembered.
    pub consumers: u64,
    /// Producers that are remembered, and partitions that messages moved from.
    pub producers: u64,
    /// Follow-ups on their way to their queues. They are no messages of this one, and its limits do not count them.
    pub follow_ups: u64,
}

fields!(Counts {
    ready,
    delayed,
    leased,
    dead,
    moving,
    bytes,
    consumers,
    producers,
    follow_ups
});

impl Counts {
    /// How many messages there are.
    #[must_use]
    pub const fn length(&self) -> u64 {
        self.ready + self.delayed + self.leased + self.dead + self.moving
    }

    pub(crate) const fn of(&mut self, state: State) -> &mut u64 {
        match state {
            State::Ready => &mut self.ready,
            State::Delayed => &mut self.delayed,
            State::Leased => &mut self.leased,
            State::Dead => &mut self.dead,
            State::Moving => &mut self.moving,
        }
    }

    pub(crate) const fn add(&mut self, state: State) {
        *self.of(state) += 1;
    }

    pub(crate) const fn subtract(&mut self, state: State) {
        let count = self.of(state);
        *count = count.saturating_sub(1);
    }
}

fields!(Partition {
    last_sequence, last_consumer, last_producer, last_move, ready, bodies, rounds, served, totals;
    plain_round: PlainRound::default(), tail: SequenceSet::new(), counts: Counts::default(), follow_up_bytes: 0
} check check_counters);

fn check_counters(partition: &Partition) -> Result<(), DecodeError> {
    check_bounds("last sequence", partition.last_sequence.0, 0, LAST_COUNT)?;
    check_bounds("last consumer", partition.last_consumer.0, 0, LAST_COUNT)?;
    check_bounds("last producer", partition.last_producer.0, 0, LAST_COUNT)?;
    check_bounds("last move", partition.last_move.0, 0, LAST_COUNT)?;
    check_bounds("a total", partition.totals.highest(), 0, LAST_COUNT)
}
