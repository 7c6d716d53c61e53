//! Takes a waiter out of a lock's queue when its caller loses the right to the lock.
//!
//! Invariant: a wait outlasts its call, so that a client that comes back keeps its place, also with a new token. Only a
//! change of the rules cancels it. A grant is never undone here: another attempt may have delivered it.

use std::sync::Arc;

use futures::future::BoxFuture;
use lockstep_model::{LockName, Serial, SessionId, request::RequestId};

use super::detached::cancelled;
use crate::{auth::Access, cluster::router::Router};

/// An acquisition or an upgrade of a known caller.
pub(super) struct Waiter {
    router: Arc<Router>,
    access: Access,
    request: (SessionId, Serial),
    names: Vec<LockName>,
}

impl Waiter {
    /// None if the node does not ask who calls.
    pub(super) fn of<'a>(
        router: &Arc<Router>,
        access: &Access,
        request: RequestId,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Option<Self> {
        access.name()?;
        let names = names.into_iter().filter_map(|it| LockName::new(it).ok());
        Some(Self {
            router: Arc::clone(router),
            access: access.clone(),
            request: (request.session, request.serial),
            names: names.collect(),
        })
    }

    /// Runs the operation. If this is dropped while the rules deny a name, a task cancels the wait.
    pub(super) async fn run<T: Send + 'static>(self, operation: BoxFuture<'static, T>) -> T {
        let mut running = Running {
            waiter: self,
            operation,
            is_over: false,
        };
        let outcome = (&mut running.operation).await;
        running.is_over = true;
        outcome
    }
}

struct Running<T: Send + 'static> {
    waiter: Waiter,
    operation: BoxFuture<'static, T>,
    is_over: bool,
}

impl<T: Send + 'static> Drop for Running<T> {
    fn drop(&mut self) {
        let Waiter {
            router,
            access,
            request,
            names,
        } = &self.waiter;
        if self.is_over || !names.iter().any(|name| access.is_denied(name.as_str())) {
            return;
        }
        let shard_of = |name| router.directory().shard_of_lock(name);
        let shards = names.iter().map(shard_of).collect();
        // The operation goes on in the task, because it undoes what earlier shards have granted.
        let operation = std::mem::replace(&mut self.operation, Box::pin(std::future::pending()));
        let (router, request) = (Arc::clone(router), *request);
        tokio::spawn(async move {
            cancelled(operation, &router, request, &shards).await;
        });
    }
}
