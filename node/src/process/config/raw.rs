//! The configuration as written: every key, and its default.

use std::path::PathBuf;

use lockstep_model::queue::definition::{
    DEFAULT_MAX_DELIVERIES, DEFAULT_MESSAGE_BYTES, DEFAULT_PARTITIONS, DEFAULT_VISIBILITY,
};
use serde::{Deserialize, Deserializer, Serialize};

use super::host::{HostError, stem};

/// Every key that the environment may set, lower case, without the prefix.
pub(super) const KEYS: &[&str] = &[
    "name",
    "data_dir",
    "client_listen",
    "peer_listen",
    "http_listen",
    "client_advertise",
    "peer_advertise",
    "initial_nodes",
    "zone",
    "zone_file",
    "dial",
    "shards",
    "replication_factor",
    "election_timeout_ms",
    "heartbeat_ms",
    "snapshot_entries",
    "log_budget_mib",
    "memory_mib",
    "cache_capacity_mib",
    "cache_write_policy",
    "queue_partitions",
    "queue_visibility_ms",
    "queue_max_deliveries",
    "queue_max_message_bytes",
    "snapshot_mib_per_second",
    "replace_lost_after_seconds",
    "tls_dir",
    "tls_key_file",
    "auth_dir",
    "tls_mode",
    "service_account_audience",
    "oidc_issuer",
    "oidc_audience",
    "oidc_jwks",
    "audit_file",
    "audit_prefixes",
    "limit_requests_per_second",
    "limit_streams",
    "limit_sessions",
    "limit_mib_in_flight",
    "encryption_key_file",
    "elections_as_locks",
    "otlp_endpoint",
    "log",
    "log_format",
];

/// The configuration before it is checked.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Raw {
    /// The node's name.
    pub name: String,
    /// Where its data is kept.
    pub data_dir: PathBuf,
    /// Listens here for clients.
    pub client_listen: String,
    /// Listens here for peers.
    pub peer_listen: String,
    /// Listens here for health checks and metrics.
    pub http_listen: String,
    /// Where clients reach it.
    pub client_advertise: Option<String>,
    /// Where peers reach it.
    pub peer_advertise: Option<String>,
    /// The founders' peer addresses.
    #[serde(deserialize_with = "list")]
    pub initial_nodes: Vec<String>,
    /// The failure domain.
    pub zone: String,
    /// A file with the failure domain.
    pub zone_file: Option<PathBuf>,
    /// `ADVERTISED=ACTUAL` pairs.
    #[serde(deserialize_with = "list")]
    pub dial: Vec<String>,
    /// Data shards of a new cluster.
    pub shards: u32,
    /// Replicas a shard of a new cluster.
    pub replication_factor: u32,
    /// See [`super::Timing`].
    pub election_timeout_ms: u64,
    /// See [`super::Timing`].
    pub heartbeat_ms: u64,
    /// Log entries between snapshots.
    pub snapshot_entries: u64,
    /// All shards' logs on disk; 0: what is usual for the volume.
    pub log_budget_mib: u64,
    /// 0: what the container or machine has.
    pub memory_mib: u64,
    /// For lines of the cache.
    pub cache_capacity_mib: u64,
    /// Write policy of a namespace that names none: back, back-local or through.
    pub cache_write_policy: String,
    /// Partitions of a queue that names no number.
    pub queue_partitions: u32,
    /// Lease of a delivery in a queue that names none.
    pub queue_visibility_ms: u64,
    /// Attempts for a message in a queue that names no number.
    pub queue_max_deliveries: u32,
    /// Largest message: the default of queues, and the most that one may ask for.
    pub queue_max_message_bytes: u32,
    /// Snapshots sent, to all peers together.
    pub snapshot_mib_per_second: u64,
    /// 0: never.
    pub replace_lost_after_seconds: u64,
    /// A directory with `tls.crt`, `tls.key` and `ca.crt`.
    pub tls_dir: Option<PathBuf>,
    /// The node's own keys.
    pub tls_key_file: Option<PathBuf>,
    /// A directory with `rights`, and `tokens`.
    pub auth_dir: Option<PathBuf>,
    /// For moving a running cluster to TLS: accept, prefer or require.
    pub tls_mode: String,
    /// Accept tokens of Kubernetes ServiceAccounts that have this audience.
    pub service_account_audience: Option<String>,
    /// Accept tokens of this OpenID Connect issuer.
    pub oidc_issuer: Option<String>,
    /// The audience that the issuer's tokens must have.
    pub oidc_audience: Option<String>,
    /// The issuer's public keys: a file, or an https URL.
    pub oidc_jwks: Option<String>,
    /// Where the audit log goes.
    pub audit_file: Option<PathBuf>,
    /// Also audit every use of names with these prefixes.
    #[serde(deserialize_with = "list")]
    pub audit_prefixes: Vec<String>,
    /// Requests a second of one caller; 0: no limit.
    pub limit_requests_per_second: u32,
    /// Open streams of one caller.
    pub limit_streams: u32,
    /// Open sessions that one caller has opened through this node.
    pub limit_sessions: u32,
    /// Size of one caller's unanswered requests.
    pub limit_mib_in_flight: u32,
    /// Encrypt the data directory with the first key in this file.
    pub encryption_key_file: Option<PathBuf>,
    /// Show every election as an exclusive lock to clients that send no API version.
    pub elections_as_locks: bool,
    /// Send traces to this collector, by OTLP over gRPC: http://HOST:4317.
    pub otlp_endpoint: Option<String>,
    /// A tracing filter.
    pub log: String,
    /// `text` or `json`.
    pub log_format: String,
}

impl Default for Raw {
    fn default() -> Self {
        Self {
            name: "node-1".to_owned(),
            data_dir: PathBuf::from("data"),
            client_listen: "127.0.0.1:7400".to_owned(),
            peer_listen: "127.0.0.1:7401".to_owned(),
            http_listen: "127.0.0.1:7402".to_owned(),
            client_advertise: None,
            peer_advertise: None,
            initial_nodes: Vec::new(),
            zone: String::new(),
            zone_file: None,
            dial: Vec::new(),
            shards: 8,
            replication_factor: 3,
            election_timeout_ms: 1_500,
            heartbeat_ms: 250,
            snapshot_entries: 20_000,
            log_budget_mib: 0,
            memory_mib: 0,
            cache_capacity_mib: 256,
            cache_write_policy: "back".to_owned(),
            queue_partitions: DEFAULT_PARTITIONS,
            queue_visibility_ms: DEFAULT_VISIBILITY.0,
            queue_max_deliveries: DEFAULT_MAX_DELIVERIES,
            queue_max_message_bytes: DEFAULT_MESSAGE_BYTES,
            // Half of what a network of 1 Gbit/s carries.
            snapshot_mib_per_second: 64,
            replace_lost_after_seconds: 0,
            tls_dir: None,
            tls_key_file: None,
            auth_dir: None,
            tls_mode: "require".to_owned(),
            service_account_audience: None,
            oidc_issuer: None,
            oidc_audience: None,
            oidc_jwks: None,
            audit_file: None,
            audit_prefixes: Vec::new(),
            limit_requests_per_second: 0,
            limit_streams: 20_000,
            limit_sessions: 20_000,
            limit_mib_in_flight: 256,
            encryption_key_file: None,
            elections_as_locks: false,
            otlp_endpoint: None,
            log: "info,openraft=warn".to_owned(),
            log_format: "text".to_owned(),
        }
    }
}

/// Stands for this machine's name by DNS, in the values that name a node.
const HOST: &str = "{host}";
/// Stands for that name without the number at its end.
const HOST_STEM: &str = "{host-stem}";

impl Raw {
    /// Puts this machine's name in the place of `{host}`, and the name without the number at its end
    /// in the place of `{host-stem}`. Asks for it only where one of them is there.
    ///
    /// # Errors
    /// If the name is not known.
    pub(super) fn name_host(
        mut self,
        ask: impl FnOnce() -> Result<String, HostError>,
    ) -> Result<Self, HostError> {
        let mut data_dir = self.data_dir.to_str().map(str::to_owned);
        let mut values: Vec<&mut String> =
            [&mut self.name].into_iter().chain(&mut data_dir).collect();
        values.extend(&mut self.client_advertise);
        values.extend(&mut self.peer_advertise);
        values.extend(&mut self.initial_nodes);
        values.retain(|value| value.contains(HOST) || value.contains(HOST_STEM));
        if values.is_empty() {
            return Ok(self);
        }
        let host = ask()?;
        for value in values {
            *value = value.replace(HOST_STEM, stem(&host)).replace(HOST, &host);
        }
        if let Some(data_dir) = data_dir {
            self.data_dir = PathBuf::from(data_dir);
        }
        Ok(self)
    }
}

/// A list, or a text with commas.
fn list<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum Either {
        Text(String),
        List(Vec<String>),
    }
    let items = match Either::deserialize(from)? {
        Either::Text(text) => text.split(',').map(str::to_owned).collect(),
        Either::List(items) => items,
    };
    Ok(items
        .into_iter()
        .map(|item| item.trim().to_owned())
        .filter(|item| !item.is_empty())
        .collect())
}
