//! Takes a waiter out of a lock's queue when its caller loses the right to the lock.
//!
//! Invariant: a wait outlasts its call, so that a client that comes back keeps its place, also with a new token. Only a
//! change of the rules cancels it. A grant is never undone here: another attempt may have delivered it.
//!
//! [`withdrawal`](super::withdrawal) finds the waits without a call, but knows only their owners' names. So the node whose
//! call has ended goes on watching for a caller that may have its right through a group.

use std::{sync::Arc, time::Duration};

use futures::future::BoxFuture;
use lockstep_model::{LockName, Serial, SessionId, request::RequestId};
use tokio::{sync::Semaphore, time::timeout};

use super::detached::cancelled;
use crate::{
    auth::{Access, Authorizer, Verb},
    cluster::router::Router,
    error::{fault::Fault, reason::Reason},
    service::rights,
};

/// How long the answer to a cancelled wait is held up to find out why.
const EXPLAIN_LIMIT: Duration = Duration::from_millis(500);

/// Most waits that are watched after their call has ended, some kilobytes each.
static WATCHED: Semaphore = Semaphore::const_new(4_096);

/// An acquisition or an upgrade of a known caller.
pub(super) struct Waiter {
    router: Arc<Router>,
    authorizer: Authorizer,
    access: Access,
    request: (SessionId, Serial),
    names: Vec<LockName>,
}

impl Waiter {
    /// None if the node does not ask who calls.
    pub(super) fn of<'a>(
        router: &Arc<Router>,
        authorizer: &Authorizer,
        access: &Access,
        request: RequestId,
        names: impl IntoIterator<Item = &'a str>,
    ) -> Option<Self> {
        access.name()?;
        let names = names.into_iter().filter_map(|it| LockName::new(it).ok());
        Some(Self {
            router: Arc::clone(router),
            authorizer: authorizer.clone(),
            access: access.clone(),
            request: (request.session, request.serial),
            names: names.collect(),
        })
    }

    /// Runs the operation. If this is dropped, a task cancels the wait when the rules deny a name.
    pub(super) async fn run<T: Send + 'static>(
        self,
        operation: BoxFuture<'static, Result<T, Fault>>,
    ) -> Result<T, Fault> {
        let mut running = Running {
            waiter: self,
            operation,
            is_over: false,
        };
        let outcome = (&mut running.operation).await;
        running.is_over = true;
        running.waiter.explain(outcome).await
    }

    /// Another node may have withdrawn the wait before this one has heard of the change. The caller is told the cause.
    pub(super) async fn explain<T>(&self, outcome: Result<T, Fault>) -> Result<T, Fault> {
        if matches!(&outcome, Err(fault) if fault.reason == Reason::Cancelled) {
            let refreshing = Box::pin(rights::refresh(&self.router, &self.authorizer));
            let _unexplained =
                timeout(self.router.health.allow(EXPLAIN_LIMIT, 2), refreshing).await;
            let names = self.names.iter().map(LockName::as_str);
            self.access.may(Verb::Use, names)?;
        }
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
            ..
        } = &self.waiter;
        if self.is_over {
            return;
        }
        let place = access.may_have_groups().then(|| WATCHED.try_acquire().ok());
        let place = place.flatten();
        if place.is_none()
            && !names
                .iter()
                .any(|name| access.is_denied(Verb::Use, name.as_str()))
        {
            return;
        }
        let shard_of = |name| router.directory().shard_of_lock(name);
        let shards = names.iter().map(shard_of).collect();
        // The operation goes on in the task, because it undoes what earlier shards have granted.
        let mut operation =
            std::mem::replace(&mut self.operation, Box::pin(std::future::pending()));
        let (router, request) = (Arc::clone(router), *request);
        let (access, names) = (access.clone(), names.clone());
        tokio::spawn(async move {
            let _place = place;
            let names: Vec<_> = names.iter().map(LockName::as_str).collect();
            tokio::select! {
                biased;
                () = access.denied(&names) => {}
                _ = &mut operation => return,
            }
            cancelled(operation, &router, request, &shards).await;
        });
    }
}
