//! The node's configuration: defaults < file < environment (`LOCKSTEP_...`) < flags.
//!
//! Invariant: a [`Config`] is valid. It is checked once, and all problems are reported together,
//! each with its key and the remedy.

use std::{collections::BTreeMap, fmt, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use lockstep_model::{
    Millis,
    queue::definition::{
        DEFAULT_MESSAGE_BYTES, MAX_MAX_DELIVERIES, MAX_PARTITIONS, MAX_VISIBILITY, MIN_VISIBILITY,
    },
    text::excerpt,
};
use lockstep_proto::cache::v1::WritePolicy;

mod allowed_hosts;
mod dev;
mod environment;
mod health_target;
mod host;
mod queue_defaults;
mod raw;
mod security;
mod sources;

pub use allowed_hosts::AllowedHosts;
pub use dev::{DevSockets, for_dev};
pub use environment::Environment;
pub use health_target::{HealthTarget, health_target};
pub use host::HostError;
pub use queue_defaults::QueueDefaults;
pub(crate) use raw::maybe_empty_path;
pub use raw::{Flags, Raw};
pub use security::{AuthConfig, CallerLimits, OidcConfig, TlsMode, Unprotected};

/// Shortest election timeout: below it, a busy machine holds elections all day.
const MIN_ELECTION_TIMEOUT_MS: u64 = 300;
/// Longest election timeout: nobody wants to wait longer for a leader.
const MAX_ELECTION_TIMEOUT_MS: u64 = 60_000;
/// Shortest time after which a silent node is declared lost: a restart takes less.
const MIN_REPLACE_LOST_AFTER_SECONDS: u64 = 10;
/// Longest time after which a silent node is declared lost: a week; who wants longer means never.
const MAX_REPLACE_LOST_AFTER_SECONDS: u64 = 604_800;
/// Fastest that snapshots may be sent: as good as without a limit.
const MAX_SNAPSHOT_MIB_PER_SECOND: u64 = 65_536;
/// More than the one thread of the scrub can read.
const MAX_SCRUB_MIB_PER_SECOND: u64 = 1_024;
/// Greatest threshold of the slow log: an hour, which no request takes.
const MAX_SLOW_MS: u64 = 3_600_000;
/// Least room for logs: a few of the largest batches for each of some shards.
const MIN_LOG_BUDGET_MIB: u64 = 16;
/// Most room for logs: a tebibyte, which takes hours to apply again.
const MAX_LOG_BUDGET_MIB: u64 = 1 << 20;
/// Least memory: what an empty node uses is half of it.
const MIN_MEMORY_MIB: u64 = 128;
/// Most memory: 16 TiB, more than machines have.
const MAX_MEMORY_MIB: u64 = 1 << 24;
/// Most memory for the cache: 16 TiB, more than machines have.
const MAX_CACHE_MIB: u64 = 1 << 24;
/// Most data shards: each costs memory and heartbeats on every node that holds it.
const MAX_SHARDS: u32 = 1_024;

/// A valid configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// The node's name: unique in the cluster, for people.
    pub name: String,
    /// Where its data is kept.
    pub data_dir: PathBuf,
    /// Listens here for clients (gRPC).
    pub client_listen: SocketAddr,
    /// Listens here for peers (gRPC).
    pub peer_listen: SocketAddr,
    /// Listens here for health checks and metrics (HTTP).
    pub http_listen: SocketAddr,
    /// Listens here for Amazon SQS clients; none: off.
    pub sqs_listen: Option<SocketAddr>,
    /// Listens here for Redis clients; none: off.
    pub redis_listen: Option<SocketAddr>,
    /// Where clients reach it.
    pub client_advertise: String,
    /// Where peers reach it.
    pub peer_advertise: String,
    /// The founders' peer addresses, sorted. A node whose own is not among them joins through them.
    pub initial_nodes: Vec<String>,
    /// The failure domain that it is in.
    pub zone: String,
    /// The file with the failure domain, read if `zone` is empty.
    pub zone_file: Option<PathBuf>,
    /// The machine that it runs on.
    pub machine: String,
    /// The file with the machine's name, read if `machine` is empty.
    pub machine_file: Option<PathBuf>,
    /// The file with the operator's testimony about the volume.
    pub volume_file: Option<PathBuf>,
    /// The pod that this testimony has to name.
    pub pod_uid: String,
    /// Peer addresses to dial in place of advertised ones.
    pub dial: BTreeMap<String, String>,
    /// Data shards of a cluster that this node founds.
    pub shards: u32,
    /// How many of them keep locks and sessions, if the owner has chosen.
    pub lock_shards: Option<u32>,
    /// Replicas a shard of a cluster that this node founds.
    pub replication_factor: u32,
    /// Raft timing.
    pub timing: Timing,
    /// Log entries between two snapshots of a shard.
    pub snapshot_entries: u64,
    /// Most bytes that the logs of all of its shards may have on disk; none: what is usual for the volume.
    pub log_budget: Option<u64>,
    /// Bytes of memory that it may use; none: what its container or machine has.
    pub memory: Option<u64>,
    /// Most bytes of the cache's lines on this node.
    pub cache_bytes: usize,
    /// The write policy of a namespace that names none.
    pub cache_write_policy: WritePolicy,
    /// The settings of a queue that names none.
    pub queue_defaults: QueueDefaults,
    /// Most bytes of snapshots that this node sends in a second, to all peers together.
    pub snapshot_bytes_per_second: u64,
    /// Bytes that the scrub reads in a second, unless there is too much data for that.
    pub scrub_bytes_per_second: u64,
    /// A node that has not answered for so long is declared lost; none: only an operator does that.
    pub replace_lost_after: Option<Duration>,
    /// The certificates; none: plain text on every port.
    pub tls_dir: Option<PathBuf>,
    /// The node's own keys, if they are not beside its certificate.
    pub tls_key_file: Option<PathBuf>,
    /// Who may do what; none: everybody may do everything.
    pub auth: Option<AuthConfig>,
    /// The owner lets it found a cluster that the network can reach without TLS or users.
    pub insecure: bool,
    /// Whether plain text is still spoken beside TLS.
    pub tls_mode: TlsMode,
    /// The node's certificate may join the cluster again after the node was removed.
    pub may_rejoin: bool,
    /// The keys of the data directory; none: it is not encrypted.
    pub encryption_key_file: Option<PathBuf>,
    /// More host names that a node without authentication answers to.
    pub allowed_hosts: AllowedHosts,
    /// Only a caller with the right `admin` creates a queue or a namespace by declaring or using it.
    pub declare_needs_admin: bool,
    /// Requests that take so long are kept in the slow log.
    pub slow_request: Duration,
    /// Where traces go; none: there are none.
    pub otlp_endpoint: Option<String>,
    /// What to log: a tracing filter.
    pub log: String,
    /// How to log.
    pub log_format: LogFormat,
    /// Set only by `lockstep-node dev`, whose node also lets tests expire sessions and leases.
    pub dev: Option<Arc<DevSockets>>,
}

/// Raft timing. One knob each, from which openraft's are derived.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    /// A follower that has heard nothing for 0.7 to 1 times this stands for election.
    pub election_timeout: Duration,
    /// How often a leader that has nothing to say is heard.
    pub heartbeat: Duration,
}

impl Timing {
    /// How long an acknowledged leader is safe from being replaced: half the election timeout.
    /// openraft adds its randomised timer (0.4 to 1 times the lease) to this before a follower
    /// stands, which gives the 0.7 to 1 promised above.
    #[must_use]
    pub fn leader_lease(&self) -> Duration {
        self.election_timeout / 2
    }

    /// How much of its lease a leader relies on: a twentieth less than its followers grant, so that
    /// clocks whose rates differ by 5 % do no harm.
    #[must_use]
    pub fn relied_lease(&self) -> Duration {
        self.leader_lease() * 19 / 20
    }
}

/// How log lines look.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    Text,
    /// For machines: one JSON object a line.
    Json,
}

/// Why there is no configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// A source could not be read, or has unknown keys or values of the wrong type; all that is wrong.
    #[error("the configuration cannot be read:{}", list(.0))]
    Unreadable(Vec<String>),
    /// A value names this machine by a placeholder, and its name is not known.
    #[error("{{host}} in the configuration cannot be replaced: {0}")]
    Host(#[from] HostError),
    /// Values are out of bounds; all of them.
    #[error("the configuration is not valid:{}", list(.0))]
    Invalid(Vec<Problem>),
}

/// One value that is not right.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The key, as in the file; `LOCKSTEP_` and upper case in the environment.
    pub key: &'static str,
    /// What is wrong and what would be right.
    pub remedy: String,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.remedy)
    }
}

/// One line for each mistake, whatever it quotes.
fn list(mistakes: &[impl ToString]) -> String {
    let lines = mistakes.iter().map(|it| excerpt(&it.to_string()));
    lines.fold(String::new(), |all, line| all + "\n  " + &line)
}

/// Reads and checks the configuration. If it has placeholders, asks DNS for this machine's name.
///
/// # Errors
/// If a source cannot be read, or with every value that is not right.
pub fn load(flags: &Flags) -> Result<Config, ConfigError> {
    let (raw, mut mistakes) = sources::read(flags).map_err(ConfigError::Unreadable)?;
    let named = raw.name_host(host::name).map_err(ConfigError::from);
    let checked = named.and_then(|raw| Checker::default().check(raw));
    if mistakes.is_empty() {
        return checked;
    }
    if let Err(ConfigError::Invalid(problems)) = checked {
        mistakes.extend(problems.iter().map(Problem::to_string));
    }
    Err(ConfigError::Unreadable(mistakes))
}

/// Collects problems while it converts.
#[derive(Default)]
struct Checker {
    problems: Vec<Problem>,
    /// The listen addresses so far, with their keys.
    listeners: Vec<(&'static str, SocketAddr)>,
}

const fn timing(raw: &Raw) -> Timing {
    Timing {
        election_timeout: Duration::from_millis(raw.election_timeout_ms),
        heartbeat: Duration::from_millis(raw.heartbeat_ms),
    }
}

/// 0 stands for a setting that is off, or left to the node.
fn unless_zero(number: u64) -> Option<u64> {
    Some(number).filter(|number| *number != 0)
}

impl Checker {
    fn check(mut self, raw: Raw) -> Result<Config, ConfigError> {
        self.bounds(&raw);
        let (auth, tls_mode) = (self.auth(&raw), self.tls(&raw));
        let queue_defaults = self.queue_defaults(&raw);
        let cache_write_policy = self.write_policy(&raw.cache_write_policy);
        let timing = timing(&raw);
        let client_listen = self.listen("client_listen", &raw.client_listen);
        let peer_listen = self.listen("peer_listen", &raw.peer_listen);
        let http_listen = self.listen("http_listen", &raw.http_listen);
        let sqs_listen = self.optional_listen("sqs_listen", raw.sqs_listen.as_deref());
        let redis_listen = self.optional_listen("redis_listen", raw.redis_listen.as_deref());
        let client_advertise =
            self.advertise("client_advertise", raw.client_advertise, client_listen);
        let peer_advertise = self.advertise("peer_advertise", raw.peer_advertise, peer_listen);
        let initial_nodes =
            self.initial_nodes(raw.initial_nodes, &peer_advertise, raw.replication_factor);
        let allowed_hosts = self.allowed_hosts(&raw.allowed_hosts);
        let (dial, log_format) = (self.dial(&raw.dial), self.log_format(&raw.log_format));
        if !self.problems.is_empty() {
            return Err(ConfigError::Invalid(self.problems));
        }
        Ok(Config {
            name: raw.name,
            data_dir: raw.data_dir,
            client_listen,
            peer_listen,
            http_listen,
            sqs_listen,
            redis_listen,
            client_advertise,
            peer_advertise,
            initial_nodes,
            zone: raw.zone,
            zone_file: raw.zone_file,
            machine: raw.machine,
            machine_file: raw.machine_file,
            volume_file: raw.volume_file,
            pod_uid: raw.pod_uid,
            dial,
            shards: raw.shards,
            lock_shards: Some(raw.lock_shards).filter(|count| *count != 0),
            replication_factor: raw.replication_factor,
            timing,
            snapshot_entries: raw.snapshot_entries,
            log_budget: unless_zero(raw.log_budget_mib << 20),
            memory: unless_zero(raw.memory_mib << 20),
            // At most MAX_CACHE_MIB.
            cache_bytes: usize::try_from(raw.cache_capacity_mib << 20).unwrap_or(usize::MAX),
            cache_write_policy,
            queue_defaults,
            snapshot_bytes_per_second: raw.snapshot_mib_per_second << 20,
            scrub_bytes_per_second: raw.scrub_mib_per_second << 20,
            replace_lost_after: unless_zero(raw.replace_lost_after_seconds)
                .map(Duration::from_secs),
            tls_dir: raw.tls_dir,
            tls_key_file: raw.tls_key_file,
            auth,
            insecure: raw.insecure,
            tls_mode,
            may_rejoin: raw.may_rejoin,
            allowed_hosts,
            encryption_key_file: raw.encryption_key_file,
            declare_needs_admin: raw.declare_needs_admin,
            slow_request: Duration::from_millis(raw.slow_request_ms),
            otlp_endpoint: raw.otlp_endpoint,
            log: raw.log,
            log_format,
            dev: None,
        })
    }

    fn bounds(&mut self, raw: &Raw) {
        self.bound("shards", u64::from(raw.shards), 1, u64::from(MAX_SHARDS));
        if raw.lock_shards > raw.shards {
            let message = format!("must be at most shards, which is {}", raw.shards);
            self.problem("lock_shards", message);
        }
        if ![1, 3, 5].contains(&raw.replication_factor) {
            self.problem("replication_factor", "must be 1, 3 or 5".to_owned());
        }
        self.bound(
            "election_timeout_ms",
            raw.election_timeout_ms,
            MIN_ELECTION_TIMEOUT_MS,
            MAX_ELECTION_TIMEOUT_MS,
        );
        self.bound(
            "heartbeat_ms",
            raw.heartbeat_ms,
            10,
            (raw.election_timeout_ms / 5).max(10),
        );
        self.bound("snapshot_entries", raw.snapshot_entries, 10, 10_000_000);
        if raw.log_budget_mib != 0 {
            self.bound(
                "log_budget_mib",
                raw.log_budget_mib,
                MIN_LOG_BUDGET_MIB,
                MAX_LOG_BUDGET_MIB,
            );
        }
        if raw.memory_mib != 0 {
            self.bound("memory_mib", raw.memory_mib, MIN_MEMORY_MIB, MAX_MEMORY_MIB);
        }
        self.bound(
            "cache_capacity_mib",
            raw.cache_capacity_mib,
            1,
            MAX_CACHE_MIB,
        );
        self.bound(
            "snapshot_mib_per_second",
            raw.snapshot_mib_per_second,
            1,
            MAX_SNAPSHOT_MIB_PER_SECOND,
        );
        let scrub = raw.scrub_mib_per_second;
        self.bound("scrub_mib_per_second", scrub, 1, MAX_SCRUB_MIB_PER_SECOND);
        self.bound("slow_request_ms", raw.slow_request_ms, 0, MAX_SLOW_MS);
        if raw.replace_lost_after_seconds != 0 {
            self.bound(
                "replace_lost_after_seconds",
                raw.replace_lost_after_seconds,
                MIN_REPLACE_LOST_AFTER_SECONDS,
                MAX_REPLACE_LOST_AFTER_SECONDS,
            );
        }
        self.length("name", &raw.name, 1, 253);
        self.length("zone", &raw.zone, 0, 64);
        self.length("machine", &raw.machine, 0, 253);
    }

    fn queue_defaults(&mut self, raw: &Raw) -> QueueDefaults {
        let (shortest, longest) = (MIN_VISIBILITY.0, MAX_VISIBILITY.0);
        let visibility = raw.queue_visibility_ms;
        self.bound("queue_visibility_ms", visibility, shortest, longest);
        let mut count = |key, value: u32, most: u32| {
            self.bound(key, value.into(), 1, most.into());
            value
        };
        QueueDefaults {
            partitions: count("queue_partitions", raw.queue_partitions, MAX_PARTITIONS),
            visibility: Millis(visibility),
            max_deliveries: count(
                "queue_max_deliveries",
                raw.queue_max_deliveries,
                MAX_MAX_DELIVERIES,
            ),
            max_message_bytes: count(
                "queue_max_message_bytes",
                raw.queue_max_message_bytes,
                DEFAULT_MESSAGE_BYTES,
            ),
        }
    }

    fn write_policy(&mut self, name: &str) -> WritePolicy {
        match name {
            "back" => WritePolicy::Back,
            "back-local" => WritePolicy::BackLocal,
            "through" => WritePolicy::Through,
            other => {
                let remedy = format!("is {other:?}; must be back, back-local or through");
                self.problem("cache_write_policy", remedy);
                WritePolicy::Back
            }
        }
    }

    fn log_format(&mut self, name: &str) -> LogFormat {
        match name {
            "json" => LogFormat::Json,
            "text" => LogFormat::Text,
            other => {
                self.problem("log_format", format!("is {other:?}; must be text or json"));
                LogFormat::Text
            }
        }
    }

    fn problem(&mut self, key: &'static str, remedy: String) {
        self.problems.push(Problem { key, remedy });
    }

    fn bound(&mut self, key: &'static str, value: u64, least: u64, most: u64) {
        if !(least..=most).contains(&value) {
            self.problem(key, format!("is {value}; must be {least} to {most}"));
        }
    }

    fn length(&mut self, key: &'static str, value: &str, least: usize, most: usize) {
        if !(least..=most).contains(&value.len()) {
            self.problem(
                key,
                format!("has {} bytes; must have {least} to {most}", value.len()),
            );
        }
    }

    fn listen(&mut self, key: &'static str, value: &str) -> SocketAddr {
        let address = value.parse().unwrap_or_else(|_| {
            self.problem(
                key,
                format!("is {value:?}; must be IP:PORT, such as 0.0.0.0:7400"),
            );
            SocketAddr::from(([127, 0, 0, 1], 0))
        });
        let clash = self.listeners.iter().find(|(_, other)| {
            let is_any = address.ip().is_unspecified() || other.ip().is_unspecified();
            let overlaps =
                address.ip() == other.ip() || is_any && address.is_ipv4() == other.is_ipv4();
            // Port 0 asks for any free port.
            overlaps && address.port() == other.port() && address.port() != 0
        });
        if let Some((other, _)) = clash {
            let remedy = format!("is {value:?}; {other} has that port, so choose another");
            self.problem(key, remedy);
        }
        self.listeners.push((key, address));
        address
    }

    fn optional_listen(&mut self, key: &'static str, value: Option<&str>) -> Option<SocketAddr> {
        value.map(|value| self.listen(key, value))
    }

    fn advertise(
        &mut self,
        key: &'static str,
        value: Option<String>,
        listen: SocketAddr,
    ) -> String {
        let Some(value) = value else {
            if listen.ip().is_unspecified() {
                self.problem(
                    key,
                    format!("must be set to HOST:PORT, because {listen} is not a routable address"),
                );
            }
            return listen.to_string();
        };
        self.address(key, &value);
        value
    }

    fn address(&mut self, key: &'static str, value: &str) {
        if value.contains("://") {
            let remedy = format!("has {value:?}; must be HOST:PORT, without a scheme");
            return self.problem(key, remedy);
        }
        let parts = value.rsplit_once(':');
        let host = parts.map_or("", |(host, _)| host);
        if host.contains(':') && !(host.starts_with('[') && host.ends_with(']')) {
            let remedy = format!("has {value:?}; an IPv6 address has brackets, as in [::1]:7400");
            return self.problem(key, remedy);
        }
        let is_port = |port: &str| port.parse::<u16>().is_ok_and(|port| port != 0);
        let good = value.len() <= 512
            && !host.is_empty()
            && !host.contains(|c: char| c == '/' || c.is_whitespace())
            && parts.is_some_and(|(_, port)| is_port(port));
        if !good {
            self.problem(key, format!("has {value:?}; must be HOST:PORT"));
        }
    }

    fn initial_nodes(&mut self, mut nodes: Vec<String>, own: &str, factor: u32) -> Vec<String> {
        const KEY: &str = "initial_nodes";
        if nodes.is_empty() {
            nodes.push(own.to_owned());
        }
        nodes.sort();
        nodes.dedup();
        for node in &nodes {
            self.address(KEY, node);
        }
        if nodes.len() < usize::try_from(factor).unwrap_or(usize::MAX) {
            self.problem(
                KEY,
                format!(
                    "names {} nodes; replication_factor {factor} needs at least as many",
                    nodes.len()
                ),
            );
        }
        nodes
    }

    fn dial(&mut self, pairs: &[String]) -> BTreeMap<String, String> {
        let mut dial = BTreeMap::new();
        for pair in pairs {
            match pair.split_once('=') {
                Some((advertised, actual)) => {
                    self.address("dial", advertised);
                    self.address("dial", actual);
                    dial.insert(advertised.to_owned(), actual.to_owned());
                }
                None => self.problem(
                    "dial",
                    format!("has {pair:?}; must be ADVERTISED=ACTUAL pairs"),
                ),
            }
        }
        dial
    }
}

#[cfg(test)]
mod tests;
