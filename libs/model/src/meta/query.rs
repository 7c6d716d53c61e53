//! What the meta shard can be asked, and what it answers.

use std::collections::BTreeMap;

use super::{
    certificates::Fingerprint,
    declared::Declared,
    move_tasks::MoveTask,
    namespaces::{NamespaceRecord, UntoldNamespace},
    notifications::Notifications,
    queues::{QueueRecord, Untold},
    quotas::Quotas,
    record::{Lifecycle, NodeRecord, Placement, Settings},
    schedules::ScheduleRecord,
};
use crate::{
    cache::id::{NamespaceId, NamespaceName},
    codec::{Decode, DecodeError, Encode, Reader, Sink, count_within, fields, put, tagged},
    meta::accounts::Accounts,
    queue::id::{QueueId, QueueName},
    topic::Topic,
    types::{
        cluster_version::ClusterVersion,
        id::{ClusterId, NodeId},
        name::Name,
        page::{Page, decode_limit},
    },
};

/// Most queues, and most namespaces, of one [`MetaQuery::Names`].
pub const MAX_NAMES: usize = 2_048;

/// A question to the meta shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetaQuery {
    /// The meta shard's tables.
    Cluster,
    /// Users and roles.
    Accounts {
        /// The revision that the asker has.
        known: u64,
    },
    /// One topic.
    Topic {
        /// Its name.
        name: Name,
    },
    /// A page of topics, by name.
    Topics {
        /// Only those after this name.
        after: Option<Name>,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// One schedule: a page with it, or an empty one.
    Schedule {
        /// Its name.
        name: Name,
    },
    /// A page of schedules, by name.
    Schedules {
        /// Only those after this name.
        after: Option<Name>,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// One queue.
    Queue {
        /// Its name.
        name: QueueName,
    },
    /// One queue.
    QueueOfId {
        /// Its id.
        queue: QueueId,
    },
    /// A page of queues, by name.
    Queues {
        /// Only those after this name.
        after: Option<QueueName>,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// Changes of queues that not every shard is known to have.
    UntoldQueues {
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// The queue that had a name, if not every shard knows that it is gone.
    LeavingQueue {
        /// Its name.
        name: QueueName,
    },
    /// A page of the queues that use a dead-letter queue or were detached from it, by id.
    DeadLetterSources {
        /// The dead-letter queue's name.
        name: QueueName,
        /// Only greater ids.
        after: QueueId,
    },
    /// Move tasks, oldest first.
    MoveTasks {
        /// None: of all queues.
        source: Option<QueueId>,
        /// Leaves out those that have ended.
        active_only: bool,
    },
    /// One namespace of the cache.
    Namespace {
        /// Its name.
        name: NamespaceName,
    },
    /// A page of namespaces, by name.
    Namespaces {
        /// Only those after this name.
        after: Option<NamespaceName>,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// Changes of namespaces that not every shard is known to have.
    UntoldNamespaces {
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// What applications have declared.
    Declared,
    /// The tenants' quotas.
    Quotas,
    /// The keyspace notifications of Redis databases.
    Notifications,
    /// The node that has reported a certificate last, if it was removed.
    RemovedNode {
        /// Of the certificate.
        fingerprint: Fingerprint,
    },
    /// The names of queues and namespaces, of which data shards know only the ids.
    Names {
        /// At most [`MAX_NAMES`].
        queues: Vec<QueueId>,
        /// Likewise.
        namespaces: Vec<NamespaceId>,
    },
}

/// An answer of the meta shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MetaAnswer {
    /// The meta shard's tables; none before it was founded.
    Cluster(Option<ClusterView>),
    /// Users and roles; none if they are as known.
    Accounts(Option<Accounts>),
    /// One topic, if there is such a one.
    Topic(Option<Topic>),
    /// A page of topics.
    Topics(Page<Topic>),
    /// A page of schedules.
    Schedules(Page<ScheduleRecord>),
    /// One queue, if there is such a one.
    Queue(Option<QueueRecord>),
    /// A page of queues.
    Queues(Page<QueueRecord>),
    /// Changes of queues.
    Untold(Vec<Untold>),
    /// A queue that is gone.
    LeavingQueue(Option<QueueId>),
    /// Move tasks.
    MoveTasks(Vec<MoveTask>),
    /// One namespace, if there is such a one.
    Namespace(Option<NamespaceRecord>),
    /// A page of namespaces.
    Namespaces(Page<NamespaceRecord>),
    /// Changes of namespaces.
    UntoldNamespaces(Vec<UntoldNamespace>),
    /// See [`MetaQuery::Declared`].
    Declared(Declared),
    /// The tenants' quotas.
    Quotas(Quotas),
    /// See [`MetaQuery::Notifications`].
    Notifications(Notifications),
    /// See [`MetaQuery::RemovedNode`].
    RemovedNode(Option<NodeId>),
    /// See [`MetaQuery::Names`].
    Names(Names),
}

/// The names of those queues and namespaces that exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Names {
    /// In the order in which they were asked for.
    pub queues: Vec<(QueueId, QueueName)>,
    /// Likewise.
    pub namespaces: Vec<(NamespaceId, NamespaceName)>,
}

fields!(Names { queues, namespaces });

/// The meta shard's tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    /// The cluster.
    pub cluster: ClusterId,
    /// Shards and replication factor.
    pub settings: Settings,
    /// The nodes.
    pub nodes: Vec<NodeRecord>,
    /// Where each shard lives.
    pub placement: Placement,
    /// The greatest node id ever given.
    pub last_node: NodeId,
    /// Grows with every change of these tables; 1 when founded.
    pub revision: u64,
    /// The nodes that are not active.
    pub lifecycles: BTreeMap<NodeId, Lifecycle>,
    /// Which formats the nodes may write.
    pub version: ClusterVersion,
}

impl ClusterView {
    /// What a node should become. One that is not in the registry counts as lost.
    #[must_use]
    pub fn lifecycle(&self, node: NodeId) -> Lifecycle {
        if self.nodes.iter().any(|record| record.node == node) {
            self.lifecycles.get(&node).copied().unwrap_or_default()
        } else {
            Lifecycle::Lost
        }
    }
}

tagged!(MetaQuery, "meta query", {
    1 => Cluster,
    2 => Queue { name },
    3 => QueueOfId { queue },
    4 => Queues { after, limit: decode_limit },
    5 => UntoldQueues { limit: decode_limit },
    6 => Namespace { name },
    7 => Namespaces { after, limit: decode_limit },
    8 => UntoldNamespaces { limit: decode_limit },
    9 => LeavingQueue { name },
    10 => Accounts { known },
    100 => Topic { name },
    101 => Topics { after, limit: decode_limit },
    110 => DeadLetterSources { name, after },
    111 => MoveTasks { source, active_only },
    130 => Declared,
    140 => Quotas,
    141 => Names {
        queues: count_within("number of queues", 0..=MAX_NAMES),
        namespaces: count_within("number of namespaces", 0..=MAX_NAMES),
    },
    165 => Notifications,
    175 => RemovedNode { fingerprint },
    180 => Schedule { name },
    181 => Schedules { after, limit: decode_limit },
});

impl Encode for MetaAnswer {
    fn encode_into(&self, out: &mut dyn Sink) {
        match self {
            Self::Cluster(Some(view)) if view.version != ClusterVersion::V2 => {
                put(out, 10, &[&view.version, &Tables(view.clone())]);
            }
            Self::Cluster(view) => put(out, 1, &[&view.clone().map(Tables)]),
            Self::Queue(record) => put(out, 2, &[record]),
            Self::Queues(page) => put(out, 3, &[page]),
            Self::Untold(all) => put(out, 4, &[all]),
            Self::Namespace(record) => put(out, 5, &[record]),
            Self::Namespaces(page) => put(out, 6, &[page]),
            Self::UntoldNamespaces(all) => put(out, 7, &[all]),
            Self::LeavingQueue(queue) => put(out, 8, &[queue]),
            Self::Accounts(accounts) => put(out, 9, &[accounts]),
            Self::MoveTasks(tasks) => put(out, 110, &[tasks]),
            Self::Declared(declared) => put(out, 130, &[declared]),
            Self::Quotas(quotas) => put(out, 140, &[quotas]),
            Self::Names(names) => put(out, 141, &[names]),
            Self::Notifications(table) => put(out, 165, &[table]),
            Self::RemovedNode(node) => put(out, 175, &[node]),
            Self::Topic(topic) => put(out, 100, &[topic]),
            Self::Topics(page) => put(out, 101, &[page]),
            Self::Schedules(page) => put(out, 180, &[page]),
        }
    }
}

impl Decode for MetaAnswer {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match input.byte()? {
            1 => Self::Cluster(Option::decode_from(input)?.map(|Tables(view)| view)),
            2 => Self::Queue(Decode::decode_from(input)?),
            3 => Self::Queues(Decode::decode_from(input)?),
            4 => Self::Untold(Decode::decode_from(input)?),
            5 => Self::Namespace(Decode::decode_from(input)?),
            6 => Self::Namespaces(Decode::decode_from(input)?),
            7 => Self::UntoldNamespaces(Decode::decode_from(input)?),
            8 => Self::LeavingQueue(Decode::decode_from(input)?),
            9 => Self::Accounts(Decode::decode_from(input)?),
            100 => Self::Topic(Decode::decode_from(input)?),
            101 => Self::Topics(Decode::decode_from(input)?),
            110 => Self::MoveTasks(Decode::decode_from(input)?),
            130 => Self::Declared(Decode::decode_from(input)?),
            140 => Self::Quotas(Decode::decode_from(input)?),
            141 => Self::Names(Decode::decode_from(input)?),
            165 => Self::Notifications(Decode::decode_from(input)?),
            175 => Self::RemovedNode(Decode::decode_from(input)?),
            180 => Self::Schedules(Decode::decode_from(input)?),
            10 => {
                let version = Decode::decode_from(input)?;
                let Tables(view) = Decode::decode_from(input)?;
                Self::Cluster(Some(ClusterView { version, ..view }))
            }
            tag => {
                return Err(DecodeError::UnknownTag {
                    what: "meta answer",
                    tag,
                });
            }
        })
    }
}

/// A view without its version, which is how cluster version 2 is encoded.
struct Tables(ClusterView);

impl Encode for Tables {
    fn encode_into(&self, out: &mut dyn Sink) {
        let Self(view) = self;
        view.cluster.encode_into(out);
        view.settings.encode_into(out);
        view.nodes.encode_into(out);
        view.placement.encode_into(out);
        view.last_node.encode_into(out);
        view.revision.encode_into(out);
        view.lifecycles.encode_into(out);
    }
}

impl Decode for Tables {
    fn decode_from(input: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(Self(ClusterView {
            cluster: Decode::decode_from(input)?,
            settings: Decode::decode_from(input)?,
            nodes: Decode::decode_from(input)?,
            placement: Decode::decode_from(input)?,
            last_node: Decode::decode_from(input)?,
            revision: Decode::decode_from(input)?,
            lifecycles: Decode::decode_from(input)?,
            version: ClusterVersion::V2,
        }))
    }
}
