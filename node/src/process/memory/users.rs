//! Who takes a node's memory: each queue, each namespace, locks and sessions, and the [tenants](tenant) that they belong to.
//!
//! Invariant: sizes are estimates of this node's replicas, and up to a few seconds old.

use std::{cmp::Reverse, collections::BTreeMap, fmt};

use lockstep_model::{cache::id::NamespaceId, name::Name, queue::id::QueueId, tenant};

/// How many users are named in refusals, the status and the metrics.
const NAMED: usize = 3;
/// Smaller users are not worth naming.
const MIN_NAMED_BYTES: u64 = 128 << 10;
/// A tenant is named if it takes so much beside its largest user.
const MIN_NAMED_TENANT_BYTES: u64 = 1 << 20;
/// A tenant's locks are judged by themselves if they are at least one in so many of all. The rest is judged together, or
/// names such as `42.pdf` would make each lock a small tenant that is never refused.
const SEPARATE_LOCKS_PARTS: u64 = 32;

/// Something that is refused as a whole when it has taken its share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemoryUser {
    /// Locks and sessions.
    Locks,
    /// A queue.
    Queue(QueueId),
    /// A namespace of the cache, or a Redis database.
    Namespace(NamespaceId),
}

impl MemoryUser {
    /// Its kind, in metrics and messages.
    #[must_use]
    pub const fn kind(self) -> &'static str {
        match self {
            Self::Locks => "locks",
            Self::Queue(_) => "queue",
            Self::Namespace(_) => "namespace",
        }
    }
}

/// A large user or tenant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedUser {
    /// A [`MemoryUser::kind`], or `tenant`.
    pub kind: &'static str,
    /// Empty for locks.
    pub name: String,
    /// About how much it takes.
    pub bytes: u64,
}

impl fmt::Display for NamedUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mib = self.bytes.div_ceil(1 << 20);
        if self.name.is_empty() {
            return write!(f, "locks and sessions ({mib} MiB)");
        }
        write!(f, "{} {} ({mib} MiB)", self.kind, self.name)
    }
}

/// What one replica holds.
#[derive(Clone, Debug, Default)]
pub struct ShardSizes {
    /// Bytes by user. A user may come more than once.
    pub users: Vec<(MemoryUser, u64)>,
    /// The tenants' parts of [`MemoryUser::Locks`].
    pub tenant_locks: BTreeMap<String, u64>,
}

/// What a tenant takes on this node, in bytes.
#[derive(Clone, Copy, Debug, Default)]
struct TenantSize {
    total: u64,
    /// Its largest queue or namespace.
    largest: u64,
    /// Its locks and sessions.
    locks: u64,
}

impl TenantSize {
    /// The largest queue or namespace is refused for its own size, and need not stop its small neighbours.
    const fn without_largest(self) -> u64 {
        self.total - self.largest
    }
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub struct Users {
    /// About how many bytes each takes.
    pub bytes: BTreeMap<MemoryUser, u64>,
    /// A few, the largest first.
    pub largest: Vec<NamedUser>,
    /// Of the queues and namespaces in `bytes`, as far as they are known.
    pub(super) names: BTreeMap<MemoryUser, Name>,
    tenants: BTreeMap<String, TenantSize>,
    /// Bytes of the locks that are judged by their tenant.
    separate_locks: u64,
}

impl Users {
    /// Adds up the sizes of a node's replicas.
    pub(super) fn new<'a>(
        shards: impl Iterator<Item = &'a ShardSizes>,
        name_of: impl Fn(MemoryUser) -> Option<Name>,
    ) -> Self {
        let mut bytes = BTreeMap::<MemoryUser, u64>::new();
        let mut tenants = BTreeMap::<String, TenantSize>::new();
        for shard in shards {
            for (user, size) in &shard.users {
                *bytes.entry(*user).or_default() += size;
            }
            for (name, size) in &shard.tenant_locks {
                let sum = tenants.entry(name.clone()).or_default();
                sum.total += size;
                sum.locks += size;
            }
        }
        let mut names = BTreeMap::new();
        for (&user, &size) in &bytes {
            let Some(name) = name_of(user) else {
                continue;
            };
            if let Some(owner) = tenant::of_name(name.as_str()).filter(|_| size > 0) {
                let sum = tenants.entry(owner.to_owned()).or_default();
                sum.total += size;
                sum.largest = sum.largest.max(size);
            }
            names.insert(user, name);
        }
        let mut users = Self {
            bytes,
            names,
            tenants,
            ..Self::default()
        };
        let locks = users.tenants.values().map(|size| size.locks);
        let separate_locks = locks.filter(|locks| users.is_separate(*locks)).sum();
        users.separate_locks = separate_locks;
        users.largest = users.name_largest();
        users
    }

    fn size(&self, user: MemoryUser) -> u64 {
        self.bytes.get(&user).copied().unwrap_or(0)
    }

    fn is_separate(&self, locks: u64) -> bool {
        locks > 0 && locks >= self.size(MemoryUser::Locks) / SEPARATE_LOCKS_PARTS
    }

    /// The tenant of a queue or namespace whose name is known.
    pub(super) fn tenant_of(&self, user: MemoryUser) -> Option<&str> {
        tenant::of_name(self.names.get(&user)?.as_str())
    }

    /// Bytes of a tenant's locks and sessions.
    pub(super) fn locks_of(&self, tenant: &str) -> u64 {
        self.tenants.get(tenant).map_or(0, |size| size.locks)
    }

    /// The size by which a user of this tenant is refused or not.
    pub(super) fn judged_size(&self, user: MemoryUser, tenant: Option<&str>) -> u64 {
        let tenant = tenant.or_else(|| self.tenant_of(user));
        let tenant = tenant.and_then(|name| self.tenants.get(name));
        let tenant = tenant.copied().unwrap_or_default();
        match user {
            MemoryUser::Locks if self.is_separate(tenant.locks) => tenant.locks,
            MemoryUser::Locks => self.size(user).saturating_sub(self.separate_locks),
            MemoryUser::Queue(_) | MemoryUser::Namespace(_) => {
                self.size(user).max(tenant.without_largest())
            }
        }
    }

    /// The user itself and its tenant, as far as they are large. Whoever adds to them knows these names.
    pub(super) fn name_own(&self, user: MemoryUser, tenant: Option<&str>) -> Vec<NamedUser> {
        let tenant = tenant.or_else(|| self.tenant_of(user));
        let tenant = tenant.and_then(|name| self.name_tenant(name));
        self.name_user(user).into_iter().chain(tenant).collect()
    }

    fn name_largest(&self) -> Vec<NamedUser> {
        let users = self.bytes.keys().filter_map(|user| self.name_user(*user));
        let tenants = self.tenants.keys().filter_map(|it| self.name_tenant(it));
        let mut all: Vec<_> = users.chain(tenants).collect();
        all.sort_by_key(|user| Reverse(user.bytes));
        all.truncate(NAMED);
        all
    }

    fn name_user(&self, user: MemoryUser) -> Option<NamedUser> {
        let bytes = Some(self.size(user)).filter(|bytes| *bytes >= MIN_NAMED_BYTES)?;
        let name = match user {
            MemoryUser::Locks => String::new(),
            MemoryUser::Queue(_) | MemoryUser::Namespace(_) => self.names.get(&user)?.to_string(),
        };
        let kind = user.kind();
        Some(NamedUser { kind, name, bytes })
    }

    /// None for a tenant that is little more than one queue or namespace: that one is named.
    fn name_tenant(&self, name: &str) -> Option<NamedUser> {
        let size = self.tenants.get(name)?;
        (size.without_largest() >= MIN_NAMED_TENANT_BYTES).then(|| NamedUser {
            kind: "tenant",
            name: name.to_owned(),
            bytes: size.total,
        })
    }
}
