//! The configuration as written: every key, with its flag, help and default.
//!
//! Invariant: a key is declared once, so the file, the environment and the flags all have the same keys.

use std::path::PathBuf;

use clap::builder::{OsStringValueParser, TypedValueParser};
use lockstep_model::queue::definition::{
    DEFAULT_MAX_DELIVERIES, DEFAULT_MESSAGE_BYTES, DEFAULT_PARTITIONS, DEFAULT_VISIBILITY,
};
use serde::{Deserialize, Deserializer, Serialize};

use super::host::{HostError, stem};

/// Declares keys as `key["VALUE NAME"]: Type = default;`. The doc comment is the flag's help.
macro_rules! keys {
    ($(
        $(#[doc = $help:tt])+
        $(#[serde $serde:tt])?
        $(#[arg $arg:tt])?
        $key:ident[$value:tt]: $type:ty = $default:expr;
    )+) => {
        /// Every key that the environment may set, lower case, without the prefix.
        pub(super) const KEYS: &[&str] = &[$(stringify!($key)),+];

        /// The configuration before it is checked.
        #[derive(Clone, Debug, Serialize, Deserialize)]
        #[serde(deny_unknown_fields, default)]
        pub struct Raw {
            $($(#[doc = $help])+ $(#[serde $serde])? pub $key: $type,)+
        }

        impl Default for Raw {
            fn default() -> Self {
                Self { $($key: $default,)+ }
            }
        }

        /// The keys as flags. What is not given is not set here.
        #[derive(Clone, Debug, Default, Serialize, clap::Args)]
        pub struct Flags {
            /// A TOML file with the keys below (with underscores). Every key can also be set in the
            /// environment as `LOCKSTEP_<KEY>`, and as a flag, which is the strongest.
            #[arg(long, value_name = "FILE", env = "LOCKSTEP_CONFIG", value_parser = maybe_empty_path())]
            #[serde(skip)]
            pub config: Option<PathBuf>,
            $(
                $(#[doc = $help])+
                #[arg(long, value_name = $value)]
                $(#[arg $arg])?
                #[serde(skip_serializing_if = "Option::is_none")]
                pub $key: Option<<$type as Setting>::Flag>,
            )+
        }
    };
}

keys! {
    /// The node's name: unique in the cluster.
    name["NAME"]: String = "node-1".to_owned();
    /// Where its data is kept [default: data]
    data_dir["DIR"]: PathBuf = PathBuf::from("data");
    /// Where to listen for clients [default: 127.0.0.1:7400]
    client_listen["IP:PORT"]: String = "127.0.0.1:7400".to_owned();
    /// Where to listen for peers [default: 127.0.0.1:7401]
    peer_listen["IP:PORT"]: String = "127.0.0.1:7401".to_owned();
    /// Where to listen for health checks and metrics [default: 127.0.0.1:7402]
    http_listen["IP:PORT"]: String = "127.0.0.1:7402".to_owned();
    /// Where to listen for Amazon SQS clients [default: off]
    sqs_listen["IP:PORT"]: Option<String> = None;
    /// Where to listen for Redis clients [default: off]
    redis_listen["IP:PORT"]: Option<String> = None;
    /// Where clients reach this node [default: client-listen]
    client_advertise["HOST:PORT"]: Option<String> = None;
    /// Where peers reach this node [default: peer-listen]
    peer_advertise["HOST:PORT"]: Option<String> = None;
    /// The peer addresses of all founding nodes, comma-separated. The same on each: the cluster is
    /// founded when all of them are reachable and empty. A node that is not among them, or is empty
    /// when the others have a cluster, joins it through them [default: this node alone]
    #[serde(deserialize_with = "list")]
    initial_nodes["HOST:PORT,..."]: Vec<String> = Vec::new();
    /// The failure domain of this node.
    zone["ZONE"]: String = String::new();
    /// A file to read the zone from if none is given. It may be written after the start.
    zone_file["FILE"]: Option<PathBuf> = None;
    /// The machine that this node runs on, if several nodes may share one.
    machine["NAME"]: String = String::new();
    /// A file to read the machine from if none is given. It may be written after the start.
    machine_file["FILE"]: Option<PathBuf> = None;
    /// Set by the operator: a file in which it says what it knows of the pod's volume.
    volume_file["FILE"]: Option<PathBuf> = None;
    /// Set by the operator: the unique id of the pod, which that file has to name.
    pod_uid["UID"]: String = String::new();
    /// Dial ACTUAL for a peer that advertises ADVERTISED, comma-separated: for address translation
    /// and for putting links under test.
    #[serde(deserialize_with = "list")]
    dial["ADVERTISED=ACTUAL,..."]: Vec<String> = Vec::new();
    /// Data shards of a cluster that this node founds; cannot change later [default: 8]
    shards["SHARDS"]: u32 = 8;
    /// How many of those shards keep locks and sessions; cannot change later [default: 0, which
    /// means one for every three initial nodes]
    lock_shards["N"]: u32 = 0;
    /// Replicas of each shard of a cluster that this node founds: 1, 3 or 5 [default: 3]
    replication_factor["REPLICATION_FACTOR"]: u32 = 3;
    /// A follower that hears nothing for 0.7 to 1 times this stands for election [default: 1500]
    election_timeout_ms["MS"]: u64 = 1_500;
    /// How often an idle leader is heard [default: 250]
    heartbeat_ms["MS"]: u64 = 250;
    /// Log entries between two snapshots of a shard [default: 20000]
    snapshot_entries["N"]: u64 = 20_000;
    /// Most that the logs of all of this node's shards may have on disk, at most a quarter of the volume; 0:
    /// a quarter, at most 1024 [default: 0]
    log_budget_mib["MIB"]: u64 = 0;
    /// Memory that this node may use; 0: what its container or machine has [default: 0]
    memory_mib["MIB"]: u64 = 0;
    /// Memory for the cache's lines on this node [default: 256]
    cache_capacity_mib["MIB"]: u64 = 256;
    /// Write policy of a namespace that names none: back, back-local or through [default: back]
    cache_write_policy["POLICY"]: String = "back".to_owned();
    /// Partitions of a queue that names no number [default: 4]
    queue_partitions["N"]: u32 = DEFAULT_PARTITIONS;
    /// Lease of a delivery in a queue that names none [default: 30000]
    queue_visibility_ms["MS"]: u64 = DEFAULT_VISIBILITY.0;
    /// Attempts for a message in a queue that names no number [default: 16]
    queue_max_deliveries["N"]: u32 = DEFAULT_MAX_DELIVERIES;
    /// Largest message: the default of queues, and the most that one may ask for [default: 1048576]
    queue_max_message_bytes["BYTES"]: u32 = DEFAULT_MESSAGE_BYTES;
    // Half of what a network of 1 Gbit/s carries.
    /// Bandwidth for sending snapshots to all other nodes together [default: 64]
    snapshot_mib_per_second["MIB"]: u64 = 64;
    /// How fast the scrub reads this node's data to find damage; faster if a pass would take more than 12 hours
    /// [default: 2]
    scrub_mib_per_second["MIB"]: u64 = 2;
    /// A node that has not answered for so long is declared lost and its replicas are replaced; 0: only
    /// on an operator's word [default: 0]
    replace_lost_after_seconds["SECONDS"]: u64 = 0;
    /// Speak TLS on every port, with tls.crt, tls.key and ca.crt of this directory. New ones are taken without a
    /// restart [default: plain text]
    tls_dir["DIR"]: Option<PathBuf> = None;
    /// The node's own keys, as `keygen` writes them. The node waits until one of them has a certificate.
    tls_key_file["FILE"]: Option<PathBuf> = None;
    /// Ask clients who they are, and let them do what the file `rights` of this directory allows. Who they are is told
    /// by their certificates, or by tokens whose hashes are in the file `tokens` [default: everybody may do everything]
    auth_dir["DIR"]: Option<PathBuf> = None;
    /// Found a new cluster although this node listens beyond loopback without TLS or without users [default: false]
    #[arg(num_args = 0..=1, default_missing_value = "true")]
    insecure["BOOL"]: bool = false;
    /// Without auth_dir: more host names that the HTTP and SQS ports answer to; *.DOMAIN stands for all in a domain.
    #[serde(deserialize_with = "list")]
    allowed_hosts["HOST,..."]: Vec<String> = Vec::new();
    /// For moving a running cluster to TLS: accept, prefer or require. With mesh, peers need TLS and clients do not
    /// [default: require]
    tls_mode["MODE"]: String = "require".to_owned();
    /// Accept tokens of Kubernetes ServiceAccounts that have this audience.
    service_account_audience["AUDIENCE"]: Option<String> = None;
    /// Accept tokens of this OpenID Connect issuer.
    oidc_issuer["ISSUER"]: Option<String> = None;
    /// The audience that the issuer's tokens must have.
    oidc_audience["AUDIENCE"]: Option<String> = None;
    /// The issuer's public keys: a file, or an https URL.
    oidc_jwks["FILE|URL"]: Option<String> = None;
    /// The claim that lists a caller's groups: a name, or a JSON pointer [default: groups]
    oidc_groups_claim["CLAIM"]: String = "groups".to_owned();
    /// Where the audit log goes [default: standard output]
    audit_file["FILE"]: Option<PathBuf> = None;
    /// Also audit every use of names with these prefixes.
    #[serde(deserialize_with = "list")]
    audit_prefixes["PREFIX,..."]: Vec<String> = Vec::new();
    /// Requests a second of one caller; 0: no limit [default: 0]
    limit_requests_per_second["N"]: u32 = 0;
    /// Open streams of one caller [default: 20000]
    limit_streams["N"]: u32 = 20_000;
    /// Open sessions that one caller has opened through this node [default: 20000]
    limit_sessions["N"]: u32 = 20_000;
    /// Size of one caller's unanswered requests [default: 256]
    limit_mib_in_flight["MIB"]: u32 = 256;
    /// Let this node's certificate join the cluster again after the node was removed [default: false]
    may_rejoin["BOOL"]: bool = false;
    /// Encrypt the data directory with the first key in this file.
    encryption_key_file["FILE"]: Option<PathBuf> = None;
    /// Demand the right `admin` of a caller that creates a queue or a namespace by `declare`, by SQS's CreateQueue, or by
    /// the first write to a Redis database [default: false]
    declare_needs_admin["BOOL"]: bool = false;
    /// Requests that take so long are kept in the slow log, and scripts that run for a tenth of it [default: 100]
    slow_request_ms["MS"]: u64 = 100;
    /// Send traces to this collector, by OTLP over gRPC: http://HOST:4317, or https:// for TLS.
    otlp_endpoint["URL"]: Option<String> = None;
    /// What to log: a filter such as info,lockstep_node=debug [default: info,openraft=warn]
    log["FILTER"]: String = "info,openraft=warn".to_owned();
    /// How to log: text or json [default: text]
    log_format["LOG_FORMAT"]: String = "text".to_owned();
}

/// The type of a key.
pub trait Setting {
    /// What its flag takes.
    type Flag;
}

macro_rules! settings {
    ($($type:ty => $flag:ty),+) => {
        $(impl Setting for $type { type Flag = $flag; })+
    };
}

settings! {
    bool => bool, u32 => u32, u64 => u64, String => String, PathBuf => PathBuf,
    Option<String> => String, Option<PathBuf> => PathBuf, Vec<String> => String
}

/// Parses a path that a variable may give. It may be empty, which is how deployments leave a variable out.
pub(crate) fn maybe_empty_path() -> impl TypedValueParser<Value = PathBuf> {
    OsStringValueParser::new().map(PathBuf::from)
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
