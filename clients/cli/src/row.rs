//! Results as JSON: the shapes that scripts rely on.
//!
//! Invariant: a field keeps its name and meaning; new ones may be added. Session ids are 16
//! hexadecimal digits, times are Unix times in milliseconds, and values of holders are text.

mod cache;
mod certificate;
mod collection;
mod compare;
mod deadlock;
mod diagnostics;
mod election;
mod import;
mod lock;
mod node;
mod queue;
mod upgrade;
mod watch;

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use lockstep_client::{
    Lifecycle, ReplicaStatus, SessionInfo, SessionView, ShardStatus, UpgradeStatus,
};
use lockstep_model::text::several;
use serde::Serialize;

pub(crate) use self::{
    cache::{
        CacheActivityList, CacheChange, CacheCounted, CacheKey, CacheKeyList, CacheValue,
        CacheWritten, Namespace, NamespaceExtras, NamespaceList, NamespaceRemoved, line_state,
        write_policy,
    },
    certificate::{Certificate, CertificateList},
    collection::{CacheCollection, CacheStream, score},
    compare::{ComparedReplica, ComparedReplicas},
    deadlock::DeadlockList,
    diagnostics::{SlowEntry, SlowList, Top},
    election::{Election, Leads},
    import::{ImportReport, ImportedDatabase, NotCopied},
    lock::{Lock, LockList, Passed, Validated, mode},
    node::NodeList,
    queue::{
        MessageList, Queue, QueueCancelled, QueueList, QueueMessage, QueueMessages, QueuePublished,
        QueueRedriven, QueueRemoved, overflow, peeked_state,
    },
    upgrade::{Finalized, Upgrade},
    watch::{Event, kind},
};

/// `session ls`.
#[derive(Debug, Serialize)]
pub(crate) struct SessionList {
    pub(crate) sessions: Vec<Session>,
    /// True if there are more than were asked for.
    pub(crate) truncated: bool,
}

/// One of `session ls`.
#[derive(Debug, Serialize)]
pub(crate) struct Session {
    pub(crate) session: String,
    pub(crate) ttl_ms: u64,
    pub(crate) epoch: u64,
    pub(crate) priority: i32,
    pub(crate) labels: BTreeMap<String, String>,
    pub(crate) opened_at_ms: u64,
    pub(crate) shards: Vec<u32>,
    pub(crate) ending: bool,
}

/// `session show`.
#[derive(Debug, Serialize)]
pub(crate) struct SessionShown {
    #[serde(flatten)]
    pub(crate) session: Session,
    /// What it holds or waits for, with all who do.
    pub(crate) locks: Vec<Lock>,
    /// True if there are more.
    pub(crate) truncated: bool,
}

/// `session close`.
#[derive(Debug, Serialize)]
pub(crate) struct Closed {
    pub(crate) session: String,
    pub(crate) closed: bool,
    pub(crate) lease_ms: u64,
}

/// `status`.
#[derive(Debug, Serialize)]
pub(crate) struct Status {
    pub(crate) cluster_id: String,
    pub(crate) cluster_version: Option<u32>,
    pub(crate) available_cluster_version: Option<u32>,
    pub(crate) answered_by: u64,
    pub(crate) revision: u64,
    pub(crate) replication_factor: u32,
    pub(crate) lock_shards: u32,
    pub(crate) settled: bool,
    pub(crate) obstacles: Vec<String>,
    pub(crate) nodes: Vec<node::Node>,
    pub(crate) shards: Vec<Shard>,
}

/// `shard ls`.
#[derive(Debug, Serialize)]
pub(crate) struct ShardList {
    pub(crate) shards: Vec<Shard>,
}

/// `node drain`, `remove`, `replace` and `activate`.
#[derive(Debug, Serialize)]
pub(crate) struct NodeChanged {
    pub(crate) node_id: u64,
    pub(crate) revision: u64,
    /// Replicas that the placement still gives it.
    pub(crate) shards_placed: u32,
}

/// `leader transfer`.
#[derive(Debug, Serialize)]
pub(crate) struct LeadsTransferred {
    pub(crate) transferred: Vec<u32>,
    pub(crate) kept: Vec<u32>,
}

/// `backup save`.
#[derive(Debug, Serialize)]
pub(crate) struct BackupSaved {
    pub(crate) file: String,
    pub(crate) cluster_id: String,
    pub(crate) shards: u32,
    pub(crate) state_bytes: u64,
    pub(crate) file_bytes: u64,
    #[serde(flatten)]
    pub(crate) held: Held,
}

/// What a backup has beside locks.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct Held {
    pub(crate) queues: u64,
    pub(crate) messages: u64,
    pub(crate) namespaces: u64,
    pub(crate) keys: u64,
    /// True for a consistent cut.
    pub(crate) consistent: bool,
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let messages = several(self.messages, "message");
        write!(f, "{messages} and {}", several(self.keys, "cached key"))
    }
}

/// `backup restore`.
#[derive(Debug, Serialize)]
pub(crate) struct BackupRestored {
    pub(crate) from_cluster_id: String,
    pub(crate) shards: u32,
    pub(crate) tokens_above: u64,
    #[serde(flatten)]
    pub(crate) held: Held,
    /// None if the cluster does not say.
    pub(crate) expired: Option<Expired>,
}

/// What ended between a backup and its restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub(crate) struct Expired {
    pub(crate) messages: u64,
    pub(crate) keys: u64,
    pub(crate) delays: u64,
}

impl fmt::Display for Expired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Self::default() {
            return f.write_str("nothing has expired since the backup");
        }
        let Self {
            messages,
            keys,
            delays,
        } = self;
        write!(
            f,
            "{messages} of these messages and {keys} of these keys have expired and were dropped; {} ended",
            several(*delays, "delay")
        )
    }
}

/// `backup verify`.
#[derive(Debug, Serialize)]
pub(crate) struct BackupVerified {
    pub(crate) format: u8,
    pub(crate) encrypted: bool,
    pub(crate) cluster_id: String,
    pub(crate) version: String,
    pub(crate) taken_at_ms: u64,
    pub(crate) shards: u32,
    #[serde(flatten)]
    pub(crate) held: Held,
    /// These three are none before format 3.
    pub(crate) topics: Option<u64>,
    pub(crate) users: Option<u64>,
    pub(crate) roles: Option<u64>,
}

/// A shard of `status`.
#[derive(Debug, Serialize)]
pub(crate) struct Shard {
    pub(crate) shard: u32,
    pub(crate) leader: Option<u64>,
    pub(crate) term: u64,
    pub(crate) last_index: u64,
    pub(crate) committed_index: u64,
    pub(crate) replicas: Vec<Replica>,
}

/// A replica of `status`.
#[derive(Debug, Serialize)]
pub(crate) struct Replica {
    pub(crate) node_id: u64,
    pub(crate) voter: bool,
    pub(crate) matched_index: u64,
    pub(crate) lag: u64,
}

/// `version`.
#[derive(Debug, Serialize)]
pub(crate) struct Version {
    pub(crate) version: &'static str,
    pub(crate) commit: &'static str,
}

/// A lifecycle as it is written everywhere.
pub(crate) const fn lifecycle(lifecycle: Lifecycle) -> &'static str {
    match lifecycle {
        Lifecycle::Active => "active",
        Lifecycle::Draining => "draining",
        Lifecycle::Lost => "lost",
        Lifecycle::Unknown => "unknown",
    }
}

fn millis(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

/// Bytes in hexadecimal, if they are no text.
fn hex_unless_text(bytes: &[u8]) -> Option<String> {
    let hex = || hex::encode(bytes);
    std::str::from_utf8(bytes).is_err().then(hex)
}

pub(crate) fn unix_ms(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

impl From<&SessionInfo> for Session {
    fn from(session: &SessionInfo) -> Self {
        Self {
            session: session.id.to_string(),
            ttl_ms: u64::try_from(session.ttl.as_millis()).unwrap_or(u64::MAX),
            epoch: session.epoch.0,
            priority: session.priority.0,
            labels: session.labels.clone(),
            opened_at_ms: unix_ms(session.opened),
            shards: session.shards.iter().map(|shard| shard.0).collect(),
            ending: session.ending,
        }
    }
}

impl From<&SessionView> for SessionShown {
    fn from(session: &SessionView) -> Self {
        Self {
            session: (&session.info).into(),
            locks: session.locks.iter().map(Into::into).collect(),
            truncated: session.more_locks,
        }
    }
}

impl From<&UpgradeStatus> for Status {
    fn from(upgrade: &UpgradeStatus) -> Self {
        let status = &upgrade.cluster;
        Self {
            cluster_version: upgrade.version,
            available_cluster_version: upgrade.available,
            cluster_id: status.cluster_id.clone(),
            answered_by: status.answered_by.0,
            revision: status.revision,
            replication_factor: status.replication_factor,
            lock_shards: upgrade.lock_shards,
            settled: status.settled,
            obstacles: status.obstacles.clone(),
            nodes: NodeList::from(upgrade).nodes,
            shards: status.shards.iter().map(Into::into).collect(),
        }
    }
}

impl From<&ShardStatus> for Shard {
    fn from(shard: &ShardStatus) -> Self {
        Self {
            shard: shard.id.0,
            leader: shard.leader.map(|leader| leader.0),
            term: shard.term,
            last_index: shard.last_index,
            committed_index: shard.committed_index,
            replicas: shard.replicas.iter().map(Into::into).collect(),
        }
    }
}

impl From<&ReplicaStatus> for Replica {
    fn from(replica: &ReplicaStatus) -> Self {
        Self {
            node_id: replica.node.0,
            voter: replica.voter,
            matched_index: replica.matched_index,
            lag: replica.lag,
        }
    }
}
