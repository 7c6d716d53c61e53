//! Unary calls: to the leader first, then to the other nodes, with pauses, until the timeout.
//!
//! Invariant: a call ends within its time limit, the request timeout unless it says otherwise, and only requests that are safe to repeat are
//! made here.

use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tonic::{Response, Status};

use super::Client;
use crate::{
    address::Address,
    backoff,
    channels::Service,
    config::ATTEMPTS_PER_TIMEOUT,
    error::{Disposition, Reason, RequestError, ServerError},
    placement::Key,
};

impl Client {
    /// Every node that can be asked: the leader of the key first, and last those that are likely not to answer.
    pub(crate) fn candidates(&self, key: &Key) -> Vec<Address> {
        let (placement, silent) = (self.placement(), &self.inner.cluster.follower.silent);
        let leader = placement.leader_of(key);
        let mut order = placement.candidates(key);
        order.sort_by_cached_key(|address| {
            let is_silent = Some(address) != leader && silent.contains(address);
            (is_silent, placement.leads_nothing(address))
        });
        order
    }

    /// Sends a request to any node, and again until one answers. `method` is that of a generated client, such as
    /// `QueueServiceClient::get_queue`.
    pub(crate) async fn unary<S: Service, R: Clone, T>(
        &self,
        method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
        request: R,
    ) -> Result<T, RequestError> {
        self.unary_for(self.request_timeout(), &Key::Any, method, request)
            .await
    }

    /// As [`Self::unary`], for so long at most, and to the leader of `key` first.
    pub(crate) async fn unary_for<S: Service, R: Clone, T>(
        &self,
        limit: Duration,
        key: &Key,
        method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
        request: R,
    ) -> Result<T, RequestError> {
        let (method, request) = (&method, &request);
        let response = self.call_for(limit, key, |address| async move {
            let mut service = S::at(self.channels(), &address);
            method(&mut service, request.clone()).await
        });
        Ok(response.await?.into_inner())
    }

    /// Calls any service, where an attempt is more than one request.
    pub(crate) async fn call<T, F>(
        &self,
        key: &Key,
        request: impl Fn(Address) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.call_for(self.request_timeout(), key, request).await
    }

    /// Calls any service, for so long at most.
    pub(crate) async fn call_for<T, F>(
        &self,
        limit: Duration,
        key: &Key,
        request: impl Fn(Address) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let started = Instant::now();
        let mut failures = 0;
        let mut last = "no node is known".to_owned();
        let mut lapse: Option<ServerError> = None;
        let give_up = |lapse: Option<ServerError>, last| {
            lapse.map_or(
                RequestError::Unreachable { after: limit, last },
                RequestError::Refused,
            )
        };
        loop {
            // The placement may have changed since the last round.
            for address in self.candidates(key) {
                let left = limit.saturating_sub(started.elapsed());
                if left.is_zero() {
                    return Err(give_up(lapse, last));
                }
                let patience = left.min(limit / ATTEMPTS_PER_TIMEOUT);
                let error = match timeout(patience, request(address.clone())).await {
                    Ok(Ok(response)) => return Ok(response),
                    Ok(Err(status)) => self.channels().error(&status),
                    Err(_) => {
                        self.inner.cluster.follower.silent.note(&address);
                        last = format!("{address}: no answer");
                        continue;
                    }
                };
                // Without a reason it is the connection that failed.
                if error.reason.as_str().is_empty() && error.disposition() == Disposition::Retry {
                    self.inner.cluster.follower.silent.note(&address);
                }
                match error.disposition() {
                    Disposition::Retry if error.is_token_lapse() => lapse = Some(error),
                    Disposition::Retry => {
                        // Any other answer of a node shows that it has accepted the token.
                        lapse = lapse.filter(|_| {
                            matches!(error.reason, Reason::Unknown(_) | Reason::LimitExceeded)
                        });
                        last = format!("{address}: {error}");
                    }
                    Disposition::SessionOver | Disposition::Final => {
                        return Err(RequestError::Refused(error));
                    }
                }
            }
            failures += 1;
            let left = limit.saturating_sub(started.elapsed());
            sleep(backoff::pause(failures).min(left)).await;
            if left.is_zero() {
                return Err(give_up(lapse, last));
            }
        }
    }
}
