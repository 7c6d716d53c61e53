//! Who takes a node's memory and disk: each queue, each namespace, locks and sessions, and the [tenants](tenant) that they
//! belong to.
//!
//! Invariant: sizes are estimates of this node's replicas, and up to a few seconds old.

use std::{cmp::Reverse, collections::BTreeMap, fmt};

use lockstep_model::{ShardId, cache::id::NamespaceId, name::Name, queue::id::QueueId, tenant};

use super::{QuotaUse, TenantBytes};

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

/// A sentence that follows another one; nothing if there are no users.
pub(super) fn listed(beginning: &str, users: &[NamedUser]) -> String {
    if users.is_empty() {
        return String::new();
    }
    let names: Vec<_> = users.iter().map(NamedUser::to_string).collect();
    format!(". {beginning} {}", names.join(", "))
}

/// What one replica holds. A user may come more than once in a list.
#[derive(Clone, Debug, Default)]
pub struct ShardSizes {
    /// Bytes of memory by user.
    pub memory: Vec<(MemoryUser, u64)>,
    /// Bytes of keys, values and bodies by user.
    pub disk: Vec<(MemoryUser, u64)>,
    /// Bytes of memory that the keys of each queue's plain messages take.
    pub keys: Vec<(MemoryUser, u64)>,
    /// The tenants' parts of [`MemoryUser::Locks`].
    pub tenant_locks: TenantBytes,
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

/// Who takes how many bytes of memory, or of the disk.
#[derive(Clone, Debug, Default)]
struct Sizes {
    users: BTreeMap<MemoryUser, u64>,
    tenants: BTreeMap<String, TenantSize>,
}

impl Sizes {
    fn add(&mut self, sizes: &[(MemoryUser, u64)]) {
        for (user, size) in sizes {
            *self.users.entry(*user).or_default() += size;
        }
    }

    fn add_up_tenants(&mut self, names: &BTreeMap<MemoryUser, Name>) {
        for (user, &size) in self.users.iter().filter(|(_, size)| **size > 0) {
            if let Some(owner) = names.get(user).and_then(|it| tenant::of_name(it.as_str())) {
                let sum = self.tenants.entry(owner.to_owned()).or_default();
                sum.total += size;
                sum.largest = sum.largest.max(size);
            }
        }
    }

    fn of(&self, user: MemoryUser) -> u64 {
        self.users.get(&user).copied().unwrap_or(0)
    }

    fn of_tenant(&self, tenant: Option<&str>) -> TenantSize {
        let size = tenant.and_then(|name| self.tenants.get(name));
        size.copied().unwrap_or_default()
    }

    /// Hundreds of small queues of one tenant stop together.
    fn judged(&self, user: MemoryUser, tenant: Option<&str>) -> u64 {
        self.of(user).max(self.of_tenant(tenant).without_largest())
    }
}

/// One measurement: see the module.
#[derive(Debug, Default)]
pub struct Users {
    /// A few users of memory, the largest first.
    pub largest: Vec<NamedUser>,
    /// The use of each tenant's quota.
    pub quotas: BTreeMap<Name, QuotaUse>,
    /// What those tenants take in each replica of this node.
    pub by_shard: BTreeMap<ShardId, TenantBytes>,
    /// What all tenants' locks and sessions take in each replica.
    pub locks_by_shard: BTreeMap<ShardId, TenantBytes>,
    /// Of the queues and namespaces, as far as they are known.
    pub(super) names: BTreeMap<MemoryUser, Name>,
    memory: Sizes,
    disk: Sizes,
    keys: Sizes,
    /// Bytes of the locks that are judged by their tenant.
    separate_locks: u64,
    /// While memory is short: the least that each user has taken since that began.
    least: Option<BTreeMap<MemoryUser, u64>>,
}

impl Users {
    /// Adds up the sizes of a node's replicas.
    pub(super) fn new<'a>(
        shards: impl Iterator<Item = &'a ShardSizes>,
        name_of: impl Fn(MemoryUser) -> Option<Name>,
    ) -> Self {
        let mut users = Self::default();
        for shard in shards {
            users.memory.add(&shard.memory);
            users.disk.add(&shard.disk);
            users.keys.add(&shard.keys);
            for (name, size) in &shard.tenant_locks {
                let sum = users.memory.tenants.entry(name.clone()).or_default();
                sum.total += size;
                sum.locks += size;
            }
        }
        let named = users.all().filter_map(|user| Some((user, name_of(user)?)));
        users.names = named.collect();
        users.memory.add_up_tenants(&users.names);
        users.disk.add_up_tenants(&users.names);
        users.keys.add_up_tenants(&users.names);
        let locks = users.memory.tenants.values().map(|size| size.locks);
        users.separate_locks = locks.filter(|locks| users.is_separate(*locks)).sum();
        users.largest = users.name_largest();
        users
    }

    /// Memory is short, so the users' growth counts from the measurement `before`, or from this one if it was not short then.
    pub(super) fn count_growth(&mut self, before: &Self) {
        let mut least = self.memory.users.clone();
        if let Some(before) = &before.least {
            for (user, size) in &mut least {
                *size = before.get(user).map_or(0, |least| *least.min(size));
            }
        }
        self.least = Some(least);
    }

    /// All that have something in a replica.
    pub fn all(&self) -> impl Iterator<Item = MemoryUser> {
        self.memory.users.keys().copied()
    }

    /// The queues among them.
    pub fn queues(&self) -> impl Iterator<Item = QueueId> {
        self.all().filter_map(|user| match user {
            MemoryUser::Queue(queue) => Some(queue),
            MemoryUser::Locks | MemoryUser::Namespace(_) => None,
        })
    }

    /// Bytes of memory that a user takes itself.
    #[must_use]
    pub fn size(&self, user: MemoryUser) -> u64 {
        self.memory.of(user)
    }

    /// A user's name, if it is known yet. That of locks is empty.
    fn name(&self, user: MemoryUser) -> Option<String> {
        match user {
            MemoryUser::Locks => Some(String::new()),
            MemoryUser::Queue(_) | MemoryUser::Namespace(_) => {
                self.names.get(&user).map(Name::to_string)
            }
        }
    }

    /// Bytes of memory that a user has added since memory became short.
    #[must_use]
    pub fn growth(&self, user: MemoryUser) -> u64 {
        let least = self.least.as_ref().and_then(|least| least.get(&user));
        least.map_or(0, |least| self.size(user).saturating_sub(*least))
    }

    /// The size in memory by which a user is refused or not.
    #[must_use]
    pub fn judged_memory(&self, user: MemoryUser, tenant: Option<&str>) -> u64 {
        let tenant = self.tenant_of(user, tenant);
        let locks = self.memory.of_tenant(tenant).locks;
        match user {
            MemoryUser::Locks if self.is_separate(locks) => locks,
            MemoryUser::Locks => self.size(user).saturating_sub(self.separate_locks),
            MemoryUser::Queue(_) | MemoryUser::Namespace(_) => self.memory.judged(user, tenant),
        }
    }

    /// The same on the disk. Locks count as nothing there, since memory bounds them far sooner.
    #[must_use]
    pub fn judged_disk(&self, user: MemoryUser, tenant: Option<&str>) -> u64 {
        match user {
            MemoryUser::Locks => 0,
            MemoryUser::Queue(_) | MemoryUser::Namespace(_) => {
                self.disk.judged(user, self.tenant_of(user, tenant))
            }
        }
    }

    /// The size by which a queue may index more keys or not: that of its keys alone.
    #[must_use]
    pub fn judged_keys(&self, user: MemoryUser) -> u64 {
        self.keys.judged(user, self.tenant_of(user, None))
    }

    fn is_separate(&self, locks: u64) -> bool {
        locks > 0 && locks >= self.size(MemoryUser::Locks) / SEPARATE_LOCKS_PARTS
    }

    /// The tenant of a user. A caller that has it `known` passes it: a new queue or namespace is not measured yet, and
    /// locks belong to the tenant that asks.
    pub(super) fn tenant_of<'a>(
        &'a self,
        user: MemoryUser,
        known: Option<&'a str>,
    ) -> Option<&'a str> {
        known.or_else(|| tenant::of_name(self.names.get(&user)?.as_str()))
    }

    /// The quota that a user counts against.
    #[must_use]
    pub fn quota_of(&self, user: MemoryUser, tenant: Option<&str>) -> Option<&QuotaUse> {
        self.quotas.get(self.tenant_of(user, tenant)?)
    }

    /// The queues of tenants that have used up their quota and its reserve.
    pub fn queues_without_reserve(&self) -> impl Iterator<Item = QueueId> {
        let is_spent = |quota: &QuotaUse| !quota.has_reserve(0);
        let queues = self.quotas.values().any(is_spent).then(|| self.queues());
        let queues = queues.into_iter().flatten();
        queues.filter(move |it| {
            self.quota_of(MemoryUser::Queue(*it), None)
                .is_some_and(is_spent)
        })
    }

    /// Bytes of a tenant's locks and sessions.
    pub(super) fn locks_of(&self, tenant: &str) -> u64 {
        self.memory.of_tenant(Some(tenant)).locks
    }

    /// The user itself and its tenant, as far as they are large. Whoever adds to them knows these names.
    pub(super) fn name_own(&self, user: MemoryUser, tenant: Option<&str>) -> Vec<NamedUser> {
        let tenant = self.tenant_of(user, tenant);
        let tenant = tenant.and_then(|name| self.name_tenant(name));
        self.name_user(user).into_iter().chain(tenant).collect()
    }

    fn name_largest(&self) -> Vec<NamedUser> {
        let users = self.all().filter_map(|user| self.name_user(user));
        let tenants = self.memory.tenants.keys();
        let tenants = tenants.filter_map(|it| self.name_tenant(it));
        let mut all: Vec<_> = users.chain(tenants).collect();
        all.sort_by_key(|user| Reverse(user.bytes));
        all.truncate(NAMED);
        all
    }

    fn name_user(&self, user: MemoryUser) -> Option<NamedUser> {
        let bytes = Some(self.size(user)).filter(|bytes| *bytes >= MIN_NAMED_BYTES)?;
        let (kind, name) = (user.kind(), self.name(user)?);
        Some(NamedUser { kind, name, bytes })
    }

    /// None for a tenant that is little more than one queue or namespace: that one is named.
    fn name_tenant(&self, name: &str) -> Option<NamedUser> {
        let size = self.memory.tenants.get(name)?;
        (size.without_largest() >= MIN_NAMED_TENANT_BYTES).then(|| NamedUser {
            kind: "tenant",
            name: name.to_owned(),
            bytes: size.total,
        })
    }
}
