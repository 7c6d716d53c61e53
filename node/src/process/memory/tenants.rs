//! Measures the users of memory, and holds tenants against their quotas. `docs/internals/memory.md` has the design.
//!
//! Invariant: a tenant's use counts each shard once: by this node's replica, or else by what the shard's leader last said.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering},
};

use lockstep_model::{ShardId, name::Name, queue::id::QueueId};
use parking_lot::{Mutex, RwLock};

use super::{Memory, MemoryUser, NamedUser, ShardSizes, Users};

/// How much a tenant over its quota may still add by draining: scripts that take jobs, new TTLs, and dead letters.
const RESERVE_BYTES: u64 = 32 << 20;
/// The reserve begins at the use after so many measurements over the quota. By then every node has stopped the writers.
const SETTLING_MEASUREMENTS: u32 = 10;

/// Bytes by tenant.
pub type TenantBytes = BTreeMap<String, u64>;

/// A tenant's quota, and how much of it is used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuotaUse {
    /// The tenant.
    pub tenant: Name,
    /// In bytes.
    pub quota: u64,
    /// In bytes, of all shards.
    pub used: u64,
    /// What its locks and sessions take on this node.
    locks: u64,
    /// For how many measurements in a row the quota was used up.
    exceeded_for: u32,
    reserve_end: u64,
}

impl QuotaUse {
    /// True if at least so many percent are used.
    #[must_use]
    pub const fn has_reached(&self, percent: u64) -> bool {
        self.used >= self.quota / 100 * percent
    }

    /// True if such a user must not grow. Workers need locks to drain, so only locks that fill the quota alone stop locks.
    #[must_use]
    pub const fn stops(&self, user: MemoryUser) -> bool {
        match user {
            MemoryUser::Locks => self.locks >= self.quota,
            MemoryUser::Queue(_) | MemoryUser::Namespace(_) => self.used >= self.quota,
        }
    }

    /// True if draining may add so many bytes.
    #[must_use]
    pub const fn has_reserve(&self, bytes: u64) -> bool {
        self.used.saturating_add(bytes) <= self.reserve_end
    }

    fn new(tenant: Name, quota: u64, used: u64, locks: u64, before: Option<&Self>) -> Self {
        let is_exceeded = used >= quota;
        let before = before.filter(|before| is_exceeded && before.quota == quota);
        let settled = before.filter(|before| before.exceeded_for >= SETTLING_MEASUREMENTS);
        let reserve_end = used.max(quota).saturating_add(RESERVE_BYTES);
        Self {
            tenant,
            quota,
            used,
            locks,
            exceeded_for: before.map_or(0, |before| before.exceeded_for.saturating_add(1)),
            reserve_end: settled.map_or(reserve_end, |before| before.reserve_end),
        }
    }
}

/// What a node knows of tenants beyond its own replicas.
#[derive(Debug, Default)]
pub(super) struct Tenants {
    has_quotas: AtomicBool,
    /// True if every caller may see every name.
    are_names_public: AtomicBool,
    learned: Mutex<Learned>,
    /// As of the last measurement.
    uses: RwLock<BTreeMap<Name, QuotaUse>>,
    /// What tenants with a quota took in each local replica then.
    local: Mutex<BTreeMap<ShardId, TenantBytes>>,
}

/// The inputs of the next measurement that come from other shards.
#[derive(Debug, Default)]
struct Learned {
    quotas: BTreeMap<Name, u64>,
    /// Those that came since the last measurement, on a node without the meta shard.
    names: BTreeMap<MemoryUser, Name>,
    /// Of the shards that have no replica here.
    remote: BTreeMap<ShardId, TenantBytes>,
}

impl Memory {
    /// Measures the users of these replicas, and the use of each quota. `is_short`: a shard's voters lack memory.
    /// `name_of` is asked about new users.
    #[must_use]
    pub fn tally(
        &self,
        shards: &BTreeMap<ShardId, ShardSizes>,
        is_short: bool,
        name_of: impl Fn(MemoryUser) -> Option<Name>,
    ) -> Users {
        let fetched = std::mem::take(&mut self.tenants.learned.lock().names);
        let users = {
            let before = self.users.read();
            let mut users = Users::new(shards.values(), |user| {
                let known = before.names.get(&user).or_else(|| fetched.get(&user));
                known.cloned().or_else(|| name_of(user))
            });
            if is_short {
                users.count_growth(&before);
            }
            users
        };
        let mut learned = self.tenants.learned.lock();
        learned
            .remote
            .retain(|shard, _| !shards.contains_key(shard));
        let of_shard = |sizes: &ShardSizes| bytes_with_quota(sizes, &users, &learned.quotas);
        let local = shards.iter().map(|(id, sizes)| (*id, of_shard(sizes)));
        let local: BTreeMap<_, _> = local.collect();
        let mut sums = BTreeMap::<&str, u64>::new();
        for (tenant, bytes) in local.values().chain(learned.remote.values()).flatten() {
            let sum = sums.entry(tenant.as_str()).or_default();
            *sum = sum.saturating_add(*bytes);
        }
        let uses: BTreeMap<_, _> = {
            let before = self.tenants.uses.read();
            let uses = learned.quotas.iter().map(|(tenant, quota)| {
                let used = sums.get(tenant.as_str()).copied().unwrap_or(0);
                let locks = users.locks_of(tenant.as_str());
                let now = QuotaUse::new(tenant.clone(), *quota, used, locks, before.get(tenant));
                (tenant.clone(), now)
            });
            uses.collect()
        };
        *self.tenants.uses.write() = uses;
        *self.tenants.local.lock() = local;
        users
    }

    /// True if any tenant has a quota.
    #[must_use]
    pub fn has_quotas(&self) -> bool {
        self.tenants.has_quotas.load(Ordering::Relaxed)
    }

    /// The quota that a user counts against. A caller that knows the `tenant` passes it, because a new user is not
    /// measured yet.
    #[must_use]
    pub fn quota_of(&self, user: MemoryUser, tenant: Option<&str>) -> Option<QuotaUse> {
        if !self.has_quotas() {
            return None;
        }
        if let Some(tenant) = tenant {
            return self.tenant_quota(tenant);
        }
        let users = self.users.read();
        self.tenant_quota(users.tenant_of(user)?)
    }

    /// A tenant's quota; none if it has none, or that is not measured yet.
    #[must_use]
    pub fn tenant_quota(&self, tenant: &str) -> Option<QuotaUse> {
        self.tenants.uses.read().get(tenant).cloned()
    }

    /// All quotas that are measured, by tenant.
    #[must_use]
    pub fn quotas(&self) -> Vec<QuotaUse> {
        self.tenants.uses.read().values().cloned().collect()
    }

    /// The queues of tenants that have used up their quota and its reserve.
    #[must_use]
    pub fn queues_without_reserve(&self) -> Vec<QueueId> {
        let mut spent = self.quotas();
        spent.retain(|quota| !quota.has_reserve(0));
        if spent.is_empty() {
            return Vec::new();
        }
        let users = self.users.read();
        let queues = users.names.keys().filter_map(|&user| {
            let MemoryUser::Queue(queue) = user else {
                return None;
            };
            let tenant = users.tenant_of(user)?;
            let is_spent = spent.iter().any(|quota| quota.tenant.as_str() == tenant);
            is_spent.then_some(queue)
        });
        queues.collect()
    }

    /// What tenants with a quota take in a local replica; none if it was not measured.
    #[must_use]
    pub fn tenant_bytes(&self, shard: ShardId) -> Option<TenantBytes> {
        self.tenants.local.lock().get(&shard).cloned()
    }

    /// Up to `most` queues and namespaces whose names this node lacks.
    #[must_use]
    pub fn unnamed_users(&self, most: usize) -> Vec<MemoryUser> {
        let learned = self.tenants.learned.lock();
        let users = self.users.read();
        let unnamed = users.all().filter(|user| {
            *user != MemoryUser::Locks
                && !users.names.contains_key(user)
                && !learned.names.contains_key(user)
        });
        unnamed.take(most).collect()
    }

    /// Takes in names for the next measurement.
    pub fn learn_names(&self, names: impl Iterator<Item = (MemoryUser, Name)>) {
        self.tenants.learned.lock().names.extend(names);
    }

    /// Takes in all quotas, in bytes.
    pub fn learn_quotas(&self, quotas: BTreeMap<Name, u64>) {
        let has_quotas = !quotas.is_empty();
        let mut learned = self.tenants.learned.lock();
        learned.quotas = quotas;
        if !has_quotas {
            learned.remote.clear();
            self.tenants.uses.write().clear();
        }
        self.tenants.has_quotas.store(has_quotas, Ordering::Relaxed);
    }

    /// Takes in the [`Self::tenant_bytes`] of another node.
    pub fn learn_tenant_bytes(&self, shard: ShardId, bytes: TenantBytes) {
        self.tenants.learned.lock().remote.insert(shard, bytes);
    }

    /// Lets refusals name the largest users, whoever's they are. Only for a node that does not authenticate callers.
    pub fn make_names_public(&self) {
        self.tenants.are_names_public.store(true, Ordering::Relaxed);
    }

    /// Sentences to append to the refusal of a user: who takes the memory. They name nothing that its caller may not see.
    #[must_use]
    pub fn explain(&self, user: MemoryUser, tenant: Option<&str>) -> String {
        let users = self.users.read();
        let mut words = listed("This request adds to", &users.name_own(user, tenant));
        if self.tenants.are_names_public.load(Ordering::Relaxed) {
            words.push_str(&listed("The largest users are", &users.largest));
        }
        words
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

fn bytes_with_quota(
    sizes: &ShardSizes,
    users: &Users,
    quotas: &BTreeMap<Name, u64>,
) -> TenantBytes {
    let mut sums = TenantBytes::new();
    if quotas.is_empty() {
        return sums;
    }
    let data = sizes.memory.iter().filter(|(_, bytes)| *bytes > 0);
    let data = data.filter_map(|(user, bytes)| Some((users.tenant_of(*user)?, *bytes)));
    let locks = sizes.tenant_locks.iter();
    let locks = locks.map(|(tenant, bytes)| (tenant.as_str(), *bytes));
    for (tenant, bytes) in data.chain(locks) {
        if quotas.contains_key(tenant) {
            *sums.entry(tenant.to_owned()).or_default() += bytes;
        }
    }
    sums
}

#[cfg(test)]
mod tests;
