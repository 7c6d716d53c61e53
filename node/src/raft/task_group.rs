//! Runs several futures in one tokio task.
//!
//! An entry passes back and forth between openraft's core, its replication streams and its I/O forwarder. As tasks of
//! their own they are spread over the worker threads, and waking those costs more than the work.
//!
//! Invariant: a member behaves as a task does. It runs until it ends, whether or not its handle is kept; its panic ends
//! no other member; and it has been dropped when its handle returns. But members never run in parallel, so none may block.

use std::{cell::RefCell, future::poll_fn, panic::AssertUnwindSafe, task::Poll};

use futures::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use tokio::sync::oneshot;

use crate::process::repoll::Repoll;

type Member = BoxFuture<'static, ()>;

tokio::task_local! {
    /// New members of the group that is running.
    static SPAWNED: RefCell<Vec<Member>>;
}

/// Why a future has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The panic hook has logged why.
    #[error("the task panicked")]
    Panicked,
    /// The runtime is shutting down.
    #[error("the task was cancelled")]
    Cancelled,
}

/// The result of a spawned future.
pub type JoinHandle<T> = BoxFuture<'static, Result<T, JoinError>>;

/// Starts a group of what `setup` [spawns](spawn). Its task ends with its last member.
pub fn start<T>(setup: impl FnOnce() -> T) -> T {
    let (result, first) = SPAWNED.sync_scope(RefCell::default(), || {
        (setup(), SPAWNED.with(RefCell::take))
    });
    let mut members: FuturesUnordered<Member> = first.into_iter().collect();
    let run = poll_fn(move |cx| {
        loop {
            let polled = members.poll_next_unpin(cx);
            let spawned = SPAWNED.with(RefCell::take);
            match polled {
                Poll::Pending if spawned.is_empty() => return Poll::Pending,
                Poll::Ready(None) if spawned.is_empty() => return Poll::Ready(()),
                Poll::Pending | Poll::Ready(_) => members.extend(spawned),
            }
        }
    });
    tokio::spawn(SPAWNED.scope(RefCell::default(), Repoll::new(run)));
    result
}

/// Adds a future to the caller's group, or spawns it alone if the caller has none.
pub fn spawn<T: Send + 'static>(future: BoxFuture<'static, T>) -> JoinHandle<T> {
    if SPAWNED.try_with(|_| ()).is_err() {
        return spawn_alone(future);
    }
    let (member, handle) = with_handle(future);
    SPAWNED.with(|spawned| spawned.borrow_mut().push(member));
    handle
}

/// Gives a future a task of its own.
pub fn spawn_alone<T: Send + 'static>(future: BoxFuture<'static, T>) -> JoinHandle<T> {
    let (task, handle) = with_handle(future);
    tokio::spawn(Repoll::new(task));
    handle
}

fn with_handle<T: Send + 'static>(future: BoxFuture<'static, T>) -> (Member, JoinHandle<T>) {
    let (sender, receiver) = oneshot::channel();
    // `map` drops the future before it calls the closure.
    let member = AssertUnwindSafe(future).catch_unwind().map(move |result| {
        let _ = sender.send(result.map_err(|_| JoinError::Panicked));
    });
    let handle = receiver.map(|received| received.unwrap_or(Err(JoinError::Cancelled)));
    (member.boxed(), handle.boxed())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::task::{coop::consume_budget, id};

    use super::*;

    #[tokio::test]
    async fn members_and_their_children_share_a_task() {
        let task = || async { id() }.boxed();
        // It has ended before its children begin.
        let parent = async move { (id(), spawn(task()), spawn_alone(task())) };
        let (parent, child, alone) = start(|| spawn(parent.boxed())).await.unwrap();
        assert_eq!(child.await, Ok(parent));
        assert_ne!(alone.await.unwrap(), parent);
        assert_ne!(spawn(task()).await.unwrap(), parent);
    }

    #[tokio::test]
    async fn a_member_that_panics_or_never_rests_stops_no_other() {
        let resource = Arc::new(());
        let held = Arc::clone(&resource);
        let survivor = start(|| {
            drop(spawn::<()>(Box::pin(async {
                loop {
                    consume_budget().await;
                }
            })));
            let panics = poll_fn(move |_| -> Poll<()> { panic!("while it holds {held:?}") });
            let panicked = spawn(panics.boxed());
            spawn(async move { (panicked.await, Arc::strong_count(&resource)) }.boxed())
        });
        assert_eq!(survivor.await, Ok((Err(JoinError::Panicked), 1)));
    }
}
