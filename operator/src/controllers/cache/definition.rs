//! What a `SyncCache` asks for, in the cluster's own units.
//!
//! Invariant: as of [`crate::controllers::queue::definition`]: a [`Definition`] is within the bounds that nodes check, and all that is
//! wrong is reported at once.

use std::time::Duration;

use super::redis::Redis;
use crate::{
    controllers::{
        cluster::validate::{Problem, bytes, duration},
        external::plan,
    },
    crd::v1alpha1::{CacheDefaults, Eviction, SyncCache, WritePolicy},
};

/// Longest name, in bytes.
const MAX_NAME_BYTES: usize = 255;
/// Longest time until a write is committed.
const MAX_DELAY_MS: u32 = 10_000;
/// Longest that a value may live: a year.
const MAX_TTL: Duration = Duration::from_secs(365 * 24 * 3_600);
/// Most bytes of a shard: nodes take this for no bound.
const MAX_BYTES: u64 = 1 << 50;
/// The largest value that a namespace may allow, in bytes.
const MAX_VALUE_BYTES: u64 = 16 << 20;
/// The largest value by default, in bytes.
const DEFAULT_VALUE_BYTES: u64 = 1 << 20;

/// What a namespace is to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition {
    /// When a write is acknowledged.
    pub policy: Policy,
    /// How long a value lives whose writer does not say; none: for ever.
    pub ttl: Option<Duration>,
    /// The largest value, in bytes.
    pub max_value_bytes: u64,
    /// Most bytes in each shard; none: no bound but room.
    pub max_bytes: Option<u64>,
    /// What happens at that bound.
    pub eviction: Eviction,
    /// Clients may keep values.
    pub allows_near_cache: bool,
    /// Every node must encrypt its disk.
    pub requires_encryption: bool,
    /// All keys are in one shard.
    pub has_one_shard: bool,
    /// Whether its keys are spread over all shards. With neither, the cluster chooses.
    pub is_spread: bool,
    /// It cannot be deleted.
    pub is_protected: bool,
    /// What is behind it.
    pub redis: Option<Redis>,
}

/// When a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// Once a majority has it, by its owner.
    Back,
    /// At once.
    BackLocal {
        /// Within how many milliseconds it is committed.
        delay_ms: u64,
    },
    /// Once a majority has it, by the shard's leader.
    Through,
}

impl Policy {
    const fn new(policy: WritePolicy, delay_ms: u64) -> Self {
        match policy {
            WritePolicy::WriteBack => Self::Back,
            WritePolicy::WriteBackLocal => Self::BackLocal { delay_ms },
            WritePolicy::WriteThrough => Self::Through,
        }
    }
}

impl plan::Definition for Definition {
    const CONTENTS: &'static str = "keys";

    fn conflict(&self, found: &Self) -> Option<String> {
        const WHY: &str = "spec.backing cannot be added or removed: set it back, or create an object for another name";
        if self.has_one_shard != found.has_one_shard {
            let why = "spec.oneShard cannot be changed: set it back, or create an object for another name";
            return Some(why.to_owned());
        }
        (self.redis.is_some() != found.redis.is_some()).then(|| WHY.to_owned())
    }

    fn is_protected(&self) -> bool {
        self.is_protected
    }

    fn unprotected(&self) -> Self {
        Self {
            is_protected: false,
            ..self.clone()
        }
    }
}

/// The namespace's name in its cluster.
#[must_use]
pub fn name(cache: &SyncCache) -> &str {
    let own = cache.metadata.name.as_deref().unwrap_or_default();
    cache.spec.cache_name.as_deref().unwrap_or(own)
}

/// True if the Redis port serves it. Its defaults are then those that Redis's clients expect.
fn is_redis_database(cache: &SyncCache) -> bool {
    let name = name(cache);
    let name = name.split_once('.').map_or(name, |(_tenant, name)| name);
    let number = name.strip_prefix("redis-");
    cache.spec.backing.is_none() && number.is_some_and(|number| number.parse::<u8>().is_ok())
}

/// The bytes of a value and of a shard; 0 for what cannot be read.
fn limits(cache: &SyncCache) -> (u64, Option<u64>) {
    let room = cache.spec.max_size_per_shard.as_deref();
    let room = room.map(|text| bytes(text).unwrap_or(0));
    let value = match &cache.spec.max_value_size {
        Some(size) => bytes(size).unwrap_or(0),
        None if is_redis_database(cache) => room
            .unwrap_or(MAX_BYTES)
            .clamp(DEFAULT_VALUE_BYTES, MAX_VALUE_BYTES),
        None => DEFAULT_VALUE_BYTES,
    };
    (value, room)
}

/// A Redis database that exists stays as it was `found`, whether the port or a manifest created it.
fn has_one_shard(
    cache: &SyncCache,
    policy: Option<WritePolicy>,
    found: Option<&Definition>,
) -> bool {
    let can_have = policy != Some(WritePolicy::WriteBackLocal);
    let default = is_redis_database(cache) && found.map_or(can_have, |found| found.has_one_shard);
    cache.spec.one_shard.unwrap_or(default)
}

/// Fills a spec in from its cluster's defaults, and checks it.
///
/// # Errors
/// With everything that is wrong.
pub fn define(
    cache: &SyncCache,
    defaults: &CacheDefaults,
    found: Option<&Definition>,
) -> Result<Definition, Vec<Problem>> {
    let spec = &cache.spec;
    // What cannot be read is 0, which is out of bounds.
    let ttl = spec.default_ttl.as_deref();
    let ttl = ttl.map(|text| duration(text).unwrap_or_default());
    let (max_value_bytes, max_bytes) = limits(cache);
    let eviction = spec.eviction.unwrap_or_default();
    let has_limit = max_bytes.is_some_and(|most| most < MAX_BYTES);
    let policy = spec.write_policy.or(defaults.write_policy);
    let has_one_shard = has_one_shard(cache, policy, found);
    let name = name(cache);
    let checks = [
        (
            "spec.cacheName",
            (1..=MAX_NAME_BYTES).contains(&name.len()) && !name.contains(char::is_control),
            "must have 1 to 255 bytes, without control characters",
        ),
        (
            "spec.writeBackDelayMs",
            (1..=MAX_DELAY_MS).contains(&spec.write_back_delay_ms),
            "must be 1 to 10000",
        ),
        (
            "spec.defaultTtl",
            ttl.is_none_or(|ttl| !ttl.is_zero() && ttl <= MAX_TTL),
            "must be a time up to 8760h, such as 1h; leave it out for values that live for ever",
        ),
        (
            "spec.maxValueSize",
            (1..=MAX_VALUE_BYTES).contains(&max_value_bytes),
            "must be a size up to 16Mi",
        ),
        (
            "spec.maxSizePerShard",
            max_bytes.is_none_or(|most| most >= max_value_bytes.max(1)),
            "must be a size such as 256Mi, enough for a value of spec.maxValueSize",
        ),
        (
            "spec.eviction",
            eviction == Eviction::None || has_limit && spec.backing.is_none(),
            "LRU needs spec.maxSizePerShard, and cannot be combined with spec.backing",
        ),
        (
            "spec.oneShard",
            !has_one_shard || spec.backing.is_none() && policy != Some(WritePolicy::WriteBackLocal),
            "does not go with spec.backing or WriteBackLocal",
        ),
    ];
    require(checks)?;
    let was_protected = found.is_some_and(|found| found.is_protected);
    Ok(Definition {
        policy: Policy::new(policy.unwrap_or_default(), spec.write_back_delay_ms.into()),
        ttl,
        max_value_bytes,
        max_bytes: max_bytes.filter(|_| has_limit),
        eviction,
        allows_near_cache: spec.near_cache.unwrap_or(true),
        requires_encryption: spec.require_encryption.unwrap_or(false),
        has_one_shard,
        is_spread: found.map_or(spec.one_shard == Some(false), |found| found.is_spread),
        is_protected: spec.deletion_protection.unwrap_or(was_protected),
        // Filled in from its Secret.
        redis: spec.backing.as_ref().map(|_| Redis::default()),
    })
}

/// Fails with the checks that do. Each is a field, whether it is good, and what to do if not.
fn require<const N: usize>(checks: [(&'static str, bool, &str); N]) -> Result<(), Vec<Problem>> {
    let wrong = checks.into_iter().filter(|(_, is_good, _)| !is_good);
    let wrong = wrong.map(|(field, _, remedy)| Problem {
        field,
        remedy: remedy.to_owned(),
    });
    let wrong: Vec<_> = wrong.collect();
    if wrong.is_empty() { Ok(()) } else { Err(wrong) }
}
