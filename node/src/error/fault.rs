//! Refusals as clients see them: gRPC code, stable reason, words.
//!
//! The same facts travel two ways: as a [`Status`] with `google.rpc.ErrorInfo` (domain
//! [`DOMAIN`]) from unary calls, and as [`pb::OperationError`] inside the session stream.
//! Invariant: reasons are stable; clients decide by them.

use std::{collections::HashMap, time::Duration};

use lockstep_model::{
    LockRefusal, MetaRefusal, NodeId, QueueRefusal, Refusal, SessionId, SessionRefusal,
    accounts::AccountRefusal, cache::id::NamespaceName, queue::id::QueueName, session::EndReason,
    text,
};
use lockstep_proto::lock::v1 as pb;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::error::route_error::RouteError;

/// The domain of all reasons.
pub const DOMAIN: &str = "lockstep.dev";
/// When a client may come back after a bound was hit.
const RETRY_AFTER: Duration = Duration::from_millis(200);

/// A refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fault {
    /// The gRPC code.
    pub code: Code,
    /// The stable reason.
    pub reason: &'static str,
    /// What happened and what to do.
    pub message: String,
    /// Facts.
    pub metadata: HashMap<String, String>,
    /// The request's field that is wrong, where one is.
    pub field: Option<String>,
    /// After how many milliseconds to come back; 0 if that will not help.
    pub retry_ms: u32,
}

impl Fault {
    /// A failure with its stable reason, and words that say what to do.
    pub fn new(code: Code, reason: &'static str, message: impl Into<String>) -> Self {
        let mut message = message.into();
        // The words quote what other users wrote, and end up on terminals and in logs.
        if message.contains(text::is_control) {
            message = text::printable(&message);
        }
        Self {
            code,
            reason,
            message,
            metadata: HashMap::new(),
            field: None,
            retry_ms: 0,
        }
    }

    /// Adds a fact.
    #[must_use]
    pub fn with(mut self, key: &str, value: impl ToString) -> Self {
        self.metadata.insert(key.to_owned(), value.to_string());
        self
    }

    /// Trying again later may help.
    #[must_use]
    pub fn retriable(self) -> Self {
        self.retry_after(RETRY_AFTER)
    }

    /// Trying again after this pause may help.
    #[must_use]
    pub fn retry_after(mut self, pause: Duration) -> Self {
        self.retry_ms = u32::try_from(pause.as_millis().max(1)).unwrap_or(u32::MAX);
        self
    }

    /// A field of the request is not right.
    #[must_use]
    pub fn invalid(field: impl Into<String>, remedy: impl Into<String>) -> Self {
        let (field, remedy) = (field.into(), remedy.into());
        let mut fault = Self::new(
            Code::InvalidArgument,
            "INVALID_ARGUMENT",
            format!("{field}: {remedy}"),
        )
        .with("field", &field);
        fault.field = Some(field);
        fault
    }

    /// The call came in plain text, and the port speaks TLS.
    #[must_use]
    pub fn tls_required() -> Self {
        let words = "this port speaks TLS, and the call came in plain text: give the client the cluster's CA \
                     certificate (for lockstepctl: --ca), or use https";
        Self::new(Code::FailedPrecondition, "TLS_REQUIRED", words)
    }

    /// Nobody knows who calls.
    #[must_use]
    pub fn unauthenticated(words: impl Into<String>) -> Self {
        Self::new(Code::Unauthenticated, "UNAUTHENTICATED", words)
    }

    /// The caller is known, and may not do this.
    #[must_use]
    pub fn permission_denied(words: impl Into<String>) -> Self {
        Self::new(Code::PermissionDenied, "PERMISSION_DENIED", words)
    }

    /// The request's bytes are no message of its kind, or too many. gRPC libraries give no reason for either, and call
    /// the first an internal error, which is wrong: the caller can do something about it.
    #[must_use]
    pub fn undecodable(words: &str) -> Option<Self> {
        /// What tonic or `access/bounded.rs` says, and the remedy.
        const SIGNS: [(&str, &str); 3] = [
            (
                "failed to decode Protobuf message",
                "encode the request with this version's .proto files",
            ),
            ("decoded message length too large", "send less at a time"),
            ("the message has too many items", "send less at a time"),
        ];
        let (_, remedy) = SIGNS.iter().find(|(sign, _)| words.contains(sign))?;
        let words = format!("{words}: {remedy}");
        Some(Self::new(Code::InvalidArgument, "INVALID_ARGUMENT", words))
    }

    /// This node is not part of a cluster yet, or is stopping.
    #[must_use]
    pub fn unavailable(reason: &'static str, message: impl Into<String>) -> Self {
        Self::new(Code::Unavailable, reason, message).retriable()
    }

    /// A stream has too much unanswered.
    #[must_use]
    pub fn too_many_in_flight(limit: usize) -> Self {
        Self::new(
            Code::ResourceExhausted,
            "TOO_MANY_IN_FLIGHT",
            format!("{limit} operations are unanswered: read their answers first"),
        )
        .retriable()
    }

    /// For the session stream.
    #[must_use]
    pub fn into_operation_error(self) -> pb::OperationError {
        pb::OperationError {
            code: self.code.into(),
            reason: self.reason.to_owned(),
            message: self.message,
            metadata: self.metadata,
            retry_after_ms: self.retry_ms.into(),
        }
    }
}

impl From<Fault> for Status {
    fn from(fault: Fault) -> Self {
        crate::telemetry::metrics::get().refused(fault.reason);
        let mut details = ErrorDetails::new();
        details.set_error_info(fault.reason, DOMAIN, fault.metadata);
        if let Some(field) = fault.field {
            details.add_bad_request_violation(field, fault.message.clone());
        }
        if fault.retry_ms > 0 {
            details.set_retry_info(Some(Duration::from_millis(fault.retry_ms.into())));
        }
        Self::with_error_details(fault.code, fault.message, details)
    }
}

impl From<RouteError> for Fault {
    fn from(error: RouteError) -> Self {
        let words = error.to_string();
        match error {
            RouteError::NoLeader { shard } => Self::new(Code::Unavailable, "NO_LEADER", words)
                .with("shard", shard)
                .retriable(),
            RouteError::UnknownOutcome { shard } => {
                Self::new(Code::Unknown, "UNKNOWN_OUTCOME", words).with("shard", shard)
            }
            RouteError::Overloaded { shard } => {
                Self::new(Code::ResourceExhausted, "OVERLOADED", words)
                    .with("shard", shard)
                    .retriable()
            }
            RouteError::DiskLow { shard } => Self::new(Code::ResourceExhausted, "DISK_LOW", words)
                .with("shard", shard)
                .retriable(),
            RouteError::MemoryLow { shard } => {
                Self::new(Code::ResourceExhausted, "MEMORY_LOW", words)
                    .with("shard", shard)
                    .retriable()
            }
            RouteError::NoSession => Self::new(Code::NotFound, "SESSION_NOT_FOUND", words),
            RouteError::VersionTooLow { needed, .. } => {
                Self::failed("CLUSTER_VERSION_TOO_LOW", words).with("needed", needed)
            }
            RouteError::Incompatible { .. } => {
                Self::new(Code::Internal, "INCOMPATIBLE_VERSIONS", words)
            }
        }
    }
}

impl From<Refusal> for Fault {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Session(refusal) => refusal.into(),
            Refusal::Lock(refusal) => refusal.into(),
            Refusal::Meta(refusal) => refusal.into(),
            Refusal::Queue(refusal) => refusal.into(),
            Refusal::Cache(refusal) => refusal.into(),
            Refusal::Malformed { .. } | Refusal::WrongShard => {
                let words = refusal.to_string();
                Self::new(Code::Internal, "INCOMPATIBLE_VERSIONS", words)
            }
        }
    }
}

impl From<SessionRefusal> for Fault {
    fn from(refusal: SessionRefusal) -> Self {
        let words = refusal.to_string();
        match refusal {
            SessionRefusal::NotAttached { session }
            | SessionRefusal::AttachTooOld { session }
            | SessionRefusal::NoSession { session } => Self::no_session(session),
            SessionRefusal::SessionEnded { session, reason } => {
                Self::new(Code::NotFound, ended(reason), words).with("session", session)
            }
            SessionRefusal::SessionExists { session } => {
                Self::new(Code::AlreadyExists, "SESSION_EXISTS", words).with("session", session)
            }
            SessionRefusal::SerialForgotten { serial, .. } => {
                Self::failed("SERIAL_FORGOTTEN", words).with("serial", serial)
            }
            SessionRefusal::SerialReused { serial } => {
                Self::failed("SERIAL_REUSED", words).with("serial", serial)
            }
            SessionRefusal::TooManyInFlight { limit } => {
                Self::new(Code::ResourceExhausted, "TOO_MANY_IN_FLIGHT", words)
                    .with("limit", limit)
                    .retriable()
            }
            SessionRefusal::Abandoned { .. } => Self::new(Code::Cancelled, "CANCELLED", words),
        }
    }
}

impl From<LockRefusal> for Fault {
    fn from(refusal: LockRefusal) -> Self {
        let words = refusal.to_string();
        match refusal {
            LockRefusal::Unavailable { name } => {
                Self::failed("LOCK_UNAVAILABLE", words).with("lock", name)
            }
            LockRefusal::WaitTimedOut { name } => {
                Self::new(Code::DeadlineExceeded, "WAIT_TIMEOUT", words).with("lock", name)
            }
            LockRefusal::WaitCancelled { name } => {
                Self::new(Code::Cancelled, "CANCELLED", words).with("lock", name)
            }
            LockRefusal::NoSuchWait => Self::new(Code::NotFound, "NO_SUCH_WAIT", words),
            LockRefusal::TooManyWaiters { name, limit } => {
                Self::new(Code::ResourceExhausted, "TOO_MANY_WAITERS", words)
                    .with("lock", name)
                    .with("limit", limit)
                    .retriable()
            }
            LockRefusal::UpgradeDeadlock { name } => {
                Self::new(Code::Aborted, "UPGRADE_DEADLOCK", words).with("lock", name)
            }
            LockRefusal::Deadlock { name, cycle } => Self::new(Code::Aborted, "DEADLOCK", words)
                .with("lock", name)
                .with("cycle", cycle),
            LockRefusal::OtherUsage { name, present } => Self::failed("OTHER_USAGE", words)
                .with("lock", name)
                .with("present", present),
            LockRefusal::OtherPermits { name } => {
                Self::failed("OTHER_PERMITS", words).with("lock", name)
            }
            LockRefusal::UpgradeRequired { name } => {
                Self::failed("UPGRADE_REQUIRED", words).with("lock", name)
            }
            LockRefusal::StaleToken { name, token } => Self::failed("STALE_TOKEN", words)
                .with("lock", name)
                .with("token", token),
            LockRefusal::WrongMode { name, .. } => {
                Self::failed("WRONG_MODE", words).with("lock", name)
            }
            LockRefusal::HeldAgain { name, holds } => Self::failed("HELD_AGAIN", words)
                .with("lock", name)
                .with("holds", holds),
            LockRefusal::UpgradePending { name } => {
                Self::failed("UPGRADE_PENDING", words).with("lock", name)
            }
            LockRefusal::TooManyHolds { name, limit } => {
                Self::new(Code::ResourceExhausted, "TOO_MANY_HOLDS", words)
                    .with("lock", name)
                    .with("limit", limit)
            }
            LockRefusal::NotEmpty { shard } => {
                Self::failed("NOT_EMPTY", words).with("shard", shard)
            }
        }
    }
}

impl From<MetaRefusal> for Fault {
    fn from(refusal: MetaRefusal) -> Self {
        let words = refusal.to_string();
        match refusal {
            MetaRefusal::Accounts(refusal) => refusal.into(),
            MetaRefusal::NoSuchNode { node } => {
                Self::new(Code::NotFound, "NODE_NOT_FOUND", words).with("node", node)
            }
            MetaRefusal::OtherRevision { actual, .. } => {
                Self::failed("OTHER_REVISION", words).with("revision", actual)
            }
            MetaRefusal::TooManyNodes { limit } => {
                Self::new(Code::ResourceExhausted, "TOO_MANY_NODES", words).with("limit", limit)
            }
            MetaRefusal::TooFewNodes { node, .. } => Self::of_node("TOO_FEW_NODES", words, node),
            MetaRefusal::NoMajorityWithout { node, shard } => {
                Self::failed("NO_MAJORITY_WITHOUT", words)
                    .with("node", node)
                    .with("shard", shard)
            }
            MetaRefusal::NodeNotEmpty { node, replicas } => Self::failed("NODE_NOT_EMPTY", words)
                .with("node", node)
                .with("replicas", replicas),
            MetaRefusal::NodeActive { node } => Self::of_node("NODE_ACTIVE", words, node),
            MetaRefusal::NodeNotPrepared { node } => Self::of_node("OTHER_REVISION", words, node),
            MetaRefusal::NodeReplaced { node, by } => Self::failed("NODE_REPLACED", words)
                .with("node", node)
                .with("by", by),
            MetaRefusal::NoSuchQueue { name } => Self::no_queue(&name),
            MetaRefusal::NoSuchDeadLetter { queue } => {
                Self::failed("NO_DEAD_LETTER_QUEUE", words).with("queue_id", queue)
            }
            MetaRefusal::QueueExists { name } => {
                Self::new(Code::AlreadyExists, "QUEUE_EXISTS", words).with("queue", name)
            }
            MetaRefusal::TooManyQueues { limit } => {
                Self::new(Code::ResourceExhausted, "TOO_MANY_QUEUES", words).with("limit", limit)
            }
            MetaRefusal::QueueLeaving { name } => {
                Self::unavailable("QUEUE_BEING_DELETED", words).with("queue", name)
            }
            MetaRefusal::QueueManaged { name, by } => Self::failed("QUEUE_MANAGED", words)
                .with("queue", name)
                .with("manager", by),
            MetaRefusal::FixedPartitions { partitions } => {
                Self::failed("FIXED_PARTITIONS", words).with("partitions", partitions)
            }
            MetaRefusal::NotEmpty => Self::failed("NOT_EMPTY", words).with("shard", 0),
            MetaRefusal::RestoreUnfinished => Self::failed("RESTORE_UNFINISHED", words),
            MetaRefusal::DeadLetterCycle => Self::failed("DEAD_LETTER_CYCLE", words),
            MetaRefusal::IsDeadLetter { name, of } => Self::failed("IS_DEAD_LETTER_QUEUE", words)
                .with("queue", name)
                .with("of", of),
            MetaRefusal::NoSuchNamespace { name } => Self::no_namespace(&name),
            MetaRefusal::NamespaceExists { name } => {
                Self::new(Code::AlreadyExists, "NAMESPACE_EXISTS", words).with("namespace", name)
            }
            MetaRefusal::TooManyNamespaces { limit } => {
                Self::new(Code::ResourceExhausted, "TOO_MANY_NAMESPACES", words)
                    .with("limit", limit)
            }
            MetaRefusal::NamespaceLeaving { name } => {
                Self::unavailable("NAMESPACE_BEING_DELETED", words).with("namespace", name)
            }
            MetaRefusal::NamespaceManaged { name, by } => Self::failed("NAMESPACE_MANAGED", words)
                .with("namespace", name)
                .with("manager", by),
        }
    }
}

impl From<AccountRefusal> for Fault {
    fn from(refusal: AccountRefusal) -> Self {
        let words = refusal.to_string();
        match refusal {
            AccountRefusal::NoSuchUser { .. } => Self::new(Code::NotFound, "NO_SUCH_USER", words),
            AccountRefusal::NoSuchRole { .. } => Self::failed("NO_SUCH_ROLE", words),
            AccountRefusal::RoleInUse { .. } => Self::failed("ROLE_IN_USE", words),
            AccountRefusal::Managed { by, .. } => {
                Self::failed("MANAGED", words).with("manager", by)
            }
            AccountRefusal::TooManyTokens { .. } | AccountRefusal::Full => {
                Self::new(Code::ResourceExhausted, "ACCOUNTS_FULL", words)
            }
        }
    }
}

impl From<QueueRefusal> for Fault {
    fn from(refusal: QueueRefusal) -> Self {
        let words = refusal.to_string();
        let full = |reason, limit: u64| {
            Self::new(Code::ResourceExhausted, reason, words.clone())
                .with("limit", limit)
                .retriable()
        };
        match refusal {
            QueueRefusal::NoQueue { .. } | QueueRefusal::NotHosted { .. } => {
                Self::new(Code::Unavailable, "QUEUE_NOT_READY", words).retriable()
            }
            QueueRefusal::QueueGone { queue } => {
                Self::new(Code::NotFound, "QUEUE_GONE", words).with("queue_id", queue)
            }
            QueueRefusal::QueueClosed { queue } => {
                Self::unavailable("QUEUE_BEING_DELETED", words).with("queue_id", queue)
            }
            QueueRefusal::FixedPartitions { partitions } => {
                Self::failed("FIXED_PARTITIONS", words).with("partitions", partitions)
            }
            QueueRefusal::TooLarge { limit, .. } => {
                Self::new(Code::InvalidArgument, "MESSAGE_TOO_LARGE", words).with("limit", limit)
            }
            QueueRefusal::TooManyMessages { limit } | QueueRefusal::TooManyBytes { limit } => {
                full("QUEUE_FULL", limit)
            }
            QueueRefusal::TooManyRows { limit } => full("TOO_MANY_KEYED_MESSAGES", limit),
            QueueRefusal::TooManyIds { limit } => full("TOO_MANY_MESSAGE_IDS", limit),
            QueueRefusal::TooManyProducers { limit } => full("TOO_MANY_PRODUCERS", limit),
            QueueRefusal::TooManyConsumers { limit } => full("TOO_MANY_CONSUMERS", limit),
            QueueRefusal::WindowFull { limit } => full("TOO_MANY_IN_FLIGHT", limit),
            QueueRefusal::DedupForgotten { number } => {
                Self::failed("DEDUP_FORGOTTEN", words).with("number", number)
            }
            QueueRefusal::NoProducer { .. } | QueueRefusal::NoNumbering => {
                Self::failed("PRODUCER_FORGOTTEN", words)
            }
            QueueRefusal::NoConsumer { .. } => Self::failed("LEASE_LOST", words),
        }
    }
}

const fn ended(reason: EndReason) -> &'static str {
    match reason {
        EndReason::Closed => "SESSION_CLOSED",
        EndReason::Expired => "SESSION_EXPIRED",
    }
}

impl Fault {
    /// There is no queue of this name.
    #[must_use]
    pub fn no_queue(name: &QueueName) -> Self {
        let words = format!("there is no queue {name}: create it first");
        Self::new(Code::NotFound, "QUEUE_NOT_FOUND", words).with("queue", name)
    }

    /// There is no namespace of this name.
    #[must_use]
    pub fn no_namespace(name: &NamespaceName) -> Self {
        let words = format!("there is no namespace {name}: create it first");
        Self::new(Code::NotFound, "NAMESPACE_NOT_FOUND", words).with("namespace", name)
    }

    /// For a deletion: whoever deletes what is not there is not advised to create it.
    #[must_use]
    pub fn of_deletion(mut self) -> Self {
        if let Some(fact) = self.message.strip_suffix("create it first") {
            self.message = format!("{fact}nothing was deleted");
        }
        self
    }

    /// There is no such session.
    #[must_use]
    pub fn no_session(session: SessionId) -> Self {
        let words = Refusal::Session(SessionRefusal::NoSession { session }).to_string();
        Self::new(Code::NotFound, "SESSION_NOT_FOUND", words).with("session", session)
    }

    /// What the state of one node does not allow.
    #[must_use]
    pub fn of_node(reason: &'static str, words: String, node: NodeId) -> Self {
        Self::failed(reason, words).with("node", node)
    }

    /// What the state of things does not allow.
    #[must_use]
    pub fn failed(reason: &'static str, words: String) -> Self {
        Self::new(Code::FailedPrecondition, reason, words)
    }
}
