//! What the meta shard answers.
//!
//! Invariant: every refusal changed nothing.

use crate::{
    cache::id::{NamespaceId, NamespaceName},
    codec::{Decode, DecodeError, Encode, Reader, tagged},
    meta::{
        accounts::AccountRefusal, quotas::QuotaRefusal, requests::KeptAnswer,
        schedules::ScheduleRefusal,
    },
    queue::id::{QueueId, QueueName},
    topic::TopicRefusal,
    types::id::{NodeId, ShardId},
};

/// What a command of the meta shard comes to.
pub(crate) enum Reply {
    Done,
    Refused(Refusal),
    Meta(MetaReply),
}

/// Why it was not done.
#[derive(PartialEq, Eq)]
pub(crate) enum Refusal {
    Malformed { what: String },
    Meta(MetaRefusal),
}

impl From<MetaRefusal> for Refusal {
    fn from(refusal: MetaRefusal) -> Self {
        Self::Meta(refusal)
    }
}

/// The answer to a command of the meta shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetaReply {
    /// The node belongs to the cluster now.
    Joined {
        /// Under this id.
        node: NodeId,
    },
    /// The meta shard's tables are as requested.
    Changed {
        /// Their revision.
        revision: u64,
    },
    /// The queue is as asked for.
    Queue {
        /// Its id.
        queue: QueueId,
        /// Of its definition; if it is gone, that of the table.
        revision: u64,
    },
    /// The namespace is as asked for.
    Namespace {
        /// Its id.
        namespace: NamespaceId,
        /// Of its definition; if it is gone, that of the table.
        revision: u64,
    },
    /// Another copy of the request has succeeded.
    Answered(KeptAnswer),
}

/// Why the tables were not changed. Each says what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MetaRefusal {
    /// The tables have changed since the caller looked.
    #[error(
        "the cluster's tables have changed (revision {actual}, not {expected}): look again, then decide anew"
    )]
    OtherRevision {
        /// What the caller expected.
        expected: u64,
        /// What it is.
        actual: u64,
    },
    /// Users or roles were not changed.
    #[error(transparent)]
    Accounts(AccountRefusal),
    /// Topics were not changed.
    #[error(transparent)]
    Topics(TopicRefusal),
    /// Schedules were not changed.
    #[error(transparent)]
    Schedules(ScheduleRefusal),
    /// A quota was not changed.
    #[error(transparent)]
    Quotas(QuotaRefusal),
    /// The registry is full.
    #[error("the cluster has {limit} nodes, the maximum: remove lost ones first")]
    TooManyNodes {
        /// The bound.
        limit: usize,
    },
    /// Without the node there would be fewer nodes than replicas of a shard.
    #[error(
        "without node {node} there are {left} active nodes, and each shard needs {needed}: add nodes first"
    )]
    TooFewNodes {
        /// The node.
        node: NodeId,
        /// How many active nodes would be left.
        left: usize,
        /// The replication factor.
        needed: usize,
    },
    /// Without the node a shard would lose its majority.
    #[error(
        "shard {shard} would lose its majority without node {node}: bring other nodes back first"
    )]
    NoMajorityWithout {
        /// The node.
        node: NodeId,
        /// The shard.
        shard: ShardId,
    },
    /// The node should be removed, but still holds something.
    #[error("node {node} still holds {replicas} replicas: drain it, and wait until it is empty")]
    NodeNotEmpty {
        /// The node.
        node: NodeId,
        /// The number of its replicas.
        replicas: usize,
    },
    /// The node should be removed, but could still get new replicas.
    #[error("node {node} is active: drain it first")]
    NodeActive {
        /// The node.
        node: NodeId,
    },
    /// Another node has taken the node's name.
    #[error("node {node} was replaced by node {by} of the same name: it stays lost; remove it")]
    NodeReplaced {
        /// The node.
        node: NodeId,
        /// By which.
        by: NodeId,
    },
    /// The node joined while the cluster version was being raised.
    #[error("node {node} joined while the cluster version was being raised: try again")]
    NodeNotPrepared {
        /// The node.
        node: NodeId,
    },
    /// The node is not in the registry.
    #[error("node {node} is not known to the cluster")]
    NoSuchNode {
        /// The node.
        node: NodeId,
    },
    /// The queue to be changed does not exist.
    #[error("there is no queue {name}: create it first")]
    NoSuchQueue {
        /// Its name.
        name: QueueName,
    },
    /// The queue to be created exists, and is another.
    #[error(
        "queue {name} already exists with different settings: update it, or choose another name"
    )]
    QueueExists {
        /// Its name.
        name: QueueName,
    },
    /// There is no room for another queue.
    #[error("the cluster has {limit} queues, the maximum: delete some first")]
    TooManyQueues {
        /// The bound.
        limit: usize,
    },
    /// Another queue had the name, and not every shard knows that it is gone; or it is about to go.
    #[error("queue {name} is being deleted: try again in a moment")]
    QueueLeaving {
        /// Its name.
        name: QueueName,
    },
    /// The queue belongs to something that defines it.
    #[error("queue {name} is managed by {by}: change it there")]
    QueueManaged {
        /// Its name.
        name: QueueName,
        /// By what.
        by: String,
    },
    /// The number of partitions of a queue does not change.
    #[error("the queue has {partitions} partitions, which cannot be changed: make another queue")]
    FixedPartitions {
        /// The number of partitions.
        partitions: u32,
    },
    /// The queue for messages that are given up does not exist.
    #[error("the dead-letter queue (id {queue}) does not exist: create it first")]
    NoSuchDeadLetter {
        /// Its id.
        queue: QueueId,
    },
    /// Messages that are given up would come round again.
    #[error("the dead-letter queue leads back to this queue: dead letters would circulate forever")]
    DeadLetterCycle,
    /// Another queue's messages go to the one that is to be deleted.
    #[error("queue {name} is the dead-letter queue of {of}: give that another one first")]
    IsDeadLetter {
        /// Its name.
        name: QueueName,
        /// The other.
        of: QueueName,
    },
    /// The queue is protected from deletion.
    #[error(
        "queue {name} is protected from deletion: turn that off first, with `lockstepctl queue update --deletion-protection=false` or in its manifest"
    )]
    QueueProtected {
        /// Its name.
        name: QueueName,
    },
    /// The namespace to be changed does not exist.
    #[error("there is no namespace {name}: create it first")]
    NoSuchNamespace {
        /// Its name.
        name: NamespaceName,
    },
    /// The namespace to be created exists, and is another.
    #[error(
        "namespace {name} already exists with different settings: update it, or choose another name"
    )]
    NamespaceExists {
        /// Its name.
        name: NamespaceName,
    },
    /// There is no room for another namespace.
    #[error("the cluster has {limit} namespaces, the maximum: delete some first")]
    TooManyNamespaces {
        /// The bound.
        limit: usize,
    },
    /// Another namespace had the name, and not every shard knows that it is gone.
    #[error("namespace {name} is being deleted: try again in a moment")]
    NamespaceLeaving {
        /// Its name.
        name: NamespaceName,
    },
    /// A backup cannot be restored into a cluster that was used.
    #[error(
        "the cluster is in use, with queues, namespaces, topics, schedules, users or roles: restore into a new cluster"
    )]
    NotEmpty,
    /// A backup cannot replace what applications have written.
    #[error(
        "the cluster holds messages or cached keys: stop their writers and delete their queues and namespaces, or restore into a new cluster"
    )]
    HoldsData,
    /// The tables are being filled from a backup.
    #[error(
        "a restore is not finished: wait for it, or repeat `lockstepctl backup restore` if it was interrupted"
    )]
    RestoreUnfinished,
    /// The namespace belongs to something that defines it.
    #[error("namespace {name} is managed by {by}: change it there")]
    NamespaceManaged {
        /// Its name.
        name: NamespaceName,
        /// By what.
        by: String,
    },
    /// The namespace has deletion protection.
    #[error(
        "namespace {name} is protected from deletion: turn that off first, as with `lockstepctl cache ns update --deletion-protection=false`"
    )]
    NamespaceProtected {
        /// Its name.
        name: NamespaceName,
    },
    /// This is a late copy of a request.
    #[error("request {serial} was answered or given up already: use a new serial for each request")]
    RequestOver {
        /// Its number at its client.
        serial: u64,
    },
}

tagged!(MetaReply, "meta reply", {
    1 => Joined { node },
    2 => Changed { revision },
    3 => Queue { queue, revision },
    4 => Namespace { namespace, revision },
    170 => Answered(answer),
});

tagged!(MetaRefusal, "meta refusal", {
    1 => OtherRevision { expected, actual },
    2 => TooManyNodes { limit },
    3 => TooFewNodes { node, left, needed },
    4 => NoMajorityWithout { node, shard },
    5 => NodeNotEmpty { node, replicas },
    6 => NodeActive { node },
    7 => NodeReplaced { node, by },
    8 => NoSuchNode { node },
    9 => NoSuchQueue { name },
    10 => QueueExists { name },
    11 => TooManyQueues { limit },
    12 => QueueManaged { name, by },
    13 => FixedPartitions { partitions },
    14 => NoSuchDeadLetter { queue },
    15 => DeadLetterCycle,
    16 => IsDeadLetter { name, of },
    17 => NoSuchNamespace { name },
    18 => NamespaceExists { name },
    19 => TooManyNamespaces { limit },
    20 => NamespaceManaged { name, by },
    21 => QueueLeaving { name },
    22 => NamespaceLeaving { name },
    23 => Accounts(refusal),
    24 => NodeNotPrepared { node },
    31 => QueueProtected { name },
    40 => NotEmpty,
    41 => RestoreUnfinished,
    100 => Topics(refusal),
    130 => HoldsData,
    140 => Quotas(refusal),
    170 => RequestOver { serial },
    180 => Schedules(refusal),
    211 => NamespaceProtected { name },
});
