//! Keeps a crowd of clients' tasks out of the way of all other tasks.
//!
//! Tokio runs tasks in the order in which they were woken. Behind thousands of connections or consumers, each step of a
//! heartbeat or of another user's request would wait for them all. So only a few members of a crowd are in the runtime's
//! queues at a time, and the others wait in the crowd's own line.
//!
//! Invariant: a wake-up is delayed, but never lost. The line moves even if members that were let in are never polled.

use std::{
    collections::VecDeque,
    future::poll_fn,
    num::NonZeroUsize,
    sync::{
        Arc, LazyLock,
        atomic::{AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    thread::available_parallelism,
};

use futures::{FutureExt as _, task::AtomicWaker};
use parking_lot::Mutex;
use tokio::{runtime::Handle, task::yield_now};

/// A few milliseconds of work, if each member sends 100 kB over TLS.
const PLACES_PER_WORKER: usize = 32;

/// Bits of [`Signal::state`]. A member with only the first waits in line.
const WOKEN: u8 = 1;
const ADMITTED: u8 = 2;

/// See the module. Its clones are the same crowd.
#[derive(Clone, Debug)]
pub struct Crowd(Arc<Mutex<Line>>);

#[derive(Debug)]
struct Line {
    /// Members that may be in the runtime's queues.
    places: usize,
    free: usize,
    /// While it has any, one task runs [`Crowd::serve`].
    waiting: VecDeque<Arc<Signal>>,
}

/// One task's part in a crowd.
pub struct Member {
    signal: Arc<Signal>,
    waker: Waker,
}

struct Signal {
    crowd: Crowd,
    state: AtomicU8,
    task: AtomicWaker,
}

impl Default for Crowd {
    fn default() -> Self {
        static WORKERS: LazyLock<usize> =
            LazyLock::new(|| available_parallelism().map_or(1, NonZeroUsize::get));
        Self::with_places(PLACES_PER_WORKER * *WORKERS)
    }
}

impl Crowd {
    fn with_places(places: usize) -> Self {
        Self(Arc::new(Mutex::new(Line {
            places,
            free: places,
            waiting: VecDeque::new(),
        })))
    }

    /// For a task that a library spawns, so that only a part of it can be wrapped.
    #[must_use]
    pub fn join(&self) -> Member {
        let signal = Arc::new(Signal {
            crowd: self.clone(),
            state: AtomicU8::new(0),
            task: AtomicWaker::new(),
        });
        let waker = Waker::from(Arc::clone(&signal));
        Member { signal, waker }
    }

    /// Runs a future as a member.
    pub fn run<F: Future + Unpin>(
        &self,
        mut future: F,
    ) -> impl Future<Output = F::Output> + use<F> {
        let member = self.join();
        poll_fn(move |cx| member.poll(cx, |cx| future.poll_unpin(cx)))
    }

    fn enter(&self, signal: &Arc<Signal>) {
        let mut line = self.0.lock();
        if !line.waiting.is_empty() {
            return line.waiting.push_back(Arc::clone(signal));
        }
        if line.free == 0
            && let Ok(runtime) = Handle::try_current()
        {
            line.waiting.push_back(Arc::clone(signal));
            drop(line);
            runtime.spawn(self.clone().serve());
            return;
        }
        line.free = line.free.saturating_sub(1);
        drop(line);
        signal.admit();
    }

    /// Empties the line in rounds. Between them, the runtime polls its sockets and timers, and runs other tasks.
    async fn serve(self) {
        loop {
            yield_now().await;
            if !self.admit_some() {
                return;
            }
        }
    }

    /// False if the line is empty now.
    fn admit_some(&self) -> bool {
        let mut line = self.0.lock();
        // One more makes up for the places of members that have ended since they were woken.
        let count = line.waiting.len().min(line.free + 1);
        line.free = line.free.saturating_sub(count);
        let admitted: Vec<_> = line.waiting.drain(..count).collect();
        let has_more = !line.waiting.is_empty();
        drop(line);
        for signal in admitted {
            signal.admit();
        }
        has_more
    }
}

impl Member {
    /// Polls something, whose wake-ups then reach the task through the crowd.
    pub fn poll<T>(
        &self,
        cx: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        let Signal { crowd, state, task } = &*self.signal;
        task.register(cx.waker());
        let had_place =
            state.compare_exchange(WOKEN | ADMITTED, 0, Ordering::AcqRel, Ordering::Acquire);
        if had_place.is_ok() {
            let mut line = crowd.0.lock();
            line.free = line.places.min(line.free + 1);
        }
        poll(&mut Context::from_waker(&self.waker))
    }
}

impl Signal {
    fn admit(&self) {
        self.state.fetch_or(ADMITTED, Ordering::AcqRel);
        self.task.wake();
    }
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        match self.state.fetch_or(WOKEN, Ordering::AcqRel) {
            0 => self.crowd.enter(self),
            WOKEN => {}
            _ => self.task.wake(),
        }
    }
}

/// Without the crowd, whose line leads back here.
impl std::fmt::Debug for Signal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Signal").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use tokio::sync::oneshot;

    use super::*;

    const PLACES: usize = 4;

    #[tokio::test]
    async fn another_task_waits_only_for_a_few_members_and_these_run_in_order() {
        let crowd = Crowd::with_places(PLACES);
        let (begun, ran) = (Arc::new(AtomicUsize::new(0)), Arc::new(AtomicUsize::new(0)));
        let (mut starts, mut members) = (Vec::new(), Vec::new());
        for _ in 0..100 {
            let (start, started) = oneshot::channel::<()>();
            let (begun, ran) = (Arc::clone(&begun), Arc::clone(&ran));
            starts.push(start);
            members.push(tokio::spawn(crowd.run(Box::pin(async move {
                begun.fetch_add(1, Ordering::Relaxed);
                started.await.unwrap();
                ran.fetch_add(1, Ordering::Relaxed)
            }))));
        }
        while begun.load(Ordering::Relaxed) < members.len() {
            yield_now().await;
        }
        for start in starts {
            start.send(()).unwrap();
        }
        let other = tokio::spawn(async move { ran.load(Ordering::Relaxed) });
        assert_eq!(other.await.unwrap(), PLACES);
        for (nth, member) in members.into_iter().enumerate() {
            assert_eq!(member.await.unwrap(), nth);
        }
    }

    #[tokio::test]
    async fn members_that_are_never_polled_again_hold_up_nobody() {
        let crowd = Crowd::with_places(PLACES);
        for _ in 0..10 * PLACES {
            crowd.join().waker.wake_by_ref();
        }
        tokio::spawn(crowd.run(Box::pin(yield_now())))
            .await
            .unwrap();
        assert!(crowd.0.lock().waiting.is_empty());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn no_wake_up_is_lost_between_threads() {
        let crowd = Crowd::with_places(PLACES);
        let members = (0..50).map(|_| {
            tokio::spawn(crowd.run(Box::pin(async {
                for _ in 0..20 {
                    tokio::spawn(yield_now()).await.unwrap();
                }
            })))
        });
        futures::future::try_join_all(members).await.unwrap();
    }
}
