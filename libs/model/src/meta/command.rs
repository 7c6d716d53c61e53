//! What the meta shard can be told.
//!
//! Invariant: a command that is repeated changes nothing.

mod codec;

use super::{
    certificates::CertificateReport,
    record::{Layout, Lifecycle, NodeRecord, Placement, Settings},
};
use crate::{
    cache::{
        self,
        id::{NamespaceId, NamespaceName},
    },
    meta::{
        accounts::AccountChange,
        move_tasks::MoveTaskChange,
        notifications::NotificationChange,
        quotas::QuotaChange,
        requests::{KeptAnswer, MAX_ANSWER_BYTES, RequestId},
        schedules::ScheduleChange,
    },
    queue::{
        Definition,
        id::{QueueId, QueueName},
    },
    topic::TopicChange,
    types::{
        cluster_version::ClusterVersion,
        id::{ClusterId, NodeId, ShardId},
        properties::properties,
    },
};

/// The weight of each in a batch: they are rare, and may be large.
const WEIGHT: usize = 1 << 20;

/// The same, of those that are about one queue or namespace.
const DEFINITION_WEIGHT: usize = 1 << 10;

/// A change of the meta shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetaCommand {
    /// The first entry: the founders' plan. A second one changes nothing.
    Found {
        /// The cluster.
        cluster: ClusterId,
        /// Shards and replication factor.
        settings: Settings,
        /// The founding nodes.
        nodes: Vec<NodeRecord>,
        /// Where each shard lives.
        placement: Placement,
        /// The newest that all founders support.
        version: ClusterVersion,
    },
    /// Raises the cluster version, unless it is as high already.
    RaiseVersion {
        /// The new one.
        version: ClusterVersion,
        /// The nodes that have marked their directories with it. All nodes of the registry must be among them.
        prepared: Vec<NodeId>,
    },
    /// A node reports its current addresses, version and zone.
    DescribeNode {
        /// The node's description of itself. Unknown ids are refused.
        node: NodeRecord,
    },
    /// A node without an id asks for one. An older node of the same name, whose directory must be
    /// gone, is lost from now on.
    JoinNode {
        /// The node's description of itself; its id is 0.
        node: NodeRecord,
        /// Chosen by the node and kept in its directory: asking again gives the same id.
        nonce: u64,
    },
    /// Sets what a node should become.
    SetLifecycle {
        /// The node.
        node: NodeId,
        /// Its new state.
        lifecycle: Lifecycle,
        /// The revision of the tables that the decision is based on; `None`: any.
        expected: Option<u64>,
    },
    /// Removes an empty node from the registry.
    RemoveNode {
        /// The node.
        node: NodeId,
        /// As for [`MetaCommand::SetLifecycle`].
        expected: Option<u64>,
    },
    /// Records who holds a shard, or is about to, by the report of its leader.
    SetReplicas {
        /// The shard.
        shard: ShardId,
        /// Its voters.
        voters: Vec<NodeId>,
        /// Its learners.
        learners: Vec<NodeId>,
        /// The log index at which this membership took effect; older reports are refused.
        as_of: u64,
    },
    /// Stores where the replicas belong. The planner ignores a layout that is not for the active nodes.
    SetLayout(Layout),
    /// A node reports which machine it runs on.
    SetMachine {
        /// The node. Unknown ids are refused.
        node: NodeId,
        /// The machine's name, 1..=[`MAX_MACHINE_BYTES`](super::MAX_MACHINE_BYTES) bytes.
        machine: String,
    },
    /// A node reports which certificate it shows.
    ReportCertificate(CertificateReport),
    /// Changes users or roles. A nearly full disk must not prevent a revocation, so it never counts as growth.
    Accounts(AccountChange),
    /// Changes topics or their subscriptions.
    Topics(TopicChange),
    /// Changes a schedule, or records its progress.
    Schedules(Box<ScheduleChange>),
    /// Starts, cancels or ends a move task.
    MoveTasks(MoveTaskChange),
    /// Sets or deletes a tenant's quota. It must work on a full cluster, so it never counts as growth.
    SetQuota(QuotaChange),
    /// Sets the keyspace notifications of Redis databases. The table is small, so it never counts as growth.
    SetNotifications(NotificationChange),
    /// Makes a queue, or changes one.
    DefineQueue {
        /// Its name.
        name: QueueName,
        /// Who alone may change it from now on, at most [`MAX_MANAGER_BYTES`](super::MAX_MANAGER_BYTES);
        /// empty: anybody.
        manager: String,
        /// What it is. Names no shard's partitions.
        definition: Definition,
        /// The revision of the definition that it replaces; none: there is no such queue yet.
        expected: Option<u64>,
    },
    /// Deletes a queue, and all that it holds.
    DeleteQueue {
        /// The queue.
        queue: QueueId,
        /// Who asks.
        manager: String,
    },
    /// Has a queue take no more messages, to be deleted if it is empty.
    CloseQueue {
        /// The queue.
        queue: QueueId,
        /// Who asks.
        manager: String,
    },
    /// Says what becomes of a queue that was closed: it is deleted, or takes messages again.
    ConcludeQueue {
        /// The queue.
        queue: QueueId,
        /// The revision that closed it, which all shards had heard of before they were asked.
        closed_by: u64,
        /// None of them had a message.
        is_empty: bool,
    },
    /// Every shard has heard of a queue's definition, or of its end.
    QueueTold {
        /// The queue.
        queue: QueueId,
        /// The definition's revision; after its end, [`ENDED`](super::ENDED).
        revision: u64,
    },
    /// Makes a namespace of the cache, or changes one.
    DefineNamespace {
        /// Its name.
        name: NamespaceName,
        /// As for [`MetaCommand::DefineQueue`].
        manager: String,
        /// What it is.
        definition: cache::store::Definition,
        /// The revision of the definition that it replaces; none: there is no such namespace yet.
        expected: Option<u64>,
    },
    /// A [`Self::DefineQueue`] or [`Self::DefineNamespace`] of an application: what it creates is
    /// [declared](super::declared::Declared).
    Declare(Box<Self>),
    /// Deletes a namespace, and all its keys.
    DeleteNamespace {
        /// The namespace.
        namespace: NamespaceId,
        /// Who asks.
        manager: String,
    },
    /// Every shard has heard of a namespace's definition, or of its end.
    NamespaceTold {
        /// The namespace.
        namespace: NamespaceId,
        /// The definition's revision; after its end, [`ENDED`](super::ENDED).
        revision: u64,
    },
    /// A node is about to carry out an administrative request, unless [that is over](super::requests).
    BeginRequest {
        /// The request.
        id: RequestId,
        /// Its client's requests below this serial are over.
        acked_below: u64,
    },
    /// A step of such a request. It is refused if the request is over.
    ForRequest {
        /// The request.
        id: RequestId,
        /// Any other command.
        command: Box<Self>,
    },
    /// The request has succeeded, and is over.
    FinishRequest {
        /// The request.
        id: RequestId,
        /// For its other copies.
        answer: KeptAnswer,
    },
}

properties!(MetaCommand, {
    // command                            grows  repeatable waits weight
    Found { version, .. }              => false, true,      None, WEIGHT;
    RaiseVersion { .. }                => false, true,      None, WEIGHT;
    DescribeNode { .. }                => false, true,      None, WEIGHT;
    JoinNode { .. }                    => false, true,      None, WEIGHT;
    SetLifecycle { .. }                => false, true,      None, WEIGHT;
    RemoveNode { .. }                  => false, true,      None, WEIGHT;
    SetReplicas { .. }                 => false, true,      None, WEIGHT;
    SetLayout(_)                       => false, true,      None, WEIGHT;
    SetMachine { .. }                  => false, true,      None, WEIGHT;
    ReportCertificate(_)               => false, true,      None, WEIGHT;
    Accounts(_)                        => false, true,      None, WEIGHT;
    Topics(change)                     => change.grows(), true,      None, WEIGHT;
    Schedules(change)                  => change.grows(), true,      None, change.weight();
    MoveTasks(_)                       => false, true,      None, WEIGHT;
    SetQuota(_)                        => false, true,      None, DEFINITION_WEIGHT;
    SetNotifications(_)                => false, true,      None, DEFINITION_WEIGHT;
    DefineQueue { definition, .. }     => true,  true,      None, DEFINITION_WEIGHT;
    DeleteQueue { .. }                 => false, true,      None, DEFINITION_WEIGHT;
    CloseQueue { .. }                  => false, true,      None, DEFINITION_WEIGHT;
    ConcludeQueue { .. }               => false, true,      None, DEFINITION_WEIGHT;
    QueueTold { .. }                   => false, true,      None, DEFINITION_WEIGHT;
    DefineNamespace { definition, .. } => true,  true,      None, DEFINITION_WEIGHT;
    Declare(_)                         => true,  true,      None, DEFINITION_WEIGHT;
    DeleteNamespace { .. }             => false, true,      None, DEFINITION_WEIGHT;
    NamespaceTold { .. }               => false, true,      None, DEFINITION_WEIGHT;
    BeginRequest { .. }                => false, true,      None, DEFINITION_WEIGHT;
    ForRequest { command, .. }         => command.grows(), true, None, command.weight();
    FinishRequest { .. }               => false, true,      None, MAX_ANSWER_BYTES;
});
