//! Which numbers of a producer were stored.
//!
//! Invariant: a number is below the floor (what became of it is forgotten, since its producer has the
//! answer), or among those that were stored, or new. A maximum would not do: numbers come out of order,
//! by several ways, and the one that comes late is not a repetition.
//!
//! A partition that messages move from is a producer too, of its moves; its floor is the lowest move that
//! it has not heard to be done.

use super::id::{PartitionId, ProducerEpoch, ProducerId, Sequence};
use crate::{
    codec::{Decode, DecodeError, Encode, Reader, check_bounds, fields, tagged},
    collections::sequence_set::SequenceSet,
    types::{
        id::{Millis, ShardTime},
        number::number,
    },
};

/// Most numbers that are remembered of a producer in a partition: so many messages without an answer are
/// more than any connection needs.
pub const MAX_WINDOW: u64 = 65_536;
/// How long a producer is remembered that publishes nothing.
pub const PRODUCER_LIFE: Millis = Millis(3_600_000);
/// A producer that was silent for so long makes room for another one where there is none left: twice as long as the
/// client tries a message.
pub const PRODUCER_SILENCE: Millis = Millis(120_000);
/// How long an outbox is remembered that sends nothing. It repeats what it has not heard to be stored, also after its shard
/// or the whole cluster was down for days.
const OUTBOX_LIFE: Millis = Millis(7 * 86_400_000);
/// Most producers and sources that a partition remembers.
pub const MAX_PRODUCERS: u64 = 4_096;
/// Most message ids that a shard remembers, until its leader logs [`LimitedQueues`](super::LimitedQueues).
pub const MAX_IDS: usize = 1 << 20;

number! {
    /// Tells a schedule from all others, also from earlier ones of its name. The node that creates it draws it.
    ScheduleId(u64)
}

/// Whose numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Numberer {
    Producer(ProducerEpoch),
    /// Of moves.
    Source(PartitionId),
    /// Of follow-ups.
    Outbox(PartitionId),
    /// Its numbers are times. The last variant, so that these windows are together at the end of a partition's.
    Schedule(ScheduleId),
}

impl Numberer {
    /// How long it is remembered after it was last heard of.
    pub(crate) const fn life(self) -> Millis {
        match self {
            Self::Producer(_) | Self::Source(_) | Self::Schedule(_) => PRODUCER_LIFE,
            Self::Outbox(_) => OUTBOX_LIFE,
        }
    }
}

/// What is remembered of a producer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Window {
    /// How it calls itself; none for a source.
    pub(crate) id: Option<ProducerId>,
    /// It is forgotten then.
    pub(crate) until: ShardTime,
    floor: u64,
    /// None is below the floor.
    stored: SequenceSet,
}

/// What a number is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Known {
    New,
    Stored,
    Forgotten,
    /// It is new, but there is no room to remember it.
    NoRoom,
}

impl Window {
    /// Nothing is stored yet.
    pub(crate) fn new(id: Option<ProducerId>) -> Self {
        Self {
            id,
            ..Self::default()
        }
    }

    /// All lower numbers are answered.
    pub(crate) fn raise(&mut self, floor: u64) {
        if floor > self.floor {
            self.floor = floor;
            self.stored.remove_below(floor);
        }
    }

    pub(crate) fn look_up(&self, number: u64) -> Known {
        if number < self.floor {
            Known::Forgotten
        } else if self.stored.contains(number) {
            Known::Stored
        } else if self.stored.len() < MAX_WINDOW {
            Known::New
        } else {
            Known::NoRoom
        }
    }

    pub(crate) fn store(&mut self, number: u64) {
        self.stored.insert(number);
    }
}

fields!(Window { id, until, floor, stored } check check_stored);

fn check_stored(window: &Window) -> Result<(), DecodeError> {
    let Window { floor, stored, .. } = window;
    check_bounds("numbers of a producer", stored.len(), 0, MAX_WINDOW)?;
    if stored.first().is_some_and(|first| first < *floor) {
        return Err(DecodeError::Inconsistent {
            what: "a producer's number that is remembered and forgotten",
        });
    }
    Ok(())
}

tagged!(Numberer, "numberer", {
    1 => Producer(producer),
    2 => Source(source),
    3 => Schedule(schedule),
    4 => Outbox(source),
});

/// A message id that is remembered until then.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RememberedId {
    pub(crate) until: ShardTime,
    /// Of the message that had it; none if its entry did not advance the clock. A snapshot has it in a section of its own.
    pub(crate) sequence: Option<Sequence>,
}

fields!(RememberedId { until; sequence: None });
