//! Polls a future or stream again at once if it was woken while it was polled.
//!
//! Tokio takes such a wake-up for a yield, and wakes another worker thread to share the work: a system call and two
//! thread switches. `FuturesUnordered` wakes itself after most insertions, and so do channels within one task.
//!
//! Invariants: no wake-up is lost: it leads to another poll here, or wakes the task. The task yields after
//! [`MAX_POLLS`], and tokio's own budget and `yield_now` work as before, because they wake it only after its turn.

use std::{
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::{FutureExt as _, Stream, StreamExt as _, task::AtomicWaker};

/// Polls in one turn: enough for a message to pass the stages of a task.
const MAX_POLLS: usize = 4;

/// Bits of [`Signal::state`].
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

/// A future or stream whose wake-ups of itself do not reach the runtime.
pub struct Repoll<T> {
    inner: T,
    signal: Arc<Signal>,
    waker: Waker,
}

#[derive(Default)]
struct Signal {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.fetch_or(WOKEN, Ordering::AcqRel) & POLLING == 0 {
            self.task.wake();
        }
    }
}

impl<T> Repoll<T> {
    /// Wraps a future or a stream.
    #[must_use]
    pub fn new(inner: T) -> Self {
        let signal = Arc::<Signal>::default();
        let waker = Waker::from(Arc::clone(&signal));
        Self {
            inner,
            signal,
            waker,
        }
    }

    fn poll_with<R>(
        &mut self,
        cx: &Context<'_>,
        poll: impl Fn(&mut T, &mut Context<'_>) -> Poll<R>,
    ) -> Poll<R> {
        self.signal.task.register(cx.waker());
        for _ in 0..MAX_POLLS {
            self.signal.state.swap(POLLING, Ordering::AcqRel);
            let polled = poll(&mut self.inner, &mut Context::from_waker(&self.waker));
            let is_woken = self.signal.state.swap(0, Ordering::AcqRel) & WOKEN != 0;
            // Whoever gets an item polls for the next without being woken.
            if polled.is_ready() || !is_woken {
                return polled;
            }
        }
        cx.waker().wake_by_ref();
        Poll::Pending
    }
}

impl<F: Future + Unpin> Future for Repoll<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        self.get_mut().poll_with(cx, F::poll_unpin)
    }
}

impl<S: Stream + Unpin> Stream for Repoll<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        self.get_mut().poll_with(cx, S::poll_next_unpin)
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, sync::atomic::AtomicUsize};

    use super::*;

    #[derive(Default)]
    struct Wakes(AtomicUsize);

    impl Wake for Wakes {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn a_wake_up_leads_to_another_poll_or_reaches_the_task() {
        for (self_wakes, expected) in [(0, (1, 0)), (2, (3, 0)), (usize::MAX, (MAX_POLLS, 1))] {
            let wakes = Arc::<Wakes>::default();
            let task = Waker::from(Arc::clone(&wakes));
            let mut wakers = Vec::new();
            let future = poll_fn(|cx| {
                if wakers.len() < self_wakes {
                    cx.waker().wake_by_ref();
                }
                wakers.push(cx.waker().clone());
                Poll::<()>::Pending
            });
            let polled = Repoll::new(future).poll_unpin(&mut Context::from_waker(&task));
            assert!(polled.is_pending());
            assert_eq!((wakers.len(), wakes.0.swap(0, Ordering::Relaxed)), expected);
            wakers[0].wake_by_ref();
            assert_eq!(wakes.0.load(Ordering::Relaxed), 1);
        }
    }
}
