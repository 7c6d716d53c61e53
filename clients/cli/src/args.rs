//! The command line.
//!
//! Invariant: every option says its default and its unit.

mod accounts;
mod cache;
mod certs;
mod lock;
mod queue;
mod quota;
mod run;
mod schedule;
mod size;
mod topic;
mod upgrade;

use std::{path::PathBuf, time::Duration};

use clap::{Command, Parser, Subcommand, ValueEnum};
use clap_complete::Shell;
use lockstep_client::SessionId;

pub(crate) use self::{
    accounts::{RoleAction, TokenAction, UserAction},
    cache::{
        CacheAction, EvictionOption, GetOptions, ImportOptions, NamespaceAction, NamespaceOptions,
        PolicyOption, PutOptions, TransactOptions, TtlOptions, lifetime,
    },
    certs::{CertsAction, Init, Issue},
    lock::{BarrierAction, ElectAction, JobAction, LockAction, SemaphoreAction},
    queue::{
        ConsumeOptions, MessageAt, OverflowOption, PublishOptions, QueueAction, SettingOptions,
    },
    quota::QuotaAction,
    run::{ElectRun, JobOptions, JobSchedule, LockRun, RunTerms, SemaphoreRun, Supervised},
    schedule::{PutSchedule, ScheduleAction},
    topic::TopicAction,
    upgrade::UpgradeAction,
};
use crate::{exit, span};

/// The version of this program, with its commit as build metadata.
pub(crate) const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), "+", env!("LOCKSTEP_COMMIT"));

/// Most rows of a listing without `--limit`: a screenful is far less, a script asks for more.
const DEFAULT_ROWS: u32 = 1_000;

/// Where the help lists the options of all commands, apart from a command's own.
const GLOBAL: &str = "Global options";

/// Words that other tools use for the same command.
const SYNONYMS: [&[&str]; 3] = [
    &["rm", "del", "delete", "remove"],
    &["ls", "list"],
    &["show", "describe"],
];

/// Locks, queues and a cache on a Lockstep cluster.
#[derive(Debug, Parser)]
#[command(name = "lockstepctl", version = VERSION, after_long_help = exit::HELP)]
pub(crate) struct Args {
    /// Addresses of nodes, host:port, separated by commas; one that answers is enough
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL,
        env = "LOCKSTEP_ENDPOINTS",
        value_name = "HOST:PORT,...",
        value_delimiter = ',',
        default_value = "127.0.0.1:7400"
    )]
    pub(crate) endpoints: Vec<String>,

    /// Connect to these nodes only, for example through a tunnel
    #[arg(
        long,
        global = true,
        help_heading = GLOBAL,
        env = "LOCKSTEP_ONLY_ENDPOINTS",
        value_parser = clap::builder::FalseyValueParser::new()
    )]
    pub(crate) only_endpoints: bool,

    /// Use TLS, and trust the CA certificates in this file
    #[arg(long, global = true, help_heading = GLOBAL, env = "LOCKSTEP_CA", value_name = "FILE", value_parser = file)]
    pub(crate) ca: Option<PathBuf>,

    /// Authenticate with the client certificate in this file
    #[arg(long, global = true, help_heading = GLOBAL, env = "LOCKSTEP_CERT", value_name = "FILE", value_parser = file)]
    pub(crate) cert: Option<PathBuf>,

    /// The private key of --cert; also LOCKSTEP_CERT_KEY
    #[arg(long, global = true, help_heading = GLOBAL, env = "LOCKSTEP_KEY", value_name = "FILE", value_parser = file)]
    pub(crate) cert_key: Option<PathBuf>,

    /// Authenticate with the token in this file
    #[arg(long, global = true, help_heading = GLOBAL, env = "LOCKSTEP_TOKEN_FILE", value_name = "FILE", value_parser = file)]
    pub(crate) token_file: Option<PathBuf>,

    /// Output format; the names of JSON fields are stable
    #[arg(
        long,
        short,
        global = true,
        help_heading = GLOBAL,
        value_name = "FORMAT",
        default_value = "table"
    )]
    pub(crate) output: Format,

    /// What to do
    #[command(subcommand)]
    pub(crate) action: Action,
}

/// How results are written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Format {
    /// For people.
    Table,
    /// For programs.
    Json,
}

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Run commands under locks, and show locks
    Lock {
        /// What to do with them
        #[command(subcommand)]
        action: LockAction,
    },
    /// Run commands once for each period, across machines
    Job {
        /// What to do with them
        #[command(subcommand)]
        action: JobAction,
    },
    /// Run commands under permits of a semaphore
    Semaphore {
        /// What to do with them
        #[command(subcommand)]
        action: SemaphoreAction,
    },
    /// Run commands as the leader, and see who leads
    Elect {
        /// What to do with them
        #[command(subcommand)]
        action: ElectAction,
    },
    /// Wait until others have arrived too
    Barrier {
        /// What to do with them
        #[command(subcommand)]
        action: BarrierAction,
    },
    /// Follow who holds what, one line per change, until interrupted
    ///
    /// Starts with the current holders, and survives the loss of nodes. If changes were missed, it says
    /// so and starts again with the current holders.
    Watch {
        /// Only this lock [default: all]
        name: Option<String>,
        /// Only names with this prefix
        #[arg(long, conflicts_with = "name")]
        prefix: Option<String>,
    },
    /// Publish and consume messages, and manage queues
    Queue {
        /// What to do with them
        #[command(subcommand)]
        action: QueueAction,
    },
    /// Publish to several queues at once, and look after topics
    Topic {
        /// What to do with them
        #[command(subcommand)]
        action: TopicAction,
    },
    /// Have the cluster publish a message at the times of a cron expression
    Schedule {
        /// What to do with them
        #[command(subcommand)]
        action: ScheduleAction,
    },
    /// Read and write the cache
    Cache {
        /// What to do with them
        #[command(subcommand)]
        action: CacheAction,
    },
    /// Show recently broken deadlocks, newest first, at most 100
    Deadlocks,
    /// Show the latest slow scripts and requests of all services and nodes
    Slow {
        /// Most rows of each table
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=1_000))]
        limit: u32,
    },
    /// Show the hottest and the largest keys, namespaces, locks, queues and users
    ///
    /// Rates are estimates for the last 30 to 60 seconds. To find the largest keys, the nodes look at
    /// every key, for up to 8 seconds.
    Top {
        /// Most rows of each kind
        #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=100))]
        limit: u32,
    },
    /// List and end sessions
    Session {
        /// What to do with them
        #[command(subcommand)]
        action: SessionAction,
    },
    /// List, drain, remove and replace nodes
    Node {
        /// What to do with them
        #[command(subcommand)]
        action: NodeAction,
    },
    /// Create a CA, and issue certificates for nodes and clients
    Certs {
        /// What to do with them
        #[command(subcommand)]
        action: CertsAction,
    },
    /// Manage users and their permissions
    User {
        /// What to do with them
        #[command(subcommand)]
        action: UserAction,
    },
    /// Manage roles: permissions that several users share
    Role {
        /// What to do with them
        #[command(subcommand)]
        action: RoleAction,
    },
    /// Create and revoke users' tokens, and print their access key ids for SQS
    Token {
        /// What to do with them
        #[command(subcommand)]
        action: TokenAction,
    },
    /// Limit the memory of tenants, and show what they use
    Quota {
        /// What to do with them
        #[command(subcommand)]
        action: QuotaAction,
    },
    /// Show your identity and permissions
    Whoami,
    /// Generate keys for encryption at rest, and show which are in use
    Encryption {
        /// What to do
        #[command(subcommand)]
        action: EncryptionAction,
    },
    /// List shards
    Shard {
        /// What to do with them
        #[command(subcommand)]
        action: ShardAction,
    },
    /// Move leadership between nodes
    Leader {
        /// What to do with them
        #[command(subcommand)]
        action: LeaderAction,
    },
    /// Save a cluster's state to a file, or restore all or some of it
    Backup {
        /// What to do
        #[command(subcommand)]
        action: BackupAction,
    },
    /// Rebuild a cluster from the surviving nodes after a majority was lost
    ///
    /// Runs `lockstep-node recover`, which can read data directories, with the same arguments: on
    /// the machine where the directories are, as the user who owns them, while their nodes are
    /// stopped. It shows what each holds, takes the most recent replica of every shard, and asks before
    /// it changes anything.
    Recover {
        /// The data directory of a stopped node; repeat it for every node that is left
        #[arg(long = "data-dir", value_name = "DIR", required = true)]
        data_dirs: Vec<PathBuf>,
        /// A node whose directory was lost after an interrupted recovery: makes another cluster without
        /// it; repeat it for each
        #[arg(long, value_name = "NODE_ID")]
        lost: Vec<u64>,
        /// The keys of encrypted directories
        #[arg(long, value_name = "FILE")]
        encryption_key_file: Option<PathBuf>,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
        /// The server's program [default: lockstep-node beside this program, or in PATH]
        #[arg(long, value_name = "PROGRAM")]
        node_program: Option<PathBuf>,
    },
    /// Show the cluster version, and raise it after an upgrade
    Upgrade {
        /// What to do
        #[command(subcommand)]
        action: UpgradeAction,
    },
    /// Show nodes and shards, leaders and lag
    Status {
        /// Refresh every second until interrupted
        #[arg(long, short)]
        watch: bool,
    },
    /// Print a completion script for a shell
    Completions {
        /// bash: source <(lockstepctl completions bash)
        shell: Shell,
    },
    /// Print the version of this program
    Version {
        /// Only check that Compose has not removed nodes that a shard needs
        #[arg(long, hide = true, env = "LOCKSTEP_COMPOSE_CHECK", value_parser = clap::builder::FalseyValueParser::new())]
        compose_check: bool,
    },
}

/// What to do with sessions.
#[derive(Debug, Subcommand)]
pub(crate) enum SessionAction {
    /// List the open sessions
    Ls {
        /// Maximum number of rows
        #[arg(long, default_value_t = DEFAULT_ROWS, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Show one session: who opened it, what it holds and waits for
    Show {
        /// Its id, as listed: 16 hexadecimal digits
        #[arg(value_parser = session_id)]
        id: SessionId,
    },
    /// End a session: its client is told at once, and its locks are released when its lease ends
    Close {
        /// Its id, as listed: 16 hexadecimal digits
        #[arg(value_parser = session_id)]
        id: SessionId,
        /// Release its locks at once, although its client may briefly assume that it still holds them
        #[arg(long)]
        now: bool,
    },
}

/// What to do with nodes.
#[derive(Debug, Subcommand)]
pub(crate) enum NodeAction {
    /// List the nodes
    Ls,
    /// Show each node's memory and disk; above a watermark it starts to refuse writes
    Usage,
    /// Move all replicas and leadership away from a node, and wait until it is empty
    ///
    /// The node keeps serving meanwhile; stop and remove it afterwards. `node activate` cancels.
    Drain(NodeChange),
    /// Remove a drained or replaced node from the cluster
    Remove(NodeChange),
    /// Declare a node lost, and wait until its replicas are replaced
    ///
    /// Refused if a shard would lose its majority. A node that comes back with its data is active
    /// again, unless another one has taken its name.
    Replace(NodeChange),
    /// Make a draining or lost node active again, or let it lead again after `leader transfer`
    Activate(NodeChange),
}

/// A change of one node.
#[derive(Debug, clap::Args)]
pub(crate) struct NodeChange {
    /// The node's id or name
    pub(crate) node: String,
    /// Refuse unless the cluster's metadata is at this revision (see `status --output json`)
    #[arg(long, value_name = "N")]
    pub(crate) expected_revision: Option<u64>,
    /// Do not wait until replicas have moved
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// Timeout (30s, 5m, 1h)
    #[arg(long, value_name = "SPAN", default_value = "10m", value_parser = span::parse)]
    pub(crate) timeout: Duration,
}

/// What to do about encryption at rest.
#[derive(Debug, Subcommand)]
pub(crate) enum EncryptionAction {
    /// Put a new key at the top of a key file, which is created if there is none
    Keygen {
        /// The key file
        file: PathBuf,
    },
    /// Show which key protects each node's data
    Status,
}

/// What to do with shards.
#[derive(Debug, Subcommand)]
pub(crate) enum ShardAction {
    /// List the shards: leaders, replicas, lag
    Ls,
    /// Compare the states of each shard's replicas now; exits with 1 unless all agree
    Compare,
}

/// What to do with leads.
#[derive(Debug, Subcommand)]
pub(crate) enum LeaderAction {
    /// Make a node hand over its leadership of shards, now
    ///
    /// The node then leads only what no other node can, until `node activate` or its next restart.
    /// With --shard the move does not last: leadership is spread evenly again after a while.
    Transfer {
        /// The node's id or name
        node: String,
        /// Hand over only this shard
        #[arg(long)]
        shard: Option<u32>,
        /// The new leader, by id or name [default: the healthiest node that is up to date]
        #[arg(long, value_name = "NODE")]
        to: Option<String>,
    },
}

/// What to do with backups.
#[derive(Debug, Subcommand)]
pub(crate) enum BackupAction {
    /// Write what the cluster holds to a file
    ///
    /// Copies queues with their messages, the cache with its values, and users and roles, all as of one
    /// moment, while the cluster serves. The file is compressed and checksummed, only its owner can read it,
    /// and it must not exist yet. Only an encrypted file has the credentials of a backing Redis.
    Save {
        /// The file to write; - is standard output
        file: PathBuf,
        /// Encrypt it with the first key in this file
        #[arg(long, value_name = "FILE")]
        encryption_key_file: Option<PathBuf>,
    },
    /// Load a backup into a new cluster, or chosen queues and namespaces into a running one
    ///
    /// All tokens of the new cluster will be greater than those of the old one. Sessions are leases
    /// and do not come back; their locks are free. Messages that consumers had are delivered again. The
    /// number of shards may differ. Refused if the cluster holds data; repeat it if it is interrupted.
    ///
    /// With --queue or --namespace, only those are restored, and nothing else in the cluster changes. Each
    /// name must be free, or hold no data.
    Restore {
        /// The file to read; - is standard input
        file: PathBuf,
        /// Restore only this queue, under the name NEW if that is given; may be repeated
        #[arg(long, value_name = "NAME[=NEW]")]
        queue: Vec<String>,
        /// Restore only this namespace of the cache, likewise
        #[arg(long, value_name = "NAME[=NEW]")]
        namespace: Vec<String>,
        /// Decrypt it with a key in this file
        #[arg(long, value_name = "FILE")]
        encryption_key_file: Option<PathBuf>,
    },
    /// Check a backup, and show what it holds
    ///
    /// Needs no cluster. Checks all checksums, that nothing is missing, and that everything can be decoded.
    Verify {
        /// The file to read; - is standard input
        file: PathBuf,
        /// Show its queues and namespaces instead of the totals
        #[arg(long)]
        list: bool,
        /// Decrypt it with a key in this file
        #[arg(long, value_name = "FILE")]
        encryption_key_file: Option<PathBuf>,
    },
}

/// Lets a command, and all below it, also answer to its synonyms.
pub(crate) fn with_synonyms(command: Command) -> Command {
    let name = command.get_name().to_owned();
    let groups = SYNONYMS.into_iter();
    let words = groups.filter(|words| words.contains(&name.as_str()));
    let others = words.flatten().filter(|word| **word != name);
    command.aliases(others).mut_subcommands(with_synonyms)
}

/// A file's name, which may be empty.
#[expect(clippy::unnecessary_wraps, reason = "parsers can fail")]
/// A path is taken as it is.
fn file(text: &str) -> Result<PathBuf, std::convert::Infallible> {
    Ok(PathBuf::from(text))
}

fn session_id(text: &str) -> Result<SessionId, String> {
    let digits = text.strip_prefix("0x").unwrap_or(text);
    let is_hex = (1..=16).contains(&digits.len()) && digits.bytes().all(|b| b.is_ascii_hexdigit());
    u64::from_str_radix(digits, 16)
        .ok()
        .filter(|_| is_hex)
        .map(SessionId)
        .ok_or_else(|| format!("{text:?} is not a session's id: copy it from `session ls`"))
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        with_synonyms(Args::command()).debug_assert();
    }

    #[test]
    fn session_ids_are_read_as_they_are_shown() {
        let id = SessionId(0x00ab_cdef);
        assert_eq!(session_id(&id.to_string()), Ok(id));
        for text in ["", "+1", "xyz", "00000000000000001"] {
            assert!(session_id(text).is_err(), "{text:?}");
        }
    }
}
