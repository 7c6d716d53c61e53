//! What can be done with the cache.
//!
//! Invariant: every option says its default and its unit.

use std::{path::PathBuf, time::Duration};

use clap::{Subcommand, ValueEnum};
use lockstep_client::{CacheVersion, FencingToken};

use super::{DEFAULT_ROWS, file, size};
use crate::{
    exit::{self, Failure},
    span,
};

/// What to do with the cache.
#[derive(Debug, Subcommand)]
pub(crate) enum CacheAction {
    /// Write the value of a key to standard output, as it is
    ///
    /// Of a hash, set, sorted set, list or stream it shows the kind, the length and the first elements.
    #[command(after_long_help = exit::HELP)]
    Get(GetOptions),
    /// Set the value of a key
    #[command(after_long_help = exit::HELP)]
    Put(PutOptions),
    /// Delete a key
    #[command(after_long_help = exit::HELP)]
    Del {
        /// The key's namespace
        namespace: String,
        /// The key
        key: String,
        /// Only if the key still has this version, as `get --output json` shows it
        #[arg(long, value_name = "VERSION")]
        if_version: Option<CacheVersion>,
        /// Only if the key has this value
        #[arg(long, value_name = "VALUE", conflicts_with = "if_version")]
        if_value: Option<String>,
        /// The grant that it depends on
        #[command(flatten)]
        fence: FenceOptions,
    },
    /// Add to a number, and print the sum; a key without a value counts as 0
    Incr {
        /// The key's namespace
        namespace: String,
        /// The key
        key: String,
        /// How much; may be negative
        #[arg(
            long,
            value_name = "N",
            default_value_t = 1,
            allow_negative_numbers = true
        )]
        by: i64,
        /// How long it lives
        #[command(flatten)]
        life: TtlOptions,
        /// The grant that it depends on
        #[command(flatten)]
        fence: FenceOptions,
    },
    /// Change the TTL of a key
    #[command(after_long_help = exit::HELP)]
    Touch {
        /// The key's namespace
        namespace: String,
        /// The key
        key: String,
        /// From now on (500ms, 10s, 2m, 1h), or `forever`
        #[arg(long, value_name = "SPAN", value_parser = lifetime)]
        ttl: Lifetime,
    },
    /// Carry out several operations at one moment, if all conditions hold
    ///
    /// More than one key needs a namespace that lives in one shard.
    #[command(after_long_help = exit::HELP)]
    Transact(TransactOptions),
    /// List keys and their values
    Scan {
        /// The keys' namespace
        namespace: String,
        /// Only keys with this prefix [default: all]
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// Leave the values out
        #[arg(long)]
        keys: bool,
        /// Maximum number of rows
        #[arg(long, default_value_t = DEFAULT_ROWS, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Print keys as they change, until interrupted
    ///
    /// Changes coalesce: a key that is written in quick succession shows its latest value.
    Watch {
        /// The keys' namespace
        namespace: String,
        /// Only keys with this prefix [default: all]
        #[arg(default_value = "", hide_default_value = true)]
        prefix: String,
        /// Stop after this many events [default: never]
        #[arg(long, value_name = "N")]
        count: Option<u64>,
    },
    /// Show which nodes have a key, and what they may do with it
    ///
    /// shared: may read it, and others may too. exclusive: nobody else has it. modified: nobody else has it,
    /// and a write is under way. invalid: has no copy that it may use.
    Inspect {
        /// The key's namespace
        namespace: String,
        /// The key
        key: String,
    },
    /// Show each node's cache activity, every second, until interrupted
    ///
    /// HITS: reads that needed no other node. COMMITS: under load one carries many writes. RECALLS: keys that
    /// another node wanted.
    Top,
    /// Copy the keys of a running Redis, with their TTLs
    ///
    /// Database N goes to the namespace redis-N, which the Redis port serves. Each key is replaced as a whole, so the
    /// command can be repeated. Redis is only read.
    #[command(after_long_help = exit::HELP)]
    Import(ImportOptions),
    /// Manage namespaces: write policy, default TTL and size limits
    Ns {
        /// What to do with them
        #[command(subcommand)]
        action: NamespaceAction,
    },
}

/// What to read.
#[derive(Debug, clap::Args)]
pub(crate) struct GetOptions {
    /// The key's namespace
    pub(crate) namespace: String,
    /// The key, 1 to 1024 bytes
    pub(crate) key: String,
    /// Of a collection: skip this many elements
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) offset: u64,
    /// Of a collection: maximum number of elements, up to 1000
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub(crate) limit: u32,
}

/// What to copy from a Redis.
#[derive(Debug, clap::Args)]
pub(crate) struct ImportOptions {
    /// redis://[USER[:PASSWORD]@]HOST[:PORT][/DATABASE], or with TLS rediss://...; without a database, all of them
    // A string, because clap would quote a URL that it cannot parse, with its password.
    pub(crate) url: String,
    /// Copy the URL's database into this namespace [default: redis-DATABASE]
    #[arg(long, value_name = "NAMESPACE")]
    pub(crate) into: Option<String>,
    /// Only keys with this prefix [default: all]
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) prefix: String,
    /// Also delete the keys that Redis does not have, such as those deleted there since an earlier import
    #[arg(long)]
    pub(crate) prune: bool,
    /// The password is in this file [default: the URL's, LOCKSTEP_REDIS_PASSWORD in the environment, or none]
    #[arg(long, value_name = "FILE", value_parser = file)]
    pub(crate) redis_password_file: Option<PathBuf>,
    /// With rediss://: the server's certificate must be in this file, or be signed by a CA in it [default: the system's
    /// CAs]
    #[arg(long, value_name = "FILE", value_parser = file)]
    pub(crate) redis_ca: Option<PathBuf>,
    /// With rediss://: a client certificate
    #[arg(long, value_name = "FILE", value_parser = file, requires = "redis_key")]
    pub(crate) redis_cert: Option<PathBuf>,
    /// The private key of that certificate, without a passphrase
    #[arg(long, value_name = "FILE", value_parser = file, requires = "redis_cert")]
    pub(crate) redis_key: Option<PathBuf>,
}

/// What to write.
#[derive(Debug, clap::Args)]
pub(crate) struct PutOptions {
    /// The key's namespace
    pub(crate) namespace: String,
    /// The key, 1 to 1024 bytes
    pub(crate) key: String,
    /// The value [default: standard input, as it is]
    pub(crate) value: Option<String>,
    /// How long it lives
    #[command(flatten)]
    pub(crate) life: TtlOptions,
    /// When to write
    #[command(flatten)]
    pub(crate) condition: ConditionOptions,
    /// The grant that it depends on
    #[command(flatten)]
    pub(crate) fence: FenceOptions,
}

/// A transaction.
#[derive(Debug, clap::Args)]
pub(crate) struct TransactOptions {
    /// The keys' namespace
    pub(crate) namespace: String,
    /// In order, any of: get KEY, put KEY VALUE, del KEY, incr KEY N, touch KEY SPAN
    #[arg(
        required = true,
        value_name = "OPERATION",
        allow_negative_numbers = true
    )]
    pub(crate) operations: Vec<String>,
    /// Only if this key has no value; may be repeated, as may all conditions
    #[arg(long, value_name = "KEY")]
    pub(crate) if_absent: Vec<String>,
    /// Only if this key has a value
    #[arg(long, value_name = "KEY")]
    pub(crate) if_present: Vec<String>,
    /// Only if this key has this value
    #[arg(long, num_args = 2, value_names = ["KEY", "VALUE"], allow_negative_numbers = true)]
    pub(crate) if_value: Vec<String>,
    /// Only if this key has a value of this version, as `get --output json` shows it
    #[arg(long, num_args = 2, value_names = ["KEY", "VERSION"])]
    pub(crate) if_version: Vec<String>,
    /// The grant that it depends on
    #[command(flatten)]
    pub(crate) fence: FenceOptions,
}

/// The grant of a lock that a write depends on.
#[derive(Debug, clap::Args)]
pub(crate) struct FenceOptions {
    /// Only while this lock is held under this fencing token; under `lock run`, write --fence "$LOCKSTEP_LOCK"
    /// "$LOCKSTEP_TOKEN"
    #[arg(long, num_args = 2, value_names = ["LOCK", "TOKEN"], action = clap::ArgAction::Set)]
    fence: Vec<String>,
}

impl FenceOptions {
    /// Gives a write the fence, if there is one.
    pub(crate) fn apply<T>(
        &self,
        write: T,
        fence: impl FnOnce(T, String, FencingToken) -> T,
    ) -> Result<T, Failure> {
        let [lock, token] = self.fence.as_slice() else {
            return Ok(write);
        };
        let bad = |_| Failure::Usage("--fence: TOKEN must be the number of a grant".to_owned());
        let token = FencingToken(token.parse().map_err(bad)?);
        Ok(fence(write, lock.clone(), token))
    }
}

/// How long a value lives.
#[derive(Clone, Copy, Debug, clap::Args)]
#[group(multiple = false)]
pub(crate) struct TtlOptions {
    /// How long the value lives from now on (500ms, 10s, 2m, 1h), or `forever` [default: an existing value keeps its
    /// TTL, a new one gets its namespace's default]
    #[arg(long, value_name = "SPAN", value_parser = lifetime)]
    pub(crate) ttl: Option<Lifetime>,
    /// As --ttl if the key has no value; an existing value keeps its TTL
    #[arg(long, value_name = "SPAN", value_parser = span::parse)]
    pub(crate) ttl_if_new: Option<Duration>,
    /// Clear the old TTL: the value gets its namespace's default TTL, or none
    #[arg(long)]
    pub(crate) clear_ttl: bool,
}

/// When a value is written.
#[derive(Debug, clap::Args)]
#[group(multiple = false)]
pub(crate) struct ConditionOptions {
    /// Only if the key has no value
    #[arg(long)]
    pub(crate) if_absent: bool,
    /// Only if the key has a value
    #[arg(long)]
    pub(crate) if_present: bool,
    /// Only if the key still has this version, as `get --output json` shows it
    #[arg(long, value_name = "VERSION")]
    pub(crate) if_version: Option<CacheVersion>,
    /// Only if the key has this value
    #[arg(long, value_name = "VALUE")]
    pub(crate) if_value: Option<String>,
}

/// What to do with namespaces.
#[derive(Debug, Subcommand)]
pub(crate) enum NamespaceAction {
    /// Create a namespace; succeeds if it exists with the same settings
    Create {
        /// Its name, 1 to 255 bytes
        name: String,
        /// Keep all keys in one shard, so that a transaction may have several. It cannot be changed later
        #[arg(long)]
        one_shard: bool,
        /// Spread the keys over all shards, also on three nodes. It cannot be changed later
        #[arg(long, conflicts_with = "one_shard")]
        spread: bool,
        #[command(flatten)]
        settings: NamespaceOptions,
    },
    /// Create a namespace unless it exists, which keeps its settings; needs only the right to use it
    Declare {
        /// Its name, 1 to 255 bytes
        name: String,
        /// Keep all keys in one shard, so that a transaction may have several. It cannot be changed later
        #[arg(long)]
        one_shard: bool,
        /// Spread the keys over all shards, also on three nodes. It cannot be changed later
        #[arg(long, conflicts_with = "one_shard")]
        spread: bool,
        #[command(flatten)]
        settings: NamespaceOptions,
    },
    /// Change settings of a namespace; the others keep their values
    Update {
        /// Its name
        name: String,
        #[command(flatten)]
        settings: NamespaceOptions,
    },
    /// List namespaces, and what they hold
    Ls {
        /// Maximum number of rows
        #[arg(long, default_value_t = DEFAULT_ROWS, value_parser = clap::value_parser!(u32).range(1..))]
        limit: u32,
    },
    /// Show a namespace's settings, and what it holds
    Describe {
        /// Its name
        name: String,
    },
    /// Delete a namespace with all its keys
    Rm {
        /// Its name
        name: String,
        /// Even if something else manages it, such as a Kubernetes object that is gone
        #[arg(long)]
        force: bool,
        /// Do not ask on a terminal, even if it holds keys
        #[arg(long, short)]
        yes: bool,
    },
}

/// Settings of a namespace.
#[derive(Debug, clap::Args)]
pub(crate) struct NamespaceOptions {
    /// Who writes, and when that is acknowledged [default: the cluster's, usually back]
    #[arg(long, value_name = "POLICY")]
    pub(crate) write_policy: Option<PolicyOption>,
    /// With back-local: within what time a write is committed, 1ms to 10s. So much is lost at most when the
    /// node that acknowledged it dies [default: 100ms]
    #[arg(long, value_name = "SPAN", value_parser = span::parse)]
    pub(crate) write_back_delay: Option<Duration>,
    /// TTL of values that are written without one (500ms, 10s, 2m, 1h), or `forever` [default: forever]
    #[arg(long, value_name = "SPAN", value_parser = lifetime)]
    pub(crate) default_ttl: Option<Lifetime>,
    /// Largest value (4096, 64Ki), up to 16Mi, which redis-N gets by default [default: 1Mi]
    #[arg(long, value_name = "SIZE", value_parser = size::parse::<u32>)]
    pub(crate) max_value_bytes: Option<u32>,
    /// Maximum size of keys and values per shard (4096, 64Mi, 2Gi); 0 for no limit [default: 0]
    #[arg(long, value_name = "SIZE", value_parser = size::parse::<u64>)]
    pub(crate) max_bytes: Option<u64>,
    /// What happens to a write at --max-bytes [default: none]
    #[arg(long, value_name = "POLICY")]
    pub(crate) eviction: Option<EvictionOption>,
    /// Whether clients may keep copies in their own processes. One that hangs delays a writer by up to 420ms
    /// [default: true]
    #[arg(long, value_name = "BOOL")]
    pub(crate) near_cache: Option<bool>,
    /// Refuse unless every node encrypts its disk [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) require_encryption: Option<bool>,
    /// Refuse to delete the namespace [default: false]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(crate) deletion_protection: Option<bool>,
    /// A Redis behind the namespace, redis://[USER@]HOST[:PORT][/DATABASE] or with TLS rediss://..., as the nodes
    /// reach it: keys that the cluster does not have are read from it, and what changes is written to it
    /// [default: none]
    #[arg(long, value_name = "URL")]
    pub(crate) redis: Option<String>,
    /// Its password is in this file [default: LOCKSTEP_REDIS_PASSWORD in the environment, or none]
    #[arg(long, value_name = "FILE", value_parser = file)]
    pub(crate) redis_password_file: Option<PathBuf>,
    /// With rediss://: the server's certificate must be in this file, or be signed by a CA in it
    #[arg(long, value_name = "FILE", value_parser = file)]
    pub(crate) redis_ca: Option<PathBuf>,
    /// With rediss://: the client certificate that the nodes present
    #[arg(long, value_name = "FILE", value_parser = file, requires = "redis_key")]
    pub(crate) redis_cert: Option<PathBuf>,
    /// The private key of that certificate, without a passphrase
    #[arg(long, value_name = "FILE", value_parser = file, requires = "redis_cert")]
    pub(crate) redis_key: Option<PathBuf>,
}

/// Who writes, and when that is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum PolicyOption {
    /// The node that has the key, once the result is committed: loses nothing
    Back,
    /// The node that has the key, at once: for counters and presence, not for money
    BackLocal,
    /// The leader of the key's shard, once it is committed
    Through,
}

/// What happens to a write that would take a namespace above its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum EvictionOption {
    /// It is refused
    None,
    /// The least recently used keys are deleted to make room
    Lru,
}

/// How long a value lives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lifetime(pub(crate) Option<Duration>);

pub(crate) fn lifetime(text: &str) -> Result<Lifetime, String> {
    if text == "forever" {
        return Ok(Lifetime(None));
    }
    let span = span::parse(text).map_err(|error| format!("{error}, or forever"))?;
    Ok(Lifetime(Some(span)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_life_is_a_span_or_for_ever() {
        assert_eq!(lifetime("2s"), Ok(Lifetime(Some(Duration::from_secs(2)))));
        assert_eq!(lifetime("forever"), Ok(Lifetime(None)));
        assert!(lifetime("never").is_err() && lifetime("0s").is_err());
    }
}
