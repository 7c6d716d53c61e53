//! The options of a cluster, and how they reach the node processes.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf};

use super::{ports::NodeAddresses, volume::Medium};
use crate::link::Links;

/// Which ports the nodes have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ports {
    /// Any that are free.
    Free,
    /// 7400, 7410, ... for clients, if all are free; else any.
    Friendly,
}

/// How a cluster is protected. Its files are in `pki`, in the cluster's directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Protection {
    /// Not at all.
    Off,
    /// TLS on every port, and callers say who they are.
    Tls,
    /// Its disks are encrypted too.
    Encrypted,
}

/// What to start.
#[derive(Clone, Debug)]
pub struct ClusterOptions {
    /// Part of the temporary directory's name.
    pub name: String,
    /// 1 to 10.
    pub nodes: usize,
    /// How many of them found the cluster, and are started with it; the others join when they are
    /// started.
    pub founders: usize,
    /// Data shards.
    pub shards: u32,
    /// The nodes' setting of this name, where 0 is their default. None: all data shards keep locks.
    pub lock_shards: Option<u32>,
    /// Whether a proxy lies on each peer link, so that it can be cut.
    pub links: bool,
    /// Whether the nodes serve the protocols of SQS and Redis too.
    pub front_ends: bool,
    /// Whether each node has a wall clock of its own, which can be set wrong.
    pub own_clocks: bool,
    /// Whether the nodes load the library that slows down their syncs and takes up their memory on request.
    pub shim: bool,
    /// Whether each node's data is on a small file system of its own; that takes the right to mount one.
    pub volumes: Option<Medium>,
    /// Where data and logs go and stay. None: a temporary directory, kept only if something fails.
    pub dir: Option<PathBuf>,
    /// How it is protected.
    pub protection: Protection,
    /// The ports.
    pub ports: Ports,
    /// Whether the nodes are a process group of their own, so that Ctrl-C reaches this program alone,
    /// which must then end them.
    pub own_group: bool,
    /// How many files each node may have open; none: as this program.
    pub descriptors: Option<u64>,
    /// The node program that all start with; none: that of this build.
    pub program: Option<PathBuf>,
    /// More variables for all nodes; they win over those that the harness sets.
    pub env: BTreeMap<String, String>,
}

impl ClusterOptions {
    /// Three nodes with eight shards, as a new cluster has by default. Unlike there, all shards keep locks, so that
    /// sessions and deadlocks span shards, and a load of locks notices any shard that stops.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            nodes: 3,
            founders: 3,
            shards: 8,
            lock_shards: None,
            links: false,
            front_ends: false,
            own_clocks: false,
            shim: false,
            volumes: None,
            dir: None,
            ports: Ports::Free,
            protection: Protection::Off,
            own_group: false,
            descriptors: None,
            program: None,
            env: BTreeMap::new(),
        }
    }

    /// With a proxy on each peer link.
    #[must_use]
    pub fn with_links(mut self) -> Self {
        self.links = true;
        self
    }

    /// With the ports for SQS and Redis clients open.
    #[must_use]
    pub const fn with_front_ends(mut self) -> Self {
        self.front_ends = true;
        self
    }

    /// With a wall clock for each node.
    #[must_use]
    pub fn with_own_clocks(mut self) -> Self {
        self.own_clocks = true;
        self
    }

    /// With nodes whose syncs can be slowed down or stalled, and whose memory can be taken up.
    #[must_use]
    pub const fn with_shim(mut self) -> Self {
        self.shim = true;
        self
    }

    /// With a file system of its own for each node.
    #[must_use]
    pub fn with_volumes(mut self, medium: Medium) -> Self {
        self.volumes = Some(medium);
        self
    }

    /// Protected in this way.
    #[must_use]
    pub const fn with_protection(mut self, protection: Protection) -> Self {
        self.protection = protection;
        self
    }

    /// With so many data shards.
    #[must_use]
    pub fn with_shards(mut self, shards: u32) -> Self {
        self.shards = shards;
        self
    }

    /// With locks and sessions in so many shards; 0 is the default that users get.
    #[must_use]
    pub const fn with_lock_shards(mut self, lock_shards: u32) -> Self {
        self.lock_shards = Some(lock_shards);
        self
    }

    /// How many shards will keep locks and sessions.
    #[must_use]
    pub fn lock_shard_count(&self) -> u32 {
        match self.lock_shards {
            None => self.shards,
            Some(0) => {
                u32::try_from(self.founders / 3).map_or(1, |count| count.clamp(1, self.shards))
            }
            Some(count) => count,
        }
    }

    /// With nodes that may have so many files open.
    #[must_use]
    pub const fn with_descriptors(mut self, descriptors: u64) -> Self {
        self.descriptors = Some(descriptors);
        self
    }

    /// With one more variable for all nodes.
    #[must_use]
    pub fn with_env(mut self, key: &str, value: impl ToString) -> Self {
        self.env.insert(key.to_owned(), value.to_string());
        self
    }
}

/// The name of a node.
pub(super) fn node_name(at: usize) -> String {
    format!("node-{}", at + 1)
}

/// The variables of one node, without its data directory.
pub(super) fn node_env(
    options: &ClusterOptions,
    at: usize,
    peers: &[SocketAddr],
    own: NodeAddresses,
    links: Option<&Links>,
) -> BTreeMap<String, String> {
    let founders = peers.iter().take(options.founders);
    let founders: Vec<String> = founders.map(ToString::to_string).collect();
    let mut env = BTreeMap::new();
    let mut set = |key: &str, value: String| env.insert(format!("LOCKSTEP_{key}"), value);
    set("NAME", node_name(at));
    set("CLIENT_LISTEN", own.client.to_string());
    set("PEER_LISTEN", own.peer.to_string());
    set("HTTP_LISTEN", own.http.to_string());
    if options.front_ends {
        set("SQS_LISTEN", own.sqs.to_string());
        set("REDIS_LISTEN", own.redis.to_string());
    }
    set("INITIAL_NODES", founders.join(","));
    set("SHARDS", options.shards.to_string());
    let lock_shards = options.lock_shards.unwrap_or(options.shards);
    set("LOCK_SHARDS", lock_shards.to_string());
    set("REPLICATION_FACTOR", founders.len().min(3).to_string());
    set("LOG", "info".to_owned());
    let dialled = peers.iter().enumerate().filter_map(|(to, peer)| {
        let link = links?.get(at, to)?;
        Some(format!("{peer}={}", link.address()))
    });
    let dialled: Vec<String> = dialled.collect();
    if !dialled.is_empty() {
        set("DIAL", dialled.join(","));
    }
    env.extend(options.env.clone());
    env
}
