//! Transactions: conditions on several keys, and operations that take effect together.
//!
//! Invariant: a transaction is sent again only if it has surely changed nothing.

use std::time::Duration;

use bytes::Bytes;
use lockstep_model::{FencingToken, cache::id::Version};
use lockstep_proto::cache::v1::{
    self as wire, cache_service_client::CacheServiceClient, condition::Condition,
    operation::Operation as Work, operation_result::Result as Answer,
};
use tokio::time::{Instant, timeout_at};

use super::{
    Cache, CacheEntry, Written, entry,
    entry::to_wire,
    write::{fence, if_new, lifetime},
};
use crate::{
    cache_pipe::odd_answer,
    channels::Service as _,
    client::Effect,
    error::{RequestError, cache::CacheError, may_have_run},
    placement::Key,
};

/// Operations on several keys that take effect at one moment, or not at all; created by [`Cache::transaction`].
#[must_use = "nothing happens until it is committed"]
#[derive(Clone, Debug)]
pub struct Transaction {
    cache: Cache,
    request: wire::TransactRequest,
    /// True if a TTL was named for an operation that takes none.
    has_stray_ttl: bool,
}

/// What became of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transacted {
    /// It took effect. One result for each operation, in order.
    Committed(Vec<OperationResult>),
    /// Nothing changed: these conditions did not hold, counted from 0.
    Failed(Vec<usize>),
}

/// What came of one operation of a [`Transaction`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum OperationResult {
    /// Of a get: the value, if there is one.
    Value(Option<CacheEntry>),
    /// Of a put, a delete or a touch.
    Written(Written),
    /// Of an increment: the sum.
    Number(i64),
}

impl Transacted {
    /// True if it took effect.
    #[must_use]
    pub const fn is_committed(&self) -> bool {
        matches!(self, Self::Committed(_))
    }
}

impl Cache {
    /// Begins a transaction of up to 4,096 keys. More than one needs a namespace that was created
    /// [with one shard](crate::NamespaceOptions::one_shard).
    ///
    /// ```no_run
    /// # async fn example(cache: lockstep_client::Cache) -> Result<(), lockstep_client::CacheError> {
    /// let seat = cache.transaction().if_absent("seat/7").put("seat/7", "alice");
    /// let taken = seat.increment("seats/free", -1).commit().await?.is_committed();
    /// # Ok(())
    /// # }
    /// ```
    pub fn transaction(&self) -> Transaction {
        Transaction {
            cache: self.clone(),
            request: wire::TransactRequest {
                namespace: self.namespace.to_string(),
                ..wire::TransactRequest::default()
            },
            has_stray_ttl: false,
        }
    }
}

impl Transaction {
    /// Only if the key has no value. All conditions are checked before the first operation.
    pub fn if_absent(self, key: impl AsRef<[u8]>) -> Self {
        self.only_if(key.as_ref(), Condition::Absent(true))
    }

    /// Only if the key has a value.
    pub fn if_present(self, key: impl AsRef<[u8]>) -> Self {
        self.only_if(key.as_ref(), Condition::Present(true))
    }

    /// Only if the key has a value of this version.
    pub fn if_version(self, key: impl AsRef<[u8]>, version: Version) -> Self {
        self.only_if(key.as_ref(), Condition::Version(to_wire(version)))
    }

    /// Only if the key has this value.
    pub fn if_value(self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        self.only_if(key.as_ref(), Condition::Value(value.into()))
    }

    /// As [`crate::Put::fence`], for the whole transaction. It has one fence: another call replaces it.
    pub fn fence(mut self, lock: impl Into<String>, token: FencingToken) -> Self {
        self.request.fence = Some(fence(lock.into(), token));
        self
    }

    /// Reads a key, as the operations before have left it.
    pub fn get(self, key: impl AsRef<[u8]>) -> Self {
        self.then(key.as_ref(), Work::Get(wire::Get {}))
    }

    /// As [`Cache::put`].
    pub fn put(self, key: impl AsRef<[u8]>, value: impl Into<Bytes>) -> Self {
        let put = wire::Put {
            value: value.into(),
            ..wire::Put::default()
        };
        self.then(key.as_ref(), Work::Put(put))
    }

    /// As [`Cache::delete`].
    pub fn delete(self, key: impl AsRef<[u8]>) -> Self {
        self.then(key.as_ref(), Work::Delete(wire::Delete::default()))
    }

    /// As [`Cache::increment`]. If the value is no number, the whole transaction is refused.
    pub fn increment(self, key: impl AsRef<[u8]>, by: i64) -> Self {
        let increment = wire::Increment { by, lifetime: None };
        self.then(key.as_ref(), Work::Increment(increment))
    }

    /// As [`Cache::touch`].
    pub fn touch(self, key: impl AsRef<[u8]>, ttl: impl Into<Option<Duration>>) -> Self {
        let lifetime = Some(lifetime(ttl.into()));
        self.then(key.as_ref(), Work::Touch(wire::Touch { lifetime }))
    }

    /// As [`crate::Put::ttl`], for the put or increment just before.
    pub fn ttl(self, ttl: impl Into<Option<Duration>>) -> Self {
        self.with_lifetime(lifetime(ttl.into()))
    }

    /// As [`crate::Put::ttl_if_new`], for the put or increment just before.
    pub fn ttl_if_new(self, ttl: Duration) -> Self {
        self.with_lifetime(if_new(ttl))
    }

    fn with_lifetime(mut self, lifetime: wire::Lifetime) -> Self {
        let last = self.request.operations.last_mut();
        match last.and_then(|last| last.operation.as_mut()) {
            Some(Work::Put(put)) => put.lifetime = Some(lifetime),
            Some(Work::Increment(increment)) => increment.lifetime = Some(lifetime),
            Some(Work::Get(_) | Work::Delete(_) | Work::Touch(_)) | None => {
                self.has_stray_ttl = true;
            }
        }
        self
    }

    fn only_if(mut self, key: &[u8], condition: Condition) -> Self {
        let condition = Some(condition);
        self.request.conditions.push(wire::KeyCondition {
            key: Bytes::copy_from_slice(key),
            condition: Some(wire::Condition { condition }),
        });
        self
    }

    fn then(mut self, key: &[u8], work: Work) -> Self {
        self.request.operations.push(wire::Operation {
            key: Bytes::copy_from_slice(key),
            identity: None,
            fence: None,
            operation: Some(work),
        });
        self
    }

    /// Carries it out.
    ///
    /// # Errors
    /// If it is outside its bounds, an operation fails, or no node answers. With [`CacheError::UnknownOutcome`] all of it
    /// may have taken effect: unlike a single write, it is not repeated when its answer is lost.
    pub async fn commit(self) -> Result<Transacted, CacheError> {
        if self.has_stray_ttl {
            let reason = "a TTL must follow a put or an increment".to_owned();
            return Err(CacheError::Invalid { reason });
        }
        let response = self.send().await?;
        if !response.committed {
            let failed = response.failed_conditions.into_iter();
            return Ok(Transacted::Failed(failed.map(|at| at as usize).collect()));
        }
        let results = response.results.into_iter().filter_map(|it| it.result);
        let results: Result<_, _> = results.map(result).collect();
        results.map(Transacted::Committed)
    }

    async fn send(&self) -> Result<wire::TransactResponse, CacheError> {
        let client = &self.cache.client;
        let after = client.request_timeout();
        let deadline = Instant::now() + after;
        let full = &parking_lot::Mutex::new(None);
        // An attempt that the loop gave up would be repeated, so each ends by itself, long before that.
        let attempts = client.call_for(
            after.saturating_mul(16),
            &Key::Any,
            Effect::None,
            |address| {
                let left = deadline.saturating_duration_since(Instant::now());
                let way = client.channels().way_with(&address, Some(left), None);
                let (mut service, request) = (CacheServiceClient::over(way), self.request.clone());
                async move {
                    if Instant::now() >= deadline {
                        let last = full.lock().take();
                        let last =
                            last.unwrap_or_else(|| "no node took the transaction".to_owned());
                        return Ok(Err(CacheError::Unreachable { after, last }));
                    }
                    let last = match timeout_at(deadline, service.transact(request)).await {
                        Ok(Ok(response)) => return Ok(Ok(response.into_inner())),
                        Ok(Err(status)) if !may_have_run(&status) => {
                            let error = crate::error::ServerError::from_status(&status);
                            if error.is_full() {
                                *full.lock() = Some(format!("{address}: {error}"));
                            }
                            return Err(status);
                        }
                        Ok(Err(status)) => format!("{address}: {}", status.message()),
                        Err(_) => format!("{address}: no answer"),
                    };
                    Ok(Err(CacheError::UnknownOutcome { after, last }))
                }
            },
        );
        attempts.await.map_err(|error| match error {
            RequestError::Refused(error) => CacheError::Refused(error),
            RequestError::Unreachable { after, last } => CacheError::Unreachable { after, last },
            RequestError::InvalidName(_) | RequestError::Backup(_) => {
                let reason = error.to_string();
                CacheError::Invalid { reason }
            }
        })?
    }
}

fn result(answer: Answer) -> Result<OperationResult, CacheError> {
    let written = |done, version| OperationResult::Written(Written::new(done, version));
    Ok(match answer {
        Answer::Get(_) => OperationResult::Value(entry(answer)?),
        Answer::Put(put) => written(put.written, put.version),
        Answer::Delete(delete) => written(delete.deleted, delete.version),
        Answer::Touch(touch) => written(touch.touched, touch.version),
        Answer::Increment(sum) => OperationResult::Number(sum.value),
        Answer::Failure(_) => return Err(odd_answer(&answer)),
    })
}
