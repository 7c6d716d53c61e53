//! Runs work that may block.

use std::future::pending;

use tokio::{
    runtime::{Handle, RuntimeFlavor},
    task::JoinError,
};

/// Like tokio's, but it fails only if the work panics. A runtime that shuts down cancels blocking work a moment before it
/// drops the tasks that wait for it, and those would report a disk that cannot be read or written.
pub fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    let handle = tokio::task::spawn_blocking(work);
    async {
        match handle.await {
            Err(error) if error.is_cancelled() => pending().await,
            ended => ended,
        }
    }
}

/// Like tokio's, but it only runs the work where there are no other workers to take over.
pub fn block_in_place<T>(work: impl FnOnce() -> T) -> T {
    let has_workers = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    if Handle::try_current().is_ok_and(has_workers) {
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
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn a_panic_is_reported_and_a_shutdown_is_not() {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .build()
            .unwrap();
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
