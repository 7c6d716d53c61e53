//! Which lanes have something to do, so that the thousands that have not cost nothing.
//!
//! Invariant: a lane that was woken since it last began to run is in the queue, and no more than once.

use std::{
    collections::VecDeque,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Wake},
};

use futures::task::AtomicWaker;
use parking_lot::Mutex;

/// The lanes that were woken, in that order.
#[derive(Default)]
pub(super) struct Ready {
    lanes: Mutex<VecDeque<u64>>,
    task: AtomicWaker,
}

impl Ready {
    /// Has this task woken whenever a lane is.
    pub(super) fn register(&self, cx: &Context<'_>) {
        self.task.register(cx.waker());
    }

    /// The lane that has waited longest.
    pub(super) fn next(&self) -> Option<u64> {
        self.lanes.lock().pop_front()
    }
}

/// The waker of one lane.
pub(super) struct LaneWaker {
    lane: u64,
    is_queued: AtomicBool,
    ready: Arc<Ready>,
}

impl LaneWaker {
    pub(super) fn new(lane: u64, ready: &Arc<Ready>) -> Arc<Self> {
        Arc::new(Self {
            lane,
            is_queued: AtomicBool::new(false),
            ready: Arc::clone(ready),
        })
    }

    /// Queues the lane without waking the task, for the task itself. True if it was not queued.
    pub(super) fn queue(&self) -> bool {
        let is_new = !self.is_queued.swap(true, Ordering::SeqCst);
        if is_new {
            self.ready.lanes.lock().push_back(self.lane);
        }
        is_new
    }

    /// The lane was taken from the queue, and is about to run.
    pub(super) fn runs(&self) {
        self.is_queued.swap(false, Ordering::SeqCst);
    }
}

impl Wake for LaneWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.queue() {
            self.ready.task.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{iter::from_fn, task::Waker};

    use super::*;

    #[derive(Default)]
    struct Task(AtomicBool);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::SeqCst);
        }
    }

    #[test]
    fn a_lane_is_queued_once_and_again_if_it_is_woken_while_it_runs() {
        let (ready, task) = (Arc::<Ready>::default(), Arc::<Task>::default());
        ready.register(&Context::from_waker(&Waker::from(Arc::clone(&task))));
        let [first, second] = [1, 2].map(|lane| LaneWaker::new(lane, &ready));
        second.queue();
        assert!(!task.0.load(Ordering::SeqCst));
        first.wake_by_ref();
        second.wake_by_ref();
        assert!(task.0.load(Ordering::SeqCst));
        assert_eq!(from_fn(|| ready.next()).collect::<Vec<_>>(), [2, 1]);

        first.runs();
        first.wake_by_ref();
        assert_eq!(ready.next(), Some(1));
    }
}
