//! What a binding for another language knows of its caller, and Rust would learn from the running task.
//!
//! Invariant: outside [`TaskContext::scope`] the SDK behaves as if this module did not exist.

tokio::task_local! {
    static CURRENT: TaskContext;
}

/// The thread or task of another language on whose behalf a future runs.
#[derive(Clone, Debug)]
pub struct TaskContext {
    /// The same for all calls of one thread of control, which then owns the locks of [`crate::Client::lock`].
    pub task: u64,
    /// The caller's span, as W3C `traceparent`.
    pub traceparent: Option<String>,
}

impl TaskContext {
    /// Runs a future on this caller's behalf.
    pub fn scope<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    pub(crate) fn task() -> Option<u64> {
        CURRENT.try_with(|context| context.task).ok()
    }

    pub(crate) fn traceparent() -> Option<String> {
        let found = CURRENT.try_with(|context| context.traceparent.clone());
        found.ok().flatten()
    }
}
