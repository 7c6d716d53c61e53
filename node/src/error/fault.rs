//! Refusals as clients see them: gRPC code, stable reason, words.
//!
//! The same facts travel two ways: as a [`Status`] with `google.rpc.ErrorInfo` (domain
//! [`DOMAIN`]) from unary calls, and as [`pb::OperationError`] inside the session stream.
//! Invariant: reasons are stable; clients decide by them.

use std::{collections::HashMap, time::Duration};

use lockstep_model::{
    LockRefusal, MetaRefusal, NodeId, QueueRefusal, Refusal, SessionId, SessionRefusal,
    accounts::AccountRefusal,
    cache::id::NamespaceName,
    meta::{NOT_FOUNDED, quotas::QuotaRefusal},
    queue::id::QueueName,
    session::EndReason,
    text,
    topic::TopicRefusal,
};
use lockstep_proto::lock::v1 as pb;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt as _};

use crate::error::{reason::Reason, route_error::RouteError};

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
    pub reason: Reason,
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
    pub fn new(code: Code, reason: Reason, message: impl Into<String>) -> Self {
        let mut message = message.into();
        // The words quote what other users wrote, and end up on terminals and in logs.
        if message.len() > text::MAX_LINE_CHARS || message.contains(text::is_control) {
            message = text::excerpt(&message);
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
            Reason::InvalidArgument,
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
        Self::new(Code::FailedPrecondition, Reason::TlsRequired, words)
    }

    /// Nobody knows who calls.
    #[must_use]
    pub fn unauthenticated(words: impl Into<String>) -> Self {
        Self::new(Code::Unauthenticated, Reason::Unauthenticated, words)
    }

    /// The caller is known, and may not do this.
    #[must_use]
    pub fn permission_denied(words: impl Into<String>) -> Self {
        Self::new(Code::PermissionDenied, Reason::PermissionDenied, words)
    }

    /// The request's bytes are no message of its kind, or too many. gRPC libraries give no reason for either, and call
    /// the first an internal error, which is wrong: the caller can do something about it.
    #[must_use]
    pub fn undecodable(words: &str) -> Option<Self> {
        /// What tonic or `frontend/grpc/bounded.rs` says, and the remedy.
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
        Some(Self::new(
            Code::InvalidArgument,
            Reason::InvalidArgument,
            words,
        ))
    }

    /// This node is not part of a cluster yet, or is stopping.
    #[must_use]
    pub fn unavailable(reason: Reason, message: impl Into<String>) -> Self {
        Self::new(Code::Unavailable, reason, message).retriable()
    }

    /// A stream has too much unanswered.
    #[must_use]
    pub fn too_many_in_flight(limit: usize) -> Self {
        Self::new(
            Code::ResourceExhausted,
            Reason::TooManyInFlight,
            format!("{limit} operations are unanswered: read their answers first"),
        )
        .retriable()
    }

    /// For the session stream.
    #[must_use]
    pub fn into_operation_error(self) -> pb::OperationError {
        pb::OperationError {
            code: self.code.into(),
            reason: self.reason.to_string(),
            message: self.message,
            metadata: self.metadata,
            retry_after_ms: self.retry_ms.into(),
        }
    }
}

impl From<Fault> for Status {
    fn from(fault: Fault) -> Self {
        crate::telemetry::metrics::get().refused(fault.reason.as_str());
        let mut details = ErrorDetails::new();
        details.set_error_info(fault.reason.as_str(), DOMAIN, fault.metadata);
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
            RouteError::NoLeader { shard } => Self::new(Code::Unavailable, Reason::NoLeader, words)
                .with("shard", shard)
                .retriable(),
            RouteError::UnknownOutcome { shard } => {
                Self::new(Code::Unknown, Reason::UnknownOutcome, words).with("shard", shard)
            }
            RouteError::Overloaded { shard } => {
                Self::new(Code::ResourceExhausted, Reason::Overloaded, words)
                    .with("shard", shard)
                    .retriable()
            }
            RouteError::DiskLow { shard } => {
                Self::new(Code::ResourceExhausted, Reason::DiskLow, words)
                    .with("shard", shard)
                    .retriable()
            }
            RouteError::MemoryLow { shard, .. } => {
                Self::new(Code::ResourceExhausted, Reason::MemoryLow, words)
                    .with("shard", shard)
                    .retriable()
            }
            RouteError::OverQuota(refusal) => refusal.fault(),
            RouteError::NoSession => Self::new(Code::NotFound, Reason::SessionNotFound, words),
            RouteError::VersionTooLow { needed, .. } => {
                Self::failed(Reason::ClusterVersionTooLow, words).with("needed", needed)
            }
            RouteError::Incompatible { .. } => {
                Self::new(Code::Internal, Reason::IncompatibleVersions, words)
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
            Refusal::Malformed { what } if what == NOT_FOUNDED => Self::unavailable(
                Reason::NotInCluster,
                "the cluster is still being founded: try again",
            ),
            Refusal::Malformed { .. } | Refusal::WrongShard => {
                let words = refusal.to_string();
                Self::new(Code::Internal, Reason::IncompatibleVersions, words)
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
                Self::new(Code::AlreadyExists, Reason::SessionExists, words)
                    .with("session", session)
            }
            SessionRefusal::SerialForgotten { serial, .. } => {
                Self::failed(Reason::SerialForgotten, words).with("serial", serial)
            }
            SessionRefusal::SerialReused { serial } => {
                Self::failed(Reason::SerialReused, words).with("serial", serial)
            }
            SessionRefusal::TooManyInFlight { limit } => {
                Self::new(Code::ResourceExhausted, Reason::TooManyInFlight, words)
                    .with("limit", limit)
                    .retriable()
            }
            SessionRefusal::Abandoned { .. } => {
                Self::new(Code::Cancelled, Reason::Cancelled, words)
            }
            SessionRefusal::RolledBack => {
                Self::new(Code::Unavailable, Reason::NoLeader, words).retriable()
            }
        }
    }
}

impl From<LockRefusal> for Fault {
    fn from(refusal: LockRefusal) -> Self {
        let words = refusal.to_string();
        match refusal {
            LockRefusal::Unavailable { name } => {
                Self::failed(Reason::LockUnavailable, words).with("lock", name)
            }
            LockRefusal::WaitTimedOut { name } => {
                Self::new(Code::DeadlineExceeded, Reason::WaitTimeout, words).with("lock", name)
            }
            LockRefusal::WaitCancelled { name } => {
                Self::new(Code::Cancelled, Reason::Cancelled, words).with("lock", name)
            }
            LockRefusal::NoSuchWait => Self::new(Code::NotFound, Reason::NoSuchWait, words),
            LockRefusal::TooManyWaiters { name, limit } => {
                Self::new(Code::ResourceExhausted, Reason::TooManyWaiters, words)
                    .with("lock", name)
                    .with("limit", limit)
                    .retriable()
            }
            LockRefusal::UpgradeDeadlock { name } => {
                Self::new(Code::Aborted, Reason::UpgradeDeadlock, words).with("lock", name)
            }
            LockRefusal::Deadlock { name, cycle } => {
                Self::new(Code::Aborted, Reason::Deadlock, words)
                    .with("lock", name)
                    .with("cycle", cycle)
            }
            LockRefusal::OtherUsage { name, present }
            | LockRefusal::OtherRecord { name, present } => Self::failed(Reason::OtherUsage, words)
                .with("lock", name)
                .with("present", present),
            LockRefusal::OtherPermits { name } => {
                Self::failed(Reason::OtherPermits, words).with("lock", name)
            }
            LockRefusal::UpgradeRequired { name } => {
                Self::failed(Reason::UpgradeRequired, words).with("lock", name)
            }
            LockRefusal::StaleToken { name, token } => Self::failed(Reason::StaleToken, words)
                .with("lock", name)
                .with("token", token),
            LockRefusal::WrongMode { name, .. } => {
                Self::failed(Reason::WrongMode, words).with("lock", name)
            }
            LockRefusal::HeldAgain { name, holds } => Self::failed(Reason::HeldAgain, words)
                .with("lock", name)
                .with("holds", holds),
            LockRefusal::UpgradePending { name } => {
                Self::failed(Reason::UpgradePending, words).with("lock", name)
            }
            LockRefusal::TooManyHolds { name, limit } => {
                Self::new(Code::ResourceExhausted, Reason::TooManyHolds, words)
                    .with("lock", name)
                    .with("limit", limit)
            }
            LockRefusal::LimitedReentry { name } => {
                Self::failed(Reason::HeldAgain, words).with("lock", name)
            }
            LockRefusal::TooFewPermits { name, .. } => {
                Self::failed(Reason::OtherUsage, words).with("lock", name)
            }
            LockRefusal::TooManyRecords { limit } => {
                Self::new(Code::ResourceExhausted, Reason::TooManyLockRecords, words)
                    .with("limit", limit)
            }
            LockRefusal::RunNotBegun { .. } => Self::invalid("start_ms", words),
            LockRefusal::NotEmpty { shard } => {
                Self::failed(Reason::NotEmpty, words).with("shard", shard)
            }
        }
    }
}

impl From<MetaRefusal> for Fault {
    fn from(refusal: MetaRefusal) -> Self {
        let words = refusal.to_string();
        let failed = |reason: Reason| Self::new(Code::FailedPrecondition, reason, &words);
        let exists = |reason: Reason| Self::new(Code::AlreadyExists, reason, &words);
        let full = |reason: Reason| Self::new(Code::ResourceExhausted, reason, &words);
        let too_many = |reason: Reason, limit: usize| full(reason).with("limit", limit);
        let of_node = |reason: Reason, node| failed(reason).with("node", node);
        let protected = || failed(Reason::DeletionProtected);
        match refusal {
            MetaRefusal::Accounts(refusal) => refusal.into(),
            MetaRefusal::Topics(refusal) => refusal.into(),
            MetaRefusal::Schedules(refusal) => refusal.into(),
            MetaRefusal::Quotas(refusal) => refusal.into(),
            MetaRefusal::NoSuchNode { node } => {
                Self::new(Code::NotFound, Reason::NodeNotFound, words).with("node", node)
            }
            MetaRefusal::OtherRevision { actual, .. } => {
                failed(Reason::OtherRevision).with("revision", actual)
            }
            MetaRefusal::TooManyNodes { limit } => too_many(Reason::TooManyNodes, limit),
            MetaRefusal::TooFewNodes { node, .. } => of_node(Reason::TooFewNodes, node),
            MetaRefusal::NoMajorityWithout { node, shard } => failed(Reason::NoMajorityWithout)
                .with("node", node)
                .with("shard", shard),
            MetaRefusal::NodeNotEmpty { node, replicas } => failed(Reason::NodeNotEmpty)
                .with("node", node)
                .with("replicas", replicas),
            MetaRefusal::NodeActive { node } => of_node(Reason::NodeActive, node),
            MetaRefusal::NodeNotPrepared { node } => of_node(Reason::OtherRevision, node),
            MetaRefusal::NodeReplaced { node, by } => failed(Reason::NodeReplaced)
                .with("node", node)
                .with("by", by),
            MetaRefusal::NoSuchQueue { name } => Self::no_queue(&name),
            MetaRefusal::NoSuchDeadLetter { queue } => {
                failed(Reason::NoDeadLetterQueue).with("queue_id", queue)
            }
            MetaRefusal::QueueExists { name } => exists(Reason::QueueExists).with("queue", name),
            MetaRefusal::TooManyQueues { limit } => too_many(Reason::TooManyQueues, limit),
            MetaRefusal::QueueLeaving { name } => {
                Self::unavailable(Reason::QueueBeingDeleted, words).with("queue", name)
            }
            MetaRefusal::QueueManaged { name, by } => failed(Reason::QueueManaged)
                .with("queue", name)
                .with("manager", by),
            MetaRefusal::FixedPartitions { partitions } => {
                failed(Reason::FixedPartitions).with("partitions", partitions)
            }
            MetaRefusal::NotEmpty => failed(Reason::NotEmpty).with("shard", 0),
            MetaRefusal::HoldsData => failed(Reason::NotEmpty),
            MetaRefusal::RequestOver { .. } => failed(Reason::SerialForgotten),
            MetaRefusal::RestoreUnfinished => failed(Reason::RestoreUnfinished),
            MetaRefusal::QueueProtected { name } => protected().with("queue", name),
            MetaRefusal::DeadLetterCycle => failed(Reason::DeadLetterCycle),
            MetaRefusal::IsDeadLetter { name, of } => failed(Reason::IsDeadLetterQueue)
                .with("queue", name)
                .with("of", of),
            MetaRefusal::NoSuchNamespace { name } => Self::no_namespace(&name),
            MetaRefusal::NamespaceExists { name } => {
                exists(Reason::NamespaceExists).with("namespace", name)
            }
            MetaRefusal::TooManyNamespaces { limit } => too_many(Reason::TooManyNamespaces, limit),
            MetaRefusal::NamespaceLeaving { name } => {
                Self::unavailable(Reason::NamespaceBeingDeleted, words).with("namespace", name)
            }
            MetaRefusal::NamespaceProtected { name } => protected().with("namespace", name),
            MetaRefusal::NamespaceManaged { name, by } => failed(Reason::NamespaceManaged)
                .with("namespace", name)
                .with("manager", by),
        }
    }
}

impl From<AccountRefusal> for Fault {
    fn from(refusal: AccountRefusal) -> Self {
        let words = refusal.to_string();
        match refusal {
            AccountRefusal::NoSuchUser { .. } => {
                Self::new(Code::NotFound, Reason::NoSuchUser, words)
            }
            AccountRefusal::NoSuchRole { .. } => Self::failed(Reason::NoSuchRole, words),
            AccountRefusal::RoleInUse { .. } => Self::failed(Reason::RoleInUse, words),
            AccountRefusal::Managed { by, .. } => {
                Self::failed(Reason::Managed, words).with("manager", by)
            }
            AccountRefusal::TooManyTokens { .. } | AccountRefusal::Full => {
                Self::new(Code::ResourceExhausted, Reason::AccountsFull, words)
            }
        }
    }
}

impl From<QuotaRefusal> for Fault {
    fn from(refusal: QuotaRefusal) -> Self {
        let words = refusal.to_string();
        match refusal {
            QuotaRefusal::Managed { by, .. } => {
                Self::failed(Reason::Managed, words).with("manager", by)
            }
            QuotaRefusal::Full => Self::new(Code::ResourceExhausted, Reason::AccountsFull, words),
        }
    }
}

impl From<TopicRefusal> for Fault {
    fn from(refusal: TopicRefusal) -> Self {
        let words = refusal.to_string();
        match refusal {
            TopicRefusal::NoSuchTopic { topic } => {
                Self::new(Code::NotFound, Reason::TopicNotFound, words).with("topic", topic)
            }
            TopicRefusal::NoSuchQueue { queue } => Self::no_queue(&queue),
            TopicRefusal::Managed { topic, by } => Self::failed(Reason::TopicManaged, words)
                .with("topic", topic)
                .with("manager", by),
            TopicRefusal::TooManyTopics => {
                Self::new(Code::ResourceExhausted, Reason::TooManyTopics, words)
            }
            TopicRefusal::TooManySubscriptions => {
                Self::new(Code::ResourceExhausted, Reason::TooManySubscriptions, words)
            }
        }
    }
}

impl From<QueueRefusal> for Fault {
    fn from(refusal: QueueRefusal) -> Self {
        let words = refusal.to_string();
        let full = |reason: Reason, limit: u64| {
            Self::new(Code::ResourceExhausted, reason, words.clone())
                .with("limit", limit)
                .retriable()
        };
        match refusal {
            QueueRefusal::NoQueue { .. } | QueueRefusal::NotHosted { .. } => {
                Self::new(Code::Unavailable, Reason::QueueNotReady, words).retriable()
            }
            QueueRefusal::QueueGone { queue } => {
                Self::new(Code::NotFound, Reason::QueueGone, words).with("queue_id", queue)
            }
            QueueRefusal::QueueClosed { queue } => {
                Self::unavailable(Reason::QueueBeingDeleted, words).with("queue_id", queue)
            }
            QueueRefusal::FixedPartitions { partitions } => {
                Self::failed(Reason::FixedPartitions, words).with("partitions", partitions)
            }
            QueueRefusal::TooLarge { limit, .. } => {
                Self::new(Code::InvalidArgument, Reason::MessageTooLarge, words)
                    .with("limit", limit)
            }
            QueueRefusal::TooManyMessages { limit } | QueueRefusal::TooManyBytes { limit } => {
                full(Reason::QueueFull, limit)
            }
            QueueRefusal::TooManyRows { limit } => full(Reason::TooManyKeyedMessages, limit),
            QueueRefusal::TooManyIds { limit } => full(Reason::TooManyMessageIds, limit),
            QueueRefusal::TooManyProducers { limit } => full(Reason::TooManyProducers, limit),
            QueueRefusal::TooManyConsumers { limit } => full(Reason::TooManyConsumers, limit),
            QueueRefusal::WindowFull { limit } => full(Reason::TooManyInFlight, limit),
            QueueRefusal::OutOfOrder { number } => {
                Self::unavailable(Reason::OutOfOrder, words).with("number", number)
            }
            QueueRefusal::DedupForgotten { number } => {
                Self::failed(Reason::DedupForgotten, words).with("number", number)
            }
            QueueRefusal::NoProducer { .. } | QueueRefusal::NoNumbering => {
                Self::failed(Reason::ProducerForgotten, words)
            }
            QueueRefusal::NoConsumer { .. } => Self::failed(Reason::LeaseLost, words),
        }
    }
}

const fn ended(reason: EndReason) -> Reason {
    match reason {
        EndReason::Closed => Reason::SessionClosed,
        EndReason::Expired => Reason::SessionExpired,
    }
}

impl Fault {
    /// There is no queue of this name.
    #[must_use]
    pub fn no_queue(name: &QueueName) -> Self {
        let words = format!("there is no queue {name}: create it first");
        Self::new(Code::NotFound, Reason::QueueNotFound, words).with("queue", name)
    }

    /// There is no namespace of this name.
    #[must_use]
    pub fn no_namespace(name: &NamespaceName) -> Self {
        let words = format!("there is no namespace {name}: create it first");
        Self::new(Code::NotFound, Reason::NamespaceNotFound, words).with("namespace", name)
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
        Self::new(Code::NotFound, Reason::SessionNotFound, words).with("session", session)
    }

    /// What the state of one node does not allow.
    #[must_use]
    pub fn of_node(reason: Reason, words: String, node: NodeId) -> Self {
        Self::failed(reason, words).with("node", node)
    }

    /// What the state of things does not allow.
    #[must_use]
    pub fn failed(reason: Reason, words: String) -> Self {
        Self::new(Code::FailedPrecondition, reason, words)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_before_the_founding_may_be_retried() {
        let reason = |what: &str| {
            let what = what.to_owned();
            Fault::from(Refusal::Malformed { what }).reason
        };
        assert_eq!(reason(NOT_FOUNDED), Reason::NotInCluster);
        assert_eq!(reason("an unknown tag"), Reason::IncompatibleVersions);
    }
}
