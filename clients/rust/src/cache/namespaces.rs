//! Namespaces: how keys are written, how long they live, and how large they may be.
//!
//! Invariant: the defaults are those of the cluster, so that settings that were read can be changed and
//! written back.

mod define;
mod options;

use std::{fmt, time::Duration};

use lockstep_model::cache::store::definition::{DEFAULT_VALUE_BYTES, DEFAULT_WRITE_BACK_DELAY};
use lockstep_proto::cache::v1::{
    self as wire, DeleteNamespaceRequest, GetNamespaceRequest, ListNamespacesRequest,
    cache_service_client::CacheServiceClient,
};

use self::options::Identity;
pub use self::options::NamespaceOptions;
use crate::{
    client::Client,
    error::{Reason, RequestError},
    locks::view::Page,
    millis::{millis, to_millis},
};

/// How long deleting one may take at least: nodes answer after two seconds, when none shows its keys any more.
const DELETING: Duration = Duration::from_secs(10);
/// What the client waits in the node's place if that answer is lost.
const DELETION_LEASE: Duration = Duration::from_millis(2_500);

/// The namespaces of a cluster's cache; created by [`Client::namespaces`]. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Namespaces {
    client: Client,
    redis_identity: Option<Identity>,
    one_shard: bool,
}

/// A namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Namespace {
    /// Its name.
    pub name: String,
    /// What it is.
    pub settings: NamespaceSettings,
    /// Grows with every change of the settings.
    pub revision: u64,
    /// What manages the namespace, such as a Kubernetes object: nothing else can change it.
    pub manager: Option<String>,
}

/// A namespace, and what it holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceInfo {
    /// What it is.
    pub namespace: Namespace,
    /// Keys that have a value.
    pub keys: u64,
    /// Bytes of these keys and their values.
    pub bytes: u64,
    /// How the cluster and the Redis behind the namespace get on; none if there is none.
    pub redis: Option<RedisStatus>,
}

/// All that is known of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NamespaceDescription {
    /// Its settings, and what it holds.
    pub info: NamespaceInfo,
    /// What happens at [`NamespaceSettings::max_bytes`].
    pub eviction: Eviction,
    /// See [`NamespaceOptions::one_shard`].
    pub one_shard: bool,
    /// True if its keys are spread over all shards, whether or not that was [asked for](NamespaceOptions::spread).
    pub spread: bool,
    /// See [`NamespaceOptions::deletion_protection`].
    pub deletion_protection: bool,
}

/// What happens to a write that would take a namespace above [`NamespaceSettings::max_bytes`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Eviction {
    /// It is refused with [`Reason::NamespaceFull`].
    #[default]
    None,
    /// The least recently used keys are deleted to make room. Needs a limit, and excludes a Redis.
    Lru,
}

impl Eviction {
    /// Its name, as `lockstepctl` takes it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Lru => "lru",
        }
    }

    fn of(namespace: &wire::Namespace) -> Self {
        let settings = namespace.settings.as_ref();
        match settings.map(wire::NamespaceSettings::eviction) {
            None | Some(wire::Eviction::Unspecified | wire::Eviction::None) => Self::None,
            Some(wire::Eviction::Lru) => Self::Lru,
        }
    }
}

/// How the cluster and the Redis behind a namespace get on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RedisStatus {
    /// Changed keys that Redis may lack: until it confirms them, or has had them for a minute.
    pub unsaved_keys: u64,
    /// Bytes of these keys and their values.
    pub unsaved_bytes: u64,
    /// Why it cannot be used, and the words for that; none if it can.
    pub failure: Option<(Reason, String)>,
}

/// A Redis behind a namespace: keys that the cluster does not have are read from it, and what changes is written to it.
#[derive(Clone, PartialEq, Eq)]
pub struct Redis {
    /// `redis://[USER@]HOST[:PORT][/DATABASE]`, as the cluster's nodes reach it; with TLS `rediss://...`.
    pub url: String,
    /// The cluster never shows it. None in an update: as before, if host, port and user stay and TLS is not turned off.
    pub password: Option<String>,
    /// With TLS: who must have signed the server's certificate, or that certificate itself, in PEM.
    pub authorities: Option<String>,
}

impl fmt::Debug for Redis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("Redis");
        shown.field("url", &self.url).finish_non_exhaustive()
    }
}

/// The settings of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceSettings {
    /// Who writes, and when that is acknowledged.
    pub write_policy: WritePolicy,
    /// How long a value lives whose writer does not say: up to a year. Default `None`: for ever.
    pub default_ttl: Option<Duration>,
    /// Largest value in bytes: up to 16 MiB, default 1 MiB.
    pub max_value_bytes: u32,
    /// Most bytes of keys and values in each shard; with a Redis, of those that it lacks. Default none.
    pub max_bytes: Option<u64>,
    /// What is behind the namespace, from its beginning to its end. Default none.
    pub redis: Option<Redis>,
    /// Whether clients may have near caches ([`crate::Cache::with_near_cache`]). Default true.
    pub near_cache: bool,
    /// True if it may exist only where every node encrypts its disk.
    pub require_encryption: bool,
}

/// Who writes a key, and when that is acknowledged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WritePolicy {
    /// Left to the cluster: [`Self::Back`] unless it configures another. No existing namespace has this.
    #[default]
    Unspecified,
    /// The node that owns the key writes in its memory, and acknowledges once a majority has the result on
    /// disk. Writes of a busy key share log entries. Nothing that was acknowledged is lost.
    Back,
    /// It acknowledges at once. A node that dies loses what it has not committed yet: writes of the last
    /// `delay`, at most.
    BackLocal {
        /// Within what time a write is committed: 1 ms to 10 s.
        delay: Duration,
    },
    /// The leader of the key's shard writes, and acknowledges once a majority has it on disk.
    Through,
}

impl WritePolicy {
    /// How long a write may wait for its commit, if nobody says: 100 ms.
    pub const DEFAULT_DELAY: Duration = millis(DEFAULT_WRITE_BACK_DELAY.0);
}

impl Default for NamespaceSettings {
    fn default() -> Self {
        Self {
            write_policy: WritePolicy::default(),
            default_ttl: None,
            max_value_bytes: DEFAULT_VALUE_BYTES,
            max_bytes: None,
            redis: None,
            near_cache: true,
            require_encryption: false,
        }
    }
}

impl Client {
    /// The namespaces of the cluster's cache.
    #[must_use]
    pub fn namespaces(&self) -> Namespaces {
        Namespaces {
            client: self.clone(),
            redis_identity: None,
            one_shard: false,
        }
    }
}

impl Namespaces {
    /// Gives namespaces that are created or changed through the result a client certificate for their [`Redis`]: the
    /// certificate and its private key in PEM, without a passphrase. The cluster never shows them, and keeps them in
    /// other updates as it keeps the password.
    #[must_use]
    pub fn with_redis_certificate(
        mut self,
        certificate: impl Into<String>,
        key: impl Into<String>,
    ) -> Self {
        let (certificate, key) = (certificate.into(), key.into());
        self.redis_identity = Some(Identity { certificate, key });
        self
    }

    /// Namespaces that are created through the result keep all their keys in one shard, so that a
    /// [transaction](crate::Cache::transaction) may have several. That never changes.
    #[must_use]
    pub const fn with_one_shard(mut self) -> Self {
        self.one_shard = true;
        self
    }

    /// Deletes a namespace with all its keys.
    ///
    /// # Errors
    /// If there is no such namespace, if something else manages it, if it is
    /// [protected](NamespaceOptions::deletion_protection), or if the cluster does not answer.
    pub async fn delete(&self, name: &str) -> Result<(), RequestError> {
        self.delete_as(name, String::new()).await
    }

    /// Deletes a namespace with all its keys, even if something else manages it. A manager that still runs may create
    /// it again.
    ///
    /// # Errors
    /// If there is no such namespace, or the cluster does not answer.
    pub async fn force_delete(&self, name: &str) -> Result<(), RequestError> {
        let refused = self.delete(name).await;
        match refused.as_ref().err().and_then(RequestError::manager) {
            Some(manager) => self.delete_as(name, manager).await,
            None => refused,
        }
    }

    async fn delete_as(&self, name: &str, manager: String) -> Result<(), RequestError> {
        let request = DeleteNamespaceRequest {
            name: name.to_owned(),
            manager,
        };
        let limit = self.client.request_timeout().max(DELETING);
        let deleted = self
            .client
            .delete(limit, CacheServiceClient::delete_namespace, request);
        if deleted.await?.is_none() {
            tokio::time::sleep(DELETION_LEASE).await;
        }
        Ok(())
    }

    /// A namespace's settings, and what it holds.
    ///
    /// # Errors
    /// If there is no such namespace, or the cluster does not answer.
    pub async fn get(&self, name: &str) -> Result<NamespaceInfo, RequestError> {
        Ok(self.describe(name).await?.info)
    }

    /// As [`Self::get`], with the rest of what [`NamespaceOptions`] can set. The cluster never shows the password and
    /// the client certificate of a Redis.
    ///
    /// # Errors
    /// If there is no such namespace, or the cluster does not answer.
    pub async fn describe(&self, name: &str) -> Result<NamespaceDescription, RequestError> {
        let request = GetNamespaceRequest {
            name: name.to_owned(),
        };
        let found = self
            .client
            .query(CacheServiceClient::get_namespace, request);
        let found = found.await?;
        let namespace = found.namespace.unwrap_or_default();
        let eviction = Eviction::of(&namespace);
        let one_shard = namespace.settings.as_ref().is_some_and(|it| it.one_shard);
        let spread = namespace.settings.as_ref().is_some_and(|it| it.spread);
        let settings = namespace.settings.as_ref();
        let deletion_protection = settings.is_some_and(|it| it.deletion_protection == Some(true));
        let info = NamespaceInfo {
            namespace: namespace.into(),
            keys: found.keys,
            bytes: found.bytes,
            redis: found.redis.map(Into::into),
        };
        Ok(NamespaceDescription {
            info,
            eviction,
            one_shard,
            spread,
            deletion_protection,
        })
    }

    /// A page of namespaces, by name: at most `page_size` (1 to 1,000) from `page_token`, which is empty for
    /// the first page.
    ///
    /// # Errors
    /// If the page token is not valid, or the cluster does not answer.
    pub async fn list(
        &self,
        page_size: u32,
        page_token: &str,
    ) -> Result<Page<Namespace>, RequestError> {
        let request = ListNamespacesRequest {
            readable_only: self.client.readable_only,
            page_size,
            page_token: page_token.to_owned(),
        };
        let listed = self
            .client
            .query(CacheServiceClient::list_namespaces, request);
        let listed = listed.await?;
        Ok(Page {
            items: listed.namespaces.into_iter().map(Into::into).collect(),
            next_page_token: Some(listed.next_page_token).filter(|token| !token.is_empty()),
        })
    }
}

impl From<wire::Namespace> for Namespace {
    fn from(namespace: wire::Namespace) -> Self {
        Self {
            name: namespace.name,
            settings: namespace.settings.unwrap_or_default().into(),
            revision: namespace.revision,
            manager: Some(namespace.manager).filter(|manager| !manager.is_empty()),
        }
    }
}

impl From<&NamespaceSettings> for wire::NamespaceSettings {
    fn from(settings: &NamespaceSettings) -> Self {
        let (write_policy, delay) = match settings.write_policy {
            WritePolicy::Unspecified => (wire::WritePolicy::Unspecified, Duration::ZERO),
            WritePolicy::Back => (wire::WritePolicy::Back, Duration::ZERO),
            WritePolicy::BackLocal { delay } => (wire::WritePolicy::BackLocal, delay),
            WritePolicy::Through => (wire::WritePolicy::Through, Duration::ZERO),
        };
        Self {
            write_policy: write_policy.into(),
            write_back_delay_ms: to_millis(delay),
            default_ttl_ms: settings.default_ttl.map_or(0, to_millis),
            max_value_bytes: settings.max_value_bytes,
            max_bytes: settings.max_bytes.unwrap_or_default(),
            eviction: wire::Eviction::Unspecified.into(),
            no_near_cache: !settings.near_cache,
            one_shard: false,
            spread: false,
            deletion_protection: None,
            require_encryption: settings.require_encryption,
            redis: settings.redis.as_ref().map(|redis| wire::Redis {
                url: redis.url.clone(),
                password: redis.password.clone().unwrap_or_default(),
                authorities: redis.authorities.clone().unwrap_or_default(),
                ..wire::Redis::default()
            }),
        }
    }
}

impl From<wire::NamespaceSettings> for NamespaceSettings {
    fn from(settings: wire::NamespaceSettings) -> Self {
        let default = Self::default();
        let delay = match settings.write_back_delay_ms {
            0 => WritePolicy::DEFAULT_DELAY,
            delay => millis(delay),
        };
        Self {
            write_policy: match settings.write_policy() {
                wire::WritePolicy::Unspecified | wire::WritePolicy::Back => WritePolicy::Back,
                wire::WritePolicy::BackLocal => WritePolicy::BackLocal { delay },
                wire::WritePolicy::Through => WritePolicy::Through,
            },
            default_ttl: (settings.default_ttl_ms > 0).then(|| millis(settings.default_ttl_ms)),
            max_value_bytes: match settings.max_value_bytes {
                0 => default.max_value_bytes,
                bytes => bytes,
            },
            max_bytes: (settings.max_bytes > 0).then_some(settings.max_bytes),
            near_cache: !settings.no_near_cache,
            require_encryption: settings.require_encryption,
            redis: settings.redis.map(|redis| Redis {
                url: redis.url,
                password: Some(redis.password).filter(|password| !password.is_empty()),
                authorities: Some(redis.authorities).filter(|pem| !pem.is_empty()),
            }),
        }
    }
}

impl From<wire::RedisStatus> for RedisStatus {
    fn from(status: wire::RedisStatus) -> Self {
        let failure = status.failure;
        Self {
            unsaved_keys: status.unsaved_keys,
            unsaved_bytes: status.unsaved_bytes,
            failure: failure.map(|failure| (Reason::parse(&failure.reason), failure.message)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_survive_the_wire_and_what_is_left_out_is_the_default() {
        let settings = NamespaceSettings {
            write_policy: WritePolicy::BackLocal {
                delay: Duration::from_millis(7),
            },
            default_ttl: Some(Duration::from_secs(60)),
            max_bytes: Some(7),
            near_cache: false,
            require_encryption: true,
            ..NamespaceSettings::default()
        };
        let sent = wire::NamespaceSettings::from(&settings);
        assert_eq!(NamespaceSettings::from(sent), settings);
        let none = wire::NamespaceSettings::default();
        let usual = NamespaceSettings {
            write_policy: WritePolicy::Back,
            ..NamespaceSettings::default()
        };
        assert_eq!(NamespaceSettings::from(none), usual);
    }
}
