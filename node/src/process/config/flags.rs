//! The configuration on the command line.
//!
//! Invariant: every key has a flag of the same name.

use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};
use serde::Serialize;

/// Parses a path that a variable may give. It may be empty, which is how deployments leave a variable out.
pub(crate) fn maybe_empty_path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
}

/// The keys as flags. What is not given is not set here.
#[derive(Clone, Debug, Default, Serialize, clap::Args)]
pub struct Flags {
    /// A TOML file with the keys below (with underscores). Every key can also be set in the
    /// environment as `LOCKSTEP_<KEY>`, and as a flag, which is the strongest.
    #[arg(long, value_name = "FILE", env = "LOCKSTEP_CONFIG", value_parser = maybe_empty_path())]
    #[serde(skip)]
    pub config: Option<PathBuf>,
    /// The node's name: unique in the cluster.
    #[arg(long)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// Where its data is kept [default: data]
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data_dir: Option<PathBuf>,
    /// Where to listen for clients [default: 127.0.0.1:7400]
    #[arg(long, value_name = "IP:PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_listen: Option<String>,
    /// Where to listen for peers [default: 127.0.0.1:7401]
    #[arg(long, value_name = "IP:PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_listen: Option<String>,
    /// Where to listen for health checks and metrics [default: 127.0.0.1:7402]
    #[arg(long, value_name = "IP:PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_listen: Option<String>,
    /// Where clients reach this node [default: client-listen]
    #[arg(long, value_name = "HOST:PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_advertise: Option<String>,
    /// Where peers reach this node [default: peer-listen]
    #[arg(long, value_name = "HOST:PORT")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer_advertise: Option<String>,
    /// The peer addresses of all founding nodes, comma-separated. The same on each: the cluster is
    /// founded when all of them are reachable and empty. A node that is not among them, or is empty
    /// when the others have a cluster, joins it through them [default: this node alone]
    #[arg(long, value_name = "HOST:PORT,...")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initial_nodes: Option<String>,
    /// The failure domain of this node.
    #[arg(long)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone: Option<String>,
    /// A file to read the zone from if none is given. It may be written after the start.
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub zone_file: Option<PathBuf>,
    /// Dial ACTUAL for a peer that advertises ADVERTISED, comma-separated: for address translation
    /// and for putting links under test.
    #[arg(long, value_name = "ADVERTISED=ACTUAL,...")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dial: Option<String>,
    /// Data shards of a cluster that this node founds; cannot change later [default: 8]
    #[arg(long)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<u32>,
    /// Replicas of each shard of a cluster that this node founds: 1, 3 or 5 [default: 3]
    #[arg(long)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replication_factor: Option<u32>,
    /// A follower that hears nothing for 0.7 to 1 times this stands for election [default: 1500]
    #[arg(long, value_name = "MS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub election_timeout_ms: Option<u64>,
    /// How often an idle leader is heard [default: 250]
    #[arg(long, value_name = "MS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub heartbeat_ms: Option<u64>,
    /// Log entries between two snapshots of a shard [default: 20000]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_entries: Option<u64>,
    /// Most that the logs of all of this node's shards may have on disk, at most a quarter of the volume; 0:
    /// a quarter, at most 1024 [default: 0]
    #[arg(long, value_name = "MIB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_budget_mib: Option<u64>,
    /// Memory that this node may use; 0: what its container or machine has [default: 0]
    #[arg(long, value_name = "MIB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_mib: Option<u64>,
    /// Memory for the cache's lines on this node [default: 256]
    #[arg(long, value_name = "MIB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache_capacity_mib: Option<u64>,
    /// Write policy of a namespace that names none: back, back-local or through [default: back]
    #[arg(long, value_name = "POLICY")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cache_write_policy: Option<String>,
    /// Partitions of a queue that names no number [default: 4]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_partitions: Option<u32>,
    /// Lease of a delivery in a queue that names none [default: 30000]
    #[arg(long, value_name = "MS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_visibility_ms: Option<u64>,
    /// Attempts for a message in a queue that names no number [default: 16]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_max_deliveries: Option<u32>,
    /// Largest message: the default of queues, and the most that one may ask for [default: 1048576]
    #[arg(long, value_name = "BYTES")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue_max_message_bytes: Option<u32>,
    /// Bandwidth for sending snapshots to all other nodes together [default: 64]
    #[arg(long, value_name = "MIB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_mib_per_second: Option<u64>,
    /// A node that has not answered for so long is declared lost and its replicas are replaced; 0: only
    /// on an operator's word [default: 0]
    #[arg(long, value_name = "SECONDS")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replace_lost_after_seconds: Option<u64>,
    /// Speak TLS on every port, with tls.crt, tls.key and ca.crt of this directory. New ones are taken without a
    /// restart [default: plain text]
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_dir: Option<PathBuf>,
    /// The node's own keys, as `keygen` writes them. The node waits until one of them has a certificate.
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_key_file: Option<PathBuf>,
    /// Ask clients who they are, and let them do what the file `rights` of this directory allows. Who they are is told
    /// by their certificates, or by tokens whose hashes are in the file `tokens` [default: everybody may do everything]
    #[arg(long, value_name = "DIR")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub auth_dir: Option<PathBuf>,
    /// For moving a running cluster to TLS: accept, prefer or require [default: require]
    #[arg(long, value_name = "MODE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_mode: Option<String>,
    /// Accept tokens of Kubernetes ServiceAccounts that have this audience.
    #[arg(long, value_name = "AUDIENCE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service_account_audience: Option<String>,
    /// Accept tokens of this OpenID Connect issuer.
    #[arg(long, value_name = "ISSUER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_issuer: Option<String>,
    /// The audience that the issuer's tokens must have.
    #[arg(long, value_name = "AUDIENCE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_audience: Option<String>,
    /// The issuer's public keys: a file, or an https URL.
    #[arg(long, value_name = "FILE|URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub oidc_jwks: Option<String>,
    /// Where the audit log goes [default: standard output]
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_file: Option<PathBuf>,
    /// Also audit every use of names with these prefixes.
    #[arg(long, value_name = "PREFIX,...")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub audit_prefixes: Option<String>,
    /// Requests a second of one caller; 0: no limit [default: 0]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_requests_per_second: Option<u32>,
    /// Open streams of one caller [default: 20000]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_streams: Option<u32>,
    /// Open sessions that one caller has opened through this node [default: 20000]
    #[arg(long, value_name = "N")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_sessions: Option<u32>,
    /// Size of one caller's unanswered requests [default: 256]
    #[arg(long, value_name = "MIB")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub limit_mib_in_flight: Option<u32>,
    /// Encrypt the data directory with the first key in this file.
    #[arg(long, value_name = "FILE")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encryption_key_file: Option<PathBuf>,
    /// Show every election as an exclusive lock to clients that send no API version, so that observers of the first
    /// release see every leader [default: false]
    #[arg(long, value_name = "BOOL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub elections_as_locks: Option<bool>,
    /// Send traces to this collector, by OTLP over gRPC: http://HOST:4317.
    #[arg(long, value_name = "URL")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otlp_endpoint: Option<String>,
    /// What to log: a filter such as info,lockstep_node=debug [default: info,openraft=warn]
    #[arg(long, value_name = "FILTER")]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    /// How to log: text or json [default: text]
    #[arg(long)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log_format: Option<String>,
}
