//! How far a home has come with writing to the Redis behind a namespace.
//!
//! Invariants: changes are written in their order, one batch at a time; and none is taken off the memory's list
//! ([`super::store::saving`]) before Redis has kept it for [`KEPT_AFTER`], all the time over one connection, or has
//! confirmed that it is on its disks.
//!
//! Redis acknowledges what it only has in memory. What it loses with a crash was written shortly before; the crash ends
//! the connection, and the next one begins after the last change that Redis still has.
//!
//! That nothing older comes over something newer is seen to by the fence of the connection: Redis takes what is written
//! only while nobody has opened a later one, and who has opened one writes only after a majority has confirmed, after
//! that, that it leads the shard.

use std::collections::VecDeque;

use super::id::{BootTime, Change};
use crate::types::id::Millis;

/// After what time Redis has what it was told on its disk and its replicas, or never will: it syncs its log every second,
/// and makes a snapshot each minute under load.
pub const KEPT_AFTER: Millis = Millis(60_000);
/// Changes of so long a time are looked at together: so there are few marks.
const MARK: u64 = 1_000;

/// See the module. One for each connection.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Flush {
    written: Change,
    /// When Redis had which changes, the oldest first.
    marks: VecDeque<(BootTime, Change)>,
}

impl Flush {
    /// The last change that was written: the next batch begins after it.
    #[must_use]
    pub const fn written(&self) -> Change {
        self.written
    }

    /// Redis has answered: it has all changes up to this one.
    pub fn wrote(&mut self, now: BootTime, to: Change) {
        if to <= self.written {
            return;
        }
        self.written = to;
        match self.marks.back_mut() {
            Some((at, last)) if at.0 / MARK == now.0 / MARK => (*at, *last) = (now, to),
            Some(_) | None => self.marks.push_back((now, to)),
        }
    }

    /// Redis has answered over the same connection, to something that was asked at `asked`. The last change that it has
    /// kept for long enough by then, if there is one that was not told of.
    pub fn kept(&mut self, asked: BootTime) -> Option<Change> {
        let mut kept = None;
        while let Some((at, to)) = self.marks.front()
            && asked.since(*at) >= KEPT_AFTER
        {
            kept = Some(*to);
            self.marks.pop_front();
        }
        kept
    }
}
