//! What this node knows of the cluster: its nodes, where each shard lives, and who leads it.
//!
//! Invariant: the directory only says where to ask. A stale entry costs a hop, never a wrong
//! answer, because the node that is asked knows whether it leads. The revision of the tables never
//! goes back.

use std::collections::BTreeMap;

use lockstep_model::{
    ClusterId, ClusterVersion, LockName, NodeId, SessionId, ShardId,
    cache::id::{CacheKey, NamespaceId},
    meta::{ClusterView, Lifecycle, NodeRecord, Settings},
    placement::preferred_leaders,
    ring::Ring,
};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;

/// The cluster as this node knows it.
pub struct Directory {
    /// This node.
    pub me: NodeId,
    /// The cluster.
    pub cluster: ClusterId,
    /// Fixed at the founding.
    pub settings: Settings,
    ring: Ring,
    lock_ring: Ring,
    tables: RwLock<Tables>,
    leaders: BTreeMap<ShardId, watch::Sender<Option<NodeId>>>,
    /// The latest term in which each shard is known to have had a leader.
    terms: Mutex<BTreeMap<ShardId, u64>>,
    changed: watch::Sender<u64>,
}

struct Tables {
    nodes: BTreeMap<NodeId, NodeRecord>,
    view: ClusterView,
}

impl Tables {
    fn new(view: ClusterView) -> Self {
        let nodes = view.nodes.iter().map(|node| (node.node, node.clone()));
        Self {
            nodes: nodes.collect(),
            view,
        }
    }
}

impl Directory {
    /// Starts from the tables that this node knew last.
    #[must_use]
    pub fn new(me: NodeId, view: ClusterView) -> Self {
        let leaders = view
            .placement
            .shards
            .keys()
            .map(|shard| (*shard, watch::Sender::new(None)))
            .collect();
        Self {
            me,
            cluster: view.cluster,
            ring: Ring::new(view.settings.shards),
            lock_ring: Ring::new(view.settings.lock_shards),
            settings: view.settings,
            tables: RwLock::new(Tables::new(view)),
            leaders,
            terms: Mutex::default(),
            changed: watch::Sender::new(0),
        }
    }

    /// Takes the meta shard's tables, if they are newer.
    pub fn update(&self, view: ClusterView) {
        let mut tables = self.tables.write();
        if view.revision <= tables.view.revision {
            return;
        }
        *tables = Tables::new(view);
        drop(tables);
        self.changed.send_modify(|version| *version += 1);
    }

    /// A copy of the tables.
    #[must_use]
    pub fn view(&self) -> ClusterView {
        self.tables.read().view.clone()
    }

    /// The tables' revision.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.tables.read().view.revision
    }

    /// The cluster version. It may lag behind the meta shard's, and is never ahead of it.
    #[must_use]
    pub fn version(&self) -> ClusterVersion {
        self.tables.read().view.version
    }

    /// The shard of a lock.
    #[must_use]
    pub fn shard_of_lock(&self, name: &LockName) -> ShardId {
        self.lock_ring.shard_of_lock(name)
    }

    /// The shard of a key of the cache. `one_shard` is its namespace's setting.
    #[must_use]
    pub fn shard_of_cache_key(&self, key: &CacheKey, one_shard: bool) -> ShardId {
        match one_shard {
            true => self.shard_of_namespace(key.namespace()),
            false => self.ring.shard_of_cache_key(key.namespace().0, key.name()),
        }
    }

    /// The shard of a namespace that keeps all its keys in one.
    #[must_use]
    pub fn shard_of_namespace(&self, namespace: NamespaceId) -> ShardId {
        self.ring.shard_of_namespace(namespace.0)
    }

    /// The home of a session.
    #[must_use]
    pub fn home_of(&self, session: SessionId) -> ShardId {
        self.lock_ring.shard_of_session(session)
    }

    /// All shards, the meta shard first.
    pub fn shards(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.leaders.keys().copied()
    }

    /// The data shards.
    pub fn data_shards(&self) -> impl Iterator<Item = ShardId> + '_ {
        self.shards().filter(|shard| *shard != ShardId::META)
    }

    /// The data shards that keep locks and sessions.
    pub fn lock_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        (1..=self.settings.lock_shards).map(ShardId)
    }

    /// The nodes that vote in a shard.
    #[must_use]
    pub fn replicas(&self, shard: ShardId) -> Vec<NodeId> {
        let tables = self.tables.read();
        let voters = tables.view.placement.shards.get(&shard);
        voters.cloned().unwrap_or_default()
    }

    /// True if this node has a replica of the shard that does not vote yet.
    #[must_use]
    pub fn is_learner(&self, shard: ShardId) -> bool {
        let tables = self.tables.read();
        let learners = tables.view.placement.learners.get(&shard);
        learners.is_some_and(|learners| learners.contains(&self.me))
    }

    /// The node that should stand for election first in a new shard.
    #[must_use]
    pub fn preferred_leader(&self, shard: ShardId) -> Option<NodeId> {
        let tables = self.tables.read();
        preferred_leaders(&tables.view.placement)
            .get(&shard)
            .copied()
    }

    /// Every node.
    #[must_use]
    pub fn nodes(&self) -> Vec<NodeRecord> {
        self.tables.read().nodes.values().cloned().collect()
    }

    /// One node.
    #[must_use]
    pub fn node(&self, node: NodeId) -> Option<NodeRecord> {
        self.tables.read().nodes.get(&node).cloned()
    }

    /// Whether a node of the cluster has this name.
    #[must_use]
    pub fn has_name(&self, name: &str) -> bool {
        let tables = self.tables.read();
        tables.nodes.values().any(|node| node.name == name)
    }

    /// Whether a node had this id and was removed. Ids are never reused, so old tables do not err in this.
    #[must_use]
    pub fn was_removed(&self, node: NodeId) -> bool {
        let tables = self.tables.read();
        node.0 > 0 && node <= tables.view.last_node && !tables.nodes.contains_key(&node)
    }

    /// What is to become of a node.
    #[must_use]
    pub fn lifecycle(&self, node: NodeId) -> Lifecycle {
        self.tables.read().view.lifecycle(node)
    }

    /// Who leads a shard, as far as is known.
    #[must_use]
    pub fn leader(&self, shard: ShardId) -> Option<NodeId> {
        self.leaders.get(&shard).and_then(|leader| *leader.borrow())
    }

    /// Follows who leads a shard; `None` if the shard does not exist.
    #[must_use]
    pub fn watch_leader(&self, shard: ShardId) -> Option<watch::Receiver<Option<NodeId>>> {
        self.leaders.get(&shard).map(watch::Sender::subscribe)
    }

    /// Records who leads a shard in a term, by the report of a replica here or on a peer. Older reports are dropped.
    pub fn set_leader(&self, shard: ShardId, term: u64, leader: Option<NodeId>) {
        let Some(known) = self.leaders.get(&shard) else {
            return;
        };
        let mut terms = self.terms.lock();
        let newest = terms.entry(shard).or_default();
        if term < *newest {
            return;
        }
        if leader.is_some() {
            *newest = term;
        }
        if known.send_if_modified(|known| std::mem::replace(known, leader) != leader) {
            self.changed.send_modify(|version| *version += 1);
        }
    }

    /// True if a leader of a later term is known. A replica whose disk has stalled cannot store the new vote, and so
    /// believes that it still leads.
    #[must_use]
    pub fn is_superseded(&self, shard: ShardId, term: u64) -> bool {
        let terms = self.terms.lock();
        terms.get(&shard).is_some_and(|newest| term < *newest)
    }

    /// Counts changes of anything in here.
    #[must_use]
    pub fn watch_changes(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}
