//! Deletions of queues, topics and namespaces, which the cluster refuses for a name that it does not know.
//!
//! Invariant: "not found" is reported only if no attempt of the same call can have deleted the name.

use std::{
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use tokio::time::Instant;
use tonic::{Response, Status};

use super::{Client, Effect};
use crate::{
    channels::Service,
    error::{Reason, RequestError, may_have_run},
    placement::Key,
};

impl Client {
    /// Sends a deletion until a node answers. None if a retry found the name gone, after an attempt whose answer was lost.
    pub(crate) async fn delete<S: Service, R: Clone, T>(
        &self,
        limit: Duration,
        method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
        request: R,
    ) -> Result<Option<T>, RequestError> {
        let (method, request, in_doubt) = (&method, &request, &AtomicUsize::new(0));
        let (id, began) = (&self.inner.request_ids.next(), Instant::now());
        let response = self.call_for(limit, &Key::Any, Effect::Change, |address| async move {
            let left = Some(limit.saturating_sub(began.elapsed()));
            let mut service = S::over(self.channels().way_with(&address, left, id.header()));
            // Counted first, because an attempt that times out is dropped.
            in_doubt.fetch_add(1, Relaxed);
            let result = method(&mut service, request.clone()).await;
            if result.as_ref().is_err_and(|status| !may_have_run(status)) {
                in_doubt.fetch_sub(1, Relaxed);
            }
            result
        });
        let not_found = [
            Reason::QueueNotFound,
            Reason::TopicNotFound,
            Reason::ScheduleNotFound,
            Reason::NamespaceNotFound,
        ];
        match response.await {
            Err(RequestError::Refused(error))
                if not_found.contains(&error.reason) && in_doubt.load(Relaxed) > 0 =>
            {
                Ok(None)
            }
            result => Ok(Some(result?.into_inner())),
        }
    }
}
