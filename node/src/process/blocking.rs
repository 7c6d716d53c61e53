//! Runs work that may block.

use std::{
    future::pending,
    panic::resume_unwind,
    sync::{Arc, LazyLock},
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

/// Threads for [`spawn_read`].
const READ_THREADS: usize = 8;

/// Like tokio's, but it fails only if the work panics. A runtime that shuts down cancels blocking work a moment before it
/// drops the tasks that wait for it, and those would report a disk that cannot be read or written.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    unless_cancelled(tokio::task::spawn_blocking(work))
}

/// As [`spawn_blocking`], for short reads from the disk that come by the thousand. They share a few threads of their own.
///
/// Tokio starts a thread whenever none is idle, and one that was preempted after its work is not. Such reads would keep
/// dozens of threads alive, and the allocator keeps mebibytes for each.
pub fn spawn_read<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    static READERS: LazyLock<Option<Runtime>> = LazyLock::new(|| {
        let mut builder = Builder::new_current_thread();
        builder
            .thread_name("storage-read")
            .max_blocking_threads(READ_THREADS)
            .thread_keep_alive(IDLE_THREAD_LIFE);
        builder.build().ok()
    });
    // A simulation's clock stands still only for its own runtime's threads.
    let readers = has_workers().then(|| READERS.as_ref()).flatten();
    unless_cancelled(match readers {
        Some(readers) => readers.spawn_blocking(work),
        None => tokio::task::spawn_blocking(work),
    })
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

#[cfg(test)]
mod tests {
    use std::{collections::HashSet, thread};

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
        let reads: Vec<_> = {
            let _closed = gate.write();
            let read = |_| {
                let gate = Arc::clone(&gate);
                spawn_read(move || {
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
}
