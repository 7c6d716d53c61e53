//! The builder for a namespace's settings.
//!
//! Invariant: what was not set is the default in a new namespace, and stays as it is in a change.

use std::{fmt, time::Duration};

use super::{Eviction, NamespaceSettings, Redis, WritePolicy};
use crate::error::ServerError;

/// Settings for [`Namespaces::create_with`](super::Namespaces::create_with) and
/// [`change_with`](super::Namespaces::change_with). What is not set is the default in a new namespace, and stays as it is
/// in a change.
///
/// ```
/// use lockstep_client::{Eviction, NamespaceOptions};
///
/// let options = NamespaceOptions::new().max_bytes(64 << 20).eviction(Eviction::Lru);
/// ```
#[derive(Clone, Debug, Default)]
#[must_use]
#[non_exhaustive]
pub struct NamespaceOptions {
    write_policy: Option<WritePolicy>,
    default_ttl: Option<Option<Duration>>,
    max_value_bytes: Option<u32>,
    max_bytes: Option<Option<u64>>,
    pub(super) eviction: Option<Eviction>,
    near_cache: Option<bool>,
    require_encryption: Option<bool>,
    pub(super) one_shard: Option<bool>,
    pub(super) spread: bool,
    pub(super) deletion_protection: Option<bool>,
    redis: Option<Redis>,
    pub(super) redis_identity: Option<Identity>,
}

/// A client certificate and its private key, in PEM.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) certificate: String,
    pub(super) key: String,
}

impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

impl From<&NamespaceSettings> for NamespaceOptions {
    fn from(settings: &NamespaceSettings) -> Self {
        Self {
            write_policy: Some(settings.write_policy),
            default_ttl: Some(settings.default_ttl),
            max_value_bytes: Some(settings.max_value_bytes),
            max_bytes: Some(settings.max_bytes),
            near_cache: Some(settings.near_cache),
            require_encryption: Some(settings.require_encryption),
            redis: settings.redis.clone(),
            ..Self::default()
        }
    }
}

impl NamespaceOptions {
    /// Options that set nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// Who writes, and when that is acknowledged. Default: the cluster's, usually [`WritePolicy::Back`].
    pub const fn write_policy(mut self, policy: WritePolicy) -> Self {
        self.write_policy = Some(policy);
        self
    }

    /// How long a value lives whose writer does not say: up to a year. Default `None`: for ever.
    pub fn default_ttl(mut self, ttl: impl Into<Option<Duration>>) -> Self {
        self.default_ttl = Some(ttl.into());
        self
    }

    /// Largest value in bytes: up to 16 MiB, default 1 MiB.
    pub const fn max_value_bytes(mut self, bytes: u32) -> Self {
        self.max_value_bytes = Some(bytes);
        self
    }

    /// Most bytes of keys and values in each shard; with a Redis, of those that it lacks. Default `None`.
    pub fn max_bytes(mut self, bytes: impl Into<Option<u64>>) -> Self {
        self.max_bytes = Some(bytes.into());
        self
    }

    /// What happens at [`Self::max_bytes`]. Default: the write is refused.
    pub const fn eviction(mut self, eviction: Eviction) -> Self {
        self.eviction = Some(eviction);
        self
    }

    /// Whether clients may have [near caches](crate::Cache::with_near_cache). Default true.
    pub const fn near_cache(mut self, allowed: bool) -> Self {
        self.near_cache = Some(allowed);
        self
    }

    /// Has the cluster refuse these settings unless every node encrypts its disk. Default false. Not with a Redis.
    pub const fn require_encryption(mut self, required: bool) -> Self {
        self.require_encryption = Some(required);
        self
    }

    /// Keeps all keys in one shard, so that a [transaction](crate::Cache::transaction) may have several. Default false.
    /// Fixed at creation: a change is refused. Not with a Redis or [`WritePolicy::BackLocal`].
    pub const fn one_shard(mut self, enabled: bool) -> Self {
        self.one_shard = Some(enabled);
        self
    }

    /// Spreads the keys over all shards, so that all nodes commit its writes. Fixed at creation. With neither this nor
    /// [`Self::one_shard`], a namespace on up to three nodes lives in one shard, unless it is created with a limit, a Redis
    /// or [`WritePolicy::BackLocal`].
    pub const fn spread(mut self, enabled: bool) -> Self {
        self.spread = enabled;
        self
    }

    /// Has every deletion of the namespace refused with [`crate::Reason::DeletionProtected`]. Default false. Its keys can
    /// still be deleted.
    pub const fn deletion_protection(mut self, enabled: bool) -> Self {
        self.deletion_protection = Some(enabled);
        self
    }

    /// The Redis behind the namespace. Default none. A change may replace it, but is refused for a namespace that was
    /// created without one.
    pub fn redis(mut self, redis: Redis) -> Self {
        self.redis = Some(redis);
        self
    }

    /// The client certificate that nodes show to the [Redis](Self::redis), and its private key: in PEM, without a
    /// passphrase. The cluster never shows them, and keeps them in other changes as it keeps the
    /// [password](Redis::password).
    pub fn redis_certificate(
        mut self,
        certificate: impl Into<String>,
        key: impl Into<String>,
    ) -> Self {
        let (certificate, key) = (certificate.into(), key.into());
        self.redis_identity = Some(Identity { certificate, key });
        self
    }

    /// Overwrites what was set, as far as [`NamespaceSettings`] has it.
    ///
    /// # Errors
    /// If there is a client certificate, and no Redis to show it to.
    pub(super) fn apply(&self, settings: &mut NamespaceSettings) -> Result<(), ServerError> {
        *settings = NamespaceSettings {
            write_policy: self.write_policy.unwrap_or(settings.write_policy),
            default_ttl: self.default_ttl.unwrap_or(settings.default_ttl),
            max_value_bytes: self.max_value_bytes.unwrap_or(settings.max_value_bytes),
            max_bytes: self.max_bytes.unwrap_or(settings.max_bytes),
            near_cache: self.near_cache.unwrap_or(settings.near_cache),
            require_encryption: self
                .require_encryption
                .unwrap_or(settings.require_encryption),
            redis: self.redis.clone().or_else(|| settings.redis.take()),
        };
        if self.redis_identity.is_some() && settings.redis.is_none() {
            let remedy = "belongs to a namespace with a Redis: leave it out";
            return Err(ServerError::invalid(
                "settings.redis.client_certificate",
                remedy,
            ));
        }
        Ok(())
    }
}
