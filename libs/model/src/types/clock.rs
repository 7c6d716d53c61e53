//! A shard's expiry clock: the time by which its cached values and messages expire.
//!
//! Invariant: it never goes back, and is never behind the shard's own time. Unlike that time, it also counts while no
//! replica runs. Locks and sessions never read it; periodic jobs do.

use crate::{
    codec::{Decode, DecodeError, Encode, Reader, fields, tagged},
    types::id::{ShardTime, Timestamp},
};

/// The replicated part of the expiry clock. All zero until a leader first advances it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    /// The latest time that a leader has reported.
    pub time: ShardTime,
    /// The Unix time at which the clock read zero; 0 if unknown. After all replicas were down, it tells for how long.
    pub origin: Timestamp,
}

impl Clock {
    /// The Unix time at which the clock reads `time`; none while its origin is unknown.
    pub(crate) fn unix_time(self, time: ShardTime) -> Option<Timestamp> {
        (self.origin.0 > 0).then_some(Timestamp(self.origin.0.saturating_add(time.0)))
    }
}

/// A change of the expiry clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockCommand {
    /// The commands that follow happen at this time or later. Also ends the TTLs and delays of messages that are over,
    /// at most [`MAX_EXPIRED`](crate::queue::command::MAX_EXPIRED) of them.
    Advance {
        /// The leader's reading.
        time: ShardTime,
    },
    /// Relates the clock to the wall clocks of the replicas' nodes.
    SetOrigin {
        /// See [`Clock::origin`].
        origin: Timestamp,
    },
}

fields!(Clock { time, origin });

tagged!(ClockCommand, "clock command", {
    1 => Advance { time },
    2 => SetOrigin { origin },
});
