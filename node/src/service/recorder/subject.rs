//! What a request of gRPC, the gateway or SQS is about.
//!
//! Invariant: it takes names, keys and counts from a request, and nothing else. A request that is not listed has no name.

use std::{any::Any, time::Duration};

use lockstep_model::rule::MAX_PATTERN_BYTES;
use lockstep_proto::{
    cache::v1 as cache, diagnostics::v1::Kind, lock::v1 as lock, queue::v1 as queue,
};

/// The name, keys and count of operations under which a request is recorded.
#[derive(Clone, Copy)]
pub struct Subject<'a> {
    pub(super) kind: Kind,
    pub(super) name: &'a str,
    /// Its first key.
    pub(super) key: &'a [u8],
    /// Of a request with several keys.
    pub(super) batch: &'a [cache::Operation],
    /// How many operations it counts for, without a batch.
    pub(super) operations: u64,
    /// For how long it may wait on purpose; none: for ever.
    pub(super) wait: Option<Duration>,
}

/// Returns the subject of the first row whose type the request has.
macro_rules! by_type {
    ($request:ident, $it:ident: $($($type:ty),+ => $subject:expr;)+) => {
        $($(if let Some($it) = $request.downcast_ref::<$type>() {
            return $subject;
        })+)+
    };
}

impl<'a> Subject<'a> {
    const NONE: Self = Self {
        kind: Kind::Unspecified,
        name: "",
        key: &[],
        batch: &[],
        operations: 1,
        wait: Some(Duration::ZERO),
    };

    /// What is empty or too long is no name.
    const fn named(kind: Kind, name: &'a str) -> Self {
        if name.is_empty() || name.len() > MAX_PATTERN_BYTES {
            return Self::NONE;
        }
        Self {
            kind,
            name,
            ..Self::NONE
        }
    }

    /// A request that publishes or settles so many messages.
    #[must_use]
    pub const fn messages(queue: &'a str, count: usize) -> Self {
        Self {
            operations: count as u64,
            ..Self::named(Kind::Queue, queue)
        }
    }

    const fn key(namespace: &'a str, key: &'a [u8]) -> Self {
        Self {
            key,
            ..Self::named(Kind::Namespace, namespace)
        }
    }

    /// Operations on keys.
    #[must_use]
    pub fn keys(namespace: &'a str, batch: &'a [cache::Operation]) -> Self {
        Self {
            batch,
            ..Self::key(namespace, batch.first().map_or(&[], |first| &first.key))
        }
    }

    const fn lock(name: &'a str) -> Self {
        Self::named(Kind::Lock, name)
    }

    fn waiting(name: &'a str, wait: Option<lock::Wait>) -> Self {
        let wait = wait.and_then(|it| it.wait).map(|wait| match wait {
            lock::wait::Wait::NoWait(_) => Duration::ZERO,
            lock::wait::Wait::TimeoutMs(millis) => Duration::from_millis(millis),
        });
        Self {
            wait,
            ..Self::lock(name)
        }
    }

    fn acquisition(acquire: &'a lock::AcquireOperation) -> Self {
        let first = acquire.locks.first().map_or("", |lock| &lock.name);
        Self::waiting(first, acquire.wait)
    }

    /// An operation of a session's stream, with the name of the method that does the same.
    #[must_use]
    pub fn of_lock_operation(operation: &'a lock::Operation) -> (&'static str, Self) {
        use lock::operation::Operation;
        match &operation.operation {
            Some(Operation::Acquire(it)) => ("Acquire", Self::acquisition(it)),
            Some(Operation::Release(it)) => ("Release", Self::lock(&it.name)),
            Some(Operation::Renew(it)) => ("Renew", Self::lock(&it.name)),
            Some(Operation::Upgrade(it)) => ("Upgrade", Self::waiting(&it.name, it.wait)),
            Some(Operation::Downgrade(it)) => ("Downgrade", Self::lock(&it.name)),
            Some(Operation::Proclaim(it)) => ("Proclaim", Self::lock(&it.name)),
            None => ("Session", Self::NONE),
        }
    }

    /// A unary request to the cache.
    #[must_use]
    pub fn of_cache_request(request: &'a dyn Any) -> Self {
        by_type! { request, it:
            cache::GetRequest, cache::PutRequest, cache::DeleteRequest, cache::IncrementRequest, cache::TouchRequest,
            cache::GetElementsRequest, cache::InspectRequest => Self::key(&it.namespace, &it.key);
            cache::ExecuteRequest, cache::TransactRequest => Self::keys(&it.namespace, &it.operations);
            cache::ScanRequest, cache::ImportKeysRequest => Self::named(Kind::Namespace, &it.namespace);
            cache::GetNamespaceRequest, cache::CreateNamespaceRequest, cache::DeclareNamespaceRequest,
            cache::UpdateNamespaceRequest, cache::DeleteNamespaceRequest => Self::named(Kind::Namespace, &it.name);
        }
        Self::NONE
    }

    /// A unary request to queues or topics.
    #[must_use]
    pub fn of_queue_request(request: &'a dyn Any) -> Self {
        by_type! { request, it:
            queue::PublishRequest => Self::messages(&it.queue, it.messages.len());
            queue::SettleRequest => Self::messages(&it.queue, it.settlements.len());
            queue::ReceiveRequest => Self {
                wait: Some(Duration::from_millis(it.wait_ms)),
                ..Self::named(Kind::Queue, &it.queue)
            };
            queue::PublishToTopicRequest => Self {
                operations: it.messages.len() as u64,
                ..Self::named(Kind::Topic, &it.topic)
            };
            queue::LocateQueueRequest, queue::CloseProducerRequest, queue::ListConsumersRequest, queue::PeekRequest,
            queue::PeekQueueRequest, queue::PurgeRequest, queue::RedriveRequest, queue::RedriveDeadLetterRequest,
            queue::DeleteDeadLetterRequest, queue::PurgeDeadLettersRequest,
            queue::CancelDelayedRequest => Self::named(Kind::Queue, &it.queue);
            queue::GetQueueRequest, queue::CreateQueueRequest, queue::DeclareQueueRequest, queue::UpdateQueueRequest,
            queue::DeleteQueueRequest => Self::named(Kind::Queue, &it.name);
            queue::GetTopicRequest, queue::CreateTopicRequest, queue::PutTopicRequest,
            queue::DeleteTopicRequest => Self::named(Kind::Topic, &it.name);
            queue::SubscribeRequest, queue::UnsubscribeRequest,
            queue::CloseTopicProducerRequest => Self::named(Kind::Topic, &it.topic);
        }
        Self::NONE
    }

    /// A unary request to locks or sessions.
    #[must_use]
    pub fn of_lock_request(request: &'a dyn Any) -> Self {
        by_type! { request, it:
            lock::AcquireRequest => it.operation.as_ref().map_or(Self::NONE, Self::acquisition);
            lock::UpgradeRequest => it.operation.as_ref().map_or(Self::NONE, |it| Self::waiting(&it.name, it.wait));
            lock::ReleaseRequest, lock::RenewRequest, lock::DowngradeRequest,
            lock::ProclaimRequest => Self::lock(it.operation.as_ref().map_or("", |it| &it.name));
            lock::ValidateRequest, lock::GetLockRequest, lock::CancelRequest, lock::LimitHoldRequest, lock::BeginRunRequest,
            lock::CompleteRunRequest, lock::ResizeSemaphoreRequest, lock::DeleteLockRecordRequest => Self::lock(&it.name);
        }
        Self::NONE
    }
}
