//! Runs work that may block.

use std::{
    future::pending,
    panic::{self, resume_unwind},
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use futures::future::BoxFuture;
use tokio::{
    runtime::{Builder, Handle, Runtime, RuntimeFlavor},
    sync::Notify,
    task::{JoinError, JoinHandle},
};

/// How long an idle blocking thread stays. The allocator returns what it has read only when it ends, and after tokio's
/// ten seconds a node with little memory to spare would have refused locks.
pub const IDLE_THREAD_LIFE: Duration = Duration::from_millis(500);

/// Threads of a [`ReadPool`].
const READ_THREADS: usize = 8;

/// What tokio panics with when a timer is polled after its runtime has begun to shut down.
const TIMER_AFTER_SHUTDOWN: &str = "A Tokio 1.x context was found, but it is being shutdown.";

/// Like tokio's, but it fails only if the work panics. A runtime that shuts down cancels blocking work a moment before it
/// drops the tasks that wait for it, and those would report a disk that cannot be read or written.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    unless_cancelled(tokio::task::spawn_blocking(work))
}

/// A few threads for short reads from the disk that come by the thousand.
///
/// Tokio starts a thread whenever none is idle, and one that was preempted after its work is not. Such reads would keep
/// dozens of threads alive, and the allocator keeps mebibytes for each.
///
/// Each node has its own pool. The simulation runs several nodes in one process, and a node's threads die with it.
#[derive(Debug)]
pub struct ReadPool(Option<Runtime>);

impl Default for ReadPool {
    fn default() -> Self {
        let mut builder = Builder::new_current_thread();
        builder
            .thread_name("storage-read")
            .max_blocking_threads(READ_THREADS)
            .thread_keep_alive(IDLE_THREAD_LIFE);
        Self(builder.build().ok())
    }
}

impl ReadPool {
    /// As [`spawn_blocking`], on one of these threads.
    pub fn spawn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> impl Future<Output = Result<T, JoinError>> + Send {
        // A test's paused clock waits only for its own runtime's threads.
        unless_cancelled(match self.0.as_ref().filter(|_| has_workers()) {
            Some(readers) => readers.spawn_blocking(work),
            None => tokio::task::spawn_blocking(work),
        })
    }
}

impl Drop for ReadPool {
    fn drop(&mut self) {
        // Dropping a runtime waits for its threads, which neither a task nor one of those threads may do.
        if let Some(readers) = self.0.take() {
            readers.shutdown_background();
        }
    }
}

async fn unless_cancelled<T>(handle: JoinHandle<T>) -> Result<T, JoinError> {
    match handle.await {
        Err(error) if error.is_cancelled() => pending().await,
        ended => ended,
    }
}

fn has_workers() -> bool {
    Handle::try_current().is_ok_and(|it| it.runtime_flavor() == RuntimeFlavor::MultiThread)
}

/// Remembers a wake-up until it is waited for.
#[derive(Default)]
struct Wakeup(Notify);

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

/// Runs a future that blocks between its waits. Each poll is on a thread that may block, and waiting takes no thread. So a
/// future whose waits are mostly over at once changes threads only once. Its panic becomes the caller's.
pub async fn poll_blocking<T: Send + 'static>(mut future: BoxFuture<'static, T>) -> T {
    let wakeup = Arc::new(Wakeup::default());
    loop {
        let waker = Waker::from(Arc::clone(&wakeup));
        let polled = spawn_blocking(move || {
            let poll = future.as_mut().poll(&mut Context::from_waker(&waker));
            (poll, future)
        });
        match polled.await {
            Ok((Poll::Ready(output), _)) => return output,
            Ok((Poll::Pending, unfinished)) => future = unfinished,
            Err(error) => resume_unwind(error.into_panic()),
        }
        wakeup.0.notified().await;
    }
}

/// Like tokio's, but it only runs the work where there are no other workers to take over.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    if has_workers() {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// As [`block_in_place`] for work that is long. Handing the worker's tasks over would take longer than other work does.
pub fn block_in_place_if<T>(is_long: bool, work: impl FnOnce() -> T) -> T {
    if is_long {
        block_in_place(work)
    } else {
        work()
    }
}

/// Cancels the tasks of the process's runtime, and waits for its threads.
///
/// Tokio stops its timers without waiting for a poll that [`block_in_place`] or [`poll_blocking`] has taken off the
/// workers, and ends that poll with a panic at its next timer (tokio's issue 2789). Unwinding drops the future as the
/// cancellation would, so that one panic is not reported.
pub fn shut_down(runtime: Runtime) {
    let report = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let message = panic.payload().downcast_ref::<String>();
        let message = message.map(String::as_str);
        let message = message.or_else(|| panic.payload().downcast_ref().copied());
        if message != Some(TIMER_AFTER_SHUTDOWN) {
            report(panic);
        }
    }));
    drop(runtime);
}

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, sync::mpsc, thread};

    use futures::FutureExt as _;
    use tokio::{sync::oneshot, time::sleep};

    use super::*;

    #[tokio::test]
    async fn a_blocking_future_never_runs_on_its_callers_thread_and_may_wait() {
        let ((ask, asked), (answer, answered)) = (oneshot::channel(), oneshot::channel());
        let blocking = poll_blocking(Box::pin(async move {
            let first = thread::current().id();
            ask.send(()).unwrap();
            let number: u8 = answered.await.unwrap();
            sleep(Duration::from_millis(1)).await;
            (number, [first, thread::current().id()])
        }));
        let answering = async {
            asked.await.unwrap();
            answer.send(7).unwrap();
        };
        let ((number, threads), ()) = tokio::join!(blocking, answering);
        assert_eq!(number, 7);
        assert!(!threads.contains(&thread::current().id()));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn reads_wait_for_a_few_threads() {
        let gate = Arc::new(parking_lot::RwLock::new(()));
        let pool = ReadPool::default();
        let reads: Vec<_> = {
            let _closed = gate.write();
            let read = |_| {
                let gate = Arc::clone(&gate);
                pool.spawn(move || {
                    let _open = gate.read();
                    thread::current().id()
                })
            };
            (0..10 * READ_THREADS).map(read).collect()
        };
        let threads = futures::future::try_join_all(reads).await.unwrap();
        let threads: HashSet<_> = threads.into_iter().collect();
        assert!(threads.len() <= 2 * READ_THREADS, "{}", threads.len());
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn stuck_reads_hold_up_no_other_pool() {
        let (stuck, other) = (ReadPool::default(), ReadPool::default());
        let (mut gates, mut reads) = (Vec::new(), Vec::new());
        for _ in 0..READ_THREADS {
            let (gate, opened) = mpsc::channel::<()>();
            gates.push(gate);
            reads.push(stuck.spawn(move || opened.recv()));
        }
        let read = tokio::time::timeout(Duration::from_secs(30), other.spawn(|| 7));
        assert_eq!(read.await.unwrap().unwrap(), 7);
    }

    #[test]
    fn a_panic_is_reported_and_a_shutdown_is_not() {
        let runtime = Builder::new_current_thread().build().unwrap();
        let handle = runtime.handle().clone();
        let _entered = handle.enter();
        assert!(
            runtime
                .block_on(spawn_blocking(|| panic!("a test")))
                .is_err()
        );
        drop(runtime);
        assert!(spawn_blocking(|| ()).now_or_never().is_none());
    }

    #[test]
    fn a_shutdown_reports_no_panic_of_a_timer_but_every_other() {
        const THREADS: &str = "shut-down";
        let (report, reported) = mpsc::channel();
        let default = panic::take_hook();
        panic::set_hook(Box::new(move |panic| match thread::current().name() {
            Some(THREADS) => report.send(panic.to_string()).unwrap(),
            _ => default(panic),
        }));
        let mut runtime = Builder::new_multi_thread();
        let runtime = runtime.enable_time().thread_name(THREADS).build().unwrap();
        let (block, blocked) = mpsc::channel();
        // The shutdown fires all timers, so this blocks until they have stopped.
        let outlast_timers = move || {
            let mut timer = Box::pin(sleep(Duration::from_secs(3600)));
            let wakeup = Arc::new(Wakeup::default());
            let waker = Waker::from(Arc::clone(&wakeup));
            block_in_place(|| {
                let poll = timer.as_mut().poll(&mut Context::from_waker(&waker));
                assert!(poll.is_pending());
                block.send(()).unwrap();
                Handle::current().block_on(wakeup.0.notified());
            });
        };
        let outlast_too = outlast_timers.clone();
        runtime.spawn(async move {
            outlast_timers();
            sleep(Duration::from_secs(1)).await;
        });
        runtime.spawn(async move {
            outlast_too();
            panic!("a real fault");
        });
        assert_eq!(blocked.iter().take(2).count(), 2);
        shut_down(runtime);
        let reported: Vec<String> = reported.try_iter().collect();
        assert!(
            matches!(&reported[..], [it] if it.contains("a real fault")),
            "{reported:?}"
        );
    }
}
