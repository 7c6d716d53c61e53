//! The stable reasons of Lockstep's errors.
//!
//! Invariant: the reason alone decides what the SDK does: retry, try another node, give up the
//! session, or tell the caller.

/// The domain of `google.rpc.ErrorInfo` in Lockstep's errors.
pub(crate) const DOMAIN: &str = "lockstep.dev";

macro_rules! reasons {
    ($($(#[$doc:meta])* $name:ident = $text:literal => $disposition:ident,)*) => {
        /// Why the server refused: stable, machine-readable.
        #[derive(Clone, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum Reason {
            $($(#[$doc])* $name,)*
            /// A reason that this version does not know; empty if the server gave none.
            Unknown(String),
        }

        impl Reason {
            /// Reads a reason.
            #[must_use]
            pub fn parse(text: &str) -> Self {
                match text {
                    $($text => Self::$name,)*
                    _ => Self::Unknown(text.to_owned()),
                }
            }

            /// The reason as the server writes it.
            #[must_use]
            pub fn as_str(&self) -> &str {
                match self {
                    $(Self::$name => $text,)*
                    Self::Unknown(text) => text,
                }
            }

            /// What to do; `None` if only the status code can tell.
            pub(crate) fn disposition(&self) -> Option<Disposition> {
                match self {
                    $(Self::$name => Some(Disposition::$disposition),)*
                    Self::Unknown(_) => None,
                }
            }
        }
    };
}

reasons! {
    /// No such session: it ended long ago, or never existed.
    SessionNotFound = "SESSION_NOT_FOUND" => SessionOver,
    /// No keep-alive reached the cluster within the TTL.
    SessionExpired = "SESSION_EXPIRED" => SessionOver,
    /// It was closed.
    SessionClosed = "SESSION_CLOSED" => SessionOver,
    /// A serial was used for two operations.
    SerialReused = "SERIAL_REUSED" => Final,
    /// A serial was used again after its answer was acknowledged.
    SerialForgotten = "SERIAL_FORGOTTEN" => Final,
    /// Too many answers are kept for the session.
    TooManyInFlight = "TOO_MANY_IN_FLIGHT" => Retry,
    /// The lock is held, and the request would not wait.
    LockUnavailable = "LOCK_UNAVAILABLE" => Final,
    /// The wait timed out.
    WaitTimeout = "WAIT_TIMEOUT" => Final,
    /// The client cancelled the wait.
    Cancelled = "CANCELLED" => Final,
    /// There is nothing to cancel.
    NoSuchWait = "NO_SUCH_WAIT" => Final,
    /// The lock's queue is full.
    TooManyWaiters = "TOO_MANY_WAITERS" => Final,
    /// Two holders want to upgrade.
    UpgradeDeadlock = "UPGRADE_DEADLOCK" => Final,
    /// The wait was failed to break a deadlock.
    Deadlock = "DEADLOCK" => Final,
    /// The name is in use as something else.
    OtherUsage = "OTHER_USAGE" => Final,
    /// The owner holds a different number of permits.
    OtherPermits = "OTHER_PERMITS" => Final,
    /// The changes after a watch's position are no longer kept.
    WatchCompacted = "WATCH_COMPACTED" => Final,
    /// The owner holds it shared and asked for it exclusively.
    UpgradeRequired = "UPGRADE_REQUIRED" => Final,
    /// No current hold has this token.
    StaleToken = "STALE_TOKEN" => Final,
    /// The hold has the other mode.
    WrongMode = "WRONG_MODE" => Final,
    /// The owner has the hold more than once, so it cannot change its mode.
    HeldAgain = "HELD_AGAIN" => Final,
    /// The owner is already waiting to upgrade its hold.
    UpgradePending = "UPGRADE_PENDING" => Final,
    /// The owner holds the lock too often.
    TooManyHolds = "TOO_MANY_HOLDS" => Final,
    /// The shard has as many records of jobs and resized semaphores as it can.
    TooManyLockRecords = "TOO_MANY_LOCK_RECORDS" => Final,
    /// The node speaks TLS, and the client does not.
    TlsRequired = "TLS_REQUIRED" => Final,
    /// The cluster does not know who calls.
    Unauthenticated = "UNAUTHENTICATED" => Final,
    /// The caller has no right to do this.
    PermissionDenied = "PERMISSION_DENIED" => Final,
    /// A field is missing or out of bounds.
    InvalidArgument = "INVALID_ARGUMENT" => Final,
    /// The node does not offer this call, or not over this protocol.
    NotOffered = "NOT_OFFERED" => Final,
    /// Over HTTP: the request's host is no name of the node.
    OtherHost = "OTHER_HOST" => Final,
    /// Over HTTP: the console offers this only where callers authenticate.
    CallersUnknown = "CALLERS_UNKNOWN" => Final,
    /// Over HTTP: the call timed out, and may have taken effect.
    NoAnswer = "NO_ANSWER" => Retry,
    /// Over HTTP: the node cannot open its storage yet.
    NotStarted = "NOT_STARTED" => Retry,
    /// The shard has no leader right now.
    NoLeader = "NO_LEADER" => Retry,
    /// The operation may or may not have taken effect; it is safe to repeat with the same serial.
    UnknownOutcome = "UNKNOWN_OUTCOME" => Retry,
    /// What became of an earlier try of the operation is not known any more.
    OutcomeForgotten = "OUTCOME_FORGOTTEN" => Final,
    /// The node is not part of a cluster yet.
    NotInCluster = "NOT_IN_CLUSTER" => Retry,
    /// A session of that id is open already.
    SessionExists = "SESSION_EXISTS" => Final,
    /// There is no queue of this name.
    QueueNotFound = "QUEUE_NOT_FOUND" => Final,
    /// The queue was deleted.
    QueueGone = "QUEUE_GONE" => Final,
    /// The queue is being deleted, or is being looked at whether it is empty.
    QueueBeingDeleted = "QUEUE_BEING_DELETED" => Retry,
    /// The queue was to be deleted only if it is empty, and is not.
    QueueNotEmpty = "QUEUE_NOT_EMPTY" => Final,
    /// The queue or namespace is protected from deletion.
    DeletionProtected = "DELETION_PROTECTED" => Final,
    /// A queue of this name exists, with other settings.
    QueueExists = "QUEUE_EXISTS" => Final,
    /// Something else manages the queue.
    QueueManaged = "QUEUE_MANAGED" => Final,
    /// A partition is full.
    QueueFull = "QUEUE_FULL" => Final,
    /// The shard has not heard of the queue yet.
    QueueNotReady = "QUEUE_NOT_READY" => Retry,
    /// The number of partitions cannot change.
    FixedPartitions = "FIXED_PARTITIONS" => Final,
    /// The cluster has as many queues as it can have.
    TooManyQueues = "TOO_MANY_QUEUES" => Final,
    /// The dead-letter queue does not exist.
    NoDeadLetterQueue = "NO_DEAD_LETTER_QUEUE" => Final,
    /// The dead-letter queue leads back to this queue.
    DeadLetterCycle = "DEAD_LETTER_CYCLE" => Final,
    /// Messages that another queue gives up go to this one.
    IsDeadLetterQueue = "IS_DEAD_LETTER_QUEUE" => Final,
    /// The queue has no such dead letter.
    DeadLetterNotFound = "DEAD_LETTER_NOT_FOUND" => Final,
    /// The message is too large for its queue.
    MessageTooLarge = "MESSAGE_TOO_LARGE" => Final,
    /// The shard has no room for more messages with a key, a priority or a time.
    TooManyKeyedMessages = "TOO_MANY_KEYED_MESSAGES" => Final,
    /// The shard remembers as many message ids as it can.
    TooManyMessageIds = "TOO_MANY_MESSAGE_IDS" => Final,
    /// The partition remembers as many producers as it can.
    TooManyProducers = "TOO_MANY_PRODUCERS" => Final,
    /// The partition has as many consumers as it can.
    TooManyConsumers = "TOO_MANY_CONSUMERS" => Final,
    /// Another stream of the same consumer is served.
    ConsumerReplaced = "CONSUMER_REPLACED" => Retry,
    /// A lease ran out while the consumer said nothing.
    ConsumerSilent = "CONSUMER_SILENT" => Retry,
    /// What became of the message is forgotten, for its producer has acknowledged the answer.
    DedupForgotten = "DEDUP_FORGOTTEN" => Final,
    /// The partition does not know the producer any more.
    ProducerForgotten = "PRODUCER_FORGOTTEN" => Final,
    /// The message would have overtaken an earlier one of its producer.
    OutOfOrder = "OUT_OF_ORDER" => Retry,
    /// The lease of a delivery is over.
    LeaseLost = "LEASE_LOST" => Final,
    /// There is no topic of this name.
    TopicNotFound = "TOPIC_NOT_FOUND" => Final,
    /// Something else manages the topic.
    TopicManaged = "TOPIC_MANAGED" => Final,
    /// The cluster has as many topics as it can have.
    TooManyTopics = "TOO_MANY_TOPICS" => Final,
    /// The topic, or the cluster, has as many subscriptions as it can have.
    TooManySubscriptions = "TOO_MANY_SUBSCRIPTIONS" => Final,
    /// There is no schedule of this name.
    ScheduleNotFound = "SCHEDULE_NOT_FOUND" => Final,
    /// Something else manages the schedule.
    ScheduleManaged = "SCHEDULE_MANAGED" => Final,
    /// The cluster has as many schedules as it can have.
    TooManySchedules = "TOO_MANY_SCHEDULES" => Final,
    /// There is no namespace of this name.
    NamespaceNotFound = "NAMESPACE_NOT_FOUND" => Final,
    /// The namespace was deleted.
    NamespaceGone = "NAMESPACE_GONE" => Final,
    /// Not every node knows yet that a namespace of this name was deleted.
    NamespaceBeingDeleted = "NAMESPACE_BEING_DELETED" => Retry,
    /// The namespace has as many bytes as it may have.
    NamespaceFull = "NAMESPACE_FULL" => Final,
    /// The namespace refuses near caches.
    NearCacheOff = "NEAR_CACHE_OFF" => Final,
    /// Only the Redis behind the namespace knows the key, and does not answer.
    RedisUnreachable = "REDIS_UNREACHABLE" => Final,
    /// The Redis behind the namespace refuses the user or the password.
    RedisLoginRefused = "REDIS_LOGIN_REFUSED" => Final,
    /// The Redis behind the namespace drops keys when its memory is full.
    RedisEvicts = "REDIS_EVICTS" => Final,
    /// The Redis behind the namespace has used up its memory.
    RedisFull = "REDIS_FULL" => Final,
    /// In the Redis behind the namespace, the key holds what the cache cannot, such as a list.
    WrongType = "WRONG_TYPE" => Final,
    /// The Redis behind the namespace refuses commands, or somebody else writes the same keys.
    RedisRefuses = "REDIS_REFUSES" => Final,
    /// A namespace of this name exists, with other settings.
    NamespaceExists = "NAMESPACE_EXISTS" => Final,
    /// Something else manages the namespace.
    NamespaceManaged = "NAMESPACE_MANAGED" => Final,
    /// The shard has not heard of the namespace yet.
    NamespaceNotReady = "NAMESPACE_NOT_READY" => Retry,
    /// The cluster has as many namespaces as it can have.
    TooManyNamespaces = "TOO_MANY_NAMESPACES" => Final,
    /// The value is too large for its namespace.
    ValueTooLarge = "VALUE_TOO_LARGE" => Final,
    /// The key's value is no number that can grow so much.
    NotANumber = "NOT_A_NUMBER" => Final,
    /// A transaction has several keys, and its namespace was not created with one shard.
    NotOneShard = "NOT_ONE_SHARD" => Final,
    /// The namespace has a Redis behind it, or acknowledges writes before they are committed.
    TransactionsUnsupported = "TRANSACTIONS_UNSUPPORTED" => Final,
    /// A transaction has too many keys or bytes.
    TransactionTooLarge = "TRANSACTION_TOO_LARGE" => Final,
    /// The node is not known to the cluster.
    NodeNotFound = "NODE_NOT_FOUND" => Final,
    /// The node does not answer.
    NodeUnreachable = "NODE_UNREACHABLE" => Final,
    /// The cluster's tables have changed since the caller looked.
    OtherRevision = "OTHER_REVISION" => Final,
    /// The node is of another cluster than the one that the call was meant for.
    OtherCluster = "OTHER_CLUSTER" => Final,
    /// The cluster has as many nodes as it can have.
    TooManyNodes = "TOO_MANY_NODES" => Final,
    /// Fewer nodes would be left than a shard needs.
    TooFewNodes = "TOO_FEW_NODES" => Final,
    /// A shard would lose its majority.
    NoMajorityWithout = "NO_MAJORITY_WITHOUT" => Final,
    /// The node still holds replicas.
    NodeNotEmpty = "NODE_NOT_EMPTY" => Final,
    /// The node is active, and was not drained.
    NodeActive = "NODE_ACTIVE" => Final,
    /// Another node has taken the node's name.
    NodeReplaced = "NODE_REPLACED" => Final,
    /// A node's release does not support the cluster version that was asked for.
    NodeTooOld = "NODE_TOO_OLD" => Final,
    /// The request needs a newer cluster version: the upgrade has to be finalized first.
    ClusterVersionTooLow = "CLUSTER_VERSION_TOO_LOW" => Final,
    /// A backup can only be restored into an unused cluster.
    NotEmpty = "NOT_EMPTY" => Final,
    /// A restore is under way, or was interrupted and has to be repeated.
    RestoreUnfinished = "RESTORE_UNFINISHED" => Final,
    /// The caller is over the `limit` that is named; nothing was done.
    LimitExceeded = "LIMIT_EXCEEDED" => Retry,
    /// The token of an open call has expired or was revoked.
    Reauthenticate = "REAUTHENTICATE" => Retry,
    /// The node has not read the cluster's users yet.
    RightsNotReady = "RIGHTS_NOT_READY" => Retry,
    /// The node cannot ask the token's issuer.
    IssuerUnreachable = "ISSUER_UNREACHABLE" => Retry,
    /// No user has this name.
    NoSuchUser = "NO_SUCH_USER" => Final,
    /// No role has this name.
    NoSuchRole = "NO_SUCH_ROLE" => Final,
    /// A user has the role.
    RoleInUse = "ROLE_IN_USE" => Final,
    /// Something else manages the user.
    Managed = "MANAGED" => Final,
    /// The user has too many tokens, or the cluster too many users.
    AccountsFull = "ACCOUNTS_FULL" => Final,
    /// The node is at one of its bounds.
    Overloaded = "OVERLOADED" => Retry,
    /// The disk of the shard's leader is nearly full, and the request needs space.
    DiskLow = "DISK_LOW" => Retry,
    /// The memory of the shard's leader is nearly used up, and the request needs more.
    MemoryLow = "MEMORY_LOW" => Retry,
    /// The node is stopping.
    ShuttingDown = "SHUTTING_DOWN" => Retry,
    /// Two versions do not understand each other.
    IncompatibleVersions = "INCOMPATIBLE_VERSIONS" => Final,
}

/// What the SDK does about a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Disposition {
    /// Repeat the same request after a pause.
    Retry,
    /// The session is over.
    SessionOver,
    /// It is the answer.
    Final,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reasons_are_read_as_they_are_written() {
        for text in ["NO_LEADER", "UPGRADE_DEADLOCK", "SOMETHING_NEW", ""] {
            assert_eq!(Reason::parse(text).as_str(), text);
        }
        assert_eq!(Reason::parse("DEADLOCK"), Reason::Deadlock);
    }
}
