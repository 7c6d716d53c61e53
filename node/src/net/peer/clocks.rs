//! The monotonic clocks of this node and of its peers, on which requests name their deadlines.
//!
//! A request that was delayed on its way must not take effect after its sender has given up and gone on. So the sender
//! counts on from the last reading that it got of a node's clock, and no two clocks have to agree.
//!
//! Invariant: a peer's time is never overestimated, but for the drift since its last probe. So a deadline that is put on
//! its clock errs on the early side.

use std::{collections::HashMap, fmt, str::FromStr, time::Duration};

use lockstep_model::NodeId;
use lockstep_proto::raft::v2 as pb;
use parking_lot::RwLock;

use crate::process::boot_time::BootTime;

/// A time on the clock of one run of one node. Clients know it as the text `CLOCK:MILLIS`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClockReading {
    clock: u64,
    millis: u64,
}

impl ClockReading {
    fn plus(self, span: Duration) -> Self {
        let span = u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let millis = self.millis.saturating_add(span);
        Self { millis, ..self }
    }
}

impl fmt::Display for ClockReading {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}:{}", self.clock, self.millis)
    }
}

impl FromStr for ClockReading {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (clock, millis) = text.split_once(':').unwrap_or_default();
        Ok(Self {
            clock: u64::from_str_radix(clock, 16)?,
            millis: millis.parse()?,
        })
    }
}

impl From<pb::ClockReading> for ClockReading {
    fn from(pb::ClockReading { clock, millis }: pb::ClockReading) -> Self {
        Self { clock, millis }
    }
}

impl From<ClockReading> for pb::ClockReading {
    fn from(ClockReading { clock, millis }: ClockReading) -> Self {
        Self { clock, millis }
    }
}

/// This node's monotonic clock, and its last reading of each peer's.
pub struct Clocks {
    own: u64,
    began: BootTime,
    /// The last reading of each peer, and when it came.
    heard: RwLock<HashMap<NodeId, (ClockReading, BootTime)>>,
}

impl Clocks {
    pub(super) fn new() -> Self {
        Self {
            own: rand::random(),
            began: BootTime::now(),
            heard: RwLock::default(),
        }
    }

    /// This node's time.
    #[must_use]
    pub fn now(&self) -> ClockReading {
        let (clock, millis) = (self.own, 0);
        ClockReading { clock, millis }.plus(self.began.elapsed())
    }

    /// A peer has just told its time.
    pub fn hear(&self, node: NodeId, reading: ClockReading) {
        self.heard.write().insert(node, (reading, BootTime::now()));
    }

    /// A peer's time after so long; none if it has never told it.
    #[must_use]
    pub fn at_peer(&self, node: NodeId, after: Duration) -> Option<ClockReading> {
        let (reading, heard) = *self.heard.read().get(&node)?;
        Some(reading.plus(heard.elapsed() + after))
    }

    /// How long it is until a deadline on any node's clock. None once it has passed, or if that clock is not known here.
    #[must_use]
    pub fn until(&self, deadline: ClockReading) -> Option<Duration> {
        let now = if deadline.clock == self.own {
            self.now()
        } else {
            let heard = self.heard.read();
            let (reading, at) = heard.values().find(|it| it.0.clock == deadline.clock)?;
            reading.plus(at.elapsed())
        };
        let left = deadline.millis.checked_sub(now.millis)?;
        Some(Duration::from_millis(left))
    }

    /// True if a peer's message has a deadline that has passed.
    #[must_use]
    pub fn is_late(&self, deadline: Option<pb::ClockReading>) -> bool {
        deadline.is_some_and(|deadline| self.until(deadline.into()).is_none())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadline_counts_on_its_own_clock_at_every_node_that_knows_it() {
        let hour = Duration::from_secs(3_600);
        let mut old = Clocks::new();
        old.began -= Duration::from_secs(1);
        let (young, stranger) = (Clocks::new(), Clocks::new());
        assert_eq!(young.at_peer(NodeId(1), hour), None);
        young.hear(NodeId(1), old.now());
        let coming = young.at_peer(NodeId(1), hour).unwrap();
        let passed = ClockReading {
            millis: 999,
            ..coming
        };
        for clocks in [&old, &young] {
            assert!(clocks.until(coming).is_some_and(|left| left > hour / 2));
            assert_eq!(clocks.until(passed), None);
        }
        assert_eq!(stranger.until(coming), None);
        assert_eq!(coming.to_string().parse(), Ok(coming));
    }
}
