//! The meta shard's state machine: which nodes there are, and where each shard lives.
//!
//! Invariants: before the founding there is nothing, and afterwards one cluster for ever, whose
//! settings never change. Every shard has its voters, and every voter is a node of the registry.

pub mod accounts;
mod answer;
pub mod backup;
pub mod certificates;
mod change;
mod codec;
pub mod command;
mod declare;
pub(crate) mod declared;
pub mod move_tasks;
pub(crate) mod namespaces;
pub mod notifications;
pub mod placement;
pub(crate) mod query;
pub(crate) mod queues;
pub mod quotas;
pub(crate) mod record;
mod recovered;
mod register;
pub(crate) mod reply;
pub mod requests;
mod restore;
pub mod schedules;

use std::collections::BTreeMap;

pub use command::MetaCommand;
pub use declared::Declared;
pub use namespaces::{MAX_NAMESPACES, NamespaceRecord, UntoldNamespace};
pub use query::{ClusterView, MAX_NAMES, MetaAnswer, MetaQuery, Names};
pub use queues::{MAX_QUEUES, QueueRecord, Untold};
pub use record::{
    DEFAULT_SHARDS, Layout, Lifecycle, MAX_ADDRESS_BYTES, MAX_MACHINE_BYTES, MAX_NODE_NAME_BYTES,
    MAX_NODES, MAX_SHARDS, MAX_VERSION_BYTES, MAX_VOTERS, MAX_ZONE_BYTES, MIN_SHARDS, NodeRecord,
    Placement, Settings,
};
pub use recovered::RecoverError;
pub use register::{ENDED, MAX_MANAGER_BYTES};
pub use reply::{MetaRefusal, MetaReply};

use certificates::{CertificateReport, Certificates};
use move_tasks::{MoveTaskChange, MoveTasks};
use namespaces::NamespaceTable;
use notifications::{NotificationChange, Notifications};
use queues::QueueTable;
use quotas::{QuotaChange, Quotas};
use requests::{KeptAnswer, RequestId, Requests};
use schedules::{ScheduleChange, Schedules};

use crate::{
    cache::id::NamespaceId,
    codec::{DecodeError, check_bounds},
    meta::{
        accounts::{AccountChange, Accounts},
        backup::{BackupId, Progress, Resource, RestoreCommand, ShardSummary},
        reply::{Refusal, Reply},
    },
    queue::id::QueueId,
    topic::{TopicChange, Topics},
    types::{
        cluster_version::ClusterVersion,
        id::{ClusterId, NodeId, ShardId},
        name::Name,
    },
};

/// The text of the [`Refusal::Malformed`] that a change gets before the cluster is founded.
pub const NOT_FOUNDED: &str = "there is no cluster yet";

/// The meta shard's state. Its encoding is its snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Meta {
    founded: Option<Founded>,
}

/// What there is once a cluster was founded.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Founded {
    cluster: ClusterId,
    settings: Settings,
    nodes: BTreeMap<NodeId, NodeRecord>,
    placement: Placement,
    layout: Layout,
    last_node: NodeId,
    revision: u64,
    /// The nodes that are not active.
    lifecycles: BTreeMap<NodeId, Lifecycle>,
    /// By what the nodes that joined know that their id is theirs.
    nonces: BTreeMap<NodeId, u64>,
    /// From where in each shard's log its members are as recorded; only shards that have changed.
    as_of: BTreeMap<ShardId, u64>,
    queues: QueueTable,
    namespaces: NamespaceTable,
    accounts: Accounts,
    topics: Topics,
    move_tasks: MoveTasks,
    version: ClusterVersion,
    restore: Option<Progress>,
    /// The restore that is about to replace the tables. They take no change meanwhile.
    fence: Option<BackupId>,
    declared: Declared,
    /// The machines of the nodes that have named one.
    machines: BTreeMap<NodeId, String>,
    quotas: Quotas,
    notifications: Notifications,
    requests: Requests,
    certificates: Certificates,
    schedules: Schedules,
    partial: restore::PartialRestores,
}

impl Meta {
    /// The state before the founding.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    pub(crate) fn restore(&mut self, command: RestoreCommand) -> Reply {
        self.change(|founded| founded.apply_restore(command))
    }

    pub(crate) fn summary(&self) -> ShardSummary {
        self.founded
            .as_ref()
            .map(Founded::summary)
            .unwrap_or_default()
    }

    /// A copy of the tables; none before the founding.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterView> {
        self.founded.as_ref().map(|founded| ClusterView {
            cluster: founded.cluster,
            settings: founded.settings,
            nodes: founded.nodes.values().cloned().collect(),
            placement: founded.placement.clone(),
            last_node: founded.last_node,
            revision: founded.revision,
            lifecycles: founded.lifecycles.clone(),
            version: founded.version,
        })
    }

    /// Where the replicas belong; empty until one is stored, and none before the founding.
    #[must_use]
    pub fn layout(&self) -> Option<&Layout> {
        self.founded.as_ref().map(|founded| &founded.layout)
    }

    /// The machines of the nodes that have named one; none before the founding.
    #[must_use]
    pub fn machines(&self) -> Option<&BTreeMap<NodeId, String>> {
        self.founded.as_ref().map(|founded| &founded.machines)
    }

    /// The name of a queue that exists, or is being restored.
    #[must_use]
    pub fn queue_name(&self, queue: QueueId) -> Option<&Name> {
        let founded = self.founded.as_ref()?;
        let name = founded.queues.by_id(queue).map(|it| &it.name);
        name.or_else(|| founded.partial.name_of(Resource::Queue(queue)))
    }

    /// The name of a namespace that exists, or is being restored.
    #[must_use]
    pub fn namespace_name(&self, namespace: NamespaceId) -> Option<&Name> {
        let founded = self.founded.as_ref()?;
        let name = founded.namespaces.by_id(namespace).map(|it| &it.name);
        name.or_else(|| founded.partial.name_of(Resource::Namespace(namespace)))
    }

    /// The schedules; none before the founding, and while a restore is being imported.
    #[must_use]
    pub fn schedules(&self) -> Option<&Schedules> {
        let shown = self.founded.as_ref().filter(|it| !it.is_importing());
        shown.map(|founded| &founded.schedules)
    }

    /// Applies a command, unless a restore is in its way.
    pub(crate) fn admit(&mut self, command: MetaCommand) -> Reply {
        match self.founded.as_mut().map(|it| it.note_use(&command)) {
            Some(Err(refusal)) => Reply::Refused(refusal.into()),
            Some(Ok(())) | None => {
                let may_delete = matches!(
                    command,
                    MetaCommand::DeleteQueue { .. } | MetaCommand::ConcludeQueue { .. }
                );
                let reply = self.apply_and_track(command);
                if may_delete && let Some(founded) = &mut self.founded {
                    let queues = &founded.queues;
                    founded
                        .topics
                        .retain_queues(|name| queues.by_name(name).is_some());
                    founded
                        .move_tasks
                        .retain_sources(|id| queues.by_id(id).is_some());
                }
                reply
            }
        }
    }

    fn apply_one(&mut self, command: MetaCommand) -> Reply {
        match command {
            MetaCommand::Found {
                cluster,
                settings,
                nodes,
                placement,
                version,
            } => self.found(cluster, settings, nodes, placement, version),
            MetaCommand::RaiseVersion { version, prepared } => {
                self.change(|founded| founded.raise_version(version, &prepared))
            }
            MetaCommand::DescribeNode { node } => self.change(|founded| founded.describe(node)),
            MetaCommand::JoinNode { node, nonce } => self.change(|it| it.join(node, nonce)),
            MetaCommand::SetLifecycle {
                node,
                lifecycle,
                expected,
            } => self.change(|founded| founded.set_lifecycle(node, lifecycle, expected)),
            MetaCommand::RemoveNode { node, expected } => {
                self.change(|founded| founded.remove(node, expected))
            }
            MetaCommand::SetReplicas {
                shard,
                voters,
                learners,
                as_of,
            } => self.change(|founded| founded.set_replicas(shard, voters, learners, as_of)),
            MetaCommand::SetLayout(layout) => self.change(|it| Ok(it.set_layout(layout))),
            MetaCommand::SetMachine { node, machine } => self.set_machine(node, machine),
            MetaCommand::ReportCertificate(report) => self.report_certificate(&report),
            MetaCommand::Accounts(change) => self.change(|founded| founded.change_accounts(change)),
            MetaCommand::Topics(change) => self.change(|founded| founded.change_topics(change)),
            MetaCommand::Schedules(change) => self.change(|it| it.change_schedules(*change)),
            MetaCommand::MoveTasks(change) => self.change(|it| Ok(it.change_move_tasks(change))),
            MetaCommand::SetQuota(change) => self.change(|founded| founded.set_quota(change)),
            MetaCommand::SetNotifications(new) => self.change(|it| it.set_notifications(&new)),
            MetaCommand::DefineQueue {
                name,
                manager,
                definition,
                expected,
            } => self.change_queues(|queues| queues.define(name, manager, definition, expected)),
            MetaCommand::DeleteQueue { queue, manager } => self.delete_queue(queue, &manager),
            MetaCommand::CloseQueue { queue, manager } => self.close_queue(queue, &manager),
            MetaCommand::ConcludeQueue {
                queue,
                closed_by,
                is_empty,
            } => self.change_queues(|queues| queues.conclude(queue, closed_by, is_empty)),
            MetaCommand::QueueTold { queue, revision } => self.queue_told(queue, revision),
            MetaCommand::DefineNamespace {
                name,
                manager,
                definition,
                expected,
            } => self.change_namespaces(|all| all.define(name, manager, definition, expected)),
            MetaCommand::Declare(command) => self.apply_one(*command),
            MetaCommand::BeginRequest { id, acked_below } => self.begin_request(id, acked_below),
            MetaCommand::ForRequest { id, command } => self.admit_for(id, *command),
            MetaCommand::FinishRequest { id, answer } => self.finish_request(id, answer),
            MetaCommand::DeleteNamespace { namespace, manager } => {
                self.change_namespaces(|all| all.delete(namespace, &manager))
            }
            MetaCommand::NamespaceTold {
                namespace,
                revision,
            } => self.change_namespaces(|all| Ok(all.told(namespace, revision))),
        }
    }

    fn change(&mut self, change: impl FnOnce(&mut Founded) -> Result<Reply, Refusal>) -> Reply {
        match &mut self.founded {
            Some(founded) => change(founded).unwrap_or_else(Reply::Refused),
            None => malformed(NOT_FOUNDED.to_owned()),
        }
    }

    fn begin_request(&mut self, id: RequestId, acked_below: u64) -> Reply {
        self.change(|founded| match founded.requests.begin(id, acked_below) {
            Some(answer) => Ok(Reply::Meta(MetaReply::Answered(answer))),
            None if founded.requests.is_over(id) => Err(over(id)),
            None => Ok(Reply::Done),
        })
    }

    fn admit_for(&mut self, id: RequestId, command: MetaCommand) -> Reply {
        match &self.founded {
            Some(founded) if founded.requests.is_over(id) => Reply::Refused(over(id)),
            Some(_) | None => self.admit(command),
        }
    }

    fn finish_request(&mut self, id: RequestId, answer: KeptAnswer) -> Reply {
        self.change(|founded| {
            founded.requests.finish(id, answer);
            Ok(Reply::Done)
        })
    }

    fn set_machine(&mut self, node: NodeId, machine: String) -> Reply {
        self.change(|founded| founded.set_machine(node, machine))
    }

    fn report_certificate(&mut self, report: &CertificateReport) -> Reply {
        self.change(|founded| founded.report_certificate(report))
    }

    fn queue_told(&mut self, queue: QueueId, revision: u64) -> Reply {
        self.change_queues(|queues| Ok(queues.told(queue, revision)))
    }

    fn delete_queue(&mut self, queue: QueueId, manager: &str) -> Reply {
        self.change_queues(|queues| queues.delete(queue, manager))
    }

    fn close_queue(&mut self, queue: QueueId, manager: &str) -> Reply {
        self.change_queues(|queues| queues.close(queue, manager))
    }

    fn change_queues(
        &mut self,
        change: impl FnOnce(&mut QueueTable) -> Result<MetaReply, MetaRefusal>,
    ) -> Reply {
        self.change(|founded| Ok(Reply::Meta(change(&mut founded.queues)?)))
    }

    fn change_namespaces(
        &mut self,
        change: impl FnOnce(&mut NamespaceTable) -> Result<MetaReply, MetaRefusal>,
    ) -> Reply {
        self.change(|founded| Ok(Reply::Meta(change(&mut founded.namespaces)?)))
    }

    /// Only the first founding counts. A founder may repeat it, for it cannot know whether its
    /// first attempt was heard; by then the nodes may have described themselves anew, so the
    /// cluster's id alone tells a repetition from another cluster.
    fn found(
        &mut self,
        cluster: ClusterId,
        settings: Settings,
        nodes: Vec<NodeRecord>,
        placement: Placement,
        version: ClusterVersion,
    ) -> Reply {
        if let Some(founded) = &self.founded {
            return if founded.cluster == cluster {
                Reply::Done
            } else {
                malformed(format!(
                    "this is cluster {}, not {cluster}",
                    founded.cluster
                ))
            };
        }
        match Founded::new(cluster, settings, nodes, placement, version) {
            Ok(founded) => {
                self.founded = Some(founded);
                Reply::Done
            }
            Err(error) => malformed(error.to_string()),
        }
    }
}

fn over(RequestId { serial, .. }: RequestId) -> Refusal {
    MetaRefusal::RequestOver { serial }.into()
}

fn malformed(what: String) -> Reply {
    Reply::Refused(Refusal::Malformed { what })
}

impl Founded {
    fn new(
        cluster: ClusterId,
        settings: Settings,
        nodes: Vec<NodeRecord>,
        placement: Placement,
        version: ClusterVersion,
    ) -> Result<Self, DecodeError> {
        let count = nodes.len();
        let nodes: BTreeMap<_, _> = nodes.into_iter().map(|node| (node.node, node)).collect();
        if nodes.len() < count {
            return Err(DecodeError::Inconsistent {
                what: "two nodes have the same id",
            });
        }
        let founded = Self {
            cluster,
            settings,
            last_node: nodes.keys().next_back().copied().unwrap_or_default(),
            nodes,
            placement,
            layout: Layout::default(),
            revision: 1,
            lifecycles: BTreeMap::new(),
            nonces: BTreeMap::new(),
            as_of: BTreeMap::new(),
            queues: QueueTable::default(),
            namespaces: NamespaceTable::default(),
            accounts: Accounts::default(),
            topics: Topics::default(),
            move_tasks: MoveTasks::default(),
            version,
            restore: None,
            fence: None,
            declared: Declared::default(),
            machines: BTreeMap::new(),
            quotas: Quotas::default(),
            notifications: Notifications::default(),
            requests: Requests::default(),
            certificates: Certificates::default(),
            schedules: Schedules::default(),
            partial: restore::PartialRestores::default(),
        };
        founded.check()?;
        Ok(founded)
    }

    fn change_accounts(&mut self, change: AccountChange) -> Result<Reply, Refusal> {
        let revision = self.accounts.apply(change).map_err(MetaRefusal::Accounts)?;
        Ok(Reply::Meta(MetaReply::Changed { revision }))
    }

    fn change_topics(&mut self, change: TopicChange) -> Result<Reply, Refusal> {
        let exists = |name: &_| self.queues.by_name(name).is_some();
        let applied = self.topics.apply(change, exists);
        applied.map_err(MetaRefusal::Topics)?;
        Ok(Reply::Done)
    }

    fn change_schedules(&mut self, change: ScheduleChange) -> Result<Reply, Refusal> {
        if self.version < ClusterVersion::V6 {
            let what = "before cluster version 6, there is no place for a schedule".to_owned();
            return Err(Refusal::Malformed { what });
        }
        let applied = self.schedules.apply(change);
        applied.map_err(MetaRefusal::Schedules)?;
        Ok(Reply::Done)
    }

    fn change_move_tasks(&mut self, change: MoveTaskChange) -> Reply {
        let exists = |id| self.queues.by_id(id).is_some();
        // The snapshot of an older version has no place for them.
        if self.version >= ClusterVersion::V4 {
            self.move_tasks.apply(change, exists);
        }
        Reply::Done
    }

    fn set_quota(&mut self, change: QuotaChange) -> Result<Reply, Refusal> {
        if self.version < ClusterVersion::V5 {
            let what = "before cluster version 5, there is no place for a quota".to_owned();
            return Err(Refusal::Malformed { what });
        }
        self.quotas.apply(change).map_err(MetaRefusal::Quotas)?;
        Ok(Reply::Done)
    }

    fn set_notifications(&mut self, change: &NotificationChange) -> Result<Reply, Refusal> {
        let what = if self.version < ClusterVersion::V5 {
            "before cluster version 5, there is no place for keyspace notifications"
        } else if let Some(revision) = self.notifications.apply(change) {
            return Ok(Reply::Meta(MetaReply::Changed { revision }));
        } else {
            "too many databases have keyspace notifications: turn some off"
        };
        let what = what.to_owned();
        Err(Refusal::Malformed { what })
    }

    fn set_layout(&mut self, layout: Layout) -> Reply {
        // The snapshot of an older version has no place for it.
        if self.version >= ClusterVersion::V4 {
            self.layout = layout;
        }
        Reply::Done
    }

    /// Checks each part, and that the parts agree.
    fn check(&self) -> Result<(), DecodeError> {
        self.settings.check()?;
        if self.settings.lock_shards < self.settings.shards && self.version < ClusterVersion::V4 {
            return Err(DecodeError::Inconsistent {
                what: "before cluster version 4, all shards keep locks",
            });
        }
        self.placement.check()?;
        check_bounds(
            "the number of nodes",
            self.nodes.len() as u64,
            1,
            MAX_NODES as u64,
        )?;
        for (id, node) in &self.nodes {
            node.check()?;
            if *id != node.node || *id > self.last_node {
                return Err(DecodeError::Inconsistent {
                    what: "a node's id is not the one it is registered under",
                });
            }
        }
        for machine in self.machines.values() {
            record::check_machine(machine)?;
        }
        let placed = self.placement.shards.keys().copied();
        if !placed.eq((0..=self.settings.shards).map(ShardId)) {
            return Err(DecodeError::Inconsistent {
                what: "the shards that are placed are not those of the settings",
            });
        }
        let placement = &self.placement;
        let named = placement.shards.values().chain(placement.learners.values());
        let named = named.flatten().chain(self.lifecycles.keys());
        let mut named = named.chain(self.nonces.keys()).chain(self.machines.keys());
        if !named.all(|node| self.nodes.contains_key(node)) {
            return Err(DecodeError::Inconsistent {
                what: "a node that is named is not in the registry",
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
