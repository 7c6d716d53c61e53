//! The stable reasons of refusals.
//!
//! Invariant: a reason is never renamed or removed, because clients decide by it. A test in `e2e/tidy` compares this list
//! with `docs/reference/errors.md`, which explains each, and with the clients' lists.

use std::fmt;

macro_rules! reasons {
    ($($name:ident = $text:literal,)*) => {
        /// Why a request was refused.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Reason {
            $(#[doc = concat!("`", $text, "`.")] $name,)*
        }

        impl Reason {
            /// As clients get it.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }

            /// Reads a reason that another node gave; none if this version does not know it.
            #[must_use]
            pub fn parse(text: &str) -> Option<Self> {
                match text {
                    $($text => Some(Self::$name),)*
                    _ => None,
                }
            }
        }
    };
}

reasons! {
    TlsRequired = "TLS_REQUIRED",
    Unauthenticated = "UNAUTHENTICATED",
    PermissionDenied = "PERMISSION_DENIED",
    NotOffered = "NOT_OFFERED",
    OtherHost = "OTHER_HOST",
    CallersUnknown = "CALLERS_UNKNOWN",
    NoAnswer = "NO_ANSWER",
    NotStarted = "NOT_STARTED",
    LimitExceeded = "LIMIT_EXCEEDED",
    Reauthenticate = "REAUTHENTICATE",
    RightsNotReady = "RIGHTS_NOT_READY",
    IssuerUnreachable = "ISSUER_UNREACHABLE",
    NoSuchUser = "NO_SUCH_USER",
    NoSuchRole = "NO_SUCH_ROLE",
    RoleInUse = "ROLE_IN_USE",
    Managed = "MANAGED",
    AccountsFull = "ACCOUNTS_FULL",
    InvalidArgument = "INVALID_ARGUMENT",
    SessionNotFound = "SESSION_NOT_FOUND",
    SessionExpired = "SESSION_EXPIRED",
    SessionClosed = "SESSION_CLOSED",
    SessionExists = "SESSION_EXISTS",
    LockUnavailable = "LOCK_UNAVAILABLE",
    WaitTimeout = "WAIT_TIMEOUT",
    Cancelled = "CANCELLED",
    NoSuchWait = "NO_SUCH_WAIT",
    StaleToken = "STALE_TOKEN",
    WrongMode = "WRONG_MODE",
    HeldAgain = "HELD_AGAIN",
    UpgradePending = "UPGRADE_PENDING",
    UpgradeRequired = "UPGRADE_REQUIRED",
    UpgradeDeadlock = "UPGRADE_DEADLOCK",
    Deadlock = "DEADLOCK",
    OtherUsage = "OTHER_USAGE",
    OtherPermits = "OTHER_PERMITS",
    WatchCompacted = "WATCH_COMPACTED",
    TooManyWaiters = "TOO_MANY_WAITERS",
    TooManyHolds = "TOO_MANY_HOLDS",
    TooManyLockRecords = "TOO_MANY_LOCK_RECORDS",
    TooManyInFlight = "TOO_MANY_IN_FLIGHT",
    SerialReused = "SERIAL_REUSED",
    SerialForgotten = "SERIAL_FORGOTTEN",
    NoLeader = "NO_LEADER",
    UnknownOutcome = "UNKNOWN_OUTCOME",
    Overloaded = "OVERLOADED",
    DiskLow = "DISK_LOW",
    MemoryLow = "MEMORY_LOW",
    NotInCluster = "NOT_IN_CLUSTER",
    ShuttingDown = "SHUTTING_DOWN",
    IncompatibleVersions = "INCOMPATIBLE_VERSIONS",
    QueueNotFound = "QUEUE_NOT_FOUND",
    QueueGone = "QUEUE_GONE",
    QueueBeingDeleted = "QUEUE_BEING_DELETED",
    QueueNotEmpty = "QUEUE_NOT_EMPTY",
    DeletionProtected = "DELETION_PROTECTED",
    QueueExists = "QUEUE_EXISTS",
    QueueManaged = "QUEUE_MANAGED",
    QueueFull = "QUEUE_FULL",
    QueueNotReady = "QUEUE_NOT_READY",
    FixedPartitions = "FIXED_PARTITIONS",
    TooManyQueues = "TOO_MANY_QUEUES",
    TopicNotFound = "TOPIC_NOT_FOUND",
    TopicManaged = "TOPIC_MANAGED",
    TooManyTopics = "TOO_MANY_TOPICS",
    TooManySubscriptions = "TOO_MANY_SUBSCRIPTIONS",
    ScheduleNotFound = "SCHEDULE_NOT_FOUND",
    ScheduleManaged = "SCHEDULE_MANAGED",
    TooManySchedules = "TOO_MANY_SCHEDULES",
    NoDeadLetterQueue = "NO_DEAD_LETTER_QUEUE",
    DeadLetterCycle = "DEAD_LETTER_CYCLE",
    IsDeadLetterQueue = "IS_DEAD_LETTER_QUEUE",
    DeadLetterNotFound = "DEAD_LETTER_NOT_FOUND",
    MessageTooLarge = "MESSAGE_TOO_LARGE",
    TooManyKeyedMessages = "TOO_MANY_KEYED_MESSAGES",
    TooManyMessageIds = "TOO_MANY_MESSAGE_IDS",
    TooManyProducers = "TOO_MANY_PRODUCERS",
    ConsumerReplaced = "CONSUMER_REPLACED",
    ConsumerSilent = "CONSUMER_SILENT",
    TooManyConsumers = "TOO_MANY_CONSUMERS",
    DedupForgotten = "DEDUP_FORGOTTEN",
    ProducerForgotten = "PRODUCER_FORGOTTEN",
    OutOfOrder = "OUT_OF_ORDER",
    LeaseLost = "LEASE_LOST",
    NamespaceNotFound = "NAMESPACE_NOT_FOUND",
    NamespaceGone = "NAMESPACE_GONE",
    NamespaceBeingDeleted = "NAMESPACE_BEING_DELETED",
    NamespaceFull = "NAMESPACE_FULL",
    NearCacheOff = "NEAR_CACHE_OFF",
    RedisUnreachable = "REDIS_UNREACHABLE",
    RedisLoginRefused = "REDIS_LOGIN_REFUSED",
    RedisEvicts = "REDIS_EVICTS",
    RedisFull = "REDIS_FULL",
    WrongType = "WRONG_TYPE",
    RedisRefuses = "REDIS_REFUSES",
    NamespaceExists = "NAMESPACE_EXISTS",
    NamespaceManaged = "NAMESPACE_MANAGED",
    NamespaceNotReady = "NAMESPACE_NOT_READY",
    TooManyNamespaces = "TOO_MANY_NAMESPACES",
    ValueTooLarge = "VALUE_TOO_LARGE",
    NotANumber = "NOT_A_NUMBER",
    OutcomeForgotten = "OUTCOME_FORGOTTEN",
    NotOneShard = "NOT_ONE_SHARD",
    TransactionsUnsupported = "TRANSACTIONS_UNSUPPORTED",
    TransactionTooLarge = "TRANSACTION_TOO_LARGE",
    NodeNotFound = "NODE_NOT_FOUND",
    NodeUnreachable = "NODE_UNREACHABLE",
    OtherCluster = "OTHER_CLUSTER",
    OtherRevision = "OTHER_REVISION",
    TooManyNodes = "TOO_MANY_NODES",
    TooFewNodes = "TOO_FEW_NODES",
    NoMajorityWithout = "NO_MAJORITY_WITHOUT",
    NodeActive = "NODE_ACTIVE",
    NodeNotEmpty = "NODE_NOT_EMPTY",
    NodeReplaced = "NODE_REPLACED",
    NodeTooOld = "NODE_TOO_OLD",
    ClusterVersionTooLow = "CLUSTER_VERSION_TOO_LOW",
    NotEmpty = "NOT_EMPTY",
    RestoreUnfinished = "RESTORE_UNFINISHED",
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
