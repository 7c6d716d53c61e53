//! Writes with their conditions, before they are sent.
//!
//! Invariant: a write that a node would refuse for its own sake is refused here, before it shares a message
//! with others.

use std::{future::IntoFuture, pin::Pin, time::Duration};

use bytes::Bytes;
use lockstep_model::{
    FencingToken, LockName,
    cache::id::{MAX_KEY_BYTES, MAX_VALUE_BYTES, Version},
};
use lockstep_proto::cache::v1::{self as wire, condition, lifetime, operation, operation_result};

use super::{
    Cache,
    entry::{Written, to_wire},
};
use crate::{cache_pipe::odd_answer, error::cache::CacheError, millis::to_millis};

/// Longest time to live that a write may name.
const MAX_TTL: Duration = Duration::from_secs(365 * 24 * 3_600);

const CLEAR: wire::Lifetime = wire::Lifetime {
    lifetime: Some(lifetime::Lifetime::ClearTtl(true)),
};

/// What a write resolves to.
type Answer<T> = Pin<Box<dyn Future<Output = Result<T, CacheError>> + Send>>;

/// Gives a key a value; created by [`Cache::put`]. It is sent when it is awaited.
#[must_use = "nothing is written until it is awaited"]
#[derive(Clone, Debug)]
pub struct Put {
    cache: Cache,
    key: Bytes,
    fence: Option<wire::Fence>,
    put: wire::Put,
}

/// Deletes a key; created by [`Cache::delete`]. It is sent when it is awaited.
#[must_use = "nothing is deleted until it is awaited"]
#[derive(Clone, Debug)]
pub struct Delete {
    cache: Cache,
    key: Bytes,
    fence: Option<wire::Fence>,
    delete: wire::Delete,
}

/// Adds to a key; created by [`Cache::increment`]. It is sent when it is awaited.
#[must_use = "nothing is added until it is awaited"]
#[derive(Clone, Debug)]
pub struct Increment {
    cache: Cache,
    key: Bytes,
    fence: Option<wire::Fence>,
    increment: wire::Increment,
}

impl Put {
    pub(super) fn new(cache: &Cache, key: &[u8], value: Bytes) -> Self {
        Self {
            cache: cache.clone(),
            key: Bytes::copy_from_slice(key),
            fence: None,
            put: wire::Put {
                value,
                ..wire::Put::default()
            },
        }
    }

    /// How long the value lives from now on: up to a year, or for ever with `None`. Default: as long as
    /// before, and for a new value what the namespace says.
    pub fn ttl(mut self, ttl: impl Into<Option<Duration>>) -> Self {
        self.put.lifetime = Some(lifetime(ttl.into()));
        self
    }

    /// As [`Self::ttl`] if the key has no value; an existing value keeps its TTL.
    pub fn ttl_if_new(mut self, ttl: Duration) -> Self {
        self.put.lifetime = Some(if_new(ttl));
        self
    }

    /// Clears the old TTL: the value gets the namespace's default TTL, or none.
    pub const fn clear_ttl(mut self) -> Self {
        self.put.lifetime = Some(CLEAR);
        self
    }

    /// Write only while this grant of a lock is held, and so never after a later holder has written. Otherwise the write
    /// is refused with [`crate::Reason::StaleToken`]. Not with a Redis or [`crate::WritePolicy::BackLocal`].
    ///
    /// ```no_run
    /// # use lockstep_client::{Cache, CacheError, LockGuard};
    /// # async fn example(cache: Cache, lock: LockGuard) -> Result<(), CacheError> {
    /// cache.put("report", "done").fence(lock.name(), lock.token()).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn fence(mut self, lock: impl Into<String>, token: FencingToken) -> Self {
        self.fence = Some(fence(lock.into(), token));
        self
    }

    /// Write only if the key has no value.
    pub fn if_absent(self) -> Self {
        self.only_if(condition::Condition::Absent(true))
    }

    /// Write only if the key has a value.
    pub fn if_present(self) -> Self {
        self.only_if(condition::Condition::Present(true))
    }

    /// Write only if the key still has this version.
    pub fn if_version(self, version: Version) -> Self {
        self.only_if(condition::Condition::Version(to_wire(version)))
    }

    /// Write only if the key has this value.
    pub fn if_value(self, value: impl Into<Bytes>) -> Self {
        self.only_if(condition::Condition::Value(value.into()))
    }

    fn only_if(mut self, condition: condition::Condition) -> Self {
        self.put.condition = Some(wire::Condition {
            condition: Some(condition),
        });
        self
    }

    /// The operation, checked.
    pub(super) fn into_operation(self) -> Result<wire::Operation, CacheError> {
        check_value(self.put.value.len())?;
        check_condition(self.put.condition.as_ref())?;
        check_lifetime(self.put.lifetime)?;
        fenced(self.key, self.fence, operation::Operation::Put(self.put))
    }
}

impl Delete {
    pub(super) fn new(cache: &Cache, key: &[u8]) -> Self {
        Self {
            cache: cache.clone(),
            key: Bytes::copy_from_slice(key),
            fence: None,
            delete: wire::Delete::default(),
        }
    }

    /// Marks a key without a value as being loaded, instead of deleting it.
    pub(super) fn mark_loading(mut self) -> Self {
        self.delete.mark_loading = true;
        self.only_if(condition::Condition::Absent(true))
    }

    /// As [`Put::fence`].
    pub fn fence(mut self, lock: impl Into<String>, token: FencingToken) -> Self {
        self.fence = Some(fence(lock.into(), token));
        self
    }

    /// Delete only if the key still has this version.
    pub fn if_version(self, version: Version) -> Self {
        self.only_if(condition::Condition::Version(to_wire(version)))
    }

    /// Delete only if the key has this value.
    pub fn if_value(self, value: impl Into<Bytes>) -> Self {
        self.only_if(condition::Condition::Value(value.into()))
    }

    fn only_if(mut self, condition: condition::Condition) -> Self {
        self.delete.condition = Some(wire::Condition {
            condition: Some(condition),
        });
        self
    }
}

impl Increment {
    pub(super) fn new(cache: &Cache, key: &[u8], by: i64) -> Self {
        Self {
            cache: cache.clone(),
            key: Bytes::copy_from_slice(key),
            fence: None,
            increment: wire::Increment { by, lifetime: None },
        }
    }

    /// How long the number lives from now on; as [`Put::ttl`]. Every increment renews it: for a window that ends, use
    /// [`Self::ttl_if_new`].
    pub fn ttl(mut self, ttl: impl Into<Option<Duration>>) -> Self {
        self.increment.lifetime = Some(lifetime(ttl.into()));
        self
    }

    /// As [`Put::ttl_if_new`]: only the first increment sets the TTL.
    pub fn ttl_if_new(mut self, ttl: Duration) -> Self {
        self.increment.lifetime = Some(if_new(ttl));
        self
    }

    /// As [`Put::fence`].
    pub fn fence(mut self, lock: impl Into<String>, token: FencingToken) -> Self {
        self.fence = Some(fence(lock.into(), token));
        self
    }

    /// As [`Put::clear_ttl`].
    pub const fn clear_ttl(mut self) -> Self {
        self.increment.lifetime = Some(CLEAR);
        self
    }
}

impl IntoFuture for Put {
    type Output = Result<Written, CacheError>;
    type IntoFuture = Answer<Written>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            let cache = self.cache.clone();
            let answer = cache.execute(self.into_operation()?).await?;
            if let operation_result::Result::Put(put) = answer {
                Ok(Written::new(put.written, put.version))
            } else {
                Err(odd_answer(&answer))
            }
        })
    }
}

impl IntoFuture for Delete {
    type Output = Result<Written, CacheError>;
    type IntoFuture = Answer<Written>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            check_condition(self.delete.condition.as_ref())?;
            let delete = operation::Operation::Delete(self.delete);
            let delete = fenced(self.key, self.fence, delete)?;
            let answer = self.cache.execute(delete).await?;
            if let operation_result::Result::Delete(deleted) = answer {
                Ok(Written::new(deleted.deleted, deleted.version))
            } else {
                Err(odd_answer(&answer))
            }
        })
    }
}

impl IntoFuture for Increment {
    type Output = Result<i64, CacheError>;
    type IntoFuture = Answer<i64>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move {
            check_lifetime(self.increment.lifetime)?;
            let add = operation::Operation::Increment(self.increment);
            let add = fenced(self.key, self.fence, add)?;
            let answer = self.cache.execute(add).await?;
            if let operation_result::Result::Increment(sum) = answer {
                Ok(sum.value)
            } else {
                Err(odd_answer(&answer))
            }
        })
    }
}

/// An operation on a key, whose length is checked.
pub(super) fn operation(
    key: Bytes,
    operation: operation::Operation,
) -> Result<wire::Operation, CacheError> {
    if !(1..=MAX_KEY_BYTES).contains(&key.len()) {
        return Err(invalid(format!(
            "a key of {} bytes: give it 1 to {MAX_KEY_BYTES}",
            key.len()
        )));
    }
    Ok(wire::Operation {
        key,
        identity: None,
        fence: None,
        operation: Some(operation),
    })
}

/// The same, with a fence that is checked too.
fn fenced(
    key: Bytes,
    fence: Option<wire::Fence>,
    work: operation::Operation,
) -> Result<wire::Operation, CacheError> {
    if let Some(fence) = &fence {
        LockName::new(&fence.lock).map_err(|bad| invalid(format!("the fence's lock: {bad}")))?;
    }
    let mut operation = operation(key, work)?;
    operation.fence = fence;
    Ok(operation)
}

pub(super) const fn fence(lock: String, token: FencingToken) -> wire::Fence {
    let token = token.0;
    wire::Fence { lock, token }
}

/// A new time to live, checked.
pub(super) fn touch(ttl: Option<Duration>) -> Result<operation::Operation, CacheError> {
    let lifetime = Some(lifetime(ttl));
    check_lifetime(lifetime)?;
    Ok(operation::Operation::Touch(wire::Touch { lifetime }))
}

pub(super) fn lifetime(ttl: Option<Duration>) -> wire::Lifetime {
    wire::Lifetime {
        lifetime: Some(match ttl {
            Some(ttl) => lifetime::Lifetime::TtlMs(to_millis(ttl)),
            None => lifetime::Lifetime::Forever(true),
        }),
    }
}

pub(super) fn if_new(ttl: Duration) -> wire::Lifetime {
    wire::Lifetime {
        lifetime: Some(lifetime::Lifetime::TtlIfNewMs(to_millis(ttl))),
    }
}

pub(super) fn check_lifetime(lifetime: Option<wire::Lifetime>) -> Result<(), CacheError> {
    match lifetime.and_then(|lifetime| lifetime.lifetime) {
        Some(lifetime::Lifetime::TtlMs(ttl) | lifetime::Lifetime::TtlIfNewMs(ttl))
            if !(1..=to_millis(MAX_TTL)).contains(&ttl) =>
        {
            Err(invalid(format!(
                "a time to live of {ttl} ms: give it 1 ms to a year"
            )))
        }
        Some(_) | None => Ok(()),
    }
}

fn check_condition(condition: Option<&wire::Condition>) -> Result<(), CacheError> {
    match condition.and_then(|condition| condition.condition.as_ref()) {
        Some(condition::Condition::Value(value)) => check_value(value.len()),
        Some(
            condition::Condition::Absent(_)
            | condition::Condition::Present(_)
            | condition::Condition::Version(_),
        )
        | None => Ok(()),
    }
}

fn check_value(bytes: usize) -> Result<(), CacheError> {
    if bytes <= MAX_VALUE_BYTES {
        return Ok(());
    }
    Err(invalid(format!(
        "a value of {bytes} bytes: at most {MAX_VALUE_BYTES} are possible"
    )))
}

const fn invalid(reason: String) -> CacheError {
    CacheError::Invalid { reason }
}
