//! Lets the handler of a request close the connection that the request came on.
//!
//! Invariant: at most one task waits to close a connection, and it ends with the connection.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::Context,
};

use tokio_util::sync::{CancellationToken, DropGuard};

use super::connection::Order;

/// The handle that closes one accepted connection.
#[derive(Debug, Default)]
pub struct Hangup {
    is_armed: AtomicBool,
    order: Order,
    gone: CancellationToken,
}

impl Hangup {
    /// The handle of a new connection, and a guard that the connection holds until it ends.
    pub(super) fn open() -> (Arc<Self>, DropGuard) {
        let hangup = Arc::<Self>::default();
        let guard = hangup.gone.clone().drop_guard();
        (hangup, guard)
    }

    /// A handle without a connection.
    pub(super) fn closed() -> Arc<Self> {
        Self::open().0
    }

    /// Closes the connection when the signal completes. Only the first call counts.
    pub fn close_after<F>(self: &Arc<Self>, signal: impl FnOnce() -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        if self.is_armed.swap(true, Ordering::Relaxed) {
            return;
        }
        let (hangup, signal) = (Arc::clone(self), signal());
        tokio::spawn(async move {
            if hangup.gone.run_until_cancelled(signal).await.is_some() {
                hangup.order.go();
            }
        });
    }

    /// Closes the connection now.
    pub fn close(&self) {
        self.order.go();
    }

    /// Fails once the connection is to be closed, and has the task woken then.
    pub(super) fn check(&self, cx: &Context<'_>) -> io::Result<()> {
        self.order.obey(cx, "closed: this node cannot serve")
    }
}
