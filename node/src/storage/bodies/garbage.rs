//! How the writer tells the [collector](super::collector) that there may be disk space to free.
//!
//! Invariant: telling never waits for the collector's work.

use std::time::Duration;

use parking_lot::{Condvar, Mutex};

use crate::storage::database::{family::Family, op::Op};

/// Most deleted ranges that are remembered. Further ones widen the last, which only overstates the garbage.
const MAX_RANGES: usize = 1_024;

/// Keys from one up to and without another.
pub(crate) type Deleted = (Family, Vec<u8>, Vec<u8>);

/// What was deleted.
#[derive(Debug, Default)]
pub(crate) struct News {
    pub(crate) ranges: Vec<Deleted>,
    /// Log entries beside those, one by one.
    pub(crate) entries: u64,
}

/// See the module.
#[derive(Debug, Default)]
pub(crate) struct Garbage {
    news: Mutex<Option<News>>,
    closed: Mutex<bool>,
    wake: Condvar,
}

impl Garbage {
    /// These changes were applied.
    pub(crate) fn applied<'o>(&self, ops: impl Iterator<Item = &'o Op>) {
        for op in ops {
            let Op::DeleteRange(family, from, to) = op else {
                continue;
            };
            let mut news = self.news.lock();
            let News { ranges, entries } = news.get_or_insert_default();
            if *family == Family::Log && op.deleted_key().is_some() {
                *entries += 1;
            } else if ranges.len() >= MAX_RANGES
                && let Some((_, first, last)) = ranges.iter_mut().rfind(|(of, ..)| of == family)
            {
                *first = from.min(first).clone();
                *last = to.max(last).clone();
            } else {
                ranges.push((*family, from.clone(), to.clone()));
            }
        }
    }

    /// The kept segments are worth another look.
    pub(crate) fn look_again(&self) {
        self.news.lock().get_or_insert_default();
    }

    /// What was deleted since the last call; none if nothing at all has happened.
    pub(crate) fn take(&self) -> Option<News> {
        self.news.lock().take()
    }

    /// Waits so long; false, and at once, if the storage is closed.
    pub(crate) fn pause(&self, time: Duration) -> bool {
        let mut closed = self.closed.lock();
        self.wake
            .wait_while_for(&mut closed, |closed| !*closed, time);
        !*closed
    }

    /// Ends all pauses.
    pub(crate) fn close(&self) {
        *self.closed.lock() = true;
        self.wake.notify_all();
    }
}
