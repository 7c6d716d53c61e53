//! What the cache memory can be asked without changing it.

mod codec;

use super::{Usage, definition::Definition};
use crate::{
    cache::{
        collection::Size,
        content::Answers,
        id::{AgentId, CacheKey, Kind, NamespaceId, Version},
        patches::Patches,
    },
    types::{
        body::BodyRef,
        id::{LogIndex, Millis, ShardTime},
    },
};

/// A question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheQuery {
    /// One namespace.
    Describe {
        /// The namespace.
        namespace: NamespaceId,
    },
    /// How many keys a namespace has.
    Count {
        /// The namespace.
        namespace: NamespaceId,
    },
    /// Namespaces by id.
    List {
        /// Only greater ids.
        after: NamespaceId,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// One key.
    Get {
        /// The key.
        key: CacheKey,
    },
    /// One key with its patches, which no other answer has room for.
    GetPatched {
        /// The key.
        key: CacheKey,
    },
    /// Keys that have a value, by their bytes.
    Scan {
        /// In which namespace.
        namespace: NamespaceId,
        /// Only keys that begin with this.
        prefix: Vec<u8>,
        /// Only greater keys.
        after: Option<CacheKey>,
        /// At most this many, 1..=[`crate::types::page::MAX_PAGE`].
        limit: u32,
    },
    /// Who may have leases.
    Agents,
    /// Keys that changed lately.
    Changes {
        /// In which namespace.
        namespace: NamespaceId,
        /// Only keys that begin with this.
        prefix: Vec<u8>,
        /// After which entry of the log; none asks only for the present position.
        after: Option<LogIndex>,
    },
}

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CacheAnswer {
    /// One namespace; none if the shard was not told of it, or it is gone.
    Namespace(Option<NamespaceView>),
    /// The keys of a namespace.
    Count(KeyCount),
    /// In place of a count or a page of keys: the namespace [is being flushed](super::CacheStore::is_flushing). Ask again.
    Flushing,
    /// A page of namespaces.
    Namespaces(Vec<NamespaceView>),
    /// One key.
    Key(KeyView),
    /// One key, and its patches if it has any.
    Patched(KeyView, Option<Patches>),
    /// A page of keys.
    Keys {
        /// The shard's time, by which values are too old. Its leader counts it, not the machine.
        now: ShardTime,
        /// With what each holds.
        keys: Vec<(CacheKey, KeyView)>,
    },
    /// All of them.
    Agents(Vec<AgentId>),
    /// What changed.
    Changes {
        /// As in [`Self::Keys`].
        now: ShardTime,
        /// What the shard knows of it.
        changes: Changes,
    },
}

/// The keys that have a value, those that have just expired among them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyCount {
    /// All of them.
    pub keys: u64,
    /// Those with a TTL.
    pub expiring: u64,
    /// The mean time that these have left; 0 without any.
    pub mean_ttl: Millis,
}

impl KeyCount {
    /// Of the keys of two shards.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        let total = |it: Self| u128::from(it.expiring) * u128::from(it.mean_ttl.0);
        let expiring = self.expiring.saturating_add(other.expiring);
        let mean = total(self).saturating_add(total(other)) / u128::from(expiring.max(1));
        Self {
            keys: self.keys.saturating_add(other.keys),
            expiring,
            mean_ttl: Millis(u64::try_from(mean).unwrap_or(u64::MAX)),
        }
    }
}

/// What a shard knows of the changes after an entry of its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Changes {
    /// All of them, or a page.
    Keys {
        /// The last entry that this covers.
        to: LogIndex,
        /// With what each holds now, but without its answers.
        keys: Vec<(CacheKey, KeyView)>,
    },
    /// Not all of them.
    Missed {
        /// The present position.
        to: LogIndex,
    },
    /// Nothing: it has applied no command of the cache since its snapshot.
    NoPosition,
    /// The namespace was deleted.
    Gone,
}

/// A namespace, as one shard sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamespaceView {
    /// The namespace.
    pub namespace: NamespaceId,
    /// Of its definition.
    pub revision: u64,
    /// What it is.
    pub definition: Definition,
    /// What it takes up here.
    pub usage: Usage,
    /// What the Redis behind it may lack: changed keys, deleted ones among them.
    pub unsaved: Usage,
}

/// What a key holds.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyView {
    /// Its version, whether it has a value or not.
    pub version: Version,
    /// Where the value is; none if there is none, or it is a collection.
    pub body: Option<BodyRef>,
    /// The length of a string whose body lacks its patches: see [`CacheQuery::GetPatched`].
    pub patched_length: Option<u32>,
    /// The size of its collection. A flat hash has a body instead.
    pub collection: Option<Size>,
    /// The value's kind.
    pub kind: Kind,
    /// When the value is too old.
    pub expires: Option<ShardTime>,
    /// What its writers were told.
    pub answers: Answers,
}

impl KeyView {
    /// True if it has a value of any kind.
    #[must_use]
    pub const fn has_value(&self) -> bool {
        self.body.is_some() || self.collection.is_some()
    }

    /// What the value counts towards limits.
    #[must_use]
    pub fn value_bytes(&self) -> u64 {
        let string = self.patched_length.or(self.body.map(|body| body.length));
        self.collection
            .map_or(string.map_or(0, u64::from), |size| size.bytes)
    }
}
