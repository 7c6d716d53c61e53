//! Unary calls: to the leader first, then to the other nodes, with pauses, until the timeout.
//!
//! Invariants: a call ends within its time limit, the request timeout unless it says otherwise, and only requests that are
//! safe to repeat are made here. A slow node is not taken for a dead one: when an attempt is overdue, the next node is asked
//! as well, and the first answer counts. All attempts of a change have [the same id](super::request_ids). It returns only when
//! its last attempt has ended or is overdue, because a data shard does not check the id of a copy that a node has begun.

use std::time::Duration;

use futures::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use tokio::time::{Instant, sleep};
use tonic::{Response, Status};

use super::{
    Client,
    attempts::{Effect, Failures},
    request_ids::RequestId,
};
use crate::{
    address::Address,
    backoff,
    channels::Service,
    config::ATTEMPTS_PER_TIMEOUT,
    error::{Disposition, RequestError, may_have_run},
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

    /// Sends a change to any node, and again until one answers. `method` is that of a generated client, such as
    /// `QueueServiceClient::create_queue`. Public only for `lockstepctl`, which replays the requests in a backup.
    #[doc(hidden)]
    #[expect(private_bounds, reason = "callers name a method, never the trait")]
    pub async fn unary<S: Service, R: Clone, T>(
        &self,
        method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
        request: R,
    ) -> Result<T, RequestError> {
        let limit = self.request_timeout();
        self.unary_for(limit, &Key::Any, Effect::Change, method, request)
            .await
    }

    /// As [`Self::unary`], for a request that changes nothing.
    pub(crate) async fn query<S: Service, R: Clone, T>(
        &self,
        method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
        request: R,
    ) -> Result<T, RequestError> {
        let limit = self.request_timeout();
        self.unary_for(limit, &Key::Any, Effect::None, method, request)
            .await
    }

    /// As [`Self::unary`], for so long at most, and to the leader of `key` first.
    pub(crate) async fn unary_for<S: Service, R: Clone, T>(
        &self,
        limit: Duration,
        key: &Key,
        effect: Effect,
        method: impl AsyncFn(&mut S, R) -> Result<Response<T>, Status>,
        request: R,
    ) -> Result<T, RequestError> {
        let id = (effect != Effect::None).then(|| self.inner.request_ids.next());
        let (method, request, id) = (&method, &request, id.as_ref());
        let began = Instant::now();
        let response = self.call_for(limit, key, effect, |address| async move {
            let left = id.map(|_| limit.saturating_sub(began.elapsed()));
            let id = id.and_then(RequestId::header);
            let mut service = S::over(self.channels().way_with(&address, left, id));
            method(&mut service, request.clone()).await
        });
        Ok(response.await?.into_inner())
    }

    /// Calls any service, where an attempt is more than one request, and has [no effect](Effect::None).
    pub(crate) async fn call<T, F>(
        &self,
        key: &Key,
        request: impl Fn(Address) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        self.call_for(self.request_timeout(), key, Effect::None, request)
            .await
    }

    /// Calls any service, for so long at most.
    pub(crate) async fn call_for<T, F>(
        &self,
        limit: Duration,
        key: &Key,
        effect: Effect,
        request: impl Fn(Address) -> F,
    ) -> Result<T, RequestError>
    where
        F: Future<Output = Result<T, Status>>,
    {
        // This also bounds the attempts that are open at a time.
        let patience = match effect {
            Effect::None | Effect::Change => limit / ATTEMPTS_PER_TIMEOUT,
            Effect::Exclusive => limit,
        };
        let (started, silent) = (Instant::now(), &self.inner.cluster.follower.silent);
        let (mut open, mut failures) = (FuturesUnordered::new(), Failures::new(effect));
        let (mut round, mut rounds) = (None, 0);
        // The latest attempt, known by when it began; and when the next one is due. Both count from `started`.
        let (mut awaited, mut due) = (None::<(Address, Duration)>, Duration::ZERO);
        let mut answer = None;
        loop {
            let now = started.elapsed();
            if let Some((address, _)) = awaited.take_if(|_| now >= due.min(limit)) {
                silent.note(&address);
                failures.silence(&address);
            }
            if (awaited.is_none() || effect == Effect::None)
                && let Some(response) = answer.take()
            {
                return Ok(response);
            }
            // An attempt that is still open may be why a later one of the same change was refused.
            if now >= limit || failures.is_refused() && (open.is_empty() || effect == Effect::None)
            {
                return Err(failures.conclude(limit, !open.is_empty()));
            }
            if failures.is_refused() {
                due = limit;
            } else if now >= due {
                // The placement may have changed since the last round.
                let order = round.get_or_insert_with(|| self.candidates(key).into_iter());
                if let Some(address) = order.next() {
                    (awaited, due) = (Some((address.clone(), now)), now.saturating_add(patience));
                    open.push(request(address.clone()).map(move |result| (address, now, result)));
                } else {
                    rounds += 1;
                    (round, due) = (None, now + backoff::pause(rounds));
                }
            }
            let (address, began, result) = tokio::select! {
                biased;
                Some(ended) = open.next() => ended,
                () = sleep(due.min(limit).saturating_sub(now)) => continue,
            };
            if awaited.take_if(|(_, since)| *since == began).is_some() {
                due = Duration::ZERO;
            }
            match result {
                Ok(response) => answer = answer.or(Some(response)),
                Err(status) => self.note_failure(&mut failures, &address, &status),
            }
        }
    }

    fn note_failure(&self, failures: &mut Failures, address: &Address, status: &Status) {
        let error = self.channels().error(status);
        // Without a reason it is the connection that failed.
        if error.reason.as_str().is_empty() && error.disposition() == Disposition::Retry {
            self.inner.cluster.follower.silent.note(address);
        }
        failures.add(address, error, may_have_run(status));
    }
}

#[cfg(test)]
mod tests {
    use std::{
        collections::HashMap,
        future::pending,
        sync::atomic::{AtomicU32, Ordering::Relaxed},
    };

    use tokio::sync::Notify;
    use tonic::Code;
    use tonic_types::{ErrorDetails, StatusExt as _};

    use super::*;
    use crate::fake::FakeCluster;

    fn refusal(code: Code, reason: &str) -> Status {
        let details =
            ErrorDetails::with_error_info(reason, "lockstep.dev", HashMap::<String, String>::new());
        Status::with_error_details(code, "no", details)
    }

    #[tokio::test]
    async fn a_late_answer_counts_although_its_retry_was_refused() {
        let fake = FakeCluster::start(2).await;
        let client = fake.client().await.unwrap();
        let (count, retried) = (&AtomicU32::new(0), &Notify::new());
        let limit = client.request_timeout() * 2;
        let answer = client.call_for(limit, &Key::Any, Effect::Change, |_| async move {
            if count.fetch_add(1, Relaxed) > 0 {
                retried.notify_one();
                return Err(refusal(Code::AlreadyExists, "QUEUE_EXISTS"));
            }
            retried.notified().await;
            Ok("first")
        });
        assert_eq!(answer.await, Ok("first"));
    }

    #[tokio::test]
    async fn a_change_leaves_no_fresh_copy_behind() {
        let fake = FakeCluster::start(2).await;
        let client = fake.client().await.unwrap();
        let (count, ended) = (&AtomicU32::new(0), &AtomicU32::new(0));
        let (retried, answered) = (&Notify::new(), &Notify::new());
        let limit = client.request_timeout() * 3;
        let answer = client.call_for(limit, &Key::Any, Effect::Change, |_| async move {
            if count.fetch_add(1, Relaxed) == 0 {
                retried.notified().await;
                answered.notify_one();
            } else {
                retried.notify_one();
                answered.notified().await;
            }
            Ok::<_, Status>(ended.fetch_add(1, Relaxed))
        });
        assert_eq!(answer.await, Ok(0));
        assert_eq!(ended.load(Relaxed), 2);
    }

    #[tokio::test]
    async fn an_error_says_whether_something_may_be_done_and_whether_the_cluster_is_full() {
        let fake = FakeCluster::start(2).await;
        let client = fake.client().await.unwrap();
        let denied = Some((Code::PermissionDenied, "PERMISSION_DENIED"));
        let lost = Some((Code::Unknown, "UNKNOWN_OUTCOME"));
        let full = Some((Code::ResourceExhausted, "MEMORY_LOW"));
        // None is silence.
        for (effect, first, later, is_in_doubt, words) in [
            (Effect::Change, denied, None, false, "no (PERMISSION"),
            (Effect::Change, lost, denied, true, "no; an attempt may"),
            (Effect::Change, None, None, true, "the cluster did not"),
            (Effect::None, None, None, false, "the cluster did not"),
            (Effect::None, full, None, false, "the cluster is full"),
            (Effect::Change, full, full, true, "the cluster is full"),
        ] {
            let count = &AtomicU32::new(0);
            let limit = Duration::from_secs(1);
            let failed = client.call_for(limit, &Key::Any, effect, |_| async move {
                let is_first = count.fetch_add(1, Relaxed) == 0;
                match if is_first { first } else { later } {
                    Some((code, reason)) => Err::<(), _>(refusal(code, reason)),
                    None => pending().await,
                }
            });
            let error = failed.await.unwrap_err();
            assert_eq!(error.is_in_doubt(), is_in_doubt, "{error}");
            assert!(error.to_string().starts_with(words), "{error}");
        }
    }
}
