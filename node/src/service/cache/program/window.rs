//! Decides when a queue's next batch may start.
//!
//! Clients that were answered together come back one by one, and a log entry costs as much as dozens of keys. So a batch
//! follows others only once it is large enough beside them. The rule has no timer, and so suits any commit latency.
//!
//! Invariant: with nothing under way, a single job starts at once.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc::UnboundedReceiver};

/// Most batches under way. More would only make log entries smaller.
pub(super) const MAX_BATCHES: usize = 3;
/// The jobs that a batch needs, in percent of those under way.
const MIN_PERCENT: usize = 50;

/// The batches under way.
#[derive(Default)]
pub(super) struct Window {
    load: Mutex<Load>,
    ended: Notify,
}

#[derive(Clone, Copy, Default)]
struct Load {
    batches: usize,
    jobs: usize,
}

/// A batch counts as under way until this is dropped.
pub(super) struct WindowPermit {
    window: Arc<Window>,
    jobs: usize,
}

impl Window {
    /// Moves jobs to `waiting` until they may start. For one caller at a time.
    pub(super) async fn gather<T>(
        &self,
        queue: &mut UnboundedReceiver<T>,
        waiting: &mut VecDeque<T>,
    ) {
        loop {
            let load = *self.load.lock();
            let has_room = load.batches < MAX_BATCHES;
            if has_room && waiting.len() * 100 >= load.jobs * MIN_PERCENT {
                return;
            }
            tokio::select! {
                biased;
                Some(job) = queue.recv(), if has_room => waiting.push_back(job),
                () = self.ended.notified() => {}
            }
        }
    }

    pub(super) fn start(self: &Arc<Self>, jobs: usize) -> WindowPermit {
        let mut load = self.load.lock();
        debug_assert!(load.batches < MAX_BATCHES, "a batch is gathered first");
        load.batches += 1;
        load.jobs += jobs;
        let window = Arc::clone(self);
        WindowPermit { window, jobs }
    }
}

impl WindowPermit {
    /// The batch was full before these of its jobs ran.
    pub(super) fn leave_out(&mut self, jobs: usize) {
        self.jobs -= jobs;
        self.window.load.lock().jobs -= jobs;
    }
}

impl Drop for WindowPermit {
    fn drop(&mut self) {
        let mut load = self.window.load.lock();
        load.batches -= 1;
        load.jobs -= self.jobs;
        drop(load);
        self.window.ended.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;

    use futures::FutureExt as _;
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn a_small_batch_waits_for_more_jobs_or_the_end_of_a_large_one() {
        for has_more in [false, true] {
            let (sender, mut queue) = mpsc::unbounded_channel();
            let (mut waiting, window) = (VecDeque::from([0]), Arc::<Window>::default());
            let large = window.start(20);
            let mut small = pin!(window.gather(&mut queue, &mut waiting));
            assert!(small.as_mut().now_or_never().is_none());
            match has_more {
                true => (1..20).for_each(|job| sender.send(job).unwrap()),
                false => drop(large),
            }
            assert!(small.now_or_never().is_some());
        }
    }

    #[tokio::test]
    async fn no_batch_enters_a_full_window() {
        let (_sender, mut queue) = mpsc::unbounded_channel();
        let (mut waiting, window) = (VecDeque::from([0; 100]), Arc::<Window>::default());
        let mut permits: Vec<_> = (0..MAX_BATCHES).map(|_| window.start(1)).collect();
        let mut next = pin!(window.gather(&mut queue, &mut waiting));
        assert!(next.as_mut().now_or_never().is_none());
        permits.pop();
        assert!(next.now_or_never().is_some());
    }
}
