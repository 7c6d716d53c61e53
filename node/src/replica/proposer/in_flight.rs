//! The batches in flight, oldest first, and when the next one may follow.
//!
//! What a batch costs hardly depends on how many commands it has. So while a batch of many is under way, all that comes
//! waits, and goes together. Behind one of few another may go: a lock that is passed on from client to client would
//! wait for what has nothing to do with it. Behind a full one another may go too, because it cannot have more by waiting.
//! Where commits are slow even without load, [more](super::depth) are under way.
//!
//! Invariant: a batch's callers are taken out once, by whichever comes first: Raft with the result,
//! or the proposer's timeout.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Callers, depth::PipelineDepth};
use crate::storage::DecodedGuard;

/// Full batches under way at once: they can be large.
const MAX_FULL: usize = 2;
/// So many commands are few: more than a lock needs that passes from one client to the next.
const FEW: usize = 4;

/// How much of a batch's room is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fill {
    Few,
    Many,
    Full,
}

impl Fill {
    pub(super) const fn of(commands: usize, is_full: bool) -> Self {
        if is_full {
            Self::Full
        } else if commands <= FEW {
            Self::Few
        } else {
            Self::Many
        }
    }
}

/// At most one more than the depth, by number.
#[derive(Default)]
pub(super) struct InFlight {
    batches: Mutex<Batches>,
    /// One has gone.
    gone: Notify,
}

#[derive(Default)]
struct Batches {
    next: u64,
    depth: PipelineDepth,
    callers: BTreeMap<u64, Batch>,
}

struct Batch {
    since: Instant,
    fill: Fill,
    callers: Callers,
    _decoded: DecodedGuard,
}

/// True if another batch may follow those.
fn may_follow(under_way: impl ExactSizeIterator<Item = Fill> + Clone, depth: usize) -> bool {
    let count = |wanted: Fill| under_way.clone().filter(|fill| *fill == wanted).count();
    under_way.len() <= depth && count(Fill::Many) < depth && count(Fill::Full) < MAX_FULL
}

impl Batches {
    fn has_room(&self) -> bool {
        may_follow(
            self.callers.values().map(|batch| batch.fill),
            self.depth.get(),
        )
    }
}

impl InFlight {
    /// Returns when another batch may go. For one caller at a time.
    pub(super) async fn room(&self) {
        while !self.batches.lock().has_room() {
            self.gone.notified().await;
        }
    }

    /// Adds a batch, and gives its number.
    pub(super) fn add(&self, callers: Callers, fill: Fill, decoded: DecodedGuard) -> u64 {
        let mut batches = self.batches.lock();
        let number = batches.next;
        batches.next += 1;
        let batch = Batch {
            since: Instant::now(),
            fill,
            callers,
            _decoded: decoded,
        };
        batches.callers.insert(number, batch);
        number
    }

    /// Takes a batch out, if it is still there.
    pub(super) fn take(&self, number: u64, is_applied: bool) -> Option<Callers> {
        let mut batches = self.batches.lock();
        let taken = batches.callers.remove(&number)?;
        if is_applied {
            batches.depth.record(taken.since, Instant::now());
        }
        drop(batches);
        self.gone.notify_one();
        Some(taken.callers)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.lock().callers.is_empty()
    }

    /// Takes out the batches that have been in flight for longer.
    pub(super) fn older_than(&self, limit: Duration) -> Vec<Callers> {
        let mut batches = self.batches.lock();
        let mut old = Vec::new();
        while let Some(first) = batches.callers.first_entry()
            && first.get().since.elapsed() > limit
        {
            old.push(first.remove().callers);
        }
        if !old.is_empty() {
            self.gone.notify_one();
        }
        old
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_behind_many_gathers() {
        let follows = |under_way: &[Fill]| may_follow(under_way.iter().copied(), 1);
        assert!(follows(&[]) && follows(&[Fill::Few]) && follows(&[Fill::Full]));
        assert!(!follows(&[Fill::Many]));
        assert!(!follows(&[Fill::Few, Fill::Few]) && !follows(&[Fill::Full, Fill::Full]));
        assert_eq!(Fill::of(FEW, false), Fill::Few);
        assert_eq!(Fill::of(FEW + 1, false), Fill::Many);
        assert_eq!(Fill::of(1, true), Fill::Full);
    }

    #[test]
    fn a_deeper_pipeline_takes_more_batches_but_no_more_full_ones() {
        let most =
            |fill: Fill| (0..9).find(|count| !may_follow(std::iter::repeat_n(fill, *count), 3));
        assert_eq!(
            [Fill::Few, Fill::Many, Fill::Full].map(most),
            [4, 3, 2].map(Some)
        );
    }
}
